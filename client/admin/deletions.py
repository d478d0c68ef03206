"""Which records a change of settings lets the brokers delete now. Commands and the console ask before such a change.

A record counts once it is past the new limit, although it leaves only with its whole segment. What cannot be checked
counts too.
"""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple, cast

from logeion.wire import apis
from logeion.wire.errors import LogeionError
from logeion.wire.records import decode_batch_records
from logeion.wording import format_count

from .. import clock
from ..consumer.consumer import EARLIEST, LATEST
from ..consumer.scan import Scan, for_each_concurrently
from ..errors import ClientError
from ..net.cluster import Cluster
from ..net.metadata import TopicInfo
from ..permissions import name_permission_on_denial
from ..positions import RECORDS_BYTES_MAX, TopicPartition
from .access import result_or_raise
from .admin import (
    BROKER_RESOURCE,
    DELETE,
    DESCRIBE_CONFIGS,
    INCREMENTAL_ALTER_CONFIGS,
    SET,
    SOURCES,
    TOPIC_RESOURCE,
    Admin,
    ConfigValue,
)
from .all_topics import list_all_topics
from .departures import retry_if_broker_leaves
from .places import Placed, offsets_for_timestamp
from .retention import (
    AGE,
    SEVEN_DAYS,
    Retention,
    fetch_disks,
    format_span,
    is_any_disk_crowded,
    is_unchosen,
    keeps_old_records,
    parse_limit,
    parse_retention,
)
from .sizes import fetch_partition_sizes
from .tiers import describe_tiers
from .trims import fetch_freed_bytes

# The settings of a topic that decide which records go, with their defaults.
DEFAULTS = {
    AGE: SEVEN_DAYS,
    "retention.bytes": "-1",
    "cleanup.policy": "delete",
    "min.compaction.lag.ms": "0",
    "remote.storage.enable": "false",
}
# The same settings as brokers name them.
BROKER_NAMES = {
    "log.retention.ms": AGE,
    "log.retention.bytes": "retention.bytes",
    "log.cleanup.policy": "cleanup.policy",
    "log.cleaner.min.compaction.lag.ms": "min.compaction.lag.ms",
}
# Kafka's further names of the age. The first that has a value counts.
BROKER_AGE, UNITS_MS = "log.retention.ms", {"log.retention.minutes": 60_000, "log.retention.hours": 3_600_000}
# Kafka's sources of a value. The lowest one counts.
OF_TOPIC, OF_NODE, OF_NODES, DEFAULT = 1, 2, 3, 5
LOCAL_START = -4
TOPICS_AT_ONCE = 100
# The search for records that compaction would remove reads at most this much of a topic, with an overhead for each.
SCAN_BYTES, RECORD_BYTES = 32 << 20, 100

# The values of one setting, by their sources.
Layers = dict[int, str]


class Limits(NamedTuple):
    """A topic's limits before and after a change."""

    before: Retention
    after: Retention


async def predict_topic_deletions(
    cluster: Cluster, topic: str, values: Mapping[str, str], unset: Collection[str]
) -> list[str]:
    """A sentence for each way in which this change of a topic's settings deletes records. Raises KafkaError."""
    changes = {**dict.fromkeys(unset), **values}
    if DEFAULTS.keys().isdisjoint(changes):
        return []
    try:
        (before,) = await _fetch_layers(cluster, TOPIC_RESOURCE, [topic], DEFAULTS)
        # Kafka's description of a topic lacks a default that is set in minutes or hours.
        if AGE in unset and before.get(AGE, {}).keys() == {OF_TOPIC}:
            layers = await _fetch_broker_layers(cluster, min(cluster.metadata.brokers), [BROKER_AGE])
            before[AGE] |= layers[BROKER_AGE]
    except LogeionError as error:
        return [_format_unchecked(topic, error)]
    old = {name: _value_in_force(name, before.get(name, {})) for name in DEFAULTS}
    new = old | {
        name: _value_in_force(name, _changed_layers(before.get(name, {}), OF_TOPIC, changes[name]))
        for name in DEFAULTS.keys() & changes.keys()
    }
    keeps = await keeps_old_records(cluster)
    losses = await _predict_deletions(cluster, {topic: Limits(_parse_limits(old, keeps), _parse_limits(new, keeps))})
    if losses:
        await _check_change_is_valid(cluster, topic, changes)
    return losses


