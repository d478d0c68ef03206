"""``logeion topic``: create, list, describe, configure, grow, copy, trim and delete topics."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING

import click

from logeion.cli.admin.producers import producers
from logeion.cli.admin.settings import check_unset_keys, parse_setting_changes, print_settings, settings_options
from logeion.cli.admin.topic_copy import copy_topic
from logeion.cli.admin.trim import trim
from logeion.cli.kit.common import (
    CliError,
    as_cli_error,
    confirm_or_abort,
    connection_options,
    delete_each_and_report,
    format_size,
    output_option,
    parse_setting_lists,
    print_json,
    print_table,
    run_with_cluster_client,
    show_errors_raise_last,
    yes_option,
)
from logeion.cli.kit.deletions import confirm_deletions
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_err, print_out
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.admin.admin import Admin, ConfigValue
    from logeion.client.admin.operations import PartitionState
    from logeion.client.admin.retention import Retention
    from logeion.client.admin.sizes import TopicSize
    from logeion.client.net.cluster import Cluster
    from logeion.client.net.metadata import TopicInfo
    from logeion.wire.apis import PartitionTiers

# How long `ls` and `describe` wait for the offsets of one leader, in seconds. Then the table is shown without them.
OFFSETS_S = 5.0
# The protocol has 32 bits for the number of partitions.
PARTITIONS = click.IntRange(1, 2**31 - 1)
# The further columns of a tiered topic, by their names in JSON.
TIER_COLUMNS = {
    "local_start": "local start",
    "remote_end": "remote end",
    "local_bytes": "local",
    "remote_bytes": "remote",
    "lag_bytes": "to upload",
}


@click.group()
def topic() -> None:
    """Create, list, describe, configure, grow, copy, trim and delete topics."""


topic.add_command(copy_topic)
topic.add_command(producers)
topic.add_command(trim)


@topic.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME…")
@click.option("-p", "--partitions", type=PARTITIONS, help="The number of partitions.  [default: the broker's]")
@click.option(
    "-r",
    "--replication-factor",
    type=click.IntRange(1, 32767),
    help="The replicas of each partition.  [default: the broker's]",
)
@click.option(
    "-c",
    "--config",
    "configs",
    multiple=True,
    metavar="KEY=VALUE",
    help="A setting, such as retention.ms=7d; may be repeated.",
)
@click.option("--if-not-exists", is_flag=True, help="Leave an existing topic as it is, and warn if it differs.")
@output_option
@connection_options
def create(
    names: tuple[str, ...],
    partitions: int | None,
    replication_factor: int | None,
    configs: tuple[str, ...],
    if_not_exists: bool,
    output: str,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Create topics, all with the same settings. If one is refused, the others are still created.

    With several names, -o json prints a list.
    """
    for number in filter(str.isdecimal, names[1:]):
        raise click.UsageError(f"write -p {number} for the partitions; a topic named {number} must stand first")
    settings = parse_setting_lists(configs, "--config")
    created: list[dict[str, object]] = []
    failed: list[CliError] = []

    async def create_topics(cluster: Cluster) -> None:
        from logeion.client.admin.admin import Admin
        from logeion.errors import KafkaError, TopicAuthorizationFailedError

        admin = Admin(cluster)
        for name in dict.fromkeys(names):
            try:
                is_new = await _create_topic(
                    admin, name, partitions or -1, replication_factor or -1, settings, if_not_exists
                )
                info = None
                # The permission to create a topic does not include that to describe it.
                with suppress(TopicAuthorizationFailedError):
                    info = await admin.topic(name)
            except KafkaError as error:
                failed.append(as_cli_error(error))
                continue
            unknown: dict[str, object] = {"topic": name, "topic_id": None, "internal": False, "partitions": None}
            created.append(_topic_to_dict(info) if info else unknown)
            if output != "json":
                size = f" with {format_count(len(info.partitions), 'partition')}" if info else ""
                print_out(f"created {name}{size}" if is_new else f"{name} exists{size}")

    run_with_cluster_client(bootstrap, timeout_s, create_topics)
    if output == "json" and len(names) > 1:
        print_json(created)
    elif output == "json" and created:
        print_json(created[0])
    show_errors_raise_last(failed)


