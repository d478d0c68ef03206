"""``logeion mute``: the subjects whose findings and alerts nobody is told of."""

from __future__ import annotations

import json
from typing import Any, get_args

import click

from logeion.cli.kit.common import (
    connection_options,
    output_option,
    print_json,
    print_table,
    print_target_cluster,
)
from logeion.cli.kit.steering import AnyNode
from logeion.cli.kit.terminal import escape_to_single_line, print_err, print_out
from logeion.cli.kit.units import Duration
from logeion.findings.finding import Subject
from logeion.findings.mutes import LONGEST_S, Muted, NewMute
from logeion.wording import format_age

_subject = click.argument("subject", type=click.Choice(get_args(Subject)))
_name = click.argument("name", default="")


@click.group()
def mute() -> None:
    """Mute the findings and alerts of a group, queue, program, topic, node, mirror or client, for the whole cluster.

    These commands use the admin HTTP. `logeion cluster health` ignores mutes.
    """


@mute.command()
@_subject
@_name
@click.option("--for", "for_s", type=Duration(1, LONGEST_S), help="How long, such as 2h or 7d.  [default: for good]")
@connection_options
def add(subject: Subject, name: str, for_s: float | None, bootstrap: str, timeout_s: float) -> None:
    """Mute NAME, in which * stands for any text. The cluster has no name."""
    print_target_cluster()
    answer = AnyNode(bootstrap, timeout_s).post(
        "/api/mute/add", NewMute(subject, name, int(for_s * 1000) if for_s else None)
    )
    print_out(
        f"muted {_format_subject(subject, name)} for {format_age(for_s * 1000, precise=True) if for_s else 'good'}"
    )
    for warning in json.loads(answer).get("warnings", ()):
        print_err(f"warning: {warning}")


@mute.command()
@_subject
@_name
@connection_options
def rm(subject: Subject, name: str, bootstrap: str, timeout_s: float) -> None:
    """End the mute of NAME."""
    print_target_cluster()
    AnyNode(bootstrap, timeout_s).post("/api/mute/remove", Muted(subject, name))
    print_out(f"unmuted {_format_subject(subject, name)}")


@mute.command()
@output_option
@connection_options
def ls(output: str, bootstrap: str, timeout_s: float) -> None:
    """List the mutes, and the findings that they hide."""
    from logeion.cli.admin.judgement import print_findings
    from logeion.findings.finding import findings_from_json

    cluster = AnyNode(bootstrap, timeout_s)
    mutes = cluster.get_json("/api/mutes", dict[str, Any])
    hidden = cluster.get_json("/api/attention", dict[str, Any], muted="true", limit=1000)["rows"]
    if output == "json":
        print_json({"mutes": mutes["rows"], "findings": hidden})
        return

    def format_end(until_ms: int | None) -> str:
        return "never" if until_ms is None else f"in {format_age(until_ms - mutes['at_ms'], precise=True)}"

    rows = [(row["subject"], row["name"] or None, format_end(row["until_ms"])) for row in mutes["rows"]]
    print_table(["subject", "name", "ends"], rows)
    print_findings(findings_from_json(hidden), head="MUTED")


def _format_subject(subject: str, name: str) -> str:
    return escape_to_single_line(f"{subject} {name}") if name else "the cluster"
