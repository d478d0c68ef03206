"""What a topic's settings let the brokers delete. Commands, the console, mirrors and processors share this rule.

Where nobody has chosen ``retention.ms``, Logeion keeps older records while a disk has room, and a tiered topic keeps
them in its store. Apache Kafka and Logeion 0.6.0 describe that default in the same way, but delete after seven days.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import timedelta
from typing import NamedTuple, cast

from logeion.wire.apis import DescribeLogDirsRequest, DescribeLogDirsResponse
from logeion.wire.errors import LogeionError
from logeion.wording import format_count

from .. import clock
from ..net.cluster import Cluster
from .admin import Admin, ConfigValue
from .sizes import DESCRIBE_LOG_DIRS

AGE, SEVEN_DAYS = "retention.ms", "604800000"
ASK_S = 10.0
# How long one broker may take to tell its release or its disk.
BROKER_S = 3.0
# Younger records are not checked, so that a writer of new records never asks for settings.
CHECKED_AGE_MS = 60_000
# A long run of old records can fill a disk, so its writer asks again after this time.
DISKS_AGAIN_S = 30.0
_UNITS_MS = {"day": 86_400_000, "hour": 3_600_000, "minute": 60_000, "second": 1000, "millisecond": 1}


class Retention(NamedTuple):
    """The limits that apply to a topic; -1 is no limit.

    ``by_arrival``: the brokers replace the timestamps. ``is_minimum``: ``age_ms`` counts only on a crowded disk.
    ``compaction_lag_ms`` is -1 without compaction.
    """

    age_ms: int
    size: int
    tombstones_ms: int
    by_arrival: bool
    is_minimum: bool = False
    is_tiered: bool = False
    compaction_lag_ms: int = -1

    def deleting_age_ms(self, *, is_crowded: bool) -> int:
        """The age from which records go now; -1 if there is none."""
        return -1 if self.is_minimum and not is_crowded else self.age_ms

    def describe(self) -> str:
        """The rule in words."""
        rules = []
        if self.is_minimum:
            rules.append(f"at least {format_span(self.age_ms)}; older records go only while a disk is over half full")
        elif self.age_ms >= 0:
            rules.append(f"records go after {format_span(self.age_ms)}")
        else:
            rules.append("no limit of age, in the store" if self.is_tiered else "no limit of age")
        if self.size >= 0:
            rules.append(f"the oldest go when a partition has over {self.size:,} bytes")
        if self.compaction_lag_ms >= 0:
            rules.append("compaction keeps only the newest record of each key")
        return "; ".join(rules)

    def to_json_fields(self) -> dict[str, object]:
        """The fields of the command's and the route's JSON."""
        return {"ms": self.age_ms, "bytes": self.size, "is_minimum": self.is_minimum, "rule": self.describe()}


def format_span(span_ms: int) -> str:
    """The exact time in the largest unit that fits, such as "6 minutes"."""
    unit, size = next((unit, size) for unit, size in _UNITS_MS.items() if span_ms % size == 0)
    return format_count(span_ms // size, unit, grouped=True)


def is_unchosen(setting: ConfigValue) -> bool:
    """Whether this is a ``retention.ms`` that nobody has set. Kafka calls ``log.retention.hours`` a default too."""
    return (setting.name, setting.value, setting.source) == (AGE, SEVEN_DAYS, "default")


def looks_unchosen(name: str, value: str | None) -> bool:
    """Whether only the source of this value tells if it is chosen. A copy needs such a chosen value as its own."""
    return (name, value) == (AGE, SEVEN_DAYS)


def parse_limit(value: str | None) -> int:
    """The number in a setting; -1 if it is negative or no number."""
    try:
        return max(int(value or ""), -1)
    except ValueError:
        return -1


def parse_retention(settings: Mapping[str, str | None], *, is_minimum: bool = False) -> Retention:
    """The limits in a topic's settings. ``is_minimum``: its time is unchosen, on brokers that then keep records."""

    def read_limit(name: str, policy: str, default: str = "") -> int:
        return parse_limit(settings.get(name) or default) if policy in (settings.get("cleanup.policy") or "") else -1

    is_tiered = (settings.get("remote.storage.enable") or "").strip().lower() == "true"
    age_ms = -1 if is_minimum and is_tiered else read_limit(AGE, "delete")
    return Retention(
        age_ms,
        read_limit("retention.bytes", "delete"),
        read_limit("delete.retention.ms", "compact"),
        settings.get("message.timestamp.type") == "LogAppendTime",
        is_minimum and age_ms >= 0,
        is_tiered,
        read_limit("min.compaction.lag.ms", "compact", "0"),
    )


