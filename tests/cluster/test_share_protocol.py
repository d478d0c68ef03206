"""Share groups on the wire of a real node. Where Apache Kafka 4.4 was asked the same, these are its answers."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from typing import Any

import pytest

import logeion
from logeion import Acl
from logeion.testing.inject import inject_actor_fault
from logeion.wire import apis
from logeion.wire.apis import ACK_ACCEPT as ACCEPT
from logeion.wire.apis import ACK_RELEASE as RELEASE
from logeion.wire.apis import ACK_RENEW as RENEW
from logeion.wire.records import read_records
from tests.harness.broker import Broker, running_broker
from tests.harness.polling import until
from tests.harness.share_member import HOUR_MS, Member, acquired, configure, new_queue
from tests.harness.wire_client import WITHIN_S, WireClient
from tests.wire.samples import random_message

pytestmark = pytest.mark.second_tier

UNKNOWN_PARTITION, UNKNOWN_MEMBER, DENIED, UNSUPPORTED, BAD_CONFIG, INVALID = 3, 25, 29, 35, 40, 42
NOT_EMPTY, NO_GROUP, UNKNOWN_ID, FENCED, WRONG_STATE, NO_SESSION, WRONG_EPOCH = 68, 69, 100, 110, 121, 122, 123
EXACT = {"share_acquire_mode": apis.RECORD_LIMIT}

Members = Callable[..., Member]


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    folder = tmp_path_factory.mktemp("share")
    (folder / "node.toml").write_text("[acls]\nenabled = true\nallow_if_no_acl = true\n")
    with running_broker(folder, "--config", str(folder / "node.toml")) as running:
        yield running
        running.must_have_no_traceback()


@pytest.fixture
def wire(broker: Broker) -> Iterator[WireClient]:
    with WireClient(broker.bootstrap) as client:
        yield client


@pytest.fixture
def admin(broker: Broker) -> Iterator[logeion.Admin]:
    with logeion.Admin(bootstrap_servers=broker.bootstrap) as client:
        yield client


@pytest.fixture
def member(broker: Broker) -> Iterator[Members]:
    with contextlib.ExitStack() as stack:
        yield lambda *arguments, **more: stack.enter_context(Member(broker.bootstrap, *arguments, **more))


def offsets(wire: WireClient, group: str) -> dict[tuple[str, int], tuple[int, int]]:
    """The start offset and lag of each partition."""
    request = apis.DescribeShareGroupOffsetsRequest([apis.DescribeShareGroupOffsetsRequestGroup(group)])
    (found,) = wire.ask(90, 1, request).groups
    assert not found.error_code, found
    return {
        (topic.topic_name, row.partition_index): (row.start_offset, row.lag)
        for topic in found.topics
        for row in topic.partitions
    }


def until_offsets(wire: WireClient, group: str, wanted: dict[tuple[str, int], tuple[int, int]]) -> None:
    """A lag is -1 if the leader takes more than a second, or if the store does not know the topic yet."""
    until(lambda: offsets(wire, group) == wanted, WITHIN_S, lambda: offsets(wire, group))


def leader_epoch(wire: WireClient, topic: str) -> int:
    answer = wire.ask(3, 12, apis.MetadataRequest([apis.MetadataRequestTopic(name=topic)]))
    return int(answer.topics[0].partitions[0].leader_epoch)


def test_wrong_acknowledgements_and_sessions_get_kafkas_codes_and_change_nothing(
    wire: WireClient, member: Members
) -> None:
    queue = new_queue(wire, [10, 10, 10])
    a, b, stranger = member(queue), member(queue), member(queue)
    assert a.beat(0).assignment.topic_partitions == [apis.ConsumerGroupHeartbeatTopicPartitions(queue[1], [0])]
    assert (a.beat(99).error_code, stranger.beat(1).error_code) == (FENCED, UNKNOWN_MEMBER)
    assert (a.take(most=3), b.take(most=3, **EXACT)) == ([(0, 9, 1)], [(10, 12, 1)])
    assert b.ack((0, 0, ACCEPT)) == WRONG_STATE
    assert [a.ack((5, 5, ACCEPT)), a.ack((5, 5, ACCEPT))] == [0, WRONG_STATE]
    assert [a.ack((4, 4, ACCEPT), (5, 5, ACCEPT)), a.ack((4, 4, ACCEPT))] == [WRONG_STATE, 0]
    assert [a.ack((0, 0, ACCEPT)), a.ack((0, 0, ACCEPT))] == [0, 0], "below the start offset"
    for wrong in (
        [(3, 3, ACCEPT), (2, 2, ACCEPT)],
        [(1, 3, ACCEPT, ACCEPT)],
        [(25, 25, ACCEPT)],
        [(1, 1, RENEW)],
        [(1, 1, -1)],
        [(1, 1)],
    ):
        assert a.ack(*wrong) == INVALID, wrong
    assert a.ack((1, 1, RENEW), renews=True) == 0
    accept = (1, 1, ACCEPT)
    assert (a.get(accept, epoch=99).error_code, a.ack(accept, epoch=0)) == (WRONG_EPOCH, WRONG_EPOCH)
    assert (stranger.get(epoch=3).error_code, stranger.ack(epoch=-1)) == (NO_SESSION, NO_SESSION)
    assert a.get(accept, epoch=0).error_code == INVALID
    assert a.get((1, 1, RENEW), epoch=a.epoch, is_renew_ack=True).error_code == INVALID
    assert a.get(*[accept] * 25_001, epoch=a.epoch).error_code == INVALID
    assert stranger.take(most=1, **EXACT) == [(13, 13, 1)], "a client that never joined can fetch"
    until_offsets(wire, queue[0], {(queue[0], 0): (1, 27)})
    assert a.ack((1, 3, ACCEPT)) == 0


def test_closing_and_disconnecting_release_at_once_but_leaving_does_not(wire: WireClient, member: Members) -> None:
    queue = new_queue(wire, [1])
    a, b, c = member(queue), member(queue), member(queue)
    a.beat(0)
    assert a.take() == [(0, 0, 1)]
    assert a.beat(-1).error_code == 0
    assert acquired(a.get(epoch=0)) == acquired(b.get()) == {}, "nor does a session that opens again"
    b.begin(wait_ms=HOUR_MS)
    assert a.ack(epoch=-1) == 0
    assert acquired(b.end()) == {0: [(0, 0, 2)]}
    c.begin(wait_ms=HOUR_MS)
    b.socket.close()
    assert acquired(c.end()) == {0: [(0, 0, 3)]}
    assert acquired(c.get((0, 0, ACCEPT), epoch=-1)) == {}
    until_offsets(wire, queue[0], {(queue[0], 0): (1, 0)})


def test_ranges_shrink_towards_the_last_attempt(wire: WireClient, member: Members) -> None:
    queue = new_queue(wire, [8], {"share.delivery.count.limit": "5", "share.retry.delay.ms": "0"})
    worker, alone = member(queue), [(offset, offset, 5) for offset in range(8)]
    for wanted in [(0, 7, 1), (0, 7, 2), (0, 7, 3), (0, 3, 4), *alone[:4], (4, 7, 4), *alone[4:]]:
        assert worker.take() == [wanted] and worker.ack((*wanted[:2], RELEASE)) == 0
    until_offsets(wire, queue[0], {(queue[0], 0): (8, 0)})


def test_one_open_record_stops_the_partition_at_the_limit_of_locks(wire: WireClient, member: Members) -> None:
    worker = member(new_queue(wire, [50] * 3, {"share.partition.max.record.locks": "100", "share.retry.delay.ms": "0"}))
    assert worker.take(most=100) == [(0, 99, 1)]
    assert acquired(worker.get((1, 99, ACCEPT))) == {}
    assert configure(wire, worker.group, {"share.overtake.enable": "true"}) == 0
    assert worker.take() == [(100, 149, 1)], "a new setting reaches a Queue that had nothing left"


@pytest.mark.parametrize(
    ("level", "wanted"), [("read_uncommitted", [(0, 10, 1)]), ("read_committed", [(0, 2, 1), (5, 8, 1)])]
)
def test_markers_are_acquired_and_aborted_records_only_without_isolation(
    broker: Broker, wire: WireClient, member: Members, level: str, wanted: list[tuple[int, int, int]]
) -> None:
    name, _ = queue = new_queue(wire, [], {"share.isolation.level": level})
    with logeion.connect(broker.bootstrap) as client, client.producer(transactional_id=name) as producer:
        for end in ("commit", "abort", "commit", "open"):
            with contextlib.suppress(ZeroDivisionError), producer.transaction():
                for sent in [producer.send(name, b"value") for _ in range(2)]:
                    sent.result()
                if end == "abort":
                    raise ZeroDivisionError
                if end == "open":
                    assert member(queue).take() == wanted


def test_a_member_that_has_reconnected_keeps_its_locks_when_the_old_connection_ends(
    wire: WireClient, member: Members
) -> None:
    queue = new_queue(wire, [1, 1])
    old, new, witness = member(queue, name="m"), member(queue, name="m"), member(queue)
    assert (old.take(most=1), new.take(most=1)) == ([(0, 0, 1)], [(1, 1, 1)])
    old.socket.close()
    assert acquired(witness.get(wait_ms=200)) == {}
    assert new.ack((0, 1, ACCEPT)) == 0


def test_one_batch_reaches_many_waiting_members_and_none_that_has_gone(wire: WireClient, member: Members) -> None:
    queue = new_queue(wire, partitions=3)
    gone, *workers = (member(queue, [0, 1, 2]) for _ in range(21))
    for worker in (gone, *workers):
        assert acquired(worker.get()) == {}
        worker.begin(most=1, wait_ms=HOUR_MS, **EXACT)
    # The gateway closes a connection that sends a frame without a header. So it has surely seen this member go.
    gone.socket.sendall(b"\0\0\0\0")
    assert gone.socket.recv(1) == b""
    wire.produce(queue[0], 1, count=15)
    wire.produce(queue[0], 2, count=5)
    got = sorted((number, *ranges) for worker in workers for number, ranges in acquired(worker.end()).items())
    assert got == [(number, (at, at, 1)) for number, count in ((1, 15), (2, 5)) for at in range(count)]


def test_the_limits_hold_for_all_partitions_together_and_the_partitions_take_turns(
    wire: WireClient, member: Members
) -> None:
    queue = new_queue(wire, partitions=2)
    worker = member(queue, [0, 1])
    assert [len(topic.partitions) for topic in worker.get().responses] == [2], "a new partition is always answered"
    assert worker.get().responses == []
    for number in (0, 1):
        wire.produce(queue[0], number, count=5_000)
    turns: list[int] = []

    def both_have_records() -> bool:
        ((number, [(first, last, _)]),) = acquired(worker.get(most=2, wait_ms=HOUR_MS, **EXACT)).items()
        turns.append(number)
        return last - first == 1 and len(set(turns)) == 2

    until(both_have_records, WITHIN_S)
    answer = worker.get(most=4_000, max_bytes=100_000, **EXACT)
    ((number, [(_, _, count)]),) = acquired(answer).items()
    assert number != turns[-1] and count == 1
    assert len(read_records(answer.responses[0].partitions[0].records, max_bytes=1 << 24)) == 5_000
    assert acquired(worker.get(most=1, **EXACT)) == {1 - number: [(2, 2, 1)]}, "what did not fit cost no attempt"


def test_a_job_travels_without_its_whole_batch(wire: WireClient, member: Members) -> None:
    worker = member(new_queue(wire, [5_000]))
    assert worker.take(most=1_000, **EXACT) == [(0, 999, 1)]
    answer = worker.get((7, 7, RELEASE), most=2, **EXACT)
    assert acquired(answer) == {0: [(7, 7, 2), (1_000, 1_000, 1)]}
    sent = answer.responses[0].partitions[0].records
    assert len(sent) < 5_000 and {7, 1_000} < {record.offset for record in read_records(sent, max_bytes=1 << 24)}


def test_the_first_fetch_of_a_new_group_fixes_its_start_in_all_partitions(wire: WireClient, member: Members) -> None:
    name, _ = queue = new_queue(wire, [1], {"share.auto.offset.reset": "latest"}, partitions=3)
    member(queue, [0, 1, 2]).get(most=0)
    until_offsets(wire, name, {(name, 0): (1, 0), (name, 1): (0, 0), (name, 2): (0, 0)})


def test_a_silent_member_keeps_its_connection_while_it_has_locks(tmp_path: Path) -> None:
    (tmp_path / "node.toml").write_text("[limits]\nidle_ms = 2000\n")
    with running_broker(tmp_path, "--config", str(tmp_path / "node.toml")) as broker:
        with WireClient(broker.bootstrap) as wire:
            queue = new_queue(wire, [1])
        with Member(broker.bootstrap, queue) as worker:
            assert worker.take() == [(0, 0, 1)]
            with Member(broker.bootstrap, queue) as idle:
                assert acquired(idle.get()) == {} and idle.socket.recv(1) == b""
            assert worker.ack((0, 0, ACCEPT)) == 0


def test_a_forgotten_partition_is_not_fetched_but_keeps_its_locks(wire: WireClient, member: Members) -> None:
    queue = new_queue(wire, [1, 1])
    worker = member(queue)
    assert worker.take(most=1) == [(0, 0, 1)]
    assert acquired(worker.get(forgotten_topics_data=[apis.ShareForgottenTopic(queue[1], [0])])) == {}
    assert worker.ack((0, 0, ACCEPT)) == 0


def test_the_next_request_of_a_session_ends_its_waiting_fetch(wire: WireClient, member: Members) -> None:
    worker = member(new_queue(wire, [1]))
    assert worker.take() == [(0, 0, 1)]
    worker.begin(wait_ms=HOUR_MS)
    worker.begin((0, 0, RELEASE), wait_ms=HOUR_MS)
    worker.frame()
    assert acquired(worker.end()) == {0: [(0, 0, 2)]}


def test_a_waiting_fetch_outlasts_its_queue_and_learns_that_its_topic_is_gone(
    broker: Broker, wire: WireClient, member: Members
) -> None:
    queue = new_queue(wire, [1])
    holder, waiter = member(queue), member(queue, [0, 7])
    assert holder.take() == [(0, 0, 1)]
    assert {row.error_code for row in waiter.get().responses[0].partitions} == {0, UNKNOWN_PARTITION}
    waiter.begin(wait_ms=HOUR_MS)
    epoch = leader_epoch(wire, queue[0])
    assert not inject_actor_fault(broker.data, f"queue/{queue[0]}-0/{queue[0]}", "kill", WITHIN_S)
    assert acquired(waiter.end()) == {0: [(0, 0, 1)]}
    assert leader_epoch(wire, queue[0]) == epoch, "the Queue has crashed alone"
    assert holder.ack((0, 0, ACCEPT)) == WRONG_STATE
    holder.begin(wait_ms=HOUR_MS)
    wire.delete(queue[0])
    assert holder.end().responses[0].partitions[0].error_code == UNKNOWN_ID


@pytest.mark.parametrize("has_lock", [False, True])
def test_the_restart_of_a_queue_keeps_the_leader_epoch(
    broker: Broker, wire: WireClient, member: Members, has_lock: bool
) -> None:
    name, _ = queue = new_queue(wire, [1])
    worker = member(queue)
    assert worker.take() == [(0, 0, 1)]
    assert has_lock or worker.ack((0, 0, RELEASE)) == 0
    epoch = leader_epoch(wire, name)
    assert not inject_actor_fault(broker.data, f"queue/{name}-0/{name}", "restart", WITHIN_S)
    assert member(queue).take() == [(0, 0, 1 if has_lock else 2)]
    assert leader_epoch(wire, name) == epoch


def test_the_reset_of_a_group_with_a_lock_leaves_the_leader_alone(wire: WireClient, member: Members) -> None:
    name, _ = queue = new_queue(wire, [1, 1])
    assert member(queue).take()[0][0] == 0
    epoch = leader_epoch(wire, name)
    topic = apis.AlterShareGroupOffsetsRequestTopic(name, [apis.AlterShareGroupOffsetsRequestPartition(0, 1)])
    assert wire.ask(91, 0, apis.AlterShareGroupOffsetsRequest(name, [topic])).responses[0].partitions[0].error_code == 0
    assert member(queue).take() == [(1, 1, 1)]
    assert leader_epoch(wire, name) == epoch


def test_only_a_group_without_members_is_reset_or_deleted(wire: WireClient, member: Members) -> None:
    name, _ = queue = new_queue(wire, [10], partitions=2)

    def reset(start: int, progress: apis.ShareProgress | None = None, partition: int = 0) -> int:
        wanted = [apis.AlterShareGroupOffsetsRequestPartition(partition, start, progress)]
        request = apis.AlterShareGroupOffsetsRequest(name, [apis.AlterShareGroupOffsetsRequestTopic(name, wanted)])
        answer = wire.ask(91, 0, request)
        return int(answer.error_code or answer.responses[0].partitions[0].error_code)

    def forget() -> int:
        request = apis.DeleteShareGroupOffsetsRequest(name, [apis.DeleteShareGroupOffsetsRequestTopic(name)])
        answer = wire.ask(92, 0, request)
        return int(answer.error_code or answer.responses[0].error_code)

    def delete() -> int:
        return int(wire.ask(42, 2, apis.DeleteGroupsRequest([name])).results[0].error_code)

    assert (forget(), delete(), offsets(wire, name)) == (NO_GROUP, NO_GROUP, {})
    beyond = apis.ShareProgress(5, 0, [apis.ShareStoredRange(3, 5)])
    assert (reset(-1), reset(0, beyond), reset(0, partition=2), reset(4)) == (INVALID, INVALID, UNKNOWN_PARTITION, 0)
    assert reset(0, apis.ShareProgress(2**62, 0, [apis.ShareStoredRange(0, 2**62 - 1, state=3)])) == INVALID
    worker = member(queue)
    worker.beat(0)
    assert (reset(0), forget(), delete()) == (NOT_EMPTY,) * 3
    until_offsets(wire, name, {(name, 0): (4, 6), (name, 1): (-1, -1)})
    (described,) = wire.ask(77, 1, apis.ShareGroupDescribeRequest([name])).groups
    assert [member.assignment.topic_partitions[0].partitions for member in described.members] == [[0, 1]]
    assert wire.ask(69, 1, apis.ConsumerGroupDescribeRequest([name])).groups[0].error_code == NO_GROUP
    assert name in [group.group_id for group in wire.ask(16, 5, apis.ListGroupsRequest(types_filter=["Share"])).groups]
    worker.beat(-1)
    assert (forget(), offsets(wire, name), forget()) == (0, {}, UNKNOWN_PARTITION)
    assert (reset(9), delete(), offsets(wire, name)) == (0, 0, {})
    assert worker.take() == [(0, 9, 1)]


def test_random_requests_about_a_real_queue_are_all_answered(wire: WireClient, member: Members) -> None:
    name, topic_id = queue = new_queue(wire, [10])
    chance, worker = Random(25), member(queue)
    real = {"group_id": name, "topic_name": name, "topic_id": topic_id, "partition_index": 0, "max_wait_ms": 0}

    def aim(value: object) -> None:
        """Let most fields name what exists."""
        for part in value if isinstance(value, list) else ():
            aim(part)
        for field in value.__struct_fields__ if isinstance(value, apis.Struct) else ():
            if field in real and (field == "max_wait_ms" or chance.random() < 0.9):
                setattr(value, field, real[field])
            aim(getattr(value, field))

    assert worker.take() == [(0, 9, 1)]
    for key in [78, 79] * 150 + [90, 92, 91] * 8 + [76, 77] * 20:
        api = apis.APIS[key]
        request: Any = random_message(api.request, api.max_version, chance)
        aim(request)
        if key in (78, 79):
            request.member_id, request.share_session_epoch = worker.name, worker.epoch
        if not getattr(worker.ask(key, api.max_version, request), "error_code", 0) and key in (78, 79):
            worker.epoch += 1
    assert worker.epoch > 100


def test_group_settings_are_checked_and_shown(wire: WireClient) -> None:
    for key, good, bad in (
        ("share.auto.offset.reset", "by_duration:PT1H", "by_duration:soon"),
        ("share.isolation.level", "read_committed", "dirty"),
        ("share.record.lock.duration.ms", "43200000", "999"),
        ("share.delivery.count.limit", "1000", "1001"),
        ("share.partition.max.record.locks", "100", "4001"),
        ("share.heartbeat.interval.ms", "15000", "4999"),
        ("share.retry.delay.ms", "1", "-1"),
        ("share.overtake.enable", "true", "yes"),
        ("errors.deadletterqueue.topic.name", "dlq.a", "orders"),
    ):
        assert [configure(wire, "tuned", {key: value}) for value in (good, bad)] == [0, BAD_CONFIG], key
        request = apis.DescribeConfigsRequest([apis.DescribeConfigsResource(32, "tuned", [key])])
        assert [(row.value, row.config_source) for row in wire.ask(32, 4, request).results[0].configs] == [(good, 8)]


def test_a_waiting_member_gets_no_record_after_its_right_has_ended(
    wire: WireClient, admin: logeion.Admin, member: Members
) -> None:
    queue = new_queue(wire)
    worker = member(queue)
    assert acquired(worker.get()) == {}
    worker.begin(wait_ms=HOUR_MS)
    admin.create_acls([Acl("*", "write", "topic", queue[0])])
    wire.produce(queue[0], 0)
    (denied,) = worker.end().responses[0].partitions
    assert (denied.error_code, bytes(denied.records)) == (DENIED, b"")
    admin.create_acls([Acl("*", "read", "topic", queue[0])])
    assert worker.take() == [(0, 0, 1)]


def test_dead_letters_go_only_to_a_topic_that_may_be_written(
    wire: WireClient, admin: logeion.Admin, member: Members
) -> None:
    copied = {"errors.deadletterqueue.topic.name": "dlq.shut", "errors.deadletterqueue.copy.record.enable": "true"}
    queue = new_queue(wire, [1], copied)
    admin.create_acls([Acl("*", "read", "topic", "dlq.shut")])
    for name in ("dlq.shut", " dlq.shut\t"):
        assert configure(wire, "another", copied | {"errors.deadletterqueue.topic.name": name}) == DENIED
    (denied,) = member(queue).get().responses[0].partitions
    assert denied.error_code == DENIED and "WRITE" in denied.error_message and not denied.acquired_records


def test_fetched_bytes_count_for_the_consumers_quota(wire: WireClient, admin: logeion.Admin, member: Members) -> None:
    worker = member(new_queue(wire, [1_000, 1_000]))
    admin.set_quota({"consumer_byte_rate": 1_000}, client_id="wire")
    try:
        answer = until(
            lambda: (found := worker.get(most=2_000, wait_ms=500)).responses[0].partitions[0].records and found,
            WITHIN_S,
        )
    finally:
        admin.set_quota({"consumer_byte_rate": None}, client_id="wire")
    assert acquired(answer) == {0: [(0, 999, 1)]} and answer.throttle_time_ms > 5_000


def test_nothing_of_share_groups_is_stored_below_their_feature_level(tmp_path: Path) -> None:
    with running_broker(tmp_path) as broker, WireClient(broker.bootstrap) as wire:

        def finalise(level: int, how: int) -> int:
            request = apis.UpdateFeaturesRequest(10_000, [apis.FeatureUpdate("share.version", level, upgrade_type=how)])
            return int(wire.ask(57, 2, request).error_code)

        assert finalise(0, 2) == 0, "a cluster that has had no queue can go back"
        with Member(broker.bootstrap, ("t", wire.create("t", 1))) as worker:
            assert (worker.beat(0).error_code, worker.get(epoch=0).error_code) == (UNSUPPORTED, UNSUPPORTED)
            assert configure(wire, "t", {"share.auto.offset.reset": "earliest"}) == BAD_CONFIG
            assert finalise(1, 1) == 0
            assert configure(wire, "t", {"share.auto.offset.reset": "earliest"}) == 0
            assert configure(wire, "t", {"errors.deadletterqueue.topic.name": "dlq.t"}) == BAD_CONFIG
            wire.produce("t", 0)
            assert worker.beat(0).error_code == 0 and worker.take() == [(0, 0, 1)]
        assert finalise(2, 1) == 0 and configure(wire, "t", {"errors.deadletterqueue.topic.name": "dlq.t"}) == 0
        assert finalise(1, 2) != 0 and finalise(0, 2) != 0
