"""Scenarios of mirrors, under the judge of ``mirror_world``. Each ends with a promotion, a producer and a reader."""

from __future__ import annotations

import asyncio
import re
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any
from unittest import mock

import pytest

from logeion.wire import mirrors
from tests.sim.mirror_judge import MIRROR
from tests.sim.mirror_source import ABORT, COMMIT, IDEMPOTENT, TRANSACTIONAL
from tests.sim.mirror_world import MirrorWorld, Plan
from tests.sim.test_scenarios_transactions import TransactionStage
from tests.sim.world.world import TOPIC

pytestmark = pytest.mark.second_tier


class MirrorStage(TransactionStage, MirrorWorld):
    """One partition whose source begins at offset 10. Its first two batches, up to offset 12, are copied."""

    def __init__(self, plan: Plan, nodes: int) -> None:
        self.plan = plan
        super().__init__(partitions=1, nodes=nodes, voters=nodes, replicas=nodes, min_isr=max(nodes - 1, 1))
        self.log = self.source.grow(10)
        self.log.write(b"a", IDEMPOTENT)
        self.log.write(b"b", IDEMPOTENT)
        self.operator.do(self.operator.create())
        assert self.state() == mirrors.COPYING

    def state(self) -> str:
        """The partition's, once it is whole or has stopped."""
        return str(self.operator.do(self.operator.catch_up())[0])

    def promote(self, *, force: bool = False) -> Any:
        return self.operator.do(self.operator.promote(force=force))

    @contextmanager
    def unwatched(self) -> Iterator[None]:
        """The mirror sees only the result of what happens meanwhile, and has forgotten all but its log."""
        self.source.stop()
        yield
        for process in self.mirror_processes():
            process.kill()
        self.source.start()


@contextmanager
def mirrored(nodes: int = 1, **plan: Any) -> Iterator[MirrorStage]:
    with MirrorStage.patched(), closing(MirrorStage(Plan(**plan), nodes)) as stage:
        yield stage
        stage.finish()


def test_a_copy_refuses_clients_until_its_promotion_and_then_takes_a_new_producer() -> None:
    with mirrored() as stage:
        stage.application.do(stage.application.intrude(0))
    assert {"write refused", "promoted in order"} <= set(stage.gateway_judge.counts)


def test_a_producer_of_the_source_goes_on_beside_a_new_one() -> None:
    with mirrored(survivor=True) as stage:
        stage.source.stop()
        stage.promote(force=True)
    assert "producer outlives the failover" in stage.gateway_judge.counts


def test_a_first_copy_begins_again_behind_deleted_records_also_after_a_restart() -> None:
    with mirrored() as stage:
        operator, ledger = stage.operator, stage.mirror.ledgers[1]
        operator.do(operator.admin.alter_mirror(MIRROR, bytes_per_second=200))
        log = stage.source.grow()
        for _ in range(60):
            log.write(b"a", TRANSACTIONAL[0])
        log.end_transaction(TRANSACTIONAL[0], COMMIT)
        log.write(b"abc")
        stage.wait(lambda: ledger.end > 0)
        with stage.unwatched():
            operator.do(operator.admin.alter_mirror(MIRROR, bytes_per_second=0))
            log.trim(62)
        assert operator.do(operator.catch_up()) == [mirrors.COPYING] * 2
        (note,) = operator.do(operator.admin.describe_mirror(MIRROR)).notes
        assert re.search(r"skipped .*-1 offsets \d+ to 61\)", note) and ledger.trimmed == 62
        assert note in stage.promote().notes


@pytest.mark.parametrize("force", [False, True])
@pytest.mark.parametrize("follow_start", [False, True])
def test_a_deletion_at_the_source_follows_or_the_promotion_names_its_topic(follow_start: bool, force: bool) -> None:
    with mirrored(follow_start=follow_start) as stage:
        stage.log.trim(11)
        stage.pause(1.0)
        if force:
            stage.source.stop()
        named = [note for note in stage.promote(force=force).notes if "begin earlier" in note and TOPIC in note]
        assert (stage.mirror.ledgers[0].trimmed, len(named)) == ((11, 0) if follow_start else (10, 1))


def test_an_idle_mirror_wakes_only_for_its_requests() -> None:
    with mirrored() as stage:
        stage.pause(1.0)
        pauses, honest = Counter[str](), asyncio.sleep

        def counted(seconds: float) -> Any:
            pauses[sys._getframe(1).f_globals["__name__"].rpartition(".")[2]] += 1
            return honest(seconds)

        with mock.patch("asyncio.sleep", counted):
            stage.pause(5.0)
        # A fetch waits for half a second at the source, and the source's metadata is read every two seconds here.
        assert pauses["local"] == 0 and 0 < pauses["copier"] <= 10 + 3, pauses


