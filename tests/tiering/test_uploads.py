"""Tiering's side of a partition: uploads, claims, retention, sweeps and removals."""

from __future__ import annotations

import asyncio
import os
import random
from collections.abc import Iterator
from types import SimpleNamespace
from unittest import mock

import pytest
from msgspec.structs import replace

from logeion.actors import messages as m
from logeion.actors.metadata.features import OFFERED_WITH_STORE
from logeion.actors.metadata.image import BrokerRegistered
from logeion.actors.metadata.tiers import TierEnded
from logeion.actors.tiering import machine, sweeps
from logeion.actors.tiering.removals import Removals, delete_tier_objects
from logeion.log.config import LogConfig
from logeion.log.disk import gaps
from logeion.log.formats import names as log_names
from logeion.log.transactions.producers import ProducerStates
from logeion.tiering import chunks, manifest, names, objects, remote_log, stores
from logeion.tiering.manifest import Manifest
from logeion.tiering.stores import StoreError
from tests.log.test_transactions import end, write
from tests.log.world import DIRECTORY, NOW, TOPIC_ID, append, compact, records_of, settle
from tests.tiering.upload_rig import MANIFEST, PREFIX, Host, Rig


@pytest.fixture
def rig(monkeypatch: pytest.MonkeyPatch) -> Iterator[Rig]:
    monkeypatch.setattr(chunks, "CHUNK_BYTES", 200)
    monkeypatch.setattr(manifest, "PAGE_SPANS", 3)
    monkeypatch.setattr(stores, "PAGE_MAX", 7)
    monkeypatch.setattr(machine, "GRACE_S", 100.0)
    rig = Rig()
    yield rig
    rig.close()


@pytest.fixture
def leader(rig: Rig) -> Host:
    return Host(rig).become("leader")


def flip(host: Host, base: int, position: int, kind: str = log_names.LOG) -> None:
    fd = host.disk.open(f"{DIRECTORY}/{log_names.segment_stem(base)}{kind}", os.O_RDWR)
    host.disk.pwritev(fd, [bytes([host.disk.pread(fd, 1, position)[0] ^ 1])], position)
    host.disk.close(fd)


def part(records: dict[int, bytes], start: int, stop: int = 10**9) -> dict[int, bytes]:
    return {offset: value for offset, value in records.items() if start <= offset < stop}


def aborts(rig: Rig) -> list[list[tuple[int, ...]]]:
    return [[abort[:3] for abort in index.aborted] for index in rig.indexes()]


@pytest.mark.second_tier
def test_the_bucket_gets_each_record_once_and_the_manifest_stays_small(rig: Rig, leader: Host) -> None:
    written = leader.write(82) | leader.write(1, 30)
    rig.run(200)
    assert rig.records() == written
    assert [span.segments for span in rig.manifest.spans] == [1, 81, 1]
    assert (leader.status.remote_bytes, leader.status.lag_segments, leader.status.error) == (leader.log.size, 0, "")
    requests = rig.bucket.requests
    rig.run(1_000)
    assert rig.bucket.requests == requests


def test_no_flipped_bit_of_a_manifest_goes_unnoticed(rig: Rig, leader: Host) -> None:
    rig.run()
    data = rig.bucket.objects[MANIFEST]
    for bit in range(8 * len(data)):
        with pytest.raises(StoreError, match=r"is damaged|has object format"):
            objects.decode_object((int.from_bytes(data) ^ 1 << bit).to_bytes(len(data)), Manifest, MANIFEST)


def test_the_longest_topic_name_and_any_cluster_id_make_a_valid_key() -> None:
    assert (
        stores.validate_object_key(names.partition_prefix("../ä", "t" * 249, TOPIC_ID, "a", 0) + "manifest").count("/")
        == 4
    )


