"""Queues and their store on three real nodes: what outlasts their ends, and what their logs must not keep."""

from __future__ import annotations

import random
import re
import time
from collections.abc import Iterator
from typing import Any

import pytest

import logeion
from logeion.actors import messages as m
from logeion.actors.lanes.blocking_lane import BlockingLane
from logeion.actors.queues import letters
from logeion.actors.queues.store import CHECKPOINT_BYTES
from logeion.actors.rules.queues_topic import QUEUES_TOPIC
from logeion.wire import apis, errors
from logeion.wire.batch import ZSTD
from logeion.wire.copies import RESTORE
from logeion.wire.records import Record
from tests.client.queues import next_job
from tests.harness.cluster import LONG_SESSION, Cluster, running_cluster
from tests.harness.command import ANSWER_S, READY_S
from tests.harness.polling import until
from tests.harness.wire_client import LIST_OFFSETS, WireClient, ask

from .queue_members import ACCEPT, REJECT, RELEASE, Topic

pytestmark = pytest.mark.second_tier

STORE = f"{QUEUES_TOPIC}-0"
DELETE_RECORDS = 21
TAKES_LETTERS = {"errors.deadletterqueue.group.enable": "true"}
HOUR = {"share.record.lock.duration.ms": "3600000"}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    environment = LONG_SESSION | {"LOGEION_GROUPS__IDLE_EXIT_MS": "1000", "LOGEION_CONTROLLER__REBALANCE_MS": "3600000"}
    with running_cluster(tmp_path_factory.mktemp("queues"), environment=environment) as cluster:
        first = Topic(cluster, "first", [1])
        first.set_group()
        first.fill(1)
        with first.member("a") as member:
            member.take()
        yield cluster
        cluster.must_have_no_traceback()


@pytest.fixture
def cluster(nodes: Cluster) -> Cluster:
    nodes.wait_healthy()
    return nodes


def copies_to(name: str) -> dict[str, str]:
    return {"errors.deadletterqueue.topic.name": name, "errors.deadletterqueue.copy.record.enable": "true"}


def away_from_store(cluster: Cluster) -> list[int]:
    """All nodes, the store's node last."""
    store = cluster.leader(STORE).node
    return sorted(cluster.nodes, key=lambda node: node == store)


def ask_store(cluster: Cluster, message: m.Message) -> Any:
    def answer() -> Any:
        paths = (cluster.folder_of(cluster.leader(STORE).node) / "run").glob("queuestore-*.sock")
        try:
            with BlockingLane(next(paths), "test") as lane:
                return lane.request(message, iter([ANSWER_S] * 100))
        except OSError, EOFError, StopIteration:
            return None

    return until(answer, READY_S, "the store answers")


def entries(topic: Topic) -> list[m.QueueEntry]:
    found: list[m.QueueEntry] = ask_store(topic.cluster, m.DescribeQueues(group=topic.group)).entries
    return found


def until_counted(topic: Topic, **counts: int) -> None:
    def counted() -> bool:
        return [{name: getattr(entry, name) for name in counts} for entry in entries(topic)] == [counts]

    until(counted, READY_S, lambda: entries(topic), pause_s=0.02)


def queue_of(topic: Topic) -> list[Any]:
    return topic.cluster.actors("queue", name=f"{topic.key}/{topic.group}")


def test_acknowledgements_and_delivery_counts_outlast_the_leaders_node(cluster: Cluster) -> None:
    topic = Topic(cluster, "failover", away_from_store(cluster))
    topic.set_group(HOUR)
    topic.fill(6, 4)
    with topic.member("a") as member:
        assert member.take() == [(0, 9, 1)]
        assert member.ack((1, 4, ACCEPT, RELEASE, REJECT, ACCEPT)) == 0
        until_counted(topic, start=0, lag=7, waiting=1, locked=6, dead=1)
        old = topic.leader
        # A Queue that outlived its gateway for a moment would count the attempts.
        cluster.pause_node(old)
        cluster.kill_node(old)
    cluster.wait_healthy()
    with topic.member("b") as member:
        assert member.take() == [(0, 0, 1), (2, 2, 2), (5, 9, 1)]


