"""``logeion top``: rates, lag and restarts on one screen."""

from __future__ import annotations

import time
from typing import Any

import click

from logeion.cli.actors.tree import jobs_of
from logeion.cli.kit.common import connection_options
from logeion.cli.kit.steering import AnyNode
from logeion.cli.kit.terminal import on_terminal
from logeion.cli.kit.units import Duration
from logeion.console.steering import Tree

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
    """Show the nodes, topics by rate, groups and queues by backlog, mirrors, programs, and restarts, until q.

    A group is marked as stuck after 15 seconds with lag and without progress.
    """
    from logeion.cli.actors.top_lines import Top
    from logeion.cli.kit import screen

    cluster, shown = AnyNode(bootstrap, timeout_s), Top()

    def fetch() -> screen.Picture:
        overview = cluster.get("/api/overview", dict[str, Any])
        topics = cluster.get("/api/topics", dict[str, Any], limit=PAGE)
        for skip in range(PAGE, topics["total"], PAGE):
            topics["rows"] += cluster.get("/api/topics", dict[str, Any], limit=PAGE, skip=skip)["rows"]
        groups = cluster.get("/api/groups", dict[str, Any], limit=MOST)
        queues = cluster.get("/api/queues", dict[str, Any], limit=MOST) if overview.get("has_queues") else None
        mirrors = cluster.get("/api/mirrors", dict[str, Any], limit=MOST) if overview.get("has_mirrors") else None
        return shown.picture(
            overview, topics, groups, cluster.get("/api/tree", Tree, limit=MOST), queues, jobs_of(cluster), mirrors
        )

    if on_terminal() and not once:
        screen.watch("logeion top", fetch, interval_s)
        return
    # A rate needs two samples.
    fetch()
    time.sleep(interval_s)
    screen.show(fetch())
