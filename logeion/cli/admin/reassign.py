"""``logeion cluster reassign``: moves replicas to other nodes, at a limited speed if wanted."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING

import click

from logeion.cli.kit.common import (
    FAILED,
    TIMEOUT,
    CliError,
    connection_options,
    count,
    output_option,
    print_json,
    print_table,
    run_client,
)
from logeion.cli.kit.hints import again, hint_for
from logeion.cli.kit.progress import ProgressBar
from logeion.cli.kit.terminal import say
from logeion.cli.kit.units import rate_of

if TYPE_CHECKING:
    from logeion.client.admin.operations import Operations, PartitionState, Reassignment
    from logeion.client.admin.throttling import Moves
    from logeion.client.net.cluster import Cluster
    from logeion.client.positions import TopicPartition
    from logeion.errors import KafkaError

# The pause between two checks while waiting, in seconds.
LOOK_S = 0.25


@click.command()
@click.argument("partitions", nargs=-1, metavar="[TOPIC[:PARTITION]]…")
@click.option("--to", "nodes", metavar="NODE,…", help="The nodes for the replicas, the preferred leader first.")
@click.option("--cancel", is_flag=True, help="Cancel the moves; the replicas stay where they were.")
@click.option("--wait", is_flag=True, help="Wait until the moves are done, at most --timeout.")
@click.option(
    "--throttle",
    "rate",
    metavar="RATE",
    help="The most that each broker copies, such as 10MB/s. With --wait, this limit is removed at the end.",
)
@click.option("--unthrottle", is_flag=True, help="Remove the throttles of all topics and brokers.")
@output_option
@connection_options
def reassign(
    partitions: tuple[str, ...],
    nodes: str | None,
    cancel: bool,
    wait: bool,
    rate: str | None,
    unthrottle: bool,
    output: str,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Move partitions to other nodes. Without --to and --cancel, show the partitions that are being moved."""
    if rate is not None and nodes is None:
        raise click.UsageError(
            "--throttle needs --to; for moves that are under way, repeat their --to with the new --throttle"
        )
    if unthrottle:
        if partitions or nodes is not None or cancel:
            raise click.UsageError("--unthrottle removes all throttles; it takes no partitions, --to or --cancel")
        run_client(bootstrap, timeout_s, _unthrottle)
        _say_lifted(output)
        return
    limit = None if rate is None else rate_of(rate)
    if nodes is None and not cancel:
        if partitions:
            raise click.UsageError(
                "say where to move the partitions with --to NODE,…, or cancel their moves with --cancel"
            )
        _show_moves(run_client(bootstrap, timeout_s, _moves), output)
        return
    if nodes is not None and cancel:
        raise click.UsageError("give either --to or --cancel")
    if not partitions:
        raise click.UsageError("name the partitions: TOPIC or TOPIC:PARTITION")
    target = None if nodes is None else _node_list(nodes)

    async def work(cluster: Cluster) -> dict[TopicPartition, KafkaError | None]:
        from logeion.cli.kit.names import named
        from logeion.client.admin.operations import Operations
        from logeion.client.admin.throttling import Throttling, moves_of
        from logeion.errors import UnknownTopicOrPartitionError

        operations = Operations(cluster)
        wanted = await named(cluster, partitions)
        moves: Moves = {}
        if limit is not None and target is not None:
            # The limit is set before the moves begin, or their first seconds would run at full speed.
            moves = moves_of(
                [partition for partition in await operations.partitions() if _key(partition) in wanted], target
            )
            await Throttling(cluster).limit(moves, limit)
        results = await operations.reassign(dict.fromkeys(wanted, target))
        if wait:
            await _done(operations, wanted, timeout_s, throttled=bool(moves))
            deleted = set(wanted) - set(map(_key, await operations.partitions()))
            results |= dict.fromkeys(deleted, UnknownTopicOrPartitionError("the topic was deleted during the move"))
        if moves and wait:
            await Throttling(cluster).lift(moves, rates=not await operations.reassignments())
        return results

    tell(run_client(bootstrap, timeout_s, work), "cancelled" if cancel else "moved" if wait else "moving", output)


def _key(partition: PartitionState) -> tuple[str, int]:
    return partition.topic, partition.partition


async def _unthrottle(cluster: Cluster) -> None:
    from logeion.client.admin.operations import Operations
    from logeion.client.admin.throttling import Throttling

    operations = Operations(cluster)
    topics = {partition.topic for partition in await operations.partitions()}
    await Throttling(cluster).lift_all(topics, (node.node for node in (await operations.describe()).nodes))


def _say_lifted(output: str) -> None:
    if output == "json":
        print_json({"throttled": False})
    else:
        say("no replica is throttled any more")


async def _done(operations: Operations, wanted: list[TopicPartition], timeout_s: float, throttled: bool) -> None:
    """Waits until all moves of these partitions are finished. Raises CliError after ``timeout_s``."""
    until = time.monotonic() + timeout_s
    with ProgressBar(len(wanted)) as progress:
        while left := [
            reassignment
            for reassignment in await operations.reassignments()
            if (reassignment.topic, reassignment.partition) in wanted
        ]:
            if time.monotonic() > until:
                lift = f"; remove the throttle later: `{again('cluster reassign --unthrottle')}`" if throttled else ""
                raise CliError(
                    f"not moved within {timeout_s:g} s: {count(len(left), 'partition')} of {len(wanted)}",
                    f"the moves go on, and `{again('cluster reassign')}` shows them{lift}",
                    TIMEOUT,
                )
            done = len(wanted) - len(left)
            progress.at(done, f"{done} of {count(len(wanted), 'partition')} moved")
            await asyncio.sleep(LOOK_S)


def _node_list(text: str) -> list[int]:
    items = [item.strip() for item in text.split(",")]
    if not all(item.isascii() and item.isdigit() for item in items):
        raise click.UsageError(f"--to {text!r}: write node numbers, separated by commas")
    return [int(item) for item in items]


async def _moves(cluster: Cluster) -> list[Reassignment]:
    from logeion.client.admin.operations import Operations

    return await Operations(cluster).reassignments()


def _show_moves(moves: list[Reassignment], output: str) -> None:
    if output == "json":
        print_json(
            [
                {
                    "topic": move.topic,
                    "partition": move.partition,
                    "replicas": list(move.replicas),
                    "adding": list(move.adding),
                    "removing": list(move.removing),
                }
                for move in moves
            ]
        )
        return
    print_table(
        ["topic", "partition", "replicas", "adding", "removing"],
        [
            (
                move.topic,
                move.partition,
                *(",".join(map(str, nodes)) for nodes in (move.replicas, move.adding, move.removing)),
            )
            for move in moves
        ],
    )


def tell(results: dict[TopicPartition, KafkaError | None], done: str, output: str) -> None:
    """Prints the result of each partition. Raises CliError if one of them failed."""
    if output == "json":
        print_json(
            [
                {
                    "topic": where.topic,
                    "partition": where.partition,
                    "error": None if error is None else error.name,
                    "reason": None if error is None else str(error),
                }
                for where, error in sorted(results.items())
            ]
        )
    else:
        for where, error in sorted(results.items()):
            if error is None:
                say(f"{done} {where.topic}-{where.partition}")
        if not results:
            say("nothing to do")
    failed = [(where, error) for where, error in sorted(results.items()) if error is not None]
    if failed:
        message = "; ".join(
            str(error) if str(error).startswith(name) else f"{name}: {error}"
            for name, error in ((f"{where.topic}-{where.partition}", error) for where, error in failed)
        )
        raise CliError(message, hint_for(failed[0][1].name, failed[0][1].hint), FAILED)