def test_an_upload_may_begin_inside_a_batch_that_is_larger_than_a_chunk(rig: Rig, leader: Host) -> None:
    append(leader.log, b"gone")
    append(leader.log, b"x" * 300, b"y")
    settle(leader.log)
    leader.log.delete_records_before(2)
    rig.run()
    assert rig.records() == {2: b"y"}


def test_each_segment_has_its_aborted_transactions_although_the_local_index_is_wrong(rig: Rig, leader: Host) -> None:
    log = leader.log
    for _ in range(3):
        write(log, 7)
        write(log, 8)
        settle(log)
    rig.run()
    assert rig.manifest.remote_end_offset == 0
    end(log, 8, commit=True)
    write(log, 8)
    end(log, 8, commit=False)
    end(log, 7, commit=False)
    settle(log)
    flip(leader, 6, 9, log_names.TXN_INDEX)
    flip(leader, 2, 12, log_names.SNAPSHOT)
    rig.run()
    assert aborts(rig) == [[(7, 0, 9)]] * 3 + [[(7, 0, 9), (8, 7, 8)]]
    assert [ProducerStates.decode_snapshot(index.snapshot).first_open_txn_offset() for index in rig.indexes()] == [
        0,
        0,
        0,
        None,
    ]


def test_a_log_that_was_compacted_is_uploaded_with_its_gaps(rig: Rig) -> None:
    host = Host(rig, tier_id="").become("leader")
    log, config = host.log, host.log.config
    log.update_config(replace(config, compact=True, segment_bytes=220))
    for key in b"axxxxxxbx":
        write(log, -1, bytes([key]))
    settle(log)
    compact(log, NOW)
    log.update_config(config)
    log.set_tier_id("a")
    rig.run()
    assert (rig.records(), rig.manifest.remote_end_offset) == (records_of(log), 9)
    assert list(rig.records()) == [0, 7, 8]


@pytest.mark.second_tier
@pytest.mark.parametrize("position", [6, 70], ids=["offset", "record"])
def test_a_lost_abort_marker_stops_the_upload_until_gaps_are_allowed(rig: Rig, leader: Host, position: int) -> None:
    write(leader.log, 7)
    settle(leader.log)
    end(leader.log, 7, commit=False)
    write(leader.log, 7)
    end(leader.log, 7, commit=True)
    settle(leader.log)
    flip(leader, 1, position)
    rig.run()
    assert (rig.manifest.remote_end_offset, leader.to_node[0].offset) == (0, 1)
    gaps.allow_gaps_below(leader.log.store, 2, 2)
    rig.run()
    assert aborts(rig) == [[(7, 0, 1)]]


@pytest.mark.second_tier
@pytest.mark.parametrize("position", [7, 9, 15, 16, 70], ids=["offset", "length", "epoch", "magic", "record"])
def test_a_damaged_segment_is_uploaded_only_after_its_repair(rig: Rig, leader: Host, position: int) -> None:
    written = leader.write(2, 12)
    position += leader.log.segment_and_position_of(22)[1]
    flip(leader, 12, position)
    rig.run()
    assert "12.log is damaged" in leader.status.error
    assert leader.to_node[0] == m.ReadFailed(topic_id=TOPIC_ID, partition=0, offset=12)
    assert (leader.free_disk(), rig.unnamed_chunks()) == (12, set())
    flip(leader, 12, position)
    rig.run()
    assert (rig.records(), leader.status.error) == (written, "")


@pytest.mark.parametrize("kind", [names.CHUNK, names.INDEX, names.PAGE])
def test_an_object_that_the_store_damages_is_never_recorded(rig: Rig, leader: Host, kind: str) -> None:
    written = leader.write(3)
    rig.run()
    rig.bucket.fault = lambda _, key: key.endswith(kind) and "damage"
    written |= leader.write(1)
    rig.run()
    assert (leader.free_disk(), leader.status.lag_segments, round(leader.status.waiting_ms, -3)) == (12, 1, 10_000)
    assert f"{kind} is damaged" in leader.status.error
    rig.bucket.fault = lambda *_: None
    rig.run(300)
    assert (rig.records(), rig.unnamed_chunks()) == (written, set())