def test_a_queue_crashes_alone_and_its_locks_cannot_be_acknowledged(cluster: Cluster) -> None:
    topic = Topic(cluster, "alone", away_from_store(cluster))
    topic.set_group(HOUR)
    topic.fill(2)
    with topic.member("a") as holder, topic.member("b") as other:
        assert holder.take() == [(0, 1, 1)] and holder.ack((1, 1, ACCEPT)) == 0
        leader = cluster.leader(topic.key)
        cluster.kill(*queue_of(topic))
        assert other.take() == [(0, 0, 1)] and other.ack((0, 0, REJECT)) == 0
        assert holder.ack((0, 0, ACCEPT)) == errors.InvalidRecordStateError.code
        assert cluster.leader(topic.key) == leader


def test_locks_outlast_the_stores_node(cluster: Cluster) -> None:
    *others, store = away_from_store(cluster)
    topic = Topic(cluster, "locks", others)
    topic.set_group(HOUR)
    topic.fill(4)
    with topic.member("a") as member:
        assert member.take(3) == [(0, 2, 1)]
        cluster.kill_node(store)
        until(lambda: member.ack((0, 0, ACCEPT)) == 0, READY_S, "the next store has the acknowledgement")
        assert member.ack((2, 2, ACCEPT)) == 0
        cluster.wait_healthy()
        until_counted(topic, start=1, waiting=1, locked=1)
        cluster.kill(*queue_of(topic))
        assert member.take() == [(1, 1, 1), (3, 3, 1)]


def test_the_locks_of_a_queue_that_does_not_answer_are_unknown_and_not_zero(cluster: Cluster) -> None:
    topic = Topic(cluster, "paused", away_from_store(cluster))
    topic.set_group(HOUR)
    topic.fill(2)
    with topic.member("a") as member:
        assert member.take() == [(0, 1, 1)]
        try:
            cluster.pause(*queue_of(topic))
            until_counted(topic, lag=2, waiting=-1, locked=-1)
        finally:
            cluster.resume_all()
        until_counted(topic, lag=2, waiting=0, locked=2)


def test_a_queue_that_was_replaced_while_it_slept_delivers_nothing(cluster: Cluster) -> None:
    old, new, _ = away_from_store(cluster)
    topic = Topic(cluster, "asleep", [old, new], {"min.insync.replicas": "1"})
    topic.set_group(HOUR)
    topic.fill(2)
    cluster.wait_healthy()
    with topic.member("a") as late:
        assert late.take(1) == [(0, 0, 1)]
        cluster.pause_node(old)
        try:
            until(lambda: (seen := cluster.partition(topic.key, new)) and seen.leader == new, READY_S, "a new leader")
            with topic.member("b", new) as member:
                assert member.take() == [(0, 1, 1)]
                assert member.ack((0, 1, ACCEPT)) == 0
            late.begin_fetch()
        finally:
            cluster.resume_all()
        assert late.end_fetch() == []


def test_dead_letters_wait_for_their_topic_and_reach_another_node_whole(cluster: Cluster) -> None:
    here, there, _ = away_from_store(cluster)
    topic = Topic(cluster, "dying", [here])
    topic.set_group(copies_to("dlq.dying") | {"share.delivery.count.limit": "2"})
    sent = [Record(key=b"k", value=b"%d" % number, headers=[("own", b"header")]) for number in range(3)]
    topic.send(*sent, Record(value=random.Random(1).randbytes(3_000)), codec=ZSTD)
    with topic.member("a") as member:
        member.take()
        assert member.ack((0, 3, REJECT, ACCEPT, RELEASE, REJECT)) == 0
        assert member.take() == [(2, 2, 2)]
    until_counted(topic, start=0, archiving=3, dead=3)
    cluster.kill(*queue_of(topic))
    target = Topic(cluster, "dlq.dying", [there], TAKES_LETTERS | {"max.message.bytes": "2000"})
    topic.fill(1)
    with topic.member("b") as member:
        assert member.take() == [(4, 4, 1)]
        until_counted(topic, start=4, archiving=0, dead=3)
    found = [(letter.key, letter.value, dict(letter.headers)) for letter in target.records()]
    assert [(key, value, headers.get("own")) for key, value, headers in found] == [
        (b"k", b"0", b"header"),
        (b"k", b"2", b"header"),
        (None, None, None),
    ]
    origins = [[headers[f"__dlq.errors.{name}"] for name in ("offset", "delivery.count")] for _, _, headers in found]
    assert origins == [[b"0", b"1"], [b"2", b"2"], [b"3", b"1"]]
    assert found[2][2]["__dlq.errors.omitted"] == letters.TOO_LARGE.encode()


