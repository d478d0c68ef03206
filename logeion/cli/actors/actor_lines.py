"""Prints the log or the trace of an actor, and follows the actor through restarts and to other nodes."""

from __future__ import annotations

import itertools
import os
import time
from collections.abc import Iterator
from datetime import datetime

import click
import msgspec

from logeion.admin_api.steering import Line, Lines
from logeion.cli.kit.common import NOT_AUTHORISED, CliError
from logeion.cli.kit.steering import AnyNode
from logeion.cli.kit.terminal import (
    escape_control_chars,
    escape_to_single_line,
    print_err,
    print_json_text,
    translate_stdout_errors,
)

POLL_S = 0.25
# The number of polls between two searches for the actor on all nodes.
SEARCH_EVERY = 4
_ARROWS = {"in": "←", "out": "→", "note": "…"}
_COLOURS = {"in": "cyan", "out": "green", "warning": "yellow", "error": "red", "critical": "red"}


def print_line(line: Line, output: str) -> None:
    """One line for people, or one line of JSON."""
    if output == "json":
        print_json_text(msgspec.json.encode(line).decode())
        return
    when = datetime.fromtimestamp(line.at_us / 1e6).isoformat(" ", "milliseconds")
    if line.kind in _ARROWS:
        when, label, text = (
            when[11:],
            f"{_ARROWS[line.kind]} {escape_to_single_line(line.peer):<20}",
            escape_to_single_line(line.text),
        )
    else:
        label, text = (
            f"{escape_to_single_line(line.kind).upper():<8}",
            escape_control_chars(line.text).replace("\n", "\n    "),
        )
    with translate_stdout_errors():
        click.echo(
            f"{click.style(when, dim=True)} {click.style(label, _COLOURS.get(line.kind))} {text}",
            color=False if "NO_COLOR" in os.environ else None,
        )


def follow_lines(cluster: AnyNode, path: str, name: str, first: Lines) -> Iterator[Line]:
    """The lines that come after ``first``, without end."""
    target, trouble = first.target, ""
    # Each node has its own clock.
    after_us = {target.node: first.lines[-1].at_us if first.lines else 0}
    for poll in itertools.count(1):
        time.sleep(POLL_S)
        asked = name if trouble or poll % SEARCH_EVERY == 0 else target.qualified_name
        try:
            found = cluster.get_json(path, Lines, target=asked, after_us=after_us.get(target.node, 0))
        except CliError as error:
            if error.exit_code == NOT_AUTHORISED:
                raise
            if not trouble:
                print_err(f"waiting: {error.message}")
            trouble = error.message
            continue
        if trouble or found.target.qualified_name != target.qualified_name:
            print_err(f"following {found.target}")
        target, trouble = found.target, ""
        for line in found.lines:
            after_us[target.node] = line.at_us
            yield line
