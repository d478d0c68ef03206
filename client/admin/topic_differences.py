"""Compares a topic that exists with the one that a caller wanted to create. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from decimal import Decimal, InvalidOperation

from ..net.metadata import TopicInfo


def compare_counts(topic: TopicInfo, partitions: int, replication_factor: int) -> list[str]:
    """A text for each count that differs. -1 fits any count."""
    # A partition that is being moved has more replicas.
    replicas = min((len(partition.replicas) for partition in topic.partitions), default=replication_factor)
    counts = (("partitions", len(topic.partitions), partitions), ("replication factor", replicas, replication_factor))
    return [f"{what} {found}, not {wanted}" for what, found, wanted in counts if 0 < wanted != found]


def compare_settings(found: Mapping[str, str | None], wanted: Mapping[str, str]) -> list[str]:
    """A text for each wanted setting that differs. A value that the broker hides fits any."""
    differences = []
    for key, text in wanted.items():
        if key not in found:
            differences.append(f"no setting {key}")
        elif (value := found[key]) is not None and _normalize(value) != _normalize(text):
            differences.append(f"{key}={value}, not {text}")
    return differences


def _normalize(text: str) -> object:
    """Brokers answer 0.50 as 0.5, TRUE as true, and a list in their own order."""
    with suppress(InvalidOperation):
        if (number := Decimal(text)).is_finite():
            return number
    return {part.strip() for part in text.lower().split(",")}