def test_a_source_that_was_truncated_and_has_grown_again_stops_the_copy() -> None:
    with mirrored(trap="truncation") as stage:
        with stage.unwatched():
            stage.log.truncate(1)
            stage.log.write(b"b", IDEMPOTENT)
            stage.log.write(b"c")
        assert stage.state() == mirrors.TRUNCATED


def test_a_shorter_source_stops_the_copy_but_a_new_leaders_old_watermark_does_not() -> None:
    with mirrored(trap="truncation") as stage:
        stage.log.elect(lag_s=2.0)
        stage.wait(lambda: not stage.log.lags)
        assert stage.state() == mirrors.COPYING
        stage.log.truncate(1)
        assert stage.state() == mirrors.TRUNCATED


def test_a_recreated_topic_stops_the_copy_though_it_begins_where_the_copy_ends() -> None:
    with mirrored(trap="recreation", fetches_by_id=False) as stage:
        with stage.unwatched():
            stage.source.recreate()
            stage.log.write(b"x" * 12)
            stage.log.write(b"y")
            stage.log.trim(12)
        assert stage.state() == mirrors.RECREATED


def test_a_topic_that_is_recreated_between_two_fetches_by_name_stops_the_copy() -> None:
    with mirrored(trap="recreation", fetches_by_id=False) as stage:
        # The answer to the fetch that waits at the source is the last one from the old topic.
        (process,) = stage.mirror_processes()
        process.freeze()
        stage.pause(0.6)
        stage.source.recreate()
        for _ in range(14):
            stage.log.write()
        process.thaw()
        assert stage.state() == mirrors.RECREATED


def test_deleted_records_stay_in_the_copy_and_unread_ones_stop_it() -> None:
    with mirrored(trap="deletion") as stage:
        stage.log.trim(12)
        stage.log.write()
        assert stage.state() == mirrors.COPYING
        with stage.unwatched():
            stage.log.write()
            stage.log.write()
            stage.log.trim(14)
        assert stage.state() == mirrors.DELETED


def test_a_tombstone_that_has_expired_unread_stops_the_copy() -> None:
    with mirrored(trap="expiry", compacted=True) as stage:
        with stage.unwatched():
            stage.log.write(b"a", tombstones=True)
            stage.log.write(b"c")
            stage.log.compact()
            stage.pause(0.3)
            stage.log.compact()
        assert stage.state() == mirrors.COMPACTED


def test_a_groups_offset_and_the_promotion_wait_for_a_slow_copy() -> None:
    with mirrored() as stage:
        operator, ledger = stage.operator, stage.mirror.ledgers[0]
        operator.do(operator.admin.alter_mirror(MIRROR, bytes_per_second=1))
        stage.pause(0.2)
        for _ in range(25):
            stage.log.write()
        stage.log.commit(37)
        stage.wait(lambda: ledger.position >= 0)
        assert stage.promote() is None
        operator.do(operator.admin.alter_mirror(MIRROR, bytes_per_second=0))
    assert ledger.position == 37


def test_the_promotion_is_refused_while_the_source_gets_records() -> None:
    with mirrored() as stage:
        operator = stage.operator
        promotion = operator.begin(operator.promote())
        while not promotion.done():
            stage.log.write()
            stage.pause(0.05)
        assert promotion.result() is None


def test_a_node_that_was_cut_off_during_the_promotion_commits_no_older_offset_afterwards() -> None:
    with mirrored(nodes=3) as stage:
        ledger, processes = stage.mirror.ledgers[0], stage.hosts[1].processes
        stage.log.commit(10)
        stage.wait(lambda: ledger.position == 10)
        mirror = processes["mirror/1"].shell.mirrors.get_running_mirror(MIRROR)
        mirror.target.deadline_s, commit = 15.0, mirror.synchronizer._groups.commit

        async def cut_off(group: str, offsets: Any, metadata: Any) -> None:
            if offsets:
                stage.isolate(1)
                stage.cut(1, stage.operator.host)
            await commit(group, offsets, metadata)

        mirror.synchronizer._groups.commit = cut_off
        stage.log.commit(11)
        stage.wait(lambda: 1 in stage.judge.image.fenced)
        stage.log.commit(12)
        stage.pause(1.0)
        assert stage.promote() is not None
        # The node reaches the group's coordinator before it hears of the promotion.
        stage.hold(processes["controller"], processes["mirror/1"], 4.0)
        stage.hold(processes["controller"], processes["node"], 4.0)
        stage.network.heal()
        stage.pause(4.0)
    assert ledger.position == 12


def test_an_open_transaction_needs_force_which_lists_and_aborts_it() -> None:
    with mirrored() as stage:
        producer = TRANSACTIONAL[0]
        for outcome in (COMMIT, ABORT):
            stage.log.write(b"c", producer)
            stage.log.end_transaction(producer, outcome)
        stage.log.write(b"d", producer)
        assert stage.state() == mirrors.COPYING
        assert stage.promote() is None
        stage.source.stop()
        assert [(found.producer_id, found.first_offset) for found in stage.promote(force=True).aborted] == [(1, 16)]
