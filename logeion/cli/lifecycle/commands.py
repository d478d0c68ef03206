"""The options and help of the commands. Each command imports its work when it runs, to keep ``--help`` quick."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click

from logeion.cli.kit.common import connection_options, output_option, print_json, run_with_cluster_client, yes_option
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_out
from logeion.cli.kit.units import Duration, parse_byte_rate
from logeion.wording import format_nodes

from .job import Job, Pace

NODE = click.IntRange(0, 2**31 - 1)
WEEK_S = 7 * 86_400


def _combine_options[F: Callable[..., Any]](*options: Callable[[Any], Any]) -> Callable[[F], F]:
    def apply_options(command: F) -> F:
        for option in reversed(options):
            command = option(command)
        return command

    return apply_options


def _nodes_argument[F: Callable[..., Any]](*, required: bool) -> Callable[[F], F]:
    return click.argument(
        "nodes", nargs=-1, type=NODE, required=required, metavar="NODE…" if required else "[NODE]…",
        callback=lambda context, argument, nodes: list(dict.fromkeys(nodes)),
    )  # fmt: skip


def _job_options[F: Callable[..., Any]](wait: str, step: str) -> Callable[[F], F]:
    return _combine_options(
        click.option(
            "--wait", "wait_s", type=Duration(most_s=WEEK_S), default=wait, show_default=True,
            help=f"How long {step} may take. Here --timeout limits only single requests.",
        ),
        click.option("--dry-run", is_flag=True, help="Only show the plan."),
        yes_option, output_option, connection_options,
    )  # fmt: skip


def _shell_command_option[F: Callable[..., Any]](verb: str) -> Callable[[F], F]:
    text = f"A shell command that {verb} one node. {{node}} and {{host}} are filled in."
    return click.option("--run", "command", metavar="COMMAND", help=text)


_throttle_option = click.option(
    "--throttle", "rate", metavar="RATE", help="The most that each node copies, such as 10MB/s.",
    callback=lambda context, option, text: None if text is None else parse_byte_rate(text),
)  # fmt: skip
_move_options = _combine_options(
    _throttle_option,
    click.option(
        "--parallel", type=click.IntRange(1, 50), default=10, show_default=True, metavar="N",
        help="How many partitions move at once.",
    ),
    _job_options("1h", "one partition's move"),
)  # fmt: skip
_roll_options = _combine_options(
    click.option(
        "--pause", "pause_s", type=Duration(0), default="3s", show_default=True,
        help="The time between two nodes, in which clients reconnect.",
    ),
    _job_options("15m", "one node's restart"),
)  # fmt: skip


@click.command()
@click.option("--onto", type=NODE, metavar="NODE", help="Only give this node its share.")
@_move_options
def rebalance(onto: int | None, rate: int | None, parallel: int, **job: Any) -> None:
    """Spread replicas and leaders evenly over the nodes and racks."""
    from . import moving

    moving.rebalance_cluster(Job(**job), Pace(parallel, rate), onto)


@click.command()
@_nodes_argument(required=True)
@_move_options
def drain(nodes: list[int], rate: int | None, parallel: int, **job: Any) -> None:
    """Move all replicas and the vote off NODE.

    The node keeps running, and gets no new partitions until `cluster undrain`. After an interruption, run the same
    command again.
    """
    from . import moving

    moving.drain_nodes(Job(**job), Pace(parallel, rate), nodes)


@click.command()
@_nodes_argument(required=True)
@click.option("-y", "--yes", is_flag=True, expose_value=False, help="Accepted as by drain; nothing is asked.")
@output_option
@connection_options
def undrain(nodes: list[int], output: str, bootstrap: str, timeout_s: float) -> None:
    """Let a drained NODE take partitions again."""
    from . import moving

    run_with_cluster_client(bootstrap, timeout_s, lambda cluster: moving.undrain_nodes(cluster, nodes))
    if output == "json":
        print_json({"undrained": nodes})
    else:
        print_out(f"undrained {format_nodes(nodes)}; `{format_cli_command('cluster rebalance')}` moves partitions back")


@click.command()
@_nodes_argument(required=True)
@_shell_command_option("stops")
@_move_options
def decommission(nodes: list[int], command: str | None, rate: int | None, parallel: int, **job: Any) -> None:
    """Drain NODE, stop it and unregister it.

    The node may be down already. After an interruption, run the same command again.
    """
    from . import moving
    from .switch import Switch

    moving.drain_nodes(Job(**job), Pace(parallel, rate), nodes, stop=Switch(command, job["wait_s"], restart=False))


@click.command()
@click.argument("old", type=NODE)
@click.argument("new", type=NODE)
@_shell_command_option("stops")
@_move_options
def replace(old: int, new: int, command: str | None, rate: int | None, parallel: int, **job: Any) -> None:
    """Give NEW the replicas and the vote of OLD, and decommission OLD.

    NEW must run. OLD may be down. After an interruption, run the same command again.
    """
    from . import moving
    from .switch import Switch

    if old == new:
        raise click.UsageError("OLD and NEW are the same node; a node with a new disk only needs to be started")
    moving.drain_nodes(Job(**job), Pace(parallel, rate), [old], new, Switch(command, job["wait_s"], restart=False))


@click.command()
@_nodes_argument(required=False)
@_shell_command_option("restarts")
@_roll_options
def restart(nodes: list[int], command: str | None, pause_s: float, **job: Any) -> None:
    """Restart nodes one at a time, and wait for health in between.

    The default is all nodes. A node of `logeion serve` reads its file again.
    """
    from . import rolling
    from .switch import Switch

    rolling.restart_nodes(Job(**job), nodes, Switch(command, job["wait_s"], restart=True), pause_s)


@click.command()
@_nodes_argument(required=False)
@_shell_command_option("upgrades and restarts")
@click.option(
    "--finalise/--no-finalise", default=None,
    help="Raise the feature levels at the end, which bars the older release. By default a terminal asks.",
)  # fmt: skip
@_roll_options
def upgrade(nodes: list[int], command: str | None, finalise: bool | None, pause_s: float, **job: Any) -> None:
    """Upgrade nodes one at a time, then offer to finalise the features.

    The default is all nodes. Without --run, each node of `logeion serve` restarts into the release that is installed on
    its host. All nodes must run 0.6.0 or a later release. Stop all nodes to upgrade an older one.
    """
    from logeion.builds import kept

    # --run may install the new release into this command's own environment.
    kept.keep_code()
    from . import rolling
    from .switch import Switch

    rolling.upgrade_nodes(Job(**job), nodes, Switch(command, job["wait_s"], restart=True), pause_s, finalise)


@click.command()
@click.argument("actor", metavar="ID")
@click.argument("node", type=NODE)
@_throttle_option
@_job_options("1h", "the move")
def move(actor: str, node: int, rate: int | None, **job: Any) -> None:
    """Move a leader, a follower or a coordinator to NODE.

    If NODE has no replica of the partition, the records are copied first. A group's coordinator moves with its
    partition of __consumer_offsets, and so do the other groups of that partition. The same holds for index/… and
    transactions/….

    For a leader, NODE becomes the preferred replica. Gateways, worker processes and Controllers do not move, because
    each node has its own.
    """
    from . import moving

    moving.move_actor(Job(**job), Pace(1, rate), actor, node)


OF_CLUSTER: tuple[click.Command, ...] = (rebalance, drain, undrain, decommission, replace, restart, upgrade)