async def _create_topic(
    admin: Admin, name: str, partitions: int, replication_factor: int, settings: dict[str, str], exist_ok: bool
) -> bool:
    """Whether the topic is new. Raises KafkaError."""
    from logeion.client.admin.admin import describe_topic_differences
    from logeion.errors import TopicAlreadyExistsError

    try:
        await admin.create_topic(name, partitions=partitions, replication_factor=replication_factor, configs=settings)
    except TopicAlreadyExistsError:
        if not exist_ok:
            raise
        await admin.create_topic(name, exist_ok=True)  # waits for the leaders, if another command has just created it
        if warning := await describe_topic_differences(admin, name, partitions, replication_factor, settings):
            print_err(f"warning: {warning}")
        return False
    return True


@topic.command()
@click.option("--internal", is_flag=True, help="Show internal topics too.")
@output_option
@connection_options
def ls(internal: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """List the topics, with their number of offsets and the size of one copy.

    Each record takes an offset, also an aborted or a compacted one. So does the end of a transaction.
    """

    async def fetch_topics_and_sizes(cluster: Cluster) -> tuple[list[TopicInfo], dict[str, TopicSize]]:
        from logeion.client.admin.admin import Admin
        from logeion.client.admin.sizes import fetch_topic_sizes

        shown = [info for info in await Admin(cluster).topics() if internal or not info.internal]
        return shown, await fetch_topic_sizes(cluster, shown, min(OFFSETS_S, timeout_s / 2))

    shown, sizes = run_with_cluster_client(bootstrap, timeout_s, fetch_topics_and_sizes)
    if output == "json":
        print_json([_topic_to_dict(info) | sizes[info.name]._asdict() for info in shown])
        return
    print_table(
        ["topic", "partitions", "replicas", "leaderless", "offsets", "size"],
        [
            (
                info.name,
                len(info.partitions),
                max((len(partition.replicas) for partition in info.partitions), default=0),
                sum(partition.leader < 0 for partition in info.partitions),
                sizes[info.name].records,
                format_size(sizes[info.name].size_bytes),
            )
            for info in shown
        ],
    )


@topic.command()
@click.argument("name")
@output_option
@connection_options
def describe(name: str, output: str, bootstrap: str, timeout_s: float) -> None:
    """Show the partitions of topic NAME, its retention and its findings.

    An eligible replica may lead although it is not in sync. A stalled partition takes no records, because its leader's
    disk is full, fails or hangs.

    A tiered topic also shows the offsets and sizes of both tiers, to a user who may describe the cluster.
    """
    from logeion.cli.admin.group_progress import fetch_attention_briefly
    from logeion.cli.admin.judgement import print_findings

    tiers: dict[int, PartitionTiers] = {}
    stalled: set[int] = set()
    adding: Counter[int] = Counter()

    async def fetch_topic_details(
        cluster: Cluster,
    ) -> tuple[TopicInfo, list[PartitionState], int, dict[int, int], dict[int, int], Retention | None]:
        import asyncio

        from logeion.cli.kit.names import require_topic
        from logeion.client.admin.operations import Operations
        from logeion.client.admin.probe import find_unwritable_partitions
        from logeion.client.admin.retention import fetch_retention
        from logeion.client.admin.tiers import describe_tiers
        from logeion.client.consumer.consumer import EARLIEST, LATEST, Consumer
        from logeion.errors import LogeionError

        info = await require_topic(cluster, name)
        operations = Operations(cluster)
        partitions = await operations.describe_partitions([name])
        least = (await operations.fetch_min_insync_replicas([name])).get(name, 1)
        if any(len(partition.in_sync) < min(least, len(partition.replicas)) for partition in partitions):
            with suppress(LogeionError, TimeoutError):
                async with asyncio.timeout(min(OFFSETS_S, timeout_s / 4)):
                    moves = await operations.list_reassignments()
                adding.update({move.partition: len(move.adding) for move in moves if move.topic == name})
        consumer = Consumer(cluster)
        starts: dict[int, int] = {}
        ends: dict[int, int] = {}

        async def fetch_leader_partition_details(leader: int) -> None:
            # If one leader does not answer, the other partitions are still shown.
            led = [partition.partition for partition in partitions if partition.leader == leader]
            with suppress(LogeionError, TimeoutError):
                async with asyncio.timeout(min(OFFSETS_S, timeout_s / 2)):
                    starts.update(await consumer.offsets(name, led, EARLIEST))
                    ends.update(await consumer.offsets(name, led, LATEST))
                    stalled.update(await find_unwritable_partitions(cluster, leader, name, led))
                    tiers.update(
                        (row.partition, row) for row in (await describe_tiers(cluster, leader, name)).partitions
                    )

        retention, *_ = await asyncio.gather(
            fetch_retention(cluster, name),
            *map(
                fetch_leader_partition_details, {partition.leader for partition in partitions if partition.leader >= 0}
            ),
        )
        return info, partitions, least, starts, ends, retention

    info, partitions, least, starts, ends, retention = run_with_cluster_client(
        bootstrap, timeout_s, fetch_topic_details
    )
    attention = fetch_attention_briefly(bootstrap, timeout_s, subject="topic", name=name)
    columns = TIER_COLUMNS if tiers else {}

    def tier_columns(partition: PartitionState) -> dict[str, int | None]:
        figures = {key: getattr(tiers.get(partition.partition), key, -1) for key in columns}
        return {key: value if value >= 0 else None for key, value in figures.items()}

    if output == "json":
        described = _topic_to_dict(info)
        described["min_in_sync"] = least
        described["retention"] = retention and retention.to_json_fields()
        described["partitions"] = [
            {
                "partition": partition.partition,
                "leader": partition.leader if partition.leader >= 0 else None,
                "epoch": partition.epoch,
                "replicas": list(partition.replicas),
                "in_sync": list(partition.in_sync),
                "eligible": None if partition.eligible is None else list(partition.eligible),
                "offline": list(partition.offline),
                "state": _partition_health(partition, least, stalled, adding),
                "start": starts.get(partition.partition),
                "end": ends.get(partition.partition),
                **tier_columns(partition),
            }
            for partition in partitions
        ]
        print_json(described | attention.to_json())
        return
    print_table(
        ["partition", "leader", "epoch", "replicas", "in sync", "eligible", "state", "start", "end", *columns.values()],
        [
            (
                partition.partition,
                partition.leader if partition.leader >= 0 else None,
                partition.epoch,
                ",".join(map(str, partition.replicas)),
                ",".join(map(str, partition.in_sync)) or None,
                ",".join(map(str, partition.eligible or ())) or None,
                _partition_health(partition, least, stalled, adding),
                starts.get(partition.partition),
                ends.get(partition.partition),
                *(
                    format_size(value) if key.endswith("bytes") else value
                    for key, value in tier_columns(partition).items()
                ),
            )
            for partition in partitions
        ],
    )
    if retention:
        print_out("")
        print_out(f"retention: {retention.describe()}")
    print_findings(*attention)
    if stalled:
        print_err(
            f"warning: a stalled leader's disk is full, fails or hangs: see `{format_cli_command('cluster health')}`"
        )


def _partition_health(partition: PartitionState, least: int, stalled: set[int], adding: Counter[int]) -> str:
    """The partition's most serious problem, or "ok"."""
    from logeion.client.admin.health import is_under_min_isr

    if partition.leader < 0:
        return "offline"
    if partition.partition in stalled:
        return "stalled"
    if is_under_min_isr(partition, least, adding[partition.partition]):
        return "under min ISR"
    return "under-replicated" if len(partition.in_sync) < len(partition.replicas) else "ok"


@topic.command()
@click.argument("name")
@settings_options
@yes_option
@output_option
@connection_options
def config(
    name: str,
    changes: tuple[str, ...],
    unset: tuple[str, ...],
    yes: bool,
    output: str,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Show or change the settings of topic NAME. Asks if the change deletes records now; a script then needs --yes."""
    wanted, keys = parse_setting_changes(changes, unset)

    async def predict_deletions(cluster: Cluster) -> list[str]:
        from logeion.cli.kit.names import require_topic
        from logeion.client.admin.deletions import predict_topic_deletions

        await require_topic(cluster, name)
        return await predict_topic_deletions(cluster, name, wanted, keys)

    if (wanted or keys) and not yes:
        losses = run_with_cluster_client(bootstrap, timeout_s, predict_deletions)
        confirm_deletions(losses, f"Change {name}, and delete these records?", yes)

    async def alter_and_fetch_configs(cluster: Cluster) -> list[ConfigValue]:
        from logeion.cli.kit.names import require_topic
        from logeion.client.admin.admin import Admin
        from logeion.client.admin.controller import Controller

        admin = Admin(cluster)
        await require_topic(cluster, name)
        if keys:
            check_unset_keys(keys, await admin.topic_configs(name), "topic")
        if not (wanted or keys):
            return await admin.topic_configs(name)
        await admin.alter_topic(name, set_values=wanted, unset=keys)
        return await admin.topic_configs(name, node=Controller(cluster).target_node_id)

    print_settings(run_with_cluster_client(bootstrap, timeout_s, alter_and_fetch_configs), output)


@topic.command()
@click.argument("name")
@click.argument("partitions", type=PARTITIONS)
@output_option
@connection_options
def grow(name: str, partitions: int, output: str, bootstrap: str, timeout_s: float) -> None:
    """Grow topic NAME to PARTITIONS in all. New records of a key may go to another partition; old records stay."""

    async def add_partitions(cluster: Cluster) -> None:
        from logeion.cli.kit.names import require_topic
        from logeion.client.admin.admin import Admin

        await require_topic(cluster, name)
        await Admin(cluster).grow_topic(name, partitions)

    run_with_cluster_client(bootstrap, timeout_s, add_partitions)
    if output == "json":
        print_json({"topic": name, "partitions": partitions})
    else:
        print_out(f"{name} has {format_count(partitions, 'partition')}")


@topic.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME…")
@yes_option
@output_option
@connection_options
def delete(names: tuple[str, ...], yes: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """Delete topics with all their records. Asks first on a terminal.

    A NAME with * ? or [] is a pattern; quote it. A pattern matches no internal topic, and needs --yes in a script.
    """
    from logeion.cli.kit.names import expand_topic_patterns, has_wildcard
    from logeion.console.own_topics import describe_loss

    by_pattern = any(map(has_wildcard, names))
    if by_pattern:
        names = run_with_cluster_client(bootstrap, timeout_s, lambda cluster: expand_topic_patterns(cluster, names))
    for loss in filter(None, map(describe_loss, names)):
        print_err(f"warning: {loss}")
    confirm_or_abort(f"Delete {', '.join(names)} and all records?", yes, unattended=not by_pattern)

    async def delete_topic(cluster: Cluster, name: str) -> None:
        from logeion.cli.kit.names import topic_not_found_error
        from logeion.client.admin.admin import Admin
        from logeion.errors import UnknownTopicOrPartitionError

        try:
            await Admin(cluster).delete_topic(name)
        except UnknownTopicOrPartitionError:
            raise await topic_not_found_error(cluster, name) from None

    delete_each_and_report(names, delete_topic, output, bootstrap, timeout_s)


def _topic_to_dict(info: TopicInfo) -> dict[str, object]:
    return {
        "topic": info.name,
        "topic_id": info.topic_id,
        "internal": info.internal,
        "partitions": [
            {
                "partition": partition.index,
                "leader": partition.leader if partition.leader >= 0 else None,
                "epoch": partition.epoch,
                "replicas": list(partition.replicas),
                "in_sync": list(partition.in_sync),
            }
            for partition in info.partitions
        ],
    }
