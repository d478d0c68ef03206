"""Incremental rebalances, against a real broker: alone, with release 0.6.0 and with confluent-kafka."""

from __future__ import annotations

import contextlib
import itertools
import os
import subprocess
import sys
import threading
import time
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

import logeion
from logeion.client.consumer import classic_member
from logeion.compat.kafka import ConsumerRebalanceListener, KafkaConsumer
from tests.harness.polling import until
from tests.harness.served import check_out
from tests.harness.tools import ROOT, require_commit

pytestmark = pytest.mark.second_tier
PARTITIONS, WAIT_S, RELEASE = 6, 60, "fb8e8aed"


class Group:
    """Members of a group, and steady traffic to each partition."""

    def __init__(self, client, bootstrap, stack):
        self.client, self.bootstrap, self.stack = client, bootstrap, stack
        self.name = f"rebalances-{uuid.uuid4().hex[:12]}"
        client.admin.create_topic(self.name, partitions=PARTITIONS)
        self.pool = stack.enter_context(ThreadPoolExecutor(20))
        self.handled = []  # (member, partition, offset)
        self.slow = {}  # by partition, the event for which its handlers wait
        self.revoked = []
        self._is_quiet = threading.Event()
        self._traffic = self.pool.submit(self._send)
        stack.callback(self._is_quiet.set)

    def _send(self):
        with self.client.producer(raise_on_failure=True) as producer:
            for count in itertools.count(1):
                for partition in range(PARTITIONS):
                    producer.send(self.name, b"x", key=b"k", partition=partition)
                if self._is_quiet.wait(0.05):
                    return count

    def start_safe(self, **settings):
        """Returns the function that stops the member."""
        settings |= {} if "group_protocol" in settings else {"heartbeat_interval_ms": 100}
        records = self.client.consume(self.name, group=self.name, on_revoked=self.revoked.extend, **settings)

        def handle(record):
            self.handled.append((stop, record.partition, record.offset))
            if record.partition in self.slow:
                assert self.slow[record.partition].wait(3 * WAIT_S)

        def serve():
            with records:
                records.run(handle, concurrency=8)

        def stop():
            records.stop()
            running.result(WAIT_S)

        running = self.pool.submit(serve)
        self.stack.callback(stop)
        return stop

    def start_other(self, kind, *assignors, code=ROOT):
        command = [sys.executable, ROOT / "tests/client/group_member.py", kind, self.bootstrap, self.name, *assignors]
        environment = os.environ | {"PYTHONPATH": str(code)}
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment)

        def stop():
            process.stdin.close()
            assert process.wait(WAIT_S) == 0

        def listen():
            with process:
                for line in process.stdout:
                    self.handled.append((stop, *map(int, line.split())))

        self.pool.submit(listen)
        self.stack.callback(process.kill)
        return stop

    def readers_since(self, count):
        return {(member, partition) for member, partition, _ in self.handled[count:]}

    def wait_until_shared(self, members):
        """Until all partitions are read, each by one of these members, and each of them has one."""

        def is_shared():
            found = self.readers_since(-10 * PARTITIONS)
            return sorted(at for _, at in found) == [*range(PARTITIONS)] and {who for who, _ in found} == set(members)

        until(is_shared, WAIT_S, "a settled group")

    def count_repeats(self):
        """Ends the traffic, and waits for each of its records."""
        self._is_quiet.set()
        count = PARTITIONS * self._traffic.result(WAIT_S)
        until(lambda: len({call[1:] for call in list(self.handled)}) == count, WAIT_S, "each record")
        return len(self.handled) - count


@pytest.fixture
def group(bootstrap):
    with logeion.connect(bootstrap) as client, contextlib.ExitStack() as stack:
        yield Group(client, bootstrap, stack)


@pytest.fixture(scope="module")
def released_code(tmp_path_factory):
    require_commit(RELEASE)
    return check_out(RELEASE, tmp_path_factory.mktemp("released") / "code")


def test_slow_handlers_at_a_join_stop_only_the_partitions_that_move(group, caplog):
    members = [group.start_safe(session_timeout_ms=6000, auto_commit_interval_ms=100) for _ in range(2)]
    group.wait_until_shared(members)
    group.revoked.clear()
    # The member with the last partition gives that one up.
    slow, count = threading.Event(), len(group.handled)
    group.stack.callback(slow.set)
    group.slow[PARTITIONS - 1] = slow
    until(lambda: PARTITIONS - 1 in {at for _, at in group.readers_since(count)}, WAIT_S)
    members.append(group.start_safe())
    until(lambda: group.revoked, WAIT_S, "the other member's release")
    after_a_session = time.monotonic() + 7
    until(lambda: time.monotonic() > after_a_session, WAIT_S)
    count, committed = len(group.handled), group.client.admin.group_offsets(group.name)

    def count_moving_commits():
        return sum(at > committed.get(tp, 0) for tp, at in group.client.admin.group_offsets(group.name).items())

    until(lambda: len(group.readers_since(count)) >= 4 <= count_moving_commits(), WAIT_S, "work in the kept partitions")
    slow.set()
    group.wait_until_shared(members)
    assert len(group.revoked) == 2 and group.count_repeats() == 0 and "hands out no records" not in caplog.text


