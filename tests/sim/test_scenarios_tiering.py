"""Scenarios of tiered storage, under the judge of ``tiering_world``. Each ends with a reader of both tiers."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any
from unittest.mock import patch

import pytest

from logeion.log.transactions.producers import ProducerStates
from logeion.log.writer.tier import Tier
from logeion.tiering.names import CHUNK
from logeion.wire.errors import OutOfOrderSequenceNumberError
from tests.sim.clients.clients import Producer
from tests.sim.stage import FAR
from tests.sim.test_scenarios_transactions import Client, TransactionStage
from tests.sim.tiering_clients import Visitor
from tests.sim.tiering_faults import TieringFaults
from tests.sim.tiering_world import BUSY, Plan, TieringWorld
from tests.sim.world.bucket import DAMAGED, LATE, REFUSED
from tests.sim.world.disk import Killed
from tests.sim.world.engine import Violated
from tests.sim.world.world import TOPIC

pytestmark = pytest.mark.second_tier

PAIR = {"nodes": 2, "replicas": 2, "assigned": [1, 2]}
# The only voter has no replica, so it outlives both.
APART = {"nodes": 3, "replicas": 2, "assigned": [2, 3]}


class TieringStage(TransactionStage, TieringWorld):
    """One partition, whose segments leave the disks as soon as they may."""

    faults: TieringFaults

    def __init__(self, transactions: bool = False, **settings: Any) -> None:
        self.plan = Plan(transactions=transactions, local_bytes=-1)
        quick = {"heartbeat_s": 0.2, "session_s": 0.6, "lag_time_max_s": 0.5}
        super().__init__(partitions=1, tiering=True, segment_bytes=1024, **quick | settings)
        self.faults = TieringFaults(self, until=0.0)

    def write(self, batches: int) -> None:
        producer = Producer(self, BUSY + len(self.clients), self.key, FAR, 0.0)
        self.clients.append(producer)
        self.send(producer, batches)

    def offload(self, batches: int = 0) -> None:
        """Write this number of batches, and wait until the leader's disk has none."""
        self.write(batches)
        self.wait(lambda: self.first_segment(self.truth.newest.leader, self.truth) == self.truth.end)

    @contextmanager
    def store(self, fate: str, verb: str, suffix: str = "") -> Iterator[list[str]]:
        """Such requests have this fate meanwhile. The list gets their keys."""
        met: list[str] = []

        def decide(_process: object, asked: str, key: str) -> str:
            if asked != verb or not key.endswith(suffix):
                return ""
            met.append(key)
            return fate

        before, self.bucket.fate = self.bucket.fate, decide
        yield met
        self.bucket.fate = before

    def fetch_until(self, event: str, visitor: Visitor, position: int) -> None:
        async def fetch() -> None:
            while event not in self.gateway_judge.counts:
                await visitor.fetch(position)

        self.gateway_judge.counts.pop(event, None)
        self.do(visitor, fetch())

    def hand_to(self, node: int) -> None:
        self.wait(lambda: node in self.isr)
        while not self.leads(node):
            self.faults.prefer(self.truth, node)
            self.pause(0.2)


@contextmanager
def tiered(**settings: Any) -> Iterator[TieringStage]:
    with TieringStage.patched(), closing(TieringStage(**settings)) as stage:
        yield stage
        stage.finish()


def test_segments_stay_on_both_disks_while_the_store_damages_their_uploads() -> None:
    with tiered(**PAIR) as stage, stage.store(DAMAGED, "put", CHUNK) as damaged:
        stage.write(6)
        stage.pause(1.0)
        assert damaged and [stage.first_segment(node, stage.truth) for node in (1, 2)] == [0, 0]


def test_a_reader_of_damaged_or_unreachable_chunks_gets_an_error_that_it_retries() -> None:
    with tiered() as stage:
        stage.offload(4)
        stage.bucket.damages = ["epoch"]
        for position, fate in enumerate((DAMAGED, REFUSED)):
            with stage.store(fate, "get", CHUNK):
                stage.fetch_until("KAFKA_STORAGE_ERROR", Visitor(stage, stage.key), position)


def test_old_segments_outlive_a_sweep_and_a_power_cut_and_are_found_by_time() -> None:
    with tiered() as stage:
        stage.offload(20)
        stage.pause(2.0)
        stage.down(1, power=True).start()
        stage.settle()
        stage.offload(1)
        stage.visit(stage.truth, lambda visitor: visitor.search(0))
    assert {"page recorded", "remote search"} <= set(stage.gateway_judge.counts)


