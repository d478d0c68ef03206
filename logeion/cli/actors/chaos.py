"""``logeion chaos``: faults on purpose."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from logeion.admin_api.steering import DESTROYING, Order, Verb
from logeion.cli.kit.common import (
    FAILED,
    OK,
    confirm_or_abort,
    connection_options,
    output_option,
    print_json,
    yes_option,
)
from logeion.cli.kit.paths import UserPath
from logeion.cli.kit.steering import AnyNode, confirm_and_execute
from logeion.cli.kit.units import Duration
from logeion.wording import format_count

PATH = "/api/chaos"


@click.group()
def chaos() -> None:
    """Cause faults on purpose. The cluster must allow that (chaos.enabled), as `logeion up` does.

    \b
    A TARGET is one of:
      2                       the whole node 2
      worker/2.1, gateway/2   a process
      partition/orders-0      an actor: this partition's leader
      replica/orders-0@3      its follower on node 3
      controller              the leader of the metadata quorum
      node-of:ID              the node where this actor runs; also worker-of:ID
    """


def _fault_options[F: Callable[..., Any]](command: F) -> F:
    targets = click.argument("targets", metavar="TARGET...", nargs=-1, required=True)
    return targets(yes_option(output_option(connection_options(command))))


_for_option = click.option(
    "--for", "seconds", type=Duration(), default="10s", show_default=True, help="How long, unless `heal` comes first."
)


def _inject_fault(
    verb: Verb, targets: tuple[str, ...], seconds: float = 10.0, by_s: float = 0.2, **options: Any
) -> None:
    amounts = {name: options.pop(name) for name in ("jump_ms", "factor", "percent") if name in options}
    confirm_and_execute(
        PATH,
        Order(verb=verb, targets=list(targets), seconds=seconds, delay_ms=round(by_s * 1000), **amounts),
        **options,
    )


@chaos.command()
@_for_option
@_fault_options
def kill(**options: Any) -> None:
    """End the targets as kill -9 does.

    Actors and processes start again at once. A node stays down for the time of --for.
    """
    _inject_fault("kill", **options)


@chaos.command()
@_for_option
@_fault_options
def pause(**options: Any) -> None:
    """Let the targets hang, with their connections open.

    A node replaces a hung actor or process as soon as it notices.
    """
    _inject_fault("pause", **options)


@chaos.command()
@_fault_options
def crash(**options: Any) -> None:
    """Raise an exception in the targets, as a defect would.

    A whole node dies, and starts again at once.
    """
    _inject_fault("crash", **options)


@chaos.command()
@_fault_options
def disconnect(**options: Any) -> None:
    """Close the connections of the targets, once.

    A node or a gateway also loses its clients' connections.
    """
    _inject_fault("disconnect", **options)


@chaos.command()
@click.option("--by", "by_s", type=Duration(most_s=60), default="200ms", show_default=True, help="The delay.")
@_for_option
@_fault_options
def delay(**options: Any) -> None:
    """Let messages reach the targets late.

    For a whole node these are the messages of other nodes.
    """
    _inject_fault("delay", **options)


@chaos.command()
@_for_option
@_fault_options
def partition(**options: Any) -> None:
    """Cut the targets off from the other nodes.

    The targets still reach each other, and clients reach all nodes.
    """
    _inject_fault("partition", **options)


def _add_node_fault_command(verb: Verb, text: str, *options: Callable[[Any], Any]) -> None:
    """Add the command of a fault of whole nodes that lasts for a time."""

    @_for_option
    @_fault_options
    def command(**given: Any) -> None:
        _inject_fault(verb, **given)

    for option in options:
        command = option(command)
    if verb in DESTROYING:
        text += (
            "\n\nA replica that meets the error is copied anew. A node with the last copy of a partition is refused."
            " The metadata log is not affected."
        )
    chaos.command(verb, help=text)(command)


def _amount_option(flag: str, name: str, kind: Any, default: object, text: str) -> Callable[[Any], Any]:
    return click.option(flag, name, type=kind, default=default, show_default=True, help=text)


_add_node_fault_command(
    "disk-full", "Let no file of these nodes grow.\n\nA leader that gets a record gives up leadership."
)
_add_node_fault_command(
    "disk-slow",
    "Let each sync of these nodes take longer.",
    _amount_option("--by", "by_s", Duration(most_s=60), "200ms", "The delay."),
)
_add_node_fault_command("disk-read-only", "Make the partitions of these nodes read-only.")
_add_node_fault_command("write-error", "Let writes to the partitions of these nodes fail.")
_add_node_fault_command("sync-error", "Let syncs of the partitions of these nodes fail.")
_add_node_fault_command(
    "clock-drift",
    "Let the clocks of these nodes run fast or slow.\n\nTimers, retention and compaction keep the true time.",
    _amount_option("--percent", "percent", click.FloatRange(-100, 100), 10, "How much faster."),
)
_add_node_fault_command(
    "slow-cpu",
    "Slow down the processes of these nodes.\n\nEach event loop sleeps in proportion to its work.",
    _amount_option("--factor", "factor", click.FloatRange(1, 20), 5, "How many times slower."),
)
_add_node_fault_command(
    "no-files",
    "Let these nodes open no file and accept no client.\n\n"
    "A leader gives up leadership only once it needs a file. Until then, new clients cannot reach it.",
)
_add_node_fault_command("one-way", "Let these nodes send to the others, but not hear them.")
_add_node_fault_command(
    "ring",
    "Let each node reach only its neighbours in the list.\n\nOf three nodes, the first and the last are no neighbours.",
)
_add_node_fault_command(
    "flap",
    "Cut these nodes off and connect them again, over and over.",
    _amount_option("--every", "by_s", Duration(most_s=60), "1500ms", "The time between two changes."),
)
_add_node_fault_command(
    "loss",
    "Lose packets between these nodes and the others.\n\nAs with TCP, a lost message arrives 200 ms late.",
    _amount_option("--percent", "percent", click.FloatRange(0, 100, min_open=True), 10, "The share that is lost."),
)


@chaos.command("clock-jump")
@click.option("--by", "jump_s", type=Duration(most_s=86_400), default="1m", show_default=True, help="How far.")
@click.option("--back", is_flag=True, help="Jump into the past.")
@_for_option
@_fault_options
def clock_jump(jump_s: float, back: bool, **options: Any) -> None:
    """Let the clocks of these nodes jump.

    Timers, retention and compaction keep the true time.
    """
    _inject_fault("clock-jump", jump_ms=round(jump_s * (-1000 if back else 1000)), **options)


@chaos.command()
@_fault_options
def flip(**options: Any) -> None:
    """Flip a bit in the log of one leader or follower.

    The scrubber then reads that segment, and the replica is repaired. The last intact copy is refused.

    Another replica must first pass a scrub, within three seconds.
    """
    _inject_fault("flip", **options)


@chaos.command()
@output_option
@connection_options
def heal(**options: Any) -> None:
    """End all faults, and bring back killed and paused nodes."""
    _inject_fault("heal", (), yes=True, **options)


@chaos.command()
@click.argument("file", metavar="SCENARIO.toml", type=UserPath(dir_okay=False, path_type=Path))
@yes_option
@output_option
@connection_options
def run(file: Path, yes: bool, output: str, bootstrap: str, timeout_s: float) -> int:
    """Run a scenario under load, and report what clients saw.

    The load has a topic and a group of its own, which are deleted afterwards. The exit code is 1 if a record was lost,
    doubled or out of order, if the cluster did not recover, or if a gap was longer than max_gap_ms.

    \b
      max_gap_ms = 3000
      [[step]]
      do = "kill"
      target = "node-of:partition/{topic}-0"
      seconds = 3

    \b
    The keys, with their defaults:
      max_gap_ms      a longer gap fails the scenario
      [load]          partitions (3), replicas (the cluster's default),
                      rate (100 records a second for each partition), record_bytes (100)
      [[step]]
      do, target      a subcommand of chaos; one target or a list.
                      {topic} and {group} stand for the names of the load
      seconds         how long the fault lasts (3)
      delay_ms        as --by or --every (200)
      jump_ms         the jump of a clock (60000; negative: back)
      factor, percent as --factor (5) and --percent (10)
      wait            the seconds until the next step (until the cluster has recovered)
    """
    import msgspec

    from logeion.cli.scenarios.file import read_scenario
    from logeion.cli.scenarios.play import run_scenario
    from logeion.cli.scenarios.report import print_report

    scenario, cluster = read_scenario(file), AnyNode(bootstrap, timeout_s)
    # A cluster that allows no faults refuses here, before a topic is created.
    cluster.post_fault_order(PATH, Order(verb="heal", dry_run=True))
    warning = ", destroying data of replicas" * any(step.do in DESTROYING for step in scenario.step)
    confirm_or_abort(
        f"Run {format_count(len(scenario.step), 'step')} against the cluster at {bootstrap}{warning}?",
        yes,
        unattended=False,
    )
    report = run_scenario(scenario, bootstrap, lambda order: cluster.post_fault_order(PATH, order))
    if output == "json":
        print_json(msgspec.to_builtins(report))
    else:
        print_report(report)
    return FAILED if report.problems else OK