async def _check_change_is_valid(cluster: Cluster, topic: str, changes: Mapping[str, str | None]) -> None:
    """Raises the brokers' refusal, so that nobody is asked about a change that cannot be made."""
    steps = [apis.IncrementalAlterableConfig(key, DELETE if new is None else SET, new) for key, new in changes.items()]
    resource = apis.IncrementalAlterConfigsResource(TOPIC_RESOURCE, topic, steps)
    answer = await Admin(cluster).call(INCREMENTAL_ALTER_CONFIGS, apis.IncrementalAlterConfigsRequest([resource], True))
    with name_permission_on_denial("ALTER_CONFIGS", topic=topic):
        result_or_raise(cast(apis.IncrementalAlterConfigsResponse, answer).responses[0])


async def predict_cluster_deletions(
    cluster: Cluster, node: int | None, wanted: Mapping[str, str], unset: Collection[str]
) -> list[str]:
    """The same for a change of the settings of one node, or of all."""
    changes = {**dict.fromkeys(unset), **wanted}
    if BROKER_NAMES.keys().isdisjoint(changes):
        return []
    try:
        limits, hidden = await retry_if_broker_leaves(cluster, lambda: _fetch_limits_of_topics(cluster, node, changes))
    except LogeionError as error:
        return [_format_unchecked("any topic", error)]
    unseen = f"{format_count(len(hidden), 'topic', grouped=True)} that this user may not describe may lose records"
    return [unseen] * bool(hidden) + await _predict_deletions(cluster, limits)


async def _fetch_limits_of_topics(
    cluster: Cluster, node: int | None, changes: Mapping[str, str | None]
) -> tuple[dict[str, Limits], set[str]]:
    """The limits of the topics, and the topics that ACLs hide. Both are empty if no default becomes stricter."""
    values: dict[str, list[ConfigValue]] = {key: [] for key in BROKER_NAMES.keys() & changes.keys()}
    keeps, is_stricter = await keeps_old_records(cluster), False
    for each in sorted(cluster.metadata.brokers):
        if node in (None, each):
            for key, layers in (await _fetch_broker_layers(cluster, each, values)).items():
                changed = _changed_layers(layers, OF_NODES if node is None else OF_NODE, changes[key])
                values[key].append(value := _value_in_force(BROKER_NAMES[key], changed))
                is_stricter |= _may_delete_more(_value_in_force(value.name, layers), value, keeps)
    if not is_stricter:
        return {}, set()
    defaults = [min(found, key=_rank_by_safety) for found in values.values() if found]
    asked = min(cluster.metadata.brokers, default=None)
    listed, topics = await list_all_topics(cluster, asked), await Admin(cluster).topics()
    if hidden := listed.difference(topic.name for topic in topics):
        hidden &= await list_all_topics(cluster, asked)  # the others were deleted meanwhile
    names, limits = [topic.name for topic in topics if not topic.internal], {}
    for name, before in zip(names, await _fetch_layers(cluster, TOPIC_RESOURCE, names, DEFAULTS, node), strict=True):
        old = {key: _value_in_force(key, before.get(key, {})) for key in DEFAULTS}
        new = old | {value.name: value for value in defaults if OF_TOPIC not in before.get(value.name, {})}
        limits[name] = Limits(_parse_limits(old, keeps), _parse_limits(new, keeps))
    return limits, hidden


async def predict_mirror_deletions(cluster: Cluster, name: str) -> list[str]:
    """The same for a mirror that begins to follow its source's deletions. Raises LogeionError."""
    found = await Admin(cluster).describe_mirror(name)
    if found.definition.follow_start:
        return []
    statuses = {TopicPartition(status.topic, status.partition): status for status in found.partitions}
    starts = await offsets_for_timestamp(cluster, statuses, EARLIEST)
    counts, unknown = Counter[str](), set()
    for where, status in statuses.items():
        if where in starts and min(status.source_start, status.end) >= 0:
            counts[where.topic] += max(min(status.source_start, status.end) - starts[where], 0)
        elif status.end != starts.get(where):
            unknown.add(where.topic)
    return [
        *(
            f"{topic} loses {_format_offsets(count)}, which the source has deleted"
            for topic, count in (+counts).items()
        ),
        *(f"{topic} may lose records: the mirror does not know where its source starts" for topic in sorted(unknown)),
    ]


async def fetch_inherited_setting(cluster: Cluster, topic: str, name: str) -> ConfigValue:
    """What one of ``DEFAULTS`` would be if the topic had no value of its own. Raises KafkaError."""
    (layers,) = await _fetch_layers(cluster, TOPIC_RESOURCE, [topic], [name])
    return _value_in_force(name, _changed_layers(layers.get(name, {}), OF_TOPIC, None))


