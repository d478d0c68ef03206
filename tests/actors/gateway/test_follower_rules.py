"""Which replica serves a consumer that names its rack."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from logeion.actors.gateway.records import follower_rules
from logeion.actors.gateway.records.follower_rules import (
    NO_REPLICA,
    STAY_S,
    Redirects,
    follower_in_rack,
    is_offset_in_local_log,
)
from logeion.actors.messages import Advanced
from logeion.actors.metadata.image import BrokerRegistered


def image_with(isr: list[int]) -> Any:
    brokers = {
        node: BrokerRegistered(node=node, incarnation="", directory_id="", host="h", port=1, broker_epoch=1, rack=rack)
        for node, rack in enumerate("aabbc", 1)
    }
    return SimpleNamespace(brokers=brokers, partition=lambda *key: SimpleNamespace(leader=1, isr=isr))


def test_only_in_sync_followers_with_the_listener_are_named_and_they_share_the_partitions() -> None:
    image = image_with([4, 3, 2, 1])
    assert [follower_in_rack(image, ("t", partition), "b", "PLAINTEXT") for partition in range(3)] == [3, 4, 3]
    for rack, listener in (("a", "PLAINTEXT"), ("c", "PLAINTEXT"), ("b", "OUTSIDE")):
        assert follower_in_rack(image, ("t", 1), rack, listener) == NO_REPLICA


def test_an_offset_in_the_remote_tier_is_not_held() -> None:
    state = Advanced(epoch=1, epoch_start=0, log_start=0, local_start=5, high_watermark=6, end=7, segment=5, position=0)
    assert [offset for offset in range(10) if is_offset_in_local_log(state, offset)] == [5, 6, 7]


def test_a_consumer_that_comes_back_early_stays_with_the_leader_for_a_while() -> None:
    redirects = Redirects()
    times = (1, 1, 31, 31, 30 + STAY_S, 31 + STAY_S, 331 + STAY_S)
    assert [redirects.allow_redirect("reader", began) for began in times] == [
        True,
        True,
        False,
        False,
        False,
        True,
        True,
    ]


def test_the_oldest_consumer_is_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(follower_rules, "REMEMBERED_MAX", 2)
    redirects = Redirects()
    assert all(redirects.allow_redirect(reader, 1) for reader in "abc")
    assert [redirects.allow_redirect(reader, 2) for reader in "cba"] == [False, False, True]
