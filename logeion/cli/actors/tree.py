"""``logeion tree``: the actors of all nodes, in the workers where they run."""

from __future__ import annotations

from functools import partial

import click
import msgspec
from msgspec.structs import replace

from logeion.admin_api.steering import ACTORS_MAX, NodeTree, Tree
from logeion.cli.kit.common import NOT_FOUND, CliError, connection_options, output_option, print_json
from logeion.cli.kit.steering import AnyNode
from logeion.cli.kit.terminal import stdout_is_terminal
from logeion.console.jobs import Job, Jobs

# How many actors in workers a terminal shows for each node.
SHOWN = 30
JOBS_MAX = 1000
WATCH_S = 1.0


@click.command()
@click.argument("match", default="")
@click.option("-w", "--watch", is_flag=True, help="Show the tree again every second, until q or Ctrl-C.")
@click.option("-p", "--problems", is_flag=True, help="Only actors that do not run, lag behind, or have failed.")
@click.option("-a", "--all", "everything", is_flag=True, help=f"Do not stop at {SHOWN} actors a node on a terminal.")
@output_option
@connection_options
def tree(
    match: str, watch: bool, problems: bool, everything: bool, output: str, bootstrap: str, timeout_s: float
) -> None:
    """Show the actor tree of all nodes and the programs, or those with MATCH in their names.

    WAITING counts the messages that an actor has not answered yet. If actors are left out, those with problems stay.
    """
    from logeion.cli.actors.tree_lines import format_tree_lines
    from logeion.cli.kit import screen

    cluster = AnyNode(bootstrap, timeout_s)
    limit = ACTORS_MAX if everything or output == "json" or not stdout_is_terminal() else SHOWN

    def fetch_tree_and_jobs() -> tuple[Tree, list[Job]]:
        found = cluster.get_json("/api/tree", Tree, match=match, limit=limit)
        nodes = [_filter_actors(node, match, problems) for node in found.nodes]
        jobs = [job for job in fetch_programs(cluster, match) if job.problem or job.restarts or not problems]
        if not (watch or problems or jobs or any(node.actors or node.error for node in nodes)):
            raise CliError(f"no actor has {match!r} in its id", "`logeion tree` shows all actors", NOT_FOUND)
        return replace(found, nodes=nodes), jobs

    def print_tree_json() -> None:
        found, jobs = fetch_tree_and_jobs()
        print_json(msgspec.to_builtins(found) | {"jobs": msgspec.to_builtins(jobs)})

    def fetch_screen() -> screen.Picture:
        found, jobs = fetch_tree_and_jobs()
        return partial(format_tree_lines, found, jobs=jobs)

    if output == "json" and watch:
        screen.repeat_at_interval(print_tree_json, WATCH_S)
    elif output == "json":
        print_tree_json()
    elif watch:
        screen.show_refreshing_screen(f"tree {match}", fetch_screen, WATCH_S)
    else:
        screen.print_screen_once(fetch_screen())


def fetch_programs(cluster: AnyNode, match: str = "") -> list[Job]:
    """The programs that have reported lately."""
    found = cluster.get_json("/api/jobs", Jobs, match=match, limit=JOBS_MAX).rows
    return [job for job in found if job.runners or job.problem]


def _filter_actors(node: NodeTree, match: str, problems: bool) -> NodeTree:
    """The wanted actors, and their parents."""
    wanted = [actor for actor in node.actors if match in actor.id and (actor.has_problems or not problems)]
    kept = {name for actor in wanted for name in (actor.id, actor.parent)}
    omitted = node.omitted if len(wanted) >= SHOWN else 0
    return replace(node, actors=[actor for actor in node.actors if actor.id in kept], omitted=omitted)
