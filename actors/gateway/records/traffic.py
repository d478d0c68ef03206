"""A Gateway's counters of what clients produce and fetch, by topic. As in Kafka, each partition counts as a request."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING

from logeion.wire.apis import PartitionData

from ...messages import DescribeLogs, LogsDescribed, Traffic
from ...runtime.usage import usage

if TYPE_CHECKING:
    from ..port.connection import Connection
    from ..state import GatewayState


def count_fetch(traffic: Traffic, results: list[PartitionData]) -> None:
    """Count one topic's part of a response."""
    traffic.fetches += len(results)
    for result in results:
        if result.records:
            traffic.bytes_out += len(result.records)
        elif result.error_code:
            traffic.failed_fetches += 1


def described(gateway: GatewayState, connections: Iterable[Connection], asked: DescribeLogs) -> LogsDescribed:
    """The Gateway's answer to Node."""
    listeners = dict.fromkeys((listener.label for listener in gateway.config.listeners.all()), 0)
    listeners.update(Counter(connection.listener.label for connection in connections))
    return LogsDescribed(
        logs=[],
        traffic=gateway.traffic,
        connections=listeners,
        usage=usage() if asked.own else None,
        failed_logins=gateway.failed_logins,
        denials=gateway.access.denials if gateway.access else 0,
        throttled=gateway.throttled,
    )
