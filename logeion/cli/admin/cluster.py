"""``logeion cluster``: health, nodes, leaders, replicas and the metadata quorum."""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING, Any

import click

from logeion.cli.admin.cluster_config import config
from logeion.cli.admin.reassign import print_partition_results, reassign
from logeion.cli.admin.transaction import hanging_transaction_to_dict, older_than_option
from logeion.cli.kit.common import (
    NO_CONNECTION,
    TIMEOUT,
    UNHEALTHY,
    CliError,
    confirm_or_abort,
    connection_options,
    output_option,
    print_json,
    print_table,
    run_with_cluster_client,
    yes_option,
)
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_err, print_out, stderr_is_terminal
from logeion.cli.kit.units import Duration
from logeion.cli.lifecycle.commands import OF_CLUSTER
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.admin.health import Health
    from logeion.client.admin.operations import Feature, Operations, PartitionState, QuorumState
    from logeion.client.net.cluster import Cluster
    from logeion.client.positions import TopicPartition
    from logeion.errors import KafkaError

# The pause between two checks while waiting, in seconds.
LOOK_S = 0.25
# How many problems are listed at most. JSON has all of them.
SHOWN = 20


@click.group()
def cluster() -> None:
    """Show health and nodes; rebalance, drain, restart, upgrade."""


# Health -----------------------------------------------------------------------------------------------------------


@cluster.command()
@click.option(
    "--wait",
    "wait_s",
    type=Duration(0, math.inf),
    metavar="SECONDS",
    help="Wait until the cluster is healthy, at most this long.",
)
@older_than_option
@output_option
@connection_options
def health(wait_s: float | None, older_than_s: float, output: str, bootstrap: str, timeout_s: float) -> int:
    """Show whether the cluster is healthy.

    The exit code is 0 for a healthy cluster. Otherwise it is 10, and the command lists the problems.

    The cluster is healthy if the metadata quorum has a leader, every voter and node runs, all replicas are in sync,
    every partition's leader answers and could take records, no transaction hangs, tiered storage and mirrors work, and
    no loss of data waits for its acknowledgement. Records that were set aside get a warning. So does a disk whose
    fsyncs usually take more than 100 ms.

    Each node must also be able to connect to the cluster port of every other node.

    The check writes no record.

    A leader is stalled if it does not respond for 5 s, if its disk is full, or if an fsync has run for 10 s. Other
    faults of a disk show only after a write has failed.
    """
    found = _wait_until_healthy(wait_s, older_than_s, bootstrap, timeout_s)
    if output == "json":
        print_json(_health_to_dict(found))
    elif found.healthy:
        print_out(f"healthy: {_format_cluster_size(found)}, controller {found.controller}")
    else:
        print_out(f"unhealthy: {_format_cluster_size(found)}")
        for problem in found.problems[:SHOWN]:
            print_out(f"  {problem}")
        if len(found.problems) > SHOWN:
            print_out(f"  and {len(found.problems) - SHOWN} more; -o json lists all")
        if found.losses:
            print_err(f"try: `{format_cli_command('cluster losses --acknowledge')}` once you have dealt with the loss")
        if found.hanging:
            command = format_cli_command(f"transaction abort --hanging --older-than {older_than_s:.15g}")
            print_err(f"try: `{command}` lets the blocked readers go on")
    for text in (*found.warnings, *found.slow_disks, *found.set_aside) if output != "json" else ():
        print_out(f"warning: {text}")
    return 0 if found.healthy else UNHEALTHY