def test_a_topic_that_has_not_agreed_gets_no_dead_letters(cluster: Cluster) -> None:
    topic, target = Topic(cluster, "unwilling", [1]), Topic(cluster, "dlq.unwilling", [1])
    topic.set_group({"errors.deadletterqueue.topic.name": target.name})
    topic.fill(1)
    with topic.member("a") as member:
        member.take()
        assert member.ack((0, 0, REJECT)) == 0
        warning = "the dead letters of queue/unwilling-0/unwilling wait: dlq.unwilling must begin"
        until(lambda: warning in cluster.log.read_text(), READY_S, "the warning", pause_s=0.1)
        assert target.records() == []
        topic.set_group({"errors.deadletterqueue.topic.name": ""})
        topic.fill(1)
        member.take()
        until_counted(topic, start=1, archiving=0)


def test_a_topic_that_a_mirror_has_marked_refuses_the_letters_and_no_job_is_lost(cluster: Cluster) -> None:
    topic, target = (
        Topic(cluster, "fenced", [1]),
        Topic(cluster, "dlq.fenced", [2], TAKES_LETTERS | {"logeion.mirror": RESTORE}),
    )
    topic.set_group(copies_to(target.name))
    topic.send(Record(value=b"before the crash"), Record(value=b"after it"))
    with logeion.connect(cluster.bootstrap) as client:

        def reject() -> None:
            with client.queue(topic.name, group=topic.name) as queue:
                next_job(queue).reject("a private reason").result(ANSWER_S)

        reject()
        cluster.kill(*queue_of(topic))
        reject()
        warning = re.compile("the dead letters of queue/fenced-0/fenced wait: .*restore")
        until(lambda: warning.search(cluster.log.read_text()), READY_S, "the warning", pause_s=0.1)
        until_counted(topic, start=0, lag=2, archiving=2)
        assert target.records() == []
        client.admin.alter_topic(target.name, unset=["logeion.mirror"])
        until_counted(topic, start=2, lag=0, dead=2)
    found = [(letter.value, dict(letter.headers).get("__dlq.errors.reason")) for letter in target.records()]
    assert found == [(b"before the crash", None), (b"after it", b"a private reason")]
    assert "a private reason" not in cluster.log.read_text()


def test_a_waiting_fetch_gets_a_new_record_an_expired_one_and_a_delayed_one(cluster: Cluster) -> None:
    topic = Topic(cluster, "waiting", [1])
    topic.set_group({"share.record.lock.duration.ms": "1000", "share.retry.delay.ms": "100"})
    with topic.member("a") as member:
        member.begin_fetch(wait_ms=3_600_000)
        topic.fill(1)
        assert member.end_fetch() == [(0, 0, 1)]
        member.begin_fetch(wait_ms=3_600_000)
        assert member.end_fetch() == [(0, 0, 2)]


def test_deleted_records_are_skipped_and_their_dead_letters_say_so(cluster: Cluster) -> None:
    topic, target = Topic(cluster, "trimmed", [1]), Topic(cluster, "dlq.trimmed", [1], TAKES_LETTERS)
    topic.set_group(HOUR | copies_to(target.name))
    topic.fill(2, 3)
    with topic.member("a") as member:
        assert member.take(2) == [(0, 1, 1)]
        trim = apis.DeleteRecordsTopic(topic.name, [apis.DeleteRecordsPartition(0, 4)])
        ask(cluster.listener(1), DELETE_RECORDS, 2, apis.DeleteRecordsRequest([trim], 30_000))
        assert member.ack((0, 1, RELEASE, REJECT)) == 0
        assert member.take() == [(4, 4, 1)]
        until_counted(topic, start=4, lag=1, dead=1)
    assert [letter.headers[-1] for letter in target.records()] == [("__dlq.errors.omitted", letters.GONE.encode())]