def test_uploads_wait_while_they_are_disabled(rig: Rig, leader: Host) -> None:
    rig.configure("remote.log.copy.disable", "true")
    written = leader.write(1)
    rig.run()
    assert rig.records() == {}
    rig.configure("remote.log.copy.disable", "false")
    rig.run()
    assert (rig.records(), rig.manifest.source.settings) == (written, {"remote.log.copy.disable": "false"})


def test_a_new_leader_goes_on_inside_its_segment_and_fences_the_old_one(rig: Rig, leader: Host) -> None:
    written = leader.write(2)
    rig.run()
    rig.configure("remote.log.copy.disable", "true")
    written |= leader.write(1)
    second = Host(rig).copy(leader, 5, 12).become("leader")
    leader.log.delete_records_before(3)
    rig.run()
    rig.configure("remote.log.copy.disable", "false")
    written |= second.write(1)
    leader.log.delete_records_before(12)
    rig.run(300)
    assert (rig.records(), second.log.start_offset) == (part(written, 3), 3)
    assert (rig.manifest.epochs, rig.manifest.set_aside) == ([(1, 3), (2, 12)], [])
    assert "leader epoch 2 of generation 0 has claimed it" in leader.status.error


def test_an_older_generation_is_fenced_whatever_its_epoch(rig: Rig) -> None:
    written = Host(rig, generation=1).become("leader").write(1)
    rig.run()
    old = Host(rig).become("leader")
    rig.run(300)
    assert rig.records() == written
    assert "generation 1 has claimed it" in old.status.error


def test_what_an_unclean_leader_lacks_is_set_aside_until_an_operator_deletes_it(rig: Rig, leader: Host) -> None:
    old = leader.write(6)
    rig.run()
    second = Host(rig).copy(leader.become(""), 10).become("leader")
    new = second.write(6)
    rig.run()
    assert rig.records() == part(old, 0, 10) | new
    second.log.delete_records_before(30)
    rig.run(300)
    (aside,) = rig.manifest.set_aside
    assert rig.records(rig.loop.run_until_complete(rig.remote.read_set_aside_manifest(aside))) == part(old, 8)
    del rig.bucket.objects[second.status.set_aside[0]]
    rig.run(300)
    assert (rig.manifest.set_aside, rig.unnamed_chunks(), rig.records()) == ([], set(), part(new, 30))


def test_a_cut_keeps_the_part_of_a_remote_segment_that_the_leader_has_deleted(rig: Rig, leader: Host) -> None:
    old = leader.write(1, 10)
    second = Host(rig).copy(leader, 3, 10).become("follower")
    second.wanted_end = 3
    rig.run()
    assert second.free_disk() == 3
    leader.become("")
    second.log.truncate(6)
    new = second.become("leader").write(1)
    rig.run(300)
    assert rig.records() == part(old, 0, 6) | new


@pytest.mark.second_tier
@pytest.mark.parametrize(("freed", "trimmed"), [(0, 0), (3, 0), (0, 12)])
@pytest.mark.parametrize("segments", [2, 7])
def test_records_that_are_written_after_a_reset_of_all_disks_replace_those_with_the_same_epochs(
    rig: Rig, leader: Host, segments: int, freed: int, trimmed: int
) -> None:
    old = leader.write(1, 3)
    reset = Host(rig).copy(leader, 3)
    old |= leader.become("leader").write(6)
    first = Host(rig).copy(leader.become(""), 7, 11, 15, 19, 27)
    rig.epoch = 1
    first.become("leader").log.delete_records_before(trimmed)
    rig.run()
    first.become("")
    rig.epoch = 1
    new = reset.become("leader").write(segments, 7, timestamp=NOW + 1)
    follower = Host(rig).copy(reset.become(""), 3, 6, reset.log.end_offset).become("follower")
    follower.wanted_end = 6
    rig.run()
    assert follower.free_disk() == 0
    reset.log.tier.allow_local_delete_below(freed)
    assert reset.free_disk() == freed
    reset.become("leader")
    rig.run(300)
    assert rig.records() == part(old, 0, 3) | new
    assert {chunk.max_timestamp for index in rig.indexes()[1:] for chunk in index.chunks} == {NOW + 1}
    (aside,) = rig.manifest.set_aside
    assert rig.records(rig.loop.run_until_complete(rig.remote.read_set_aside_manifest(aside))) == part(old, trimmed)
    assert (follower.free_disk(), follower.partitions.follower_errors()) == (6, [])