@cluster.command()
@click.option("--acknowledge", is_flag=True, help="Take the listed losses out of health and alerts.")
@output_option
@connection_options
def losses(acknowledge: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """List where acknowledged data is lost, or may be."""

    async def fetch_and_ack_losses(cluster: Cluster) -> dict[str, str]:
        from logeion.client.admin.admin import Admin

        found = await Admin(cluster).losses()
        subjects = list(found) if acknowledge else []
        for at in range(0, len(subjects), 100):
            await Admin(cluster).acknowledge_losses(subjects[at : at + 100])
        return found

    found = run_with_cluster_client(bootstrap, timeout_s, fetch_and_ack_losses)
    if output == "json":
        print_json({"losses": found, "acknowledged": acknowledge})
        return
    for text in found.values():
        print_out(f"acknowledged: {text}" if acknowledge else text)
    if not found:
        print_out("no loss waits for an acknowledgement")


def _wait_until_healthy(wait_s: float | None, older_than_s: float, bootstrap: str, timeout_s: float) -> Health:
    """The cluster's health. Asks again until the cluster is healthy or ``wait_s`` is over."""
    from logeion.cli.lifecycle.health import check_health

    until = time.monotonic() + (wait_s or 0.0)
    shown = ""
    while True:
        left = until - time.monotonic()
        try:
            limit_s = timeout_s if wait_s is None else min(timeout_s, max(left, 1.0))
            found = run_with_cluster_client(bootstrap, limit_s, lambda cluster: check_health(cluster, older_than_s))
            if found.healthy or left <= 0:
                return found
            trouble = found.problems[0]
        except CliError as error:
            if left <= 0 or error.exit_code not in (NO_CONNECTION, TIMEOUT):
                raise
            trouble = error.message
        if trouble != shown and stderr_is_terminal():
            shown = trouble
            print_err(f"waiting: {shown}")
        time.sleep(LOOK_S)


def _format_cluster_size(found: Health) -> str:
    return (
        f"{format_count(len(found.nodes), 'node')}, {format_count(found.topics, 'topic')}, "
        f"{format_count(found.partitions, 'partition')}"
    )


def _health_to_dict(found: Health) -> dict[str, Any]:
    return {
        "healthy": found.healthy,
        "cluster_id": found.cluster_id,
        "controller": found.controller,
        "nodes": [node.node for node in found.nodes],
        "fenced": list(found.fenced),
        "unregistered": list(found.unregistered),
        "silent": list(found.silent),
        "unreachable": list(found.unreachable),
        "topics": found.topics,
        "partitions": found.partitions,
        "offline": [_partition_to_dict(partition) for partition in found.offline],
        "stalled": [{**_partition_to_dict(stalled.state), "error": stalled.error} for stalled in found.stalled],
        "under_min_isr": [_partition_to_dict(partition) for partition in found.under_min_isr],
        "under_replicated": [_partition_to_dict(partition) for partition in found.under_replicated],
        "hanging_transactions": [hanging_transaction_to_dict(transaction) for transaction in found.hanging],
        "losses": list(found.losses),
        "tiering": list(found.tiering),
        "mirrors": list(found.mirrors),
        "set_aside": list(found.set_aside),
        "slow_disks": found.slow_disks,
        "full_disks": list(found.full_disks),
        "warnings": list(found.warnings),
        "problems": found.problems,
    }


def _partition_to_dict(partition: PartitionState) -> dict[str, Any]:
    return {
        "topic": partition.topic,
        "partition": partition.partition,
        "leader": partition.leader if partition.leader >= 0 else None,
        "replicas": list(partition.replicas),
        "in_sync": list(partition.in_sync),
        "eligible": None if partition.eligible is None else list(partition.eligible),
        "offline": list(partition.offline),
    }


# Nodes ------------------------------------------------------------------------------------------------------------


@cluster.command()
@output_option
@connection_options
def nodes(output: str, bootstrap: str, timeout_s: float) -> None:
    """Show each node's address, role and number of partitions.

    A silent node has not reported whether it is drained.
    """
    rows = run_with_cluster_client(bootstrap, timeout_s, _fetch_node_rows)
    if output == "json":
        print_json(rows)
        return
    columns = ["node", "address", "rack", "state", "role", "leads", "replicas"]
    print_table(columns, [[row[column] for column in columns] for row in rows])


async def _fetch_node_rows(cluster: Cluster) -> list[dict[str, Any]]:
    from logeion.cli.lifecycle.survey import fetch_cordon_states
    from logeion.client.admin.operations import Operations

    operations = Operations(cluster)
    state = await operations.describe_cluster()
    partitions = await operations.describe_partitions()
    quorum = await _fetch_quorum(operations)
    voters = set() if quorum is None else {voter.node for voter in quorum.voters}
    leader = state.controller_id if quorum is None else quorum.leader
    cordoned = await fetch_cordon_states(cluster)
    return [
        {
            "node": node.node,
            "address": f"{node.host}:{node.port}",
            "rack": node.rack,
            "state": "fenced" if node.fenced else _node_drain_state(cordoned.get(node.node), node.node, partitions),
            "role": "controller" if node.node == leader else "voter" if node.node in voters else "broker",
            "leads": sum(partition.leader == node.node for partition in partitions),
            "replicas": sum(node.node in partition.replicas for partition in partitions),
        }
        for node in state.nodes
    ]


def _node_drain_state(cordoned: bool | None, node: int, partitions: list[PartitionState]) -> str:
    if cordoned is None:
        return "silent"
    if not cordoned:
        return "running"
    return "draining" if any(node in partition.replicas for partition in partitions) else "drained"


async def _fetch_quorum(operations: Operations) -> QuorumState | None:
    """The metadata quorum; None if the cluster has none, or the quorum has no leader."""
    from logeion.errors import KafkaError

    try:
        return await operations.describe_quorum()
    except KafkaError:
        return None


@cluster.command()
@output_option
@connection_options
def describe(output: str, bootstrap: str, timeout_s: float) -> None:
    """Show the cluster's id, size, features and metadata quorum, and what needs attention."""
    from logeion.cli.admin.group_progress import fetch_attention_briefly
    from logeion.cli.admin.judgement import print_findings

    async def fetch_cluster_details(cluster: Cluster) -> tuple[Health, QuorumState | None, list[Feature]]:
        from logeion.cli.lifecycle.health import check_health
        from logeion.client.admin.operations import Operations

        operations = Operations(cluster)
        return await check_health(cluster), await _fetch_quorum(operations), await operations.describe_features()

    found, quorum, features = run_with_cluster_client(bootstrap, timeout_s, fetch_cluster_details)
    levels = {feature.name: feature.level for feature in features}
    attention = fetch_attention_briefly(bootstrap, timeout_s)
    if output == "json":
        voters = None if quorum is None else [voter.node for voter in quorum.voters]
        epoch = None if quorum is None else quorum.epoch
        more = {"voters": voters, "controller_epoch": epoch, "features": levels}
        print_json({**_health_to_dict(found), **more, **attention.to_json()})
        return
    rows = [
        ("cluster", found.cluster_id),
        ("controller", found.controller),
        ("voters", None if quorum is None else ",".join(str(voter.node) for voter in quorum.voters)),
        ("nodes", ",".join(str(node.node) for node in found.nodes)),
        ("topics", found.topics),
        ("partitions", found.partitions),
        ("under-replicated", len(found.under_replicated)),
        ("offline", len(found.offline)),
        *((name, level or None) for name, level in levels.items()),
    ]
    print_table(["what", "value"], rows)
    print_findings(*attention)


# Leaders and replicas ---------------------------------------------------------------------------------------------


@cluster.command()
@click.argument("partitions", nargs=-1, metavar="[TOPIC[:PARTITION]]…")
@click.option("--unclean", is_flag=True, help="Elect any live replica. Acknowledged records may be lost.")
@yes_option
@output_option
@connection_options
def elect(partitions: tuple[str, ...], unclean: bool, yes: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """Elect the preferred replicas as leaders. The default is all partitions."""
    if unclean and not partitions:
        raise click.UsageError("--unclean needs the names of the partitions: TOPIC or TOPIC:PARTITION")
    if unclean:
        confirm_or_abort(
            f"Elect any live replica as leader of {', '.join(partitions)}? Acknowledged records may be lost.",
            yes,
            unattended=False,
        )

    async def elect_leaders(cluster: Cluster) -> dict[TopicPartition, KafkaError | None]:
        from logeion.cli.kit.names import resolve_partitions
        from logeion.client.admin.operations import Operations

        wanted = await resolve_partitions(cluster, partitions) if partitions else None
        return await Operations(cluster).elect_leaders(wanted, unclean=unclean)

    results = run_with_cluster_client(bootstrap, timeout_s, elect_leaders)
    print_partition_results(
        {where: error for where, error in results.items() if not _is_election_not_needed(error)}, "elected", output
    )


def _is_election_not_needed(error: KafkaError | None) -> bool:
    return error is not None and error.name == "ELECTION_NOT_NEEDED"


for _command in (config, reassign, *OF_CLUSTER):
    cluster.add_command(_command)


@cluster.command()
@click.argument("node", type=click.IntRange(min=0))
@output_option
@connection_options
def unregister(node: int, output: str, bootstrap: str, timeout_s: float) -> None:
    """Unregister NODE, which is gone for good. Stop the node first: a running node registers again.

    The node's replicas count as missing until they are reassigned to other nodes.

    So move its vote and its replicas first, as `cluster decommission` does.
    """

    async def unregister_node(cluster: Cluster) -> list[PartitionState]:
        from logeion.client.admin.operations import Operations

        operations = Operations(cluster)
        await operations.unregister_broker(node)
        return [partition for partition in await operations.describe_partitions() if node in partition.replicas]

    left = run_with_cluster_client(bootstrap, timeout_s, unregister_node)
    if output == "json":
        print_json({"unregistered": node, "partitions": [_partition_to_dict(partition) for partition in left]})
        return
    print_out(f"node {node} is not registered any more")
    if left:
        replicas = format_count(len(left), "partition")
        print_out(
            f"the node still counts as a replica of {replicas}; "
            f"move the replicas: {format_cli_command('cluster reassign')}"
        )


# The metadata quorum ----------------------------------------------------------------------------------------------


@cluster.command()
@click.option("--add", "added", type=click.IntRange(min=0), metavar="NODE", help="Make this node a voter.")
@click.option("--remove", "removed", type=click.IntRange(min=0), metavar="NODE", help="Make this voter an observer.")
@output_option
@connection_options
def voters(added: int | None, removed: int | None, output: str, bootstrap: str, timeout_s: float) -> None:
    """Show or change the voters of the metadata quorum. They change one at a time."""
    if added is not None and removed is not None:
        raise click.UsageError("give either --add or --remove: the voters change one at a time")

    async def alter_and_fetch_voters(cluster: Cluster) -> QuorumState:
        from logeion.client.admin.operations import Operations

        operations = Operations(cluster)
        if added is not None:
            await operations.add_voter(added)
        if removed is not None:
            await operations.remove_voter(removed)
        return await cluster.retrying(operations.describe_quorum, what="the metadata quorum")

    quorum = run_with_cluster_client(bootstrap, timeout_s, alter_and_fetch_voters)
    rows = [
        {
            "node": member.node,
            "role": role if member.node != quorum.leader else "controller",
            "end": member.end,
            "behind": max(0, quorum.high_watermark - member.end),
        }
        for role, members in (("voter", quorum.voters), ("observer", quorum.observers))
        for member in members
    ]
    if output == "json":
        print_json(
            {"leader": quorum.leader, "epoch": quorum.epoch, "committed": quorum.high_watermark, "members": rows}
        )
    else:
        print_table(["node", "role", "end", "behind"], [list(row.values()) for row in rows])


@cluster.command()
@click.option(
    "--set", "levels", multiple=True, metavar="NAME=LEVEL", help="Finalise a feature's level; may be repeated."
)
@click.option("--downgrade", is_flag=True, help="Allow --set to lower a level.")
@output_option
@connection_options
def features(levels: tuple[str, ...], downgrade: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """Show the features and their levels. After an upgrade of all nodes, raise a level with --set."""
    from logeion.cli.kit.common import parse_key_values

    wanted = {}
    for name, level in parse_key_values(levels, "--set").items():
        if not (level.isascii() and level.isdigit()):
            raise click.UsageError(f"--set {name}={level}: a level is a number")
        wanted[name] = int(level)

    async def alter_and_fetch_features(cluster: Cluster) -> list[Feature]:
        from logeion.client.admin.operations import Operations

        operations = Operations(cluster)
        if wanted:
            await operations.set_features(wanted, downgrade=downgrade)
        return await operations.describe_features()

    found = run_with_cluster_client(bootstrap, timeout_s, alter_and_fetch_features)
    if output == "json":
        print_json([{"name": o.name, "lowest": o.lowest, "highest": o.highest, "level": o.level} for o in found])
    else:
        print_table(
            ["feature", "level", "supported"], [(o.name, o.level or None, f"{o.lowest}-{o.highest}") for o in found]
        )
