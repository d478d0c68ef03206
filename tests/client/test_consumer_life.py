"""The rules of a consumer's life on a real broker: blocking, asyncio, kafka-python's names and the command."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import signal
import threading
import time
import uuid

import anyio
import pytest

import logeion
import logeion.testing
from logeion import TopicPartition
from logeion.client.consumer import member, starts
from logeion.client.consumer.life import State
from logeion.compat.kafka import ConsumerRebalanceListener, KafkaConsumer
from logeion.compat.kafka import consumer as compat
from logeion.compat.kafka.errors import GroupAuthorizationFailedError, KafkaTimeoutError
from tests.harness.command import run_logeion
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier
COUNT = 6  # records in each partition
HANG_S = 25  # less than the client's own timeouts
PROTOCOLS = {
    "eager": {"heartbeat_interval_ms": 100},
    "cooperative": {"heartbeat_interval_ms": 100, "partition_assignment_strategy": ["cooperative-sticky"]},
    "consumer": {"group_protocol": "consumer"},
}
each_protocol = pytest.mark.parametrize("protocol", PROTOCOLS)


@pytest.fixture(scope="module")
def node():
    with logeion.testing.broker({"groups.consumer_heartbeat_interval_ms": "100"}) as running:
        yield running


@pytest.fixture(scope="module")
def client(node):
    with logeion.connect(node.bootstrap) as connected:
        yield connected


@pytest.fixture
def faults(node):
    found = node.faults
    yield found
    found.clear()


def filled(client, name="", partitions=2, count=COUNT):
    name = name or f"life-{uuid.uuid4().hex[:12]}"
    client.admin.create_topic(name, partitions=partitions)
    send(client, name, range(partitions), count)
    return name


def send(client, name, partitions, count=1):
    with client.producer(raise_on_failure=True) as producer:
        for partition, number in itertools.product(partitions, range(count)):
            producer.send(name, b"%d" % number, partition=partition)


@pytest.fixture
def name(client):
    """Of a topic with two filled partitions, and of its group."""
    return filled(client)


def committed(client, group):
    return sum(client.admin.group_offsets(group).values())


def stall(faults, *apis):
    for api in apis or ("Metadata", "Fetch", "ListOffsets", "FindCoordinator", "OffsetFetch", "OffsetCommit"):
        faults.delay(api, 3600)


@contextlib.contextmanager
def in_time():
    began = time.monotonic()
    yield
    assert time.monotonic() - began < HANG_S


class Blocking:
    def __init__(self, node, name, protocol, **more):
        settings = {"group_id": name, "auto_offset_reset": "earliest", "auto_commit_interval_ms": 3_600_000}
        self.consumer = self.make(name, bootstrap_servers=node.bootstrap, **settings | PROTOCOLS[protocol] | more)

    def __enter__(self):
        return self

    def __exit__(self, *raised):
        self.consumer.__exit__(*raised)

    make = staticmethod(logeion.Consumer)

    def poll(self, seconds=0.02):
        return self.consumer.poll(seconds)

    @property
    def core(self):
        return self.consumer.subscriber

    @property
    def state(self):
        return self.core.member.life.state

    def take(self, count):
        return [until(self.poll, HANG_S) for _ in range(count)]


class Compat(Blocking):
    @staticmethod
    def make(name, on_assigned=len, on_revoked=len, **settings):
        class Listener(ConsumerRebalanceListener):
            on_partitions_assigned = staticmethod(on_assigned)
            on_partitions_revoked = staticmethod(on_revoked)

        consumer = KafkaConsumer(**settings)
        consumer.subscribe([name], listener=Listener())
        return consumer

    def poll(self, seconds=0.02):
        return next((rows[0] for rows in self.consumer.poll(seconds * 1000, max_records=1).values()), None)

    @property
    def core(self):
        return self.consumer._core


each_face = pytest.mark.parametrize("face", [Blocking, Compat])


# Closing


@pytest.mark.sparse("release")
@each_face
@each_protocol
@pytest.mark.parametrize("auto", [True, False])
def test_a_commit_in_on_revoked_leaves_out_the_record_that_has_failed(node, client, name, face, protocol, auto):
    reader = face(node, name, protocol, enable_auto_commit=auto, on_revoked=lambda _: reader.consumer.commit())
    with pytest.raises(ZeroDivisionError), reader:
        reader.take(4)
        raise ZeroDivisionError
    assert committed(client, name) == 3


@pytest.mark.sparse("release")
@each_face
@each_protocol
def test_a_close_during_a_rebalance_commits_the_finished_records(node, client, name, face, protocol, caplog):
    with face(node, name, protocol) as first:
        first.take(4)
        with Blocking(node, name, protocol, enable_auto_commit=False) as second:
            second.consumer.pause()
            second.poll()
            until(lambda: first.state is State.DRAINING, HANG_S)
            first.consumer.close()
            # For kafka-python, a plain close says that the returned records are processed.
            assert committed(client, name) == (4 if face is Compat else 3)
    assert caplog.text == ""


@each_face
def test_a_last_commit_that_fails_is_a_warning(node, client, name, face, faults, caplog):
    with face(node, name, "eager") as reader:
        reader.take(4)
        faults.error("OffsetCommit", "GROUP_AUTHORIZATION_FAILED")
    assert f"group {name!r} was closed, and its last positions may not be committed" in caplog.text
    assert committed(client, name) == 0
    assert not client.admin.group(name).members


@each_face
def test_a_close_in_an_outage_returns_and_warns(node, name, face, faults, caplog, monkeypatch):
    monkeypatch.setattr(member, "LAST_COMMIT_S", 0.1)
    monkeypatch.setattr(member, "LEAVE_S", 0.1)
    with in_time(), face(node, name, "eager") as reader:
        reader.take(4)
        stall(faults, "OffsetCommit", "LeaveGroup")
    assert "may not be committed: not done within" in caplog.text
    assert "may not know that it has left" in caplog.text


@pytest.mark.parametrize("assigned", [False, True])
@pytest.mark.parametrize("caller", ["signal handler", "thread"])
def test_a_kafka_consumer_that_is_closed_in_the_middle_of_a_record_does_not_commit_it(
    node, client, name, assigned, caller
):
    consumer = KafkaConsumer(bootstrap_servers=node.bootstrap, group_id=name, auto_offset_reset="earliest")
    if assigned:
        consumer.assign([TopicPartition(name, 0)])
    else:
        consumer.subscribe([name])
    before = signal.signal(signal.SIGUSR1, lambda *_: consumer.close())
    try:
        for count, _ in enumerate(consumer, 1):
            if count == 4 and caller == "thread":
                thread = threading.Thread(target=consumer.close)
                thread.start()
                thread.join()
            elif count == 4:
                signal.raise_signal(signal.SIGUSR1)
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert (count, committed(client, name)) == (4, 3)


async def serve(node, name, protocol, busy, shared):
    """Finishes three records, and stays in the fourth."""
    settings = {"group_id": name, "auto_offset_reset": "earliest", **PROTOCOLS[protocol]}
    async with contextlib.AsyncExitStack() as stack:
        if shared:
            consumer = (await stack.enter_async_context(logeion.aio.connect(node.bootstrap))).consume(name, **settings)
        else:
            consumer = logeion.aio.Consumer(name, bootstrap_servers=node.bootstrap, **settings)
            await stack.enter_async_context(consumer)
        count = 0
        async for _ in consumer:
            if (count := count + 1) == 4:
                busy.set()
                await asyncio.Event().wait()


@pytest.mark.sparse("release")
@each_protocol
@pytest.mark.parametrize("shared", [False, True])
@pytest.mark.parametrize("by", ["anyio", "the end of asyncio.run", "repeated cancel"])
def test_a_cancelled_consumer_commits_and_leaves(node, client, name, protocol, shared, by, caplog):
    async def main():
        busy = asyncio.Event()
        if by == "anyio":
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(serve, node, name, protocol, busy, shared)
                await busy.wait()
                tasks.cancel_scope.cancel()
            return None
        task = asyncio.create_task(serve(node, name, protocol, busy, shared))
        await busy.wait()
        while by == "repeated cancel" and task.cancel():
            await asyncio.sleep(0.001)
        return task

    task = asyncio.run(main())
    assert task is None or task.cancelled()
    assert committed(client, name) == 3
    assert not client.admin.group(name).members
    assert caplog.text == ""


# Callbacks and lost partitions


@pytest.mark.sparse("release")
@each_face
@each_protocol
def test_heartbeats_go_on_during_callbacks(node, name, face, protocol, faults):
    beats = faults.delay("ConsumerGroupHeartbeat" if protocol == "consumer" else "Heartbeat", 0)
    returned = []

    def slow(partitions):
        if partitions:
            before = beats.hits
            returned.append(until(lambda: beats.hits >= before + 3, HANG_S, pause_s=0.05))

    with face(node, name, protocol, on_assigned=slow, on_revoked=slow) as reader:
        reader.take(1)
    assert returned == [True, True]


@pytest.mark.sparse("release")
@each_face
@each_protocol
def test_a_program_that_does_not_poll_is_told_why_it_lost_its_partitions(node, client, name, face, protocol, caplog):
    with face(node, name, protocol, max_poll_interval_ms=1000) as reader:
        before = reader.take(4)
        until(lambda: reader.state is State.AWAY, HANG_S)
        assert "lost its partitions: the program has not asked for a record within max_poll_interval_ms" in caplog.text
        after = reader.take(2 * COUNT - 3)
    places = [(record.partition, record.offset) for record in before[:3] + after]
    assert sorted(places) == list(itertools.product(range(2), range(COUNT)))


def test_a_member_that_the_coordinator_has_removed_says_so(node, name, faults, caplog):
    lost = []
    with Blocking(node, name, "eager", on_lost=lost.extend) as reader:
        reader.take(1)
        faults.error("Heartbeat", "UNKNOWN_MEMBER_ID").once()
        until(lambda: len(lost) == 2, HANG_S)
    assert f"a member of group {name!r} lost its partitions" in caplog.text


def test_a_callback_that_takes_too_long_is_named(node, name, caplog):
    def slow(_):
        until(lambda: "lost its partitions" in caplog.text, HANG_S)

    with Blocking(node, name, "eager", max_poll_interval_ms=500, on_assigned=slow) as reader:
        reader.take(1)
    assert "its callback on_assigned has not returned within max_poll_interval_ms (500)" in caplog.text


# Commits


def test_the_commit_of_a_batch_leaves_out_the_next_batch(client, name):
    with client.consume(name, group=name, enable_auto_commit=False, until="end") as consumer:
        first, _ = itertools.islice(consumer.batches(max_records=4), 2)
        first.commit()
    assert committed(client, name) == len(first)


@pytest.mark.parametrize("assigned", [False, True])
def test_commit_async_does_not_wait_and_keeps_its_order(node, client, name, faults, assigned):
    results, tp = [], TopicPartition(name, 0)
    with Compat(node, name, "eager", enable_auto_commit=False) as reader:
        consumer = reader.consumer
        if assigned:
            consumer.unsubscribe()
            consumer.assign([tp])
        reader.take(1)
        stall(faults, "OffsetCommit")
        with in_time():
            for offset in (5, 6, 4):
                consumer.commit_async({tp: offset}, lambda *result: results.append((*result, threading.get_ident())))
            reader.take(1)
        assert results == []
        faults.clear()
        assert consumer.committed(tp) == 4
        assert results == [({tp: offset}, None, threading.get_ident()) for offset in (5, 6, 4)]
        faults.error("OffsetCommit", "COORDINATOR_LOAD_IN_PROGRESS").times(2)
        consumer.commit_async({tp: 6})
        consumer.commit({tp: 1})
        assert consumer.committed(tp) == 1
        faults.error("OffsetCommit", "COORDINATOR_LOAD_IN_PROGRESS").times(3)
        consumer.commit_async()
    assert committed(client, name) == 2, "close waits"


def test_assign_starts_at_the_offset_of_an_earlier_commit_async(node, name, faults):
    tp = TopicPartition(name, 0)
    with KafkaConsumer(bootstrap_servers=node.bootstrap, group_id=name) as consumer:
        faults.error("OffsetCommit", "COORDINATOR_LOAD_IN_PROGRESS").times(3)
        consumer.commit_async({tp: 2})
        consumer.assign([tp])
        assert consumer.position(tp) == 2


def test_the_callback_of_a_failed_commit_async_may_commit_again(node, client, name, faults, monkeypatch, caplog):
    errors = []

    def again(_, error):
        errors.append(type(error))
        reader.consumer.commit()

    monkeypatch.setattr(compat, "CALLBACKS_MAX", 1)
    with Compat(node, name, "eager", enable_auto_commit=False) as reader:
        reader.take(3)
        faults.error("OffsetCommit", GroupAuthorizationFailedError).once()
        reader.consumer.commit_async(callback=again)
        reader.consumer.commit_async({}, again)
    assert errors == [GroupAuthorizationFailedError, type(None)] and "not committed" in caplog.text
    assert committed(client, name) == 3


def test_a_rebalance_and_a_close_wait_for_commit_async_in_on_revoked(node, client, name, faults):
    def revoked(_):
        faults.error("OffsetCommit", "COORDINATOR_LOAD_IN_PROGRESS").times(3)
        first.consumer.commit_async()

    with Compat(node, name, "eager", enable_auto_commit=False, on_revoked=revoked) as first:
        first.take(2 * COUNT)
        with Blocking(node, name, "eager", enable_auto_commit=False) as second:
            until(lambda: (first.poll(), second.poll(), second.core.assignment)[2], HANG_S)
            assert committed(client, name) == 2 * COUNT
            send(client, name, range(2))
            first.take(1)
            first.consumer.close()
            assert committed(client, name) == 2 * COUNT + 1


# Pauses and seeks


def test_kafka_pythons_pause_and_resume_of_no_partitions_do_nothing(node, name):
    with Compat(node, name, "eager") as reader:
        reader.take(1)
        reader.consumer.pause(tp := TopicPartition(name, 0))
        for call in (reader.consumer.pause, reader.consumer.resume):
            call()
            assert reader.consumer.paused() == {tp}


@pytest.mark.sparse("release")
@each_face
@each_protocol
def test_a_pause_before_the_assignment_outlasts_a_rebalance(node, name, face, protocol):
    def settled(*readers):
        assert first.poll() is None
        return all(each.state is State.READING and len(each.core.assignment) == 2 // len(readers) for each in readers)

    with face(node, name, protocol) as first:
        first.consumer.pause(*(TopicPartition(name, index) for index in range(2) if face is Compat))
        until(lambda: settled(first), HANG_S)
        with Blocking(node, name, protocol) as second:
            until(lambda: (second.poll(), settled(first, second))[1], HANG_S)
            assert first.poll(0.2) is None
            first.consumer.resume(*(first.core.assignment if face is Compat else ()))
            assert [record.offset for record in first.take(COUNT)] == list(range(COUNT))


@pytest.mark.sparse("release")
@each_face
@each_protocol
def test_a_seek_before_the_assignment_takes_effect(node, client, name, face, protocol, faults):
    with client.consume(name, group=name, until="end") as earlier:
        assert len(list(earlier)) == 2 * COUNT
    stall(faults, "JoinGroup", "ConsumerGroupHeartbeat")
    with face(node, name, protocol) as reader:
        reader.consumer.seek_to_beginning()
        assert reader.core.assignment == []
        faults.clear()
        assert len({(record.partition, record.offset) for record in reader.take(2 * COUNT)}) == 2 * COUNT


# Timeouts


@pytest.mark.sparse("release")
@each_face
@pytest.mark.parametrize("grouped", [False, True])
def test_poll_returns_in_time_for_a_missing_topic_and_in_an_outage(node, client, face, grouped, faults, caplog):
    name = f"later-{uuid.uuid4().hex[:12]}"
    with face(node, name, "eager", **{} if grouped else {"group_id": None}) as reader:
        with in_time():
            until(lambda: reader.poll() or f"waits for topic {name!r}" in caplog.text, HANG_S)
        filled(client, name, 1, 1)
        reader.take(1)
        stall(faults)
        with in_time():
            assert [reader.poll(0.1) for _ in range(3)] == [None] * 3
        faults.clear()


@each_face
def test_poll_returns_in_time_during_a_callback(node, name, face):
    called, polled = threading.Event(), threading.Event()
    with face(node, name, "eager", on_assigned=lambda _: (called.set(), polled.wait(2 * HANG_S))) as reader:
        with in_time():
            until(lambda: reader.poll() or called.is_set(), HANG_S)
            assert reader.poll(0.1) is None
        polled.set()
        reader.take(1)


@pytest.mark.parametrize("grouped", [False, True])
def test_a_pattern_with_latest_reads_all_of_a_new_topic_and_polls_through_an_outage(
    node, client, name, grouped, faults, monkeypatch
):
    monkeypatch.setattr(compat, "PATTERN_S", 0.05)
    monkeypatch.setattr(starts, "MISSING_AGE_S", 0.05)
    group = {"group_id": name, "heartbeat_interval_ms": 100} if grouped else {}
    with KafkaConsumer(bootstrap_servers=node.bootstrap, auto_offset_reset="latest", **group) as consumer:
        consumer.subscribe(pattern=name)
        until(lambda: consumer.poll(20) or len(consumer.assignment()) == 2, HANG_S)
        stall(faults, "Fetch")
        faults.error("Metadata", "LEADER_NOT_AVAILABLE")
        with in_time():
            assert [consumer.poll(100) for _ in range(3)] == [{}] * 3
        faults.clear()
        monkeypatch.setattr(consumer, "_fetch_matching_topics", lambda _: asyncio.sleep(0, consumer._topics))
        filled(client, f"{name}-new")
        monkeypatch.delattr(consumer, "_fetch_matching_topics")
        topics = []
        until(
            lambda: (
                topics.extend(row.topic for rows in consumer.poll(20).values() for row in rows)
                or len(topics) >= 2 * COUNT
            ),
            HANG_S,
        )
    assert topics == [f"{name}-new"] * 2 * COUNT


def test_each_timeout_ms_of_a_kafka_consumer_holds_in_an_outage(node, client, name, faults, caplog):
    tp = TopicPartition(name, 0)
    with Compat(node, name, "eager") as reader, in_time():
        reader.take(4)
        stall(faults)
        consumer = reader.consumer
        for call in (
            consumer.commit,
            lambda **limit: consumer.committed(tp, **limit),
            lambda **limit: consumer.beginning_offsets([tp], **limit),
            lambda **limit: consumer.end_offsets([tp], **limit),
            lambda **limit: consumer.offsets_for_times({tp: 0}, **limit),
        ):
            with pytest.raises(KafkaTimeoutError, match=r"timeout_ms \(50\)"):
                call(timeout_ms=50)
        consumer.close(timeout_ms=50)
        assert "not closed yet after 50 ms" in caplog.text
        faults.clear()
    assert committed(client, name) == 4


@pytest.mark.parametrize("flags", ["", "--follow --from start", "--group stalled"])
def test_a_stalled_consume_ends_after_its_timeout(node, name, faults, flags):
    stall(faults, "Fetch")
    done = run_logeion("consume", name, *flags.split(), "--timeout", "2", "-b", node.bootstrap, timeout=60)
    assert (done.returncode, done.stdout) == (4, "")
    assert "come within 2 s" in done.stderr


def test_a_consume_that_times_out_has_committed_what_it_printed(node, client, name):
    done = run_logeion("consume", name, "--group", name, "--timeout", "3", "-b", node.bootstrap)
    assert done.returncode == 4
    assert len(done.stdout.split()) == committed(client, name) == 2 * COUNT


# Arguments


@pytest.mark.parametrize(
    ("topics", "settings", "said"),
    [
        ([7], {}, "topics.*int"),
        ([["a", None]], {}, "topics.*None"),
        ([b"a"], {}, "topics.*bytes"),
        ([], {}, "topic"),
        ([[]], {}, "topic"),
        (["a"], {"on_assigned": "f"}, "on_assigned"),
        (["a"], {"on_lost": 1}, "on_lost"),
        (["a"], {"group": 1}, "group"),
        (["a"], {"until": "start"}, "until"),
        (["a"], {"consumer_timeout_ms": 1000}, 'until="end"'),
    ],
)
def test_a_wrong_argument_of_consume_is_named(node, client, topics, settings, said):
    async def main():
        logeion.aio.connect(node.bootstrap).consume(*topics, **settings)

    for call in (lambda: client.consume(*topics, **settings), lambda: asyncio.run(main())):
        with pytest.raises(logeion.errors.ConfigError, match=said):
            call()


def test_a_wrong_argument_of_a_consumers_method_is_named(client, name):
    with client.consume(name) as consumer:
        for call, said in (
            (lambda: consumer.poll("1"), "timeout"),
            (lambda: consumer.position(name), "tp"),
            (lambda: consumer.seek(TopicPartition(name, 0), "1"), "offset"),
            (lambda: consumer.seek(TopicPartition(name, 0), -1), "offset"),
            (lambda: consumer.seek_to_time("now"), "timestamp_ms"),
            (lambda: consumer.pause(0), "partitions"),
            (lambda: consumer.end_offsets(name), "partitions"),
            (lambda: next(consumer.batches(max_records="1")), "max_records"),
        ):
            with pytest.raises(logeion.errors.ConfigError, match=said):
                call()
        with pytest.raises(logeion.errors.UnknownTopicOrPartitionError, match="no partition 2"):
            consumer.end_offsets(TopicPartition(name, 2))


def test_a_large_max_records_is_met_from_several_pieces(node, client, name, monkeypatch):
    monkeypatch.setattr("logeion.client.answers.PIECE_RECORDS", 2)
    with KafkaConsumer(name, bootstrap_servers=node.bootstrap, group_id=name, auto_offset_reset="earliest") as consumer:
        assert [sum(map(len, consumer.poll(HANG_S * 1000, max_records=5).values())) for _ in range(2)] == [5, 5]
        consumer.commit()
        assert sum(consumer.committed(tp) for tp in consumer.assignment()) == 10
    with client.consume(name, until="end") as consumer:
        assert [len(batch) for batch in consumer.batches(max_records=5, max_wait=0)] == [5, 5, 2]


def test_topics_may_come_in_a_list(node, client, name):
    other = filled(client)
    with client.consume([name, logeion.Topic(other)], until="end") as consumer:
        assert sorted(record.topic for record in consumer) == sorted([name, other] * 2 * COUNT)
    for topics in ([name, other], (name, other), {name, logeion.Topic(other)}):
        with KafkaConsumer(topics, bootstrap_servers=node.bootstrap) as consumer:
            assert consumer.subscription() == {name, other}


# Reading to the end


@pytest.mark.parametrize("grouped", [False, True])
@pytest.mark.parametrize("level", ["read_committed", "read_uncommitted"])
def test_until_end_passes_markers_aborted_records_and_empty_partitions(client, grouped, level):
    name = filled(client, partitions=3, count=0)
    with client.producer(transactional_id=name) as producer:
        with producer.transaction():
            producer.send(name, b"kept", partition=0)
        with contextlib.suppress(ZeroDivisionError), producer.transaction():
            for partition in (0, 1):
                producer.send(name, b"aborted", partition=partition).result()
            raise ZeroDivisionError
        producer.begin_transaction()
        producer.send(name, b"open", partition=1).result()
        group = {"group": name} if grouped else {}
        with client.consume(name, until="end", isolation_level=level, **group) as consumer:
            producer.abort_transaction()
            values = sorted(record.value for record in consumer)
            assert consumer.at_end and consumer.poll(None) is None
    assert values == ([b"kept"] if level == "read_committed" else [b"aborted", b"aborted", b"kept", b"open"])


def test_until_end_leaves_later_records_to_the_next_run(client, name):
    with client.consume(name, group=name, until="end") as consumer:
        send(client, name, range(2))
        assert sum(map(len, consumer.batches())) == 2 * COUNT
        assert [consumer.position(tp) for tp in consumer.assignment] == [COUNT] * 2
        assert list(consumer.end_offsets().values()) == [COUNT + 1] * 2
    for expected in ([COUNT] * 2, []):
        with client.consume(name, group=name, until="end") as consumer:
            assert [record.offset for record in consumer] == expected


def test_until_end_ends_where_a_trim_has_removed_the_last_records(client, name):
    consumer = client.consume(name, until="end")
    consumer.pause()
    with consumer:
        send(client, name, range(2), 2)
        for partition in range(2):
            client.admin.delete_records(name, partition, COUNT + 1)
        consumer.resume()
        assert list(consumer) == []


@pytest.mark.release
def test_until_end_ends_where_compaction_has_removed_the_last_records(client):
    name = f"compacted-{uuid.uuid4().hex[:12]}"
    configs = {"cleanup.policy": "compact", "segment.ms": 50, "min.cleanable.dirty.ratio": 0.01}
    client.admin.create_topic(name, partitions=1, configs=configs)

    def compacted():
        producer.send(name, b"new", b"b").result()
        with client.consume(name, until="end") as reader:
            return b"old" not in [record.value for record in reader]

    with client.producer() as producer:
        producer.send(name, b"only", b"a").result()
        producer.send(name, b"old", b"b").result()
        consumer = client.consume(name, until="end")
        consumer.pause()
        with consumer:
            until(compacted, 60, pause_s=0.1)
            consumer.resume()
            assert [record.value for record in consumer] == [b"only"]


@each_protocol
def test_members_that_read_to_the_end_read_each_record_once(node, client, protocol):
    name, seen = filled(client, partitions=2, count=20), []

    async def read(begun):
        settings = {"bootstrap_servers": node.bootstrap, "group_id": name, "until": "end", **PROTOCOLS[protocol]}
        async with logeion.aio.Consumer(name, **settings) as consumer:
            async for record in consumer:
                seen.append((record.partition, record.offset))
                begun.set()
                await asyncio.sleep(0.02)

    async def main():
        begun = asyncio.Event()
        first = asyncio.create_task(read(begun))
        await begun.wait()
        await asyncio.gather(first, read(begun), read(begun))  # one of the three gets no partition

    asyncio.run(main())
    assert sorted(seen) == list(itertools.product(range(2), range(20)))
    assert committed(client, name) == 40