async def _fetch_layers(
    cluster: Cluster, kind: int, names: Sequence[str], keys: Collection[str], node: int | None = None
) -> list[dict[str, Layers]]:
    found = []
    for at in range(0, len(names), TOPICS_AT_ONCE):
        resources = [apis.DescribeConfigsResource(kind, name, list(keys)) for name in names[at : at + TOPICS_AT_ONCE]]
        request = apis.DescribeConfigsRequest(resources, include_synonyms=True)
        answer = cast(apis.DescribeConfigsResponse, await cluster.call(DESCRIBE_CONFIGS, request, node=node))
        results = {result.resource_name: result for result in answer.results}
        for name in names[at : at + TOPICS_AT_ONCE]:
            with name_permission_on_denial("DESCRIBE_CONFIGS", topic=name):
                found.append({row.name: _parse_layers(row) for row in result_or_raise(results[name]).configs})
    return found


async def _fetch_broker_layers(cluster: Cluster, node: int, keys: Collection[str]) -> dict[str, Layers]:
    (found,) = await _fetch_layers(cluster, BROKER_RESOURCE, [str(node)], [*keys, *UNITS_MS], node)
    found[BROKER_AGE] = next(filter(None, map(found.get, (BROKER_AGE, *UNITS_MS))), {})
    return {key: found.get(key, {}) for key in keys}


def _parse_layers(row: apis.DescribeConfigsResourceResult) -> Layers:
    values = [(other.name, other.source, other.value) for other in reversed(row.synonyms)]
    return {
        source: str(int(value) * UNITS_MS[name]) if name in UNITS_MS else value
        for name, source, value in [*values, (row.name, row.config_source, row.value)]
        if value is not None
    }


def _changed_layers(layers: Layers, source: int, value: str | None) -> Layers:
    others = {other: text for other, text in layers.items() if other != source}
    return others if value is None else others | {source: value}


def _value_in_force(name: str, layers: Layers) -> ConfigValue:
    source, value = min(layers.items(), default=(DEFAULT, DEFAULTS[name]))
    return ConfigValue(name, value, SOURCES.get(source, "unknown"))


def _may_delete_more(old: ConfigValue, new: ConfigValue, keeps: bool) -> bool:
    """Whether some topic could lose records by this change of a default."""
    if old.name == "cleanup.policy":
        return any(word in (new.value or "") and word not in (old.value or "") for word in ("compact", "delete"))
    before = -1 if keeps and is_unchosen(old) else parse_limit(old.value)
    return old != new and _is_stricter(before, parse_limit(new.value))


def _rank_by_safety(setting: ConfigValue) -> tuple[float, bool]:
    """The lower, the more it deletes. Nodes may differ, and any of them may lead."""
    if setting.name == "cleanup.policy":
        return -len((setting.value or "").strip()), False
    limit = parse_limit(setting.value)
    return limit if limit >= 0 else math.inf, is_unchosen(setting)


def _parse_limits(settings: Mapping[str, ConfigValue], keeps: bool) -> Retention:
    values = {name: setting.value for name, setting in settings.items()}
    return parse_retention(values, is_minimum=keeps and is_unchosen(settings[AGE]))


async def _predict_deletions(cluster: Cluster, limits: Mapping[str, Limits]) -> list[str]:
    found: dict[str, list[str]] = {name: [] for name, (before, after) in limits.items() if before != after}
    is_crowded = False
    if any(limits[name].after.is_minimum for name in found):
        disks = await fetch_disks(cluster)
        is_crowded = not disks or is_any_disk_crowded(disks)

    async def check_topic(name: str) -> None:
        try:
            async with clock.timeout(cluster.deadline_s / 2):
                check = _TopicCheck(cluster, await cluster.topic(name, fresh=True), *limits[name])
                found[name] = [f"{name} loses {loss}" for loss in await check.find_losses(is_crowded=is_crowded)]
        except (LogeionError, TimeoutError) as error:
            found[name] = [_format_unchecked(name, error)]

    await for_each_concurrently(list(found), check_topic)
    return [text for texts in found.values() for text in texts]


def _format_unchecked(topic: str, error: Exception) -> str:
    return f"{topic} may lose records, which could not be checked: {str(error) or 'its leaders do not answer'}"


def _is_stricter(before: int, after: int) -> bool:
    return after >= 0 and not 0 <= before <= after


def _format_offsets(count: int) -> str:
    return f"the records at {format_count(count, 'offset', grouped=True)}"


