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
    output_option,
    print_json,
    print_table,
    run_with_cluster_client,
)
from logeion.cli.kit.hints import format_cli_command, hint_for_error
from logeion.cli.kit.progress import ProgressBar
from logeion.cli.kit.terminal import print_out
from logeion.cli.kit.units import parse_byte_rate
from logeion.wording import format_count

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
        run_with_cluster_client(bootstrap, timeout_s, _remove_replication_throttles)
        _print_throttle_removed(output)
        return
    limit = None if rate is None else parse_byte_rate(rate)
    if nodes is None and not cancel:
        if partitions:
            raise click.UsageError(
                "say where to move the partitions with --to NODE,…, or cancel their moves with --cancel"
            )
        _print_reassignments(run_with_cluster_client(bootstrap, timeout_s, _list_reassignments), output)
        return
    if nodes is not None and cancel:
        raise click.UsageError("give either --to or --cancel")
    if not partitions:
        raise click.UsageError("name the partitions: TOPIC or TOPIC:PARTITION")
    target = None if nodes is None else _parse_node_ids(nodes)

    async def alter_reassignments(cluster: Cluster) -> dict[TopicPartition, KafkaError | None]:
        from logeion.cli.kit.names import resolve_partitions
        from logeion.client.admin.operations import Operations
        from logeion.client.admin.throttling import Throttling, plan_replica_moves
        from logeion.errors import UnknownTopicOrPartitionError

        operations = Operations(cluster)
        wanted = await resolve_partitions(cluster, partitions)
        moves: Moves = {}
        if limit is not None and target is not None:
            # The limit is set before the moves begin, or their first seconds would run at full speed.
            moves = plan_replica_moves(
                [
                    partition
                    for partition in await operations.describe_partitions()
                    if _partition_key(partition) in wanted
                ],
                target,
            )
            await Throttling(cluster).set_throttles(moves, limit)
        results = await operations.reassign_partitions(dict.fromkeys(wanted, target))
        if wait:
            await _wait_for_reassignments(operations, wanted, timeout_s, throttled=bool(moves))
            deleted = set(wanted) - set(map(_partition_key, await operations.describe_partitions()))
            results |= dict.fromkeys(deleted, UnknownTopicOrPartitionError("the topic was deleted during the move"))
        if moves and wait:
            await Throttling(cluster).remove_throttles(moves, rates=not await operations.list_reassignments())
        return results

    print_partition_results(
        run_with_cluster_client(bootstrap, timeout_s, alter_reassignments),
        "cancelled" if cancel else "moved" if wait else "moving",
        output,
    )


def _partition_key(partition: PartitionState) -> tuple[str, int]:
    return partition.topic, partition.partition


async def _remove_replication_throttles(cluster: Cluster) -> None:
    from logeion.client.admin.operations import Operations
    from logeion.client.admin.throttling import Throttling

    operations = Operations(cluster)
    topics = {partition.topic for partition in await operations.describe_partitions()}
    await Throttling(cluster).remove_all_throttles(
        topics, (node.node for node in (await operations.describe_cluster()).nodes)
    )


def _print_throttle_removed(output: str) -> None:
    if output == "json":
        print_json({"throttled": False})
    else:
        print_out("no replica is throttled any more")


async def _wait_for_reassignments(
    operations: Operations, wanted: list[TopicPartition], timeout_s: float, throttled: bool
) -> None:
    """Waits until all moves of these partitions are finished. Raises CliError after ``timeout_s``."""
    until = time.monotonic() + timeout_s
    with ProgressBar(len(wanted)) as progress:
        while left := [
            reassignment
            for reassignment in await operations.list_reassignments()
            if (reassignment.topic, reassignment.partition) in wanted
        ]:
            if time.monotonic() > until:
                lift = (
                    f"; remove the throttle later: `{format_cli_command('cluster reassign --unthrottle')}`"
                    if throttled
                    else ""
                )
                raise CliError(
                    f"not moved within {timeout_s:g} s: {format_count(len(left), 'partition')} of {len(wanted)}",
                    f"the moves go on, and `{format_cli_command('cluster reassign')}` shows them{lift}",
                    TIMEOUT,
                )
            done = len(wanted) - len(left)
            progress.update(done, f"{done} of {format_count(len(wanted), 'partition')} moved")
            await asyncio.sleep(LOOK_S)


def _parse_node_ids(text: str) -> list[int]:
    items = [item.strip() for item in text.split(",")]
    if not all(item.isascii() and item.isdigit() for item in items):
        raise click.UsageError(f"--to {text!r}: write node numbers, separated by commas")
    return [int(item) for item in items]


async def _list_reassignments(cluster: Cluster) -> list[Reassignment]:
    from logeion.client.admin.operations import Operations

    return await Operations(cluster).list_reassignments()


def _print_reassignments(moves: list[Reassignment], output: str) -> None:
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


def print_partition_results(results: dict[TopicPartition, KafkaError | None], done: str, output: str) -> None:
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
                print_out(f"{done} {where.topic}-{where.partition}")
        if not results:
            print_out("nothing to do")
    failed = [(where, error) for where, error in sorted(results.items()) if error is not None]
    if failed:
        message = "; ".join(
            str(error) if str(error).startswith(name) else f"{name}: {error}"
            for name, error in ((f"{where.topic}-{where.partition}", error) for where, error in failed)
        )
        raise CliError(message, hint_for_error(failed[0][1].name, failed[0][1].hint), FAILED)
