"""What a topic's settings let the brokers delete, for the warnings of commands and processors."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import timedelta
from typing import NamedTuple

from logeion.wire.errors import LogeionError

from .. import clock
from ..net.cluster import Cluster
from .admin import Admin

ASK_S = 10.0
# Younger records are not checked, so that a writer of new records never asks for settings.
CHECKED_AGE_MS = 60_000


class Retention(NamedTuple):
    """The limits that apply to a topic; -1 is no limit. ``by_arrival``: the brokers replace the timestamps."""

    age_ms: int
    size: int
    tombstones_ms: int
    by_arrival: bool


def parse_retention(settings: Mapping[str, str | None]) -> Retention:
    """The limits in a topic's settings."""

    def read_limit(name: str, policy: str) -> int:
        value = settings.get(name) or ""
        return int(value) if value.isdecimal() and policy in (settings.get("cleanup.policy") or "") else -1

    return Retention(
        read_limit("retention.ms", "delete"),
        read_limit("retention.bytes", "delete"),
        read_limit("delete.retention.ms", "compact"),
        settings.get("message.timestamp.type") == "LogAppendTime",
    )


async def fetch_retention(cluster: Cluster, topic: str) -> Retention | None:
    """None if the brokers do not tell, such as without the DescribeConfigs permission."""
    try:
        async with clock.timeout(ASK_S):
            found = await cluster.retrying(lambda: Admin(cluster).topic_configs(topic), what=f"settings of {topic!r}")
    except (LogeionError, TimeoutError):
        return None
    return parse_retention({setting.name: setting.value for setting in found})


class DueRecords:
    """Notices records that are older than their topic's retention when they are written."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._limits: dict[str, int] = {}  # by topic, the age that causes a warning; -1: none does

    async def warning_if_past_retention(self, topic: str, age_ms: int) -> str | None:
        """The warning for a record of this age, at most once for each topic."""
        if age_ms < CHECKED_AGE_MS:
            return None
        if topic not in self._limits:
            found = await fetch_retention(self._cluster, topic)
            self._limits[topic] = -1 if found is None or found.by_arrival else found.age_ms
        if not 0 <= (limit_ms := self._limits[topic]) < age_ms:
            return None
        self._limits[topic] = -1
        age, limit = (timedelta(seconds=span_ms // 1000) for span_ms in (age_ms, limit_ms))
        return (
            f"records for {topic} are older ({age}) than its retention ({limit}), so the brokers may delete them "
            f"within minutes; to keep them: logeion topic config {topic} --set retention.ms=-1"
        )