@pytest.mark.parametrize("offset", [6, 7])
@pytest.mark.parametrize("position", [7, 9, 17, 26, 70], ids=["offset", "length", "crc", "delta", "record"])
def test_a_damaged_local_batch_sets_nothing_aside(rig: Rig, leader: Host, offset: int, position: int) -> None:
    written = leader.write(2)
    rig.run()
    flip(leader, 4, leader.log.segment_and_position_of(offset)[1] + position)
    leader.become("leader")
    rig.run()
    assert (rig.records(), rig.manifest.epoch, rig.manifest.set_aside) == (written, 2, [])


def test_new_records_below_the_old_log_start_are_not_deleted(rig: Rig, leader: Host) -> None:
    leader.write(5)
    second = Host(rig).copy(leader, 4)
    leader.log.delete_records_before(12)
    rig.run()
    leader.become("")
    new = second.become("leader").write(5)
    rig.run(300)
    assert (rig.records(), second.log.start_offset) == (new, 4)


@pytest.mark.second_tier
@pytest.mark.parametrize("seed", range(25))
def test_after_unclean_elections_and_failed_requests_the_bucket_has_the_leaders_history(rig: Rig, seed: int) -> None:
    chance, first = random.Random(seed), Host(rig).become("leader")
    written, deleted = {first: first.write(4, 6)}, 0
    for ends in (sorted(chance.sample(range(1, 24), 2)) for _ in range(2)):
        written[Host(rig).copy(first, *ends)] = part(written[first], 0, ends[-1])
    host = first
    for _ in range(8):
        written[host] |= host.write(chance.randrange(4), chance.randint(1, 5))
        rig.bucket.fault = lambda *_: chance.random() < 0.15 and chance.choice(["refuse", "lose"])
        rig.run(chance.choice([1, 150]))
        if chance.random() < 0.15:
            deleted = max(deleted, host.log.delete_records_before(chance.randint(0, host.log.end_offset)))
        rig.bucket.fault = lambda *_: None
        rig.run()
        assert (rig.records(), host.status.error) == (part(written[host], host.log.start_offset), "")
        assert host.log.start_offset <= deleted
        host.log.tier.allow_local_delete_below(chance.randint(0, host.told.remote_end))
        host.free_disk()
        host.become("")
        host = chance.choice(rig.hosts).become("leader")


@pytest.mark.parametrize("fate", ["missing", "older", "damaged"])
def test_a_manifest_without_the_deleted_records_is_an_error_and_nothing_changes(
    rig: Rig, leader: Host, fate: str
) -> None:
    written = leader.write(1)
    rig.run()
    older = rig.bucket.objects[MANIFEST]
    written |= leader.write(1)
    rig.run()
    leader.free_disk()
    good = rig.bucket.objects.pop(MANIFEST)
    rig.bucket.objects |= {"missing": {}, "older": {MANIFEST: older}, "damaged": {MANIFEST: good[:-9]}}[fate]
    before = dict(rig.bucket.objects)
    written |= leader.become("leader").write(1)
    rig.run(300)
    assert (rig.bucket.objects, leader.log.start_offset, leader.free_disk()) == (before, 0, 8)
    assert ("is damaged" if fate == "damaged" else "before offset 8") in leader.status.error
    if fate == "damaged":
        rig.bucket.objects[MANIFEST] = good
    else:
        written = part(written, leader.log.delete_records_before(8))
    rig.run()
    assert (rig.records(), rig.unnamed_chunks()) == (written, set())


