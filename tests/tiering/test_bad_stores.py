"""Tiering with a store that is full, throttled or slow, or that ignores conditional writes."""

from __future__ import annotations

from pathlib import Path
from unittest import mock

import pytest
from msgspec.structs import replace

from logeion.actors import messages as m
from logeion.actors.settings.tiering import TieringSection
from logeion.actors.storage.tiers import Tiers
from logeion.actors.tiering.flow import Flow
from logeion.log.transactions.producers import ProducerStates
from logeion.tiering import names
from tests.log.world import NOW, TOPIC_ID, append
from tests.tiering import requests
from tests.tiering.test_uploads import leader, part, remover, rig
from tests.tiering.upload_rig import MANIFEST, PREFIX, Host, Rig

__all__ = ["leader", "rig"]


@pytest.mark.parametrize("ignored", ["If-Match", "If-None-Match"])
def test_no_replica_deletes_a_segment_before_its_node_has_seen_a_condition_hold(
    rig: Rig, leader: Host, ignored: str
) -> None:
    leader.write(2)
    rig.run()
    stored, rig.bucket.ignored = rig.bucket.objects[MANIFEST], {ignored}
    second = Host(rig).copy(leader.become(""), 4, 8).become("leader")
    follower = Host(rig).copy(leader, 4, 8).become("follower")
    follower.wanted_end = 8
    rig.run(60)
    assert (second.free_disk(), follower.free_disk(), rig.bucket.objects[MANIFEST]) == (0, 0, stored)
    assert "ignores If-Match" in second.status.error and "ignores If-Match" in follower.partitions.follower_errors()[0]
    rig.bucket.ignored = set()
    rig.run(20)
    assert (second.free_disk(), follower.free_disk(), second.status.error) == (8, 8, "")


def test_a_new_leader_reads_a_full_store_and_makes_room_in_it(rig: Rig, leader: Host) -> None:
    written = leader.write(6)
    rig.run()
    rig.bucket.fault = lambda kind, key: kind == "put" and "refuse"
    second = Host(rig).copy(leader.become(""), 24).become("leader")
    rig.run()
    assert rig.records(second.partitions.find_leader_claim(TOPIC_ID, 0).manifest) == written
    rig.configure("retention.bytes", second.log.size // 2)
    rig.run(30)
    assert min(names.parse_stem(key.removeprefix(PREFIX)).start for key in rig.bucket.objects if "chunk" in key) == 12
    rig.bucket.fault = lambda *_: None
    rig.run()
    assert (rig.records(), second.status.error) == (part(written, 12), "")


def test_a_removal_needs_no_write(rig: Rig, leader: Host) -> None:
    leader.write(3)
    rig.run()
    rig.bucket.fault = lambda kind, key: kind == "put" and "refuse"
    _, asked = remover(rig)
    rig.run()
    assert (rig.bucket.objects, asked.called) == ({}, True)


@pytest.mark.parametrize("deleted", [False, True])
def test_an_upload_goes_on_at_the_failed_chunk_unless_its_chunks_are_gone(
    rig: Rig, leader: Host, deleted: bool
) -> None:
    written, sent = leader.write(1, 40), []

    def fault(kind: str, key: str) -> object:
        if kind != "put" or not key.endswith(names.CHUNK):
            return None
        return "refuse" if len(sent) == 6 and rig.loop.time() < 400 else sent.append(key)

    rig.bucket.fault = fault
    rig.run(390)
    assert "the store is down" in leader.status.error and rig.unnamed_chunks() == set(sent)
    if deleted:
        del rig.bucket.objects[sent[0]]
    rig.run(100)
    assert (rig.records(), len(sent) - len(set(sent)), leader.status.error) == (written, deleted, "")


def test_a_setting_limits_the_rate_of_uploads(rig: Rig, leader: Host) -> None:
    written = leader.write(1, 40)
    leader.context.flow = Flow(rig.loop, TieringSection(upload_bytes_per_s=leader.log.size // 100))
    rig.run(95)
    assert rig.records() == {}
    rig.run(10)
    assert rig.records() == written


def test_a_large_producer_snapshot_reaches_a_new_follower_in_parts(
    rig: Rig, leader: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("logeion.actors.tiering.follower.PART_BYTES", 100)
    for producer in range(20):
        append(leader.log, b"x", producer=(producer, 0, 0))
    leader.write(1)
    new = Host(rig).become("follower")
    rig.run()
    tiers, found = mock.Mock(_snapshot=bytearray()), []
    new.tell = lambda message: Tiers._on_message(tiers, None, 0, message, None)
    new.partitions.find_follower(new).on_find_remote_state(1, m.FindRemoteState(epoch=1, offset=5))
    rig.run()
    Tiers._on_remote_state_response(tiers, found.append, new.answer)
    assert len(new.answer.snapshot) <= 100 and len(ProducerStates.decode_snapshot(found[0].snapshot)) == 20


@pytest.mark.second_tier
def test_the_manual_has_the_requests_of_a_day() -> None:
    assert requests.table() in (Path(__file__).parents[2] / "docs/reference/tiering.md").read_text()


def test_a_record_from_the_future_keeps_no_uploaded_segment_on_the_disk(rig: Rig, leader: Host) -> None:
    leader.write(1, timestamp=NOW + 3_000_000)
    leader.write(1)
    rig.run()
    leader.log.update_config(replace(leader.log.config, local_retention_bytes=-1, local_retention_ms=1000))
    leader.log.apply_retention(NOW + 2000)
    assert (leader.log.start_offset, leader.log.local_start_offset) == (0, 8)
