"""``logeion trace``: the messages of one actor, live."""

from __future__ import annotations

from itertools import islice

import click

from logeion.admin_api.steering import Lines
from logeion.cli.actors.actor_lines import follow_lines, print_line
from logeion.cli.kit.common import connection_options, output_option
from logeion.cli.kit.steering import AnyNode
from logeion.cli.kit.terminal import print_err

PATH = "/api/actor/trace"


@click.command()
@click.argument("actor", metavar="ID")
@click.option("-n", "--lines", type=click.IntRange(1, 10**9), metavar="N", help="End after this many lines.")
@click.option("-m", "--match", default="", metavar="TEXT", help="Only lines with this text in the peer or the message.")
@output_option
@connection_options
def trace(actor: str, lines: int | None, match: str, output: str, bootstrap: str, timeout_s: float) -> None:
    """Show live what actor ID receives (←) and what it sends (→), until Ctrl-C.

    A request and its answer have the same #number. Of records a trace shows only the size, of lists only the <length>.

    A gateway also shows its clients' requests. A trace shows up to 500 messages a second, and counts the others.
    """
    cluster = AnyNode(bootstrap, timeout_s)
    first = cluster.get_json(PATH, Lines, target=actor)
    print_err(f"tracing {first.target}; Ctrl-C ends")
    traced = follow_lines(cluster, PATH, actor, first)
    for line in islice((line for line in traced if match in f"{line.peer} {line.text}" or line.kind == "note"), lines):
        print_line(line, output)