def test_a_node_that_is_cut_off_creates_no_manifest(rig: Rig, leader: Host) -> None:
    leader.cluster.confirmation.catch_up_metadata.return_value = False
    leader.write(1)
    rig.run()
    assert rig.bucket.objects == {}


def test_retention_by_size_counts_each_offset_once(rig: Rig, leader: Host) -> None:
    written = leader.write(20)
    rig.configure("retention.bytes", leader.log.size // 2)
    rig.run()
    assert (rig.records(), leader.log.start_offset, rig.unnamed_chunks()) == (part(written, 40), 40, set())


def test_retention_by_time_stops_at_a_young_segment_inside_a_page(rig: Rig, leader: Host) -> None:
    rig.configure("retention.ms", 15_000)
    written = leader.write(5) | leader.write(1, timestamp=NOW + 10_000) | leader.write(6)
    rig.run()
    assert rig.records() == written
    rig.run()
    assert (rig.records(), rig.unnamed_chunks()) == (part(written, 20), set())
    rig.run()
    assert (list(rig.bucket.objects), rig.manifest.remote_end_offset) == ([MANIFEST], 48)


def test_a_topic_without_a_retention_keeps_its_history_in_the_store(rig: Rig, leader: Host) -> None:
    leader.log.update_config(LogConfig.from_topic({}))
    written = leader.write(2, timestamp=NOW - 30 * 86_400_000) | leader.write(1)
    assert (leader.free_disk(), list(leader.log.retention.old_segments(leader.log.config, NOW))) == (0, [])
    leader.wanted_end = 8
    rig.run()
    rig.run()
    assert (rig.records(), leader.free_disk(), leader.log.start_offset) == (written, 8, 0)
    rig.configure("retention.ms", 604_800_000)
    rig.run()
    assert rig.records() == part(written, 8)


def test_the_log_start_moves_without_the_store_and_the_objects_follow_later(rig: Rig, leader: Host) -> None:
    leader.write(3)
    rig.run()
    rig.bucket.fault = lambda *_: "refuse"
    rig.configure("cleanup.policy", "")
    rig.configure("retention.ms", 1)
    rig.run()
    assert leader.log.start_offset == 0
    rig.configure("cleanup.policy", "delete")
    rig.run()
    assert (leader.log.start_offset, rig.manifest.log_start) == (12, 0)
    rig.bucket.fault = lambda *_: None
    leader.become("leader")
    rig.run()
    assert list(rig.bucket.objects) == [MANIFEST]


def test_a_sweep_deletes_only_old_orphans_of_its_own_generation(rig: Rig) -> None:
    leader = Host(rig, generation=1).become("leader")
    leader.write(5)
    orphan, *others = (names.Stem(4, 8, *writer, 1).chunk_name(0) for writer in [(1, 1), (0, 1), (1, 2), (2, 0)])
    for name in (orphan, *others, "notes.txt", f"copy/{orphan}"):
        rig.loop.run_until_complete(rig.bucket.put(PREFIX + name, b"x"))
    rig.run(99)
    before = set(rig.bucket.objects)
    rig.run(101)
    assert before - set(rig.bucket.objects) == {PREFIX + orphan}


def test_a_follower_may_delete_only_what_the_store_has_of_its_own_history(rig: Rig, leader: Host) -> None:
    leader.write(3)
    follower = Host(rig).copy(leader, 3, 6, 12)
    Host(rig).copy(leader.become(""), 5).become("leader").write(3)
    follower.become("follower")
    rig.run()
    assert follower.told is None
    follower.wanted_end, follower.context.store = 12, type(rig.bucket)(rig.now_ms)
    rig.run()
    assert follower.free_disk() == 0
    assert "cannot read the manifest of t-0" in follower.partitions.follower_errors()[0]
    follower.context.store = rig.bucket
    rig.run()
    assert (follower.told.remote_end, follower.free_disk(), follower.partitions.follower_errors()) == (5, 3, [])


def test_a_new_follower_gets_the_state_only_from_its_own_leaders_manifest(rig: Rig, leader: Host) -> None:
    append(leader.log, b"x", producer=(7, 0, 0))
    leader.write(4)
    follower = Host(rig).become("follower")
    rig.run()

    def ask(epoch: int, offset: int) -> m.Message:
        follower.partitions.find_follower(follower).on_find_remote_state(
            1, m.FindRemoteState(epoch=epoch, offset=offset)
        )
        rig.run()
        return follower.answer

    assert "not of 2" in ask(2, 5).reason
    assert "reaches offset 18" in ask(1, 18).reason
    state = ask(1, 5)
    assert (state.log_start, state.remote_end, state.epochs, state.youngest_ms) == (0, 17, [(1, 0)], NOW)
    assert 7 in ProducerStates.decode_snapshot(state.snapshot)


def test_a_follower_of_an_older_generation_deletes_nothing(rig: Rig) -> None:
    leader = Host(rig, generation=1).become("leader")
    leader.write(2)
    follower = Host(rig).copy(leader, 4, 8).become("follower")
    follower.wanted_end = 4
    rig.run()
    assert follower.free_disk() == 0
    assert "generation 1" in follower.partitions.follower_errors()[0]


def test_the_cache_of_indexes_is_bounded(rig: Rig, leader: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_log, "DECODED_BYTES", 1)
    leader.write(2)
    rig.run()
    (first, second), before = rig.manifest.spans, rig.bucket.requests
    for span in (first, first, second, first):
        rig.loop.run_until_complete(rig.remote.read_index(span))
    assert rig.bucket.requests == before + 3


def remover(rig: Rig) -> tuple[Removals, mock.AsyncMock]:
    """End the tier id. Returns the removals of the only registered node, and its requests to the Controller."""
    host = Host(rig)
    host.cluster.call_controller = mock.AsyncMock()
    rig.image.brokers[host.cluster.node] = BrokerRegistered(
        node=host.cluster.node, incarnation="", directory_id="", host="", port=0, broker_epoch=0,
        features=OFFERED_WITH_STORE,
    )  # fmt: skip
    rig.image.apply(TierEnded(topic_id=TOPIC_ID, tier_id="a", name="t"))
    removals = Removals(host.context)
    removals.on_metadata_changed()
    return removals, host.cluster.call_controller


def test_a_removal_stays_pending_until_all_own_objects_are_gone(rig: Rig, leader: Host) -> None:
    leader.write(5)
    rig.run()
    others = dict.fromkeys([PREFIX + "notes.txt", PREFIX + "copy/manifest", MANIFEST.replace("/a/", "/ab/")], b"x")
    rig.bucket.objects |= others
    rig.bucket.fault = lambda kind, key: kind == "delete" and key.endswith(names.PAGE) and "refuse"
    removals, asked = remover(rig)
    rig.run(30)
    assert (rig.manifest.removed, rig.records(), asked.called) == (True, {}, False)
    assert removals.current_errors() == ["cannot remove the objects of t: the store is down"]
    rig.bucket.fault = lambda *_: None
    rig.run()
    assert (rig.bucket.objects, asked.call_args.args[0]) == (others, m.FinishRemoval(tier_id="a"))


def test_a_removal_waits_until_a_damaged_manifest_is_deleted(rig: Rig, leader: Host) -> None:
    leader.write(1)
    rig.run()
    rig.bucket.objects[MANIFEST] = b""
    removals, asked = remover(rig)
    rig.run()
    assert removals.current_errors()[0].endswith("or delete it")
    del rig.bucket.objects[MANIFEST]
    rig.run()
    assert (rig.bucket.objects, asked.called) == ({}, True)


def test_the_object_of_a_folder_ends_no_deletion_in_a_loop(rig: Rig, leader: Host) -> None:
    """obstore lists such an object without its slash."""
    list_objects, listings = rig.bucket.list, []

    async def list_with_folder(prefix: str, *, after: str = "", limit: int = stores.PAGE_MAX) -> list[stores.Listed]:
        listings.append(after)
        assert len(listings) < 1000, "a listing does not end"
        page = list(await list_objects(prefix, after=after, limit=limit))
        return page if len(page) == limit or not after else [*page, stores.Listed(after, 0, 0)]

    leader.write(6)
    rig.run()
    second = Host(rig).copy(leader.become(""), 10).become("leader")
    second.write(6)
    rig.run()
    with mock.patch.object(rig.bucket, "list", list_with_folder):
        claim = SimpleNamespace(remote=rig.remote, stored=rig.manifest)
        keeps_all = mock.AsyncMock(return_value=False)
        rig.loop.run_until_complete(sweeps._delete_matching_objects(claim, "", 10**9, keeps_all))
        assert keeps_all.called
        second.become("")
        removals, asked = remover(rig)
        rig.run(30)
    assert (rig.bucket.objects, asked.called, removals.current_errors()) == ({}, True, [])


def test_an_older_generation_removes_nothing(rig: Rig, leader: Host) -> None:
    written = leader.write(2)
    rig.run()
    Host(rig, generation=1).copy(leader, 8).become("leader")
    rig.run()
    removals, asked = remover(rig)
    rig.run(30)
    assert (rig.records(), asked.called) == (written, False)
    assert "generation 1" in removals.current_errors()[0]


def test_a_leader_that_has_missed_a_removal_uploads_nothing_more(rig: Rig, leader: Host) -> None:
    leader.write(1)
    rig.run()
    leader.cluster.confirmation.catch_up_metadata.return_value = False
    rig.loop.run_until_complete(delete_tier_objects(Host(rig).context, PREFIX.removesuffix("0/")))
    leader.write(1)
    rig.run(300)
    assert list(rig.bucket.objects) == []


@pytest.mark.parametrize(("fate", "kept_from"), [("emptied", 4), ("damaged", 4), ("down", 12)])
def test_local_retention_goes_on_in_an_outage_but_not_after_the_loss_of_the_manifest(
    rig: Rig, leader: Host, fate: str, kept_from: int
) -> None:
    written = leader.write(3)
    follower = Host(rig).copy(leader, 4, 8, 12).become("follower")
    rig.run()
    follower.wanted_end = 4
    rig.run()
    leader.log.tier.advance_local_floor(4, NOW)
    if fate == "down":
        rig.bucket.fault = lambda *_: "refuse"
    else:
        rig.bucket.objects = {MANIFEST: rig.bucket.objects[MANIFEST][:-9]} if fate == "damaged" else {}
    written |= leader.write(1)
    follower.wanted_end = 12
    rig.run()
    assert (leader.free_disk(), follower.free_disk()) == (kept_from, kept_from)
    if fate == "emptied":
        leader.log.delete_records_before(4)
        rig.run()
        assert (rig.records(), leader.free_disk(), follower.free_disk()) == (part(written, 4), 16, 12)


def test_a_sweep_spares_the_chunks_of_an_upload_that_takes_longer_than_the_grace_period(rig, monkeypatch):
    put = rig.bucket.put

    async def put_slowly(key, data):
        await put(key, data)
        if key.endswith(names.CHUNK):
            await asyncio.sleep(3 * machine.GRACE_S)  # nothing may happen

    monkeypatch.setattr(machine, "SWEEP_S", machine.GRACE_S)
    monkeypatch.setattr(rig.bucket, "put", put_slowly)
    written = Host(rig).become("leader").write(1)
    rig.run(20 * machine.GRACE_S)
    assert rig.records() == written