async def resolve_retention(cluster: Cluster, settings: Iterable[ConfigValue]) -> Retention:
    """The limits of a topic with these settings in this cluster."""
    rows = list(settings)
    is_minimum = any(map(is_unchosen, rows)) and await keeps_old_records(cluster)
    return parse_retention({row.name: row.value for row in rows}, is_minimum=is_minimum)


async def fetch_retention(cluster: Cluster, topic: str) -> Retention | None:
    """None if the brokers do not tell, such as without the DescribeConfigs permission."""
    try:
        async with clock.timeout(ASK_S):
            found = await cluster.retrying(lambda: Admin(cluster).topic_configs(topic), what=f"settings of {topic!r}")
    except LogeionError, TimeoutError:
        return None
    return await resolve_retention(cluster, found)


async def keeps_old_records(cluster: Cluster) -> bool:
    """Whether an unchosen retention is a minimum on all brokers that answer. One older node may lead, and delete."""
    answers: set[bool] = set()

    async def ask_broker(node: int) -> None:
        with suppress(LogeionError, TimeoutError):
            async with clock.timeout(min(BROKER_S, cluster.deadline_s / 4)):
                answers.add((await cluster.connection(node)).keeps_old_records)

    await asyncio.gather(*map(ask_broker, cluster.metadata.brokers))
    return answers == {True}


class Disk(NamedTuple):
    """The file system of a node's data directory. It is crowded, or over half full, after ``room`` more bytes."""

    host: str
    size: int
    room: int


async def fetch_disks(cluster: Cluster) -> dict[int, Disk]:
    """The disks of the nodes that tell them. That needs the Describe permission on the cluster."""
    disks: dict[int, Disk] = {}

    async def ask_broker(node: int, host: str) -> None:
        with suppress(LogeionError, TimeoutError):
            async with clock.timeout(min(BROKER_S, cluster.deadline_s / 4)):
                request = DescribeLogDirsRequest(topics=[], include_room=True)
                answer = await cluster.call(DESCRIBE_LOG_DIRS, request, node=node)
            for found in cast(DescribeLogDirsResponse, answer).results:
                if found.room_bytes >= 0:
                    disks[node] = Disk(host, found.total_bytes, found.room_bytes)

    await asyncio.gather(*(ask_broker(node, address.host) for node, address in cluster.metadata.brokers.items()))
    return disks


def is_any_disk_crowded(disks: Mapping[int, Disk], added_bytes: int = 0) -> bool:
    """Whether a disk is over half full, after each node has got this much more. Nodes of one host may share a disk."""
    places = [(disk.host, disk.size) for disk in disks.values()]
    return any(added_bytes * places.count((disk.host, disk.size)) >= disk.room for disk in disks.values())


class DueRecords:
    """Notices records that their topic's retention may delete as soon as they are written."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._retentions: dict[str, Retention | None] = {}  # None: no record of the topic causes a warning
        self._is_crowded, self._ask_disks_at = False, 0.0

    async def warning_if_past_retention(self, topic: str, age_ms: int) -> str | None:
        """The warning for a record of this age, at most once for each topic."""
        if age_ms < CHECKED_AGE_MS:
            return None
        if topic not in self._retentions:
            self._retentions[topic] = await fetch_retention(self._cluster, topic)
        found = self._retentions[topic]
        if found is None or found.by_arrival or not 0 <= found.age_ms < age_ms:
            return None
        if found.is_minimum and not await self._is_any_disk_crowded():
            return None
        self._retentions[topic] = None
        age, limit = (timedelta(seconds=span_ms // 1000) for span_ms in (age_ms, found.age_ms))
        crowded = " and a disk is over half full," if found.is_minimum else ""
        return (
            f"records for {topic} are older ({age}) than its retention ({limit}),{crowded} so the brokers may delete "
            f"them within minutes; to keep them: logeion topic config {topic} --set retention.ms=-1"
        )

    async def _is_any_disk_crowded(self) -> bool:
        if (now := time.monotonic()) >= self._ask_disks_at:
            self._ask_disks_at = now + DISKS_AGAIN_S
            self._is_crowded = is_any_disk_crowded(await fetch_disks(self._cluster))
        return self._is_crowded
