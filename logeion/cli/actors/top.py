"""``logeion top``: rates, lag and restarts on one screen."""

from __future__ import annotations

import time
from typing import Any

import click

from logeion.admin_api.steering import NodeTree, Tree
from logeion.cli.actors.tree import fetch_programs
from logeion.cli.kit.common import NOT_AUTHORISED, CliError, connection_options
from logeion.cli.kit.hints import given_connection_flags
from logeion.cli.kit.steering import AnyNode
from logeion.cli.kit.terminal import stdout_is_terminal
from logeion.cli.kit.units import Duration

# The rows of one request, and how many groups and actors a node is asked for.
PAGE, MOST = 1000, 100


@click.command()
@click.option(
    "-i",
    "--interval",
    "interval_s",
    type=Duration(0.5),
    default="1s",
    show_default=True,
    help="The time between two pictures.",
)
@click.option("--once", is_flag=True, help="Print one picture and end.  [default without a terminal]")
@connection_options
def top(interval_s: float, once: bool, bootstrap: str, timeout_s: float) -> None:
    """Show what needs attention, then nodes, topics, groups, queues, mirrors, programs and restarts, until q.

    The most urgent finding comes first. The screen has room for a few; --once prints up to 100, each with its cause.
    """
    from logeion.cli.actors.top_lines import Top
    from logeion.cli.kit import screen

    cluster, shown = AnyNode(bootstrap, timeout_s), Top(given_connection_flags())

    def fetch_if_allowed[T](path: str, shape: type[T]) -> T | None:
        try:
            return cluster.get_json(path, shape, limit=MOST)
        except CliError as error:
            if error.exit_code != NOT_AUTHORISED:
                raise
            return None  # a user sees no actors, and mirrors only with a permission

    def fetch_screen() -> screen.Picture:
        overview = cluster.get_json("/api/overview", dict[str, Any])
        topics = cluster.get_json("/api/topics", dict[str, Any], limit=PAGE)
        for skip in range(PAGE, topics["total"], PAGE):
            topics["rows"] += cluster.get_json("/api/topics", dict[str, Any], limit=PAGE, skip=skip)["rows"]
        groups = cluster.get_json("/api/groups", dict[str, Any], limit=MOST)
        queues = cluster.get_json("/api/queues", dict[str, Any], limit=MOST) if overview.get("has_queues") else None
        mirrors = fetch_if_allowed("/api/mirrors", dict[str, Any]) if overview.get("has_mirrors") else None
        return shown.build_screen(
            overview,
            topics,
            groups,
            fetch_if_allowed("/api/tree", Tree) or _build_tree_without_actors(overview),
            queues,
            fetch_programs(cluster),
            mirrors,
            cluster.get_json("/api/attention", dict[str, Any], limit=MOST),
        )

    if stdout_is_terminal() and not once:
        screen.show_refreshing_screen("logeion top", fetch_screen, interval_s)
        return
    # A rate needs two samples.
    fetch_screen()
    time.sleep(interval_s)
    screen.print_screen_once(fetch_screen())


def _build_tree_without_actors(overview: dict[str, Any]) -> Tree:
    nodes = [NodeTree(node=row["node"], state=row["state"], error="needs a token") for row in overview["nodes"]]
    return Tree(chaos=False, nodes=nodes, faults=[])