def test_a_full_store_is_read_after_a_restart() -> None:
    with tiered() as stage:
        stage.offload(6)
        stage.use_full_store()


def test_a_late_write_of_the_manifest_takes_nothing_back() -> None:
    with tiered() as stage:
        stage.offload()
        stage.bucket.late_s = (3.0, 3.0)
        with stage.store(LATE, "put_if", "manifest") as late:
            stage.write(1)
            stage.wait(lambda: late)
        stage.offload(6)


def test_a_leader_that_was_replaced_unawares_cannot_claim_the_manifest_back() -> None:
    with tiered(**APART) as stage:
        stage.offload()
        with stage.store(REFUSED, "put_if") as refused:
            stage.write(1)
            stage.wait(lambda: refused)
            stage.isolate(2)
            (old := stage.hosts[2].processes["tiering/2"]).freeze()
        stage.wait(
            lambda: stage.tiers.manifest(stage.truth).epoch == stage.truth.newest.leader_epoch and stage.leads(3)
        )
        old.thaw()
        stage.pause(0.5)


def test_a_new_replica_that_comes_to_lead_knows_a_producer_of_the_remote_records() -> None:
    with tiered(**PAIR) as stage:
        stage.offload(4)
        stage.wipe(2).start()
        stage.wait(lambda: stage.said("gets the state"))
        stage.hand_to(2)


def test_a_new_replica_keeps_its_leaders_log_start_while_the_manifest_has_an_older_one() -> None:
    with tiered(**PAIR) as stage:
        stage.offload(4)
        with stage.store(REFUSED, "put_if"):
            stage.visit(stage.truth, lambda visitor: visitor.delete_before(2))
            stage.settle()
            stage.wipe(2).start()
            stage.wait(lambda: stage.first_segment(2, stage.truth) == 5)
            assert stage.follower(2).log.start_offset == 2


def test_a_log_start_that_moved_on_a_full_disk_reaches_both_files_once_there_is_room() -> None:
    with tiered() as stage:
        with stage.store(REFUSED, "put"):
            stage.write(6)
            leader = stage.leader()
            log, disk = leader.log, leader.on.disk
            start, disk.full = log.active_segment.base, True
            stage._delete_before(stage.truth, start)
            stage.wait(lambda: list(log.segments) == [start])
            disk.sync_names(log.store.directory)
            with patch.object(log.state, "epoch", 9):  # only a write that changes the file can tear it
                log.state.write_partition_state()
            log.state.write_partition_state()
            assert log.tier.saved.log_start < start
            assert {stage.power_judge._trial(leader) for _ in range(40)} == {""}
            with patch.dict(stage.power_judge._stale_tiers, clear=True):
                assert any("is missing" in stage.power_judge._trial(leader) for _ in range(200))
            disk.full = False
            stage.wait(lambda: log.tier.saved.log_start == start)
            assert not stage.power_judge._stale_tiers


def reopen_after_deletion(stage: TieringStage, offset: int, *, anew: str = "leader") -> Client:
    """The client has a batch at 1 and its marker at 2. All before ``offset`` goes, and its next transaction begins."""
    client = Client(stage)
    with stage.store(REFUSED, "put"):
        client.open()
        client.end(commit=True)
        stage.wait(lambda: stage.transactions.idle and stage.truth.end == 3)
        stage._delete_before(stage.truth, offset)
        if anew:
            stage.wipe(2).start()
            stage.wait(lambda: stage.said(f"2:replica/t-0 begins anew at {offset}"))
        if anew == "leader":
            stage.hand_to(2)
    client.open(batches=0)
    return client


def test_a_producer_of_which_a_new_leader_has_only_a_marker_goes_on_in_a_new_epoch() -> None:
    with tiered(transactions=True, **PAIR) as stage:
        client = reopen_after_deletion(stage, 2)
        assert not stage.do(client, client.sending())
        assert stage.said("its sequence was deleted") and stage.leader().log.end_offset == 3
        assert stage.engine.excuses["sequence refused: the leader began behind the producer's last batch"] == 1
        client.abort()
        assert stage.do(client, client._initialise())
        client.open(batches=2)
        client.end(commit=True)


