"""The limits of a topic's list of recent producers, and the sum of several such lists. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from .shapes import ProducerList, RecentProducer

# A producer is listed for this long after its last batch.
RECENT_S = 3_600.0
LISTED_MAX = 100


def merge_producer_lists(lists: Sequence[ProducerList]) -> ProducerList:
    """One list of the lists of several Gateways or nodes. The highest rate comes first, then the newest batch."""
    sums: dict[tuple[str, str, str], RecentProducer] = {}
    for row in (row for listed in lists for row in listed.rows):
        key = row.client_id, row.user, row.host
        sums[key] = _sum_producer_stats(sums[key], row) if key in sums else row
    rows = sorted(sums.values(), key=lambda row: (-row.bytes_per_s, row.idle_ms))
    return ProducerList(
        rows=rows[:LISTED_MAX],
        more=len(rows) > LISTED_MAX or any(listed.more for listed in lists),
        problems=list(dict.fromkeys(problem for listed in lists for problem in listed.problems)),
    )


def _sum_producer_stats(first: RecentProducer, second: RecentProducer) -> RecentProducer:
    return replace(
        first,
        records_per_s=first.records_per_s + second.records_per_s,
        bytes_per_s=first.bytes_per_s + second.bytes_per_s,
        records=first.records + second.records,
        bytes=first.bytes + second.bytes,
        idle_ms=min(first.idle_ms, second.idle_ms),
    )