class _TopicCheck:
    """Asks only what the change makes necessary. The methods raise LogeionError."""

    def __init__(self, cluster: Cluster, topic: TopicInfo, before: Retention, after: Retention) -> None:
        self._cluster, self._topic, self._before, self._after = cluster, topic, before, after
        self._partitions = [TopicPartition(topic.name, partition.index) for partition in topic.partitions]

    async def find_losses(self, *, is_crowded: bool) -> list[str]:
        before, after, losses = self._before, self._after, []
        # A crowded disk does not take all old records, so a minimum that ends may always cost some.
        old_ms = before.deleting_age_ms(is_crowded=is_crowded and after.is_minimum)
        new_ms = after.deleting_age_ms(is_crowded=is_crowded)
        if _is_stricter(old_ms, new_ms) and (count := await self._count_newly_expired(old_ms, new_ms)):
            crowded = ", if a disk is over half full" if after.is_minimum else ""
            losses.append(f"{_format_offsets(count)}, which are older than {format_span(new_ms)}{crowded}")
        if _is_stricter(before.size, after.size) and (size := await self._fetch_largest_size()) > after.size:
            losses.append(f"its oldest records, because a partition has {size:,} bytes and may keep {after.size:,}")
        if _is_stricter(before.compaction_lag_ms, after.compaction_lag_ms) and await self._may_compact_records():
            losses.append("all but the newest record of each key, and the records without a key or a value")
        if before.is_tiered and not after.is_tiered:
            starts, local = await self._fetch_offsets(EARLIEST), await self._fetch_offsets(LOCAL_START)
            if count := sum(max(local[where] - start, 0) for where, start in starts.items()):
                losses.append(f"{_format_offsets(count)}, which are only in the store")
        return losses

    async def _fetch_offsets(self, timestamp: int) -> dict[TopicPartition, int]:
        return await offsets_for_timestamp(self._cluster, self._partitions, timestamp, all_of_them=True)

    async def _count_newly_expired(self, old_ms: int, new_ms: int) -> int:
        now_ms, ends = int(time.time() * 1000), await self._fetch_offsets(LATEST)

        async def sum_first_kept(age_ms: int) -> int:
            found = await self._fetch_offsets(EARLIEST if age_ms < 0 else max(now_ms - age_ms, 0))
            return sum(end if found.get(where, -1) < 0 else min(found[where], end) for where, end in ends.items())

        if new_ms >= now_ms:
            return 0
        return max(await sum_first_kept(new_ms) - await sum_first_kept(old_ms if old_ms < now_ms else -1), 0)

    async def _fetch_largest_size(self) -> int:
        """The bytes of the largest partition, in both tiers."""
        cluster, name = self._cluster, self._topic.name
        starts, ends = await self._fetch_offsets(EARLIEST), await self._fetch_offsets(LATEST)
        filled = {where: Placed(starts[where], end, end) for where, end in ends.items() if end > starts[where]}
        leaders = {cluster.metadata.leader_id(*where) for where in filled}
        if self._before.is_tiered:
            rows = [row for node in leaders for row in (await describe_tiers(cluster, node, name)).partitions]
            if rows:
                return max(max(row.local_bytes, row.remote_bytes + row.lag_bytes) for row in rows)
        # Logeion tells this to a user who may only describe the topic. It leaves out a small active segment.
        sizes = await fetch_freed_bytes(cluster, filled)
        if len(sizes) < len(filled):
            sizes = [size for node in leaders for size in await self._fetch_log_sizes(node)]
        return max(sizes, default=0)

    async def _fetch_log_sizes(self, node: int) -> list[int]:
        indexes = [where.partition for where in self._partitions]
        if not (sizes := await fetch_partition_sizes(self._cluster, node, {self._topic.name: indexes})):
            raise ClientError(f"broker {node} does not tell the sizes")
        return list(sizes.values())

    async def _may_compact_records(self) -> bool:
        """Whether a key comes twice, or a record lacks its key or value. True if there is too much to read."""
        starts, ends, left = await self._fetch_offsets(EARLIEST), await self._fetch_offsets(LATEST), SCAN_BYTES
        with suppress(LogeionError):
            for where, end in ends.items():
                keys: set[bytes] = set()
                scan = Scan(self._cluster, where, self._topic.topic_id, committed=False)
                async for header, batch, shown in scan.iter_batches(starts[where], end):
                    for record in decode_batch_records(batch, header, max_bytes=RECORDS_BYTES_MAX) if shown else ():
                        if record.key is None or record.value is None or record.key in keys:
                            return True
                        keys.add(record.key)
                        left -= RECORD_BYTES + len(record.key) + len(record.value)
                    if left < 0:
                        return True
            return False
        return True