@pytest.mark.parametrize(("reset", "first"), [("latest", 2), ("by_duration:PT1H", 1), ("by_duration:PT0S", 2)])
def test_a_new_group_begins_where_its_setting_says(cluster: Cluster, reset: str, first: int) -> None:
    topic = Topic(cluster, f"begins-{reset[-4:]}", [1])
    topic.set_group({"share.auto.offset.reset": reset})
    for age_s in (7_200, 60):
        topic.send(Record(timestamp=int((time.time() - age_s) * 1000)))
    with topic.member("a") as member:
        member.begin_fetch(wait_ms=3_600_000)
        until_counted(topic, start=first)


def test_offsets_that_an_unclean_election_uses_again_are_delivered(cluster: Cluster) -> None:
    old, new, _ = away_from_store(cluster)
    topic = Topic(
        cluster, "unclean", [old, new], {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"}
    )
    topic.set_group(HOUR)
    topic.fill(1)
    cluster.wait_healthy()
    try:
        cluster.pause(replica := cluster.actor("replica", node=new, name=topic.key))
        topic.fill(3)
        with topic.member("a") as member:
            assert member.take() == [(0, 3, 1)]
            assert member.ack((0, 3, ACCEPT)) == 0
        cluster.pause_node(old)
        # The answer to the replica's last fetch has the records. A resumed replica could still append them.
        cluster.kill(replica)
        until(lambda: (seen := cluster.partition(topic.key, new)) and seen.leader == new, READY_S, "a new leader")
        # The gateway may know this before Node does. Until then the next replica would fetch from the old leader.
        cluster.actor("partition", node=new, name=topic.key)
    finally:
        cluster.resume_all()
    cluster.wait_healthy()
    topic.fill(4)
    with topic.member("b") as member:
        assert member.take() == [(1, 4, 1)]


def test_a_reset_replaces_a_running_queue_and_an_idle_queue_ends(cluster: Cluster) -> None:
    topic = Topic(cluster, "reset", away_from_store(cluster))
    topic.set_group(HOUR)
    topic.fill(5)
    with topic.member("a") as member:
        member.take()
        assert member.ack((0, 3, ACCEPT)) == 0
        assert (
            ask_store(cluster, m.ResetQueues(group="reset", partitions=[(topic.id, 0, m.QueueProgress(2))])) == m.Done()
        )
        assert member.take() == [(2, 4, 1)]
    until(lambda: not queue_of(topic), READY_S, "the idle queue ends", pause_s=0.05)
    with topic.member("b") as member:
        assert member.take() == [(2, 4, 2)]


def test_a_topic_that_is_deleted_and_created_again_begins_afresh(cluster: Cluster) -> None:
    for _ in range(2):
        topic = Topic(cluster, "again", [1])
        topic.set_group()
        topic.fill(3)
        with topic.member("a") as member, WireClient(cluster.listener(1)) as client:
            assert member.take() == [(0, 2, 1)]
            assert member.ack((0, 2, ACCEPT)) == 0
            client.delete(topic.name)
        until(lambda deleted=topic: not entries(deleted), READY_S, "the progress is forgotten")


def test_the_stores_log_is_cut_and_still_has_the_progress_of_a_silent_group(cluster: Cluster) -> None:
    silent, busy = Topic(cluster, "silent", [1]), Topic(cluster, "busy", [1])
    silent.set_group()
    silent.fill(3)
    with silent.member("a") as member:
        member.take()
        assert member.ack((0, 2, RELEASE, ACCEPT, RELEASE)) == 0
    # Each record of the store has the group's id.
    busy.group = "long/" * 4_000
    rounds = CHECKPOINT_BYTES // len(busy.group) + 1
    busy.set_group()
    busy.fill(rounds)
    with busy.member("a") as member:
        member.take()
        for offset in range(rounds):
            assert member.ack((offset, offset, ACCEPT)) == 0

    def log_start() -> int:
        earliest = apis.ListOffsetsTopic(name=QUEUES_TOPIC, partitions=[apis.ListOffsetsPartition(timestamp=-2)])
        listener = cluster.listener(cluster.leader(STORE).node)
        return int(
            ask(listener, LIST_OFFSETS, 7, apis.ListOffsetsRequest(topics=[earliest])).topics[0].partitions[0].offset
        )

    until(lambda: log_start() > rounds // 2, READY_S, "the log is cut")
    cluster.kill_node(cluster.leader(STORE).node)
    cluster.wait_healthy()
    until_counted(busy, start=rounds, lag=0)
    with silent.member("b") as member:
        assert member.take() == [(0, 0, 2), (2, 2, 2)]
