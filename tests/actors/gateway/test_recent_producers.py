"""A Gateway's list of recent producers: rates, limits, and the sum of several lists."""

from __future__ import annotations

import pytest

from logeion.actors.gateway.records.recent_producers import CLIENT_ID_MAX, KEPT_MAX, RecentProducers
from logeion.admin_api.producers import LISTED_MAX, RECENT_S, merge_producer_lists


def write(producers: RecentProducers, client_id: str, now: float, topic: str = "t", records: int = 5) -> None:
    producers.record_batch(topic, client_id, "User:ada", "127.0.0.7", records, 100 * records, float(now))


def test_a_rate_follows_the_producer_and_the_row_expires() -> None:
    producers = RecentProducers()
    for tenth in range(1_000):
        records = 5 if tenth < 500 else 20
        write(producers, "shop", tenth / 10, records=records)
        if tenth in (50, 499, 710, 999):
            [row] = producers.list_producers("t", tenth / 10).rows
            assert (row.records_per_s, row.bytes_per_s) == pytest.approx((10 * records, 1_000 * records), rel=0.03)
    [row] = producers.list_producers("t", 121.0).rows
    assert (row.user, row.records_per_s, row.records, row.idle_ms // 1_000) == ("ada", 0, 12_500, 21)
    assert not producers.list_producers("t", 101 + RECENT_S).rows
    write(producers, "shop", 2 * RECENT_S)
    assert producers.list_producers("t", 2 * RECENT_S).rows[0].records == 5 and producers.count == 1


def test_ever_new_client_ids_displace_neither_a_steady_producer_nor_another_topic() -> None:
    producers = RecentProducers()
    write(producers, "nightly" * 1_000, 0, "quiet")
    for number in range(2 * KEPT_MAX):
        write(producers, f"run-{number}", number / 100)
        write(producers, "steady", number / 100)
        assert producers.count <= KEPT_MAX
    busy, quiet = producers.list_producers("t", 100.0), producers.list_producers("quiet", 100.0)
    assert (len(busy.rows), busy.more, busy.rows[0].records) == (LISTED_MAX, True, 10 * KEPT_MAX)
    assert len(quiet.rows[0].client_id) == CLIENT_ID_MAX + 1 and not quiet.more
    producers.forget_topic("t")
    assert producers.count == 1


def test_a_topic_that_has_lost_its_only_producer_says_so() -> None:
    producers = RecentProducers()
    for number in range(KEPT_MAX + 1):
        write(producers, "shop", number / 100, str(number))
    listed = producers.list_producers("0", 60.0)
    assert listed.more and not listed.rows and not producers.list_producers("0", 2 * RECENT_S).more


def test_the_lists_of_gateways_add_up_within_the_limit() -> None:
    gateways = RecentProducers(), RecentProducers()
    for second, producers in enumerate(gateways):
        for number in range(LISTED_MAX - 1):
            write(producers, f"{second}-{number}", second)
        write(producers, "both", second)
    merged = merge_producer_lists([producers.list_producers("t", 1.0) for producers in gateways])
    first = merged.rows[0]
    assert (first.client_id, first.records, first.records_per_s, first.idle_ms) == ("both", 10, 10, 0)
    assert merged.more and len(merged.rows) == LISTED_MAX