@pytest.mark.parametrize(
    ("offset", "anew"),
    [(1, "leader"), (3, "leader"), (2, ""), (2, "follower")],
    ids=["batch kept", "marker deleted", "old leader", "new follower"],
)
def test_no_other_deletion_excuses_a_refused_sequence(offset: int, anew: str) -> None:
    with TieringStage.patched(), closing(TieringStage(transactions=True, **PAIR)) as stage:
        client = reopen_after_deletion(stage, offset, anew=anew)
        with (
            patch.object(ProducerStates, "check_epoch_and_sequence", side_effect=OutOfOrderSequenceNumberError("bug")),
            pytest.raises(Violated, match="OUT_OF_ORDER_SEQUENCE_NUMBER"),
        ):
            stage.do(client, client.sending())


def test_a_remote_segment_lists_a_transaction_that_was_aborted_segments_later() -> None:
    with tiered(transactions=True) as stage:
        client = Client(stage)
        client.open()
        stage.write(12)
        client.abort()
        stage.offload()
    assert "aborted batch dropped" in stage.gateway_judge.counts


@pytest.mark.parametrize("throttle", [None, (1, 0.15)], ids=["fast store", "no two writes in a row"])
def test_an_unclean_leader_sets_the_other_history_aside_though_its_own_log_is_longer(throttle: Any) -> None:
    with tiered(unclean="on", **APART) as stage:
        stage.offload()
        stage.down(3)
        stage.offload(4)
        stage.bucket.throttle = throttle
        with stage.store(REFUSED, "get"):
            stage.down(2)
            stage.hosts[3].start()
            stage.write(8)
            stage.pause(0.5)
        stage.wait(lambda: "set aside" in stage.gateway_judge.counts)


def test_a_follower_that_was_killed_in_its_skip_gives_up_the_remote_records_after_an_unclean_election() -> None:
    """Its next start completes the skip, and so has a watermark that no process of this node has had."""
    with tiered(unclean="on", **APART) as stage:
        stage.offload()
        stage.down(3)
        stage.offload(4)
        remote_end = stage.truth.end
        with patch.object(Tier, "finish_reset", side_effect=Killed):
            stage.hosts[3].start()
            stage.wait(lambda: stage.said("killed in the middle of a change"))
            stage.down(3)
        stage.wipe(2).start()
        stage.wait(lambda: stage.leads(2) and stage.truth.end == 0)
        stage.hosts[3].start()
        stage.wait(lambda: stage.said(f"3:replica/t-0 truncates from {remote_end} to 0"))
        stage.offload(2)
        stage.hand_to(3)


def test_a_follower_sends_its_reader_back_for_remote_records_and_when_it_is_cut_off() -> None:
    with tiered(**PAIR) as stage:
        reader = Visitor(stage, stage.key, rack=2)
        with stage.store(REFUSED, "put"):
            stage.fetch_until("read at a follower", reader, 0)
        stage.fetch_until("sent back", reader, 0)
        with stage.store(REFUSED, "put"):
            stage.write(1)
            stage.fetch_until("read at a follower", reader, 1)
            stage.isolate(2)
            stage.fetch_until("sent back", reader, 2)


def test_a_follower_serves_no_record_above_its_high_watermark() -> None:
    with tiered(**PAIR) as stage, stage.store(REFUSED, "put"):
        reader, follower = Visitor(stage, stage.key, rack=2), stage.follower(2)
        stage.fetch_until("read at a follower", reader, 0)
        stage.hold(follower, stage.leader(), 0.4)
        stage.append(stage.leader())
        stage.wait(lambda: follower.log.end_offset == 2)
        stage.fetch_until("read at a follower", reader, 1)


def outlast_retention(stage: TieringStage, node: int) -> None:
    """The node is cut off, and does not hear that the records shall stay."""
    stage.faults.configure("retention.ms", "4000")
    stage.pause(0.3)
    stage.isolate(node)
    # The request goes to a random host, which may be the one that is cut off.
    while stage.judge.image.topic_config_value(TOPIC, "retention.ms") != "-1":
        stage.faults.configure("retention.ms", "-1")
        stage.pause(0.1)
    stage.pause(5.0)


def test_a_leader_that_is_cut_off_does_not_apply_an_old_retention_to_the_store() -> None:
    with tiered(**APART) as stage:
        stage.offload(4)
        outlast_retention(stage, 2)


def test_a_follower_that_is_cut_off_keeps_its_log_start() -> None:
    with tiered(**APART) as stage:
        stage.offload(4)
        with stage.store(REFUSED, "put"):
            stage.write(2)
            outlast_retention(stage, 3)
            assert stage.follower(3).log.start_offset == 0
