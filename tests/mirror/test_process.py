"""The mirror process: when it runs, what it reports, and what it checks before a promotion."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor

import msgspec
import psutil
import pytest

from logeion import TopicPartition
from logeion.client.admin.mirrors import MIRRORS
from logeion.wire import apis
from logeion.wire.errors import PolicyViolationError
from logeion.wire.mirrors import (
    COPYING,
    DELETED,
    PAUSED,
    RETRYING,
    MirrorDefinition,
    OpenTransaction,
    Promote,
    Secrets,
    Source,
)
from tests.harness.mirror_pairs import paired
from tests.harness.polling import until
from tests.harness.wire_client import ask

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with paired(tmp_path_factory.mktemp("process")) as pair:
        yield pair


@pytest.fixture
def pair(shared):
    yield shared
    for mirror in shared.admin.mirrors():
        shared.admin.delete_mirror(mirror.definition.name)


def test_the_process_runs_only_while_a_mirror_needs_it_and_outlives_node(pair):
    until(lambda: not pair.processes(), 60)
    pair.mirrored("life")
    first = pair.processes()
    pair.target.kill(pair.target.actor("node/1"))
    until(lambda: pair.processes() == first, 60)

    pair.target.kill(pair.target.actor("mirror/1"))
    pair.source.produce("life", b"second")
    pair.shows("life", [(COPYING, 2, 0)])
    pair.admin.delete_mirror("life")
    until(lambda: not pair.processes(), 60)


def test_a_mirror_that_was_paused_and_deleted_leaves_no_connection_to_its_source(pair):
    # This one keeps the process alive, and has another source.
    pair.admin.create_mirror(MirrorDefinition(name="other", source=Source(pair.target.bootstrap)))
    pair.mirrored("brief")
    process = psutil.Process(pair.processes()["mirror/1"])

    def connections():
        peers = (each.raddr for each in process.net_connections() if each.raddr)
        return [peer for peer in peers if f"{peer.ip}:{peer.port}" == pair.source.bootstrap]

    assert connections()
    pair.admin.pause_mirror("brief")
    pair.shows("brief", [(PAUSED, 1, 0)])
    pair.admin.delete_mirror("brief")
    until(lambda: not connections(), 30, connections)


def test_mirrors_that_cannot_work_say_why_and_hold_up_no_other(pair):
    pair.source.topic(name="stranger")
    pair.admin.create_mirror(pair.define("stranger", source_cluster_id="another"))
    broken = MirrorDefinition(name="broken", source=Source(pair.source.bootstrap, "SSL"))
    pair.admin.create_mirror(broken, Secrets(files={"ssl_cafile": b"no certificate"}))
    pair.admin.create_mirror(MirrorDefinition(name="loop", source=Source(pair.target.bootstrap)))
    pair.mirrored("sound")
    pair.described("loop", lambda mirror: "this cluster itself" in str(mirror.problems))
    pair.described("broken", lambda mirror: "ssl_cafile" in str(mirror.problems))
    pair.described("stranger", lambda mirror: "this mirror copies another" in str(mirror.problems))
    assert not pair.admin.describe_mirror("stranger").topics
    with pytest.raises(PolicyViolationError, match="ssl_cafile"):
        pair.admin.promote_mirror("broken")
    assert "ssl_cafile" in str(pair.admin.promote_mirror("broken", force=True).problems)


def test_a_paused_and_a_stopped_partition_show_their_lag_and_need_force(pair):
    pair.mirrored("late")
    pair.admin.pause_mirror("late")
    pair.described("late", lambda mirror: mirror.partitions[0].state == PAUSED)
    for _ in range(3):
        pair.source.produce("late", b"unread")
    pair.shows("late", [(PAUSED, 1, 3)])
    with pytest.raises(PolicyViolationError, match="it is paused"):
        pair.admin.promote_mirror("late")

    pair.there.admin.delete_records("late", 0, 3)
    pair.admin.resume_mirror("late")
    pair.shows("late", [(DELETED, 1, 3)])
    # Only a stop that is stored lets the lag be read again.
    pair.source.produce("late", b"unread")
    pair.shows("late", [(DELETED, 1, 4)])
    with pytest.raises(PolicyViolationError, match="late-0 has stopped: the source deleted offsets 1 to 2"):
        pair.admin.promote_mirror("late")
    missing, stopped = pair.admin.promote_mirror("late", force=True).problems
    assert "4 offsets of late-0" in missing and "late-0 (records deleted)" in stopped


def test_a_promotion_is_refused_while_records_come_or_a_transaction_is_open_and_force_aborts_it(pair):
    pair.mirrored("busy", bytes_per_second=1_000)
    # A backlog makes the check watch for longer. Without one, a stall of two seconds would pass for a quiet source.
    for _ in range(2):
        pair.source.produce("busy", os.urandom(200_000))
    with ThreadPoolExecutor(1) as thread:
        promotion = thread.submit(pair.admin.promote_mirror, "busy")
        while not promotion.done():
            pair.source.produce("busy", b"more")
    with pytest.raises(PolicyViolationError, match="still gets records in busy-0"):
        promotion.result()

    pair.admin.alter_mirror("busy", bytes_per_second=0)
    with pair.there.producer(transactional_id="bank") as bank, bank.transaction():
        offset = bank.send("busy", b"undecided").result(30).offset
        with pytest.raises(PolicyViolationError, match=f"open at the source, in busy-0 from offset {offset};"):
            pair.admin.promote_mirror("busy")
        report = pair.admin.promote_mirror("busy", force=True)
    producer_id = pair.there.admin.transaction("bank").producer_id
    assert report.aborted == [OpenTransaction(topic="busy", partition=0, producer_id=producer_id, first_offset=offset)]
    assert not report.problems


@pytest.mark.release
def test_a_limit_holds_the_copy_back_until_it_is_lifted(pair):
    pair.mirrored("slow", bytes_per_second=1_000)
    for _ in range(5):
        pair.source.produce("slow", os.urandom(200_000))
    with pytest.raises(PolicyViolationError, match=r"not all is copied: slow-0 is at offset \d of 6"):
        pair.admin.promote_mirror("slow")
    pair.admin.alter_mirror("slow", bytes_per_second=0)
    assert [row.end for row in pair.admin.promote_mirror("slow").partitions] == [6]


@pytest.mark.release
def test_a_process_that_keeps_dying_does_not_take_its_node_along(pair):
    pair.mirrored("dying")
    gateway = pair.target.actor("gateway/1")
    for _ in range(12):
        pair.target.kill(pair.target.actor("mirror/1"))
    pair.shows("dying", [(COPYING, 1, 0)])
    assert pair.target.actor("gateway/1").pid == gateway.pid


def test_three_nodes_share_a_mirror_and_promote_it_in_order_or_without_the_source(tmp_path):
    with paired(tmp_path, 3) as pair:
        pair.mirrored("moved", 3)
        pair.mirrored("standby", 3)
        pair.there.admin.commit_group_offsets("readers", {TopicPartition("moved", 2): 1})
        # Node 3 passes the check on to node 1, which syncs.
        request = apis.MirrorsRequest(30_000, msgspec.msgpack.encode(Promote("moved")))
        assert not ask(pair.target.address(3), MIRRORS, 0, request).error_message
        assert pair.target.offset("readers", "moved", 2) == 1

        pair.target.kill(1)
        pair.source.topic(name="standby-new")
        pair.described("standby", lambda mirror: "standby-new" in str([mirror.topics, mirror.problems]))
        pair.source.kill(1)
        pair.described("standby", lambda mirror: {row.state for row in mirror.partitions} == {RETRYING})
        with pytest.raises(PolicyViolationError, match=r"cannot connect.*--force"):
            pair.admin.promote_mirror("standby")
        report = pair.admin.promote_mirror("standby", force=True)
        assert [row.end for row in report.partitions[:3]] == [1, 1, 1]
        assert "its newest records may be missing: standby-0, standby-1, standby-2" in report.problems[0]
        pair.target.produce("standby", b"ours")
        until(lambda: not pair.processes(), 60)