def test_a_member_that_waits_for_its_killed_predecessor_says_so_once(group, monkeypatch, caplog):
    monkeypatch.setattr(classic_member, "SLOW_JOIN_S", 0.5)
    program = (
        f"import logeion, os; records = logeion.connect({group.bootstrap!r}).__enter__().consume({group.name!r}, "
        f"group={group.name!r}, session_timeout_ms=6000); next(iter(records)); os.kill(os.getpid(), 9)"
    )
    assert subprocess.run([sys.executable, "-c", program], timeout=WAIT_S).returncode == -9
    group.wait_until_shared([group.start_safe()])
    assert caplog.text.count("One that was killed holds the group up") == 1


def test_a_rolling_deploy_from_the_last_release_repeats_nothing(group, released_code):
    members = [group.start_other("logeion", code=released_code) for _ in range(2)]
    group.wait_until_shared(members)
    for _ in range(2):
        members.append(group.start_safe())
        group.wait_until_shared(members)
        members.pop(0)()
        group.wait_until_shared(members)
    group.revoked.clear()
    members.append(group.start_safe())
    group.wait_until_shared(members)
    assert len(group.revoked) == 2
    # And back.
    for _ in range(3):
        members.append(group.start_other("logeion", code=released_code))
        group.wait_until_shared(members)
        members.pop(0)()
        group.wait_until_shared(members)
    assert group.count_repeats() == 0


def test_a_running_group_moves_to_the_consumer_protocol_and_repeats_nothing(group):
    # Apache Kafka moves no group whose assignments have user data.
    settings = {"partition_assignment_strategy": ["range"]} if "KAFKA_BOOTSTRAP" in os.environ else {}
    members = [group.start_safe(**settings) for _ in range(2)]
    group.wait_until_shared(members)
    members.append(group.start_safe(group_protocol="consumer"))
    group.wait_until_shared(members)
    members.pop(0)()
    group.wait_until_shared(members)
    assert group.count_repeats() == 0


def test_members_of_two_topics_have_the_same_partitions_of_both(group):
    other = f"{group.name}-other"
    group.client.admin.create_topic(other, partitions=PARTITIONS)
    members = []

    def read(records):
        for _ in records:
            pass

    def settled_shares():
        shares = [records.assignment for records in members]
        return all(shares) and len({tp for share in shares for tp in share}) == 2 * PARTITIONS and shares

    for _ in range(4):
        records = group.client.consume(group.name, other, group=group.name, heartbeat_interval_ms=100)
        members.append(group.stack.enter_context(records))
        group.pool.submit(read, records)
        for share in until(settled_shares, WAIT_S):
            assert set(Counter(tp.partition for tp in share).values()) == {2}


def test_a_listener_of_the_compat_consumer_still_gives_up_all_partitions_at_a_join(group):
    revoked = []

    class Listener(ConsumerRebalanceListener):
        def on_partitions_revoked(self, partitions):
            revoked.extend(partitions)

        def on_partitions_assigned(self, partitions): ...

    consumer = KafkaConsumer(bootstrap_servers=group.bootstrap, group_id=group.name, heartbeat_interval_ms=100)
    group.stack.callback(consumer.close)
    consumer.subscribe([group.name], listener=Listener())
    until(lambda: consumer.poll(100), WAIT_S)
    group.start_safe()
    until(lambda: consumer.poll(100) is not None and revoked, WAIT_S)
    assert len(revoked) == PARTITIONS


@pytest.mark.sparse("release")
@pytest.mark.parametrize("assignors", ["range,roundrobin", "cooperative-sticky"])
@pytest.mark.parametrize("leader", ["logeion", "confluent"])
def test_a_group_may_also_have_members_of_confluent_kafka(group, leader, assignors):
    starts = [group.start_safe, group.start_safe, lambda: group.start_other("confluent", assignors)]
    members = []
    for start in [*(starts if leader == "logeion" else reversed(starts)), group.start_safe]:
        members.append(start())
        group.wait_until_shared(members)
    members.pop(2 if leader == "logeion" else 0)()
    group.wait_until_shared(members)
    group.count_repeats()
    # What confluent-kafka commits at a rebalance is up to it.
    own = Counter(call[1:] for call in group.handled if call[0] in members)
    assert max(own.values()) == 1
    if (leader, assignors) == ("confluent", "range,roundrobin"):
        # That leader waits for no owner. So our members give up all that they have, at two joins and one leave.
        assert len(group.revoked) >= 3 + 4 + 4
