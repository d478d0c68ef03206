"""The finished list of a commit, on real brokers. The tests that start no node of their own also run on Apache Kafka.

A topic's name is also that of its group.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import random
import subprocess
import sys
import time
import uuid
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

import pytest

import logeion
import logeion.aio
from logeion.client.finished_list import Subject, parse_list
from logeion.tiering import names, objects
from logeion.tiering.manifest import Manifest
from tests.harness import in_process
from tests.harness.broker import running_broker
from tests.harness.finished import PREFIX, fetch_commit, finish_all_but, read_rest, send_numbers, store_commit
from tests.harness.polling import until

WAIT_S = 60
ALL = list(range(30))
LEFT = [number for number in ALL if number % 3 == 1]
REPEATED = ALL[LEFT[0] :]
# A member that puts off LEFT. Its commits are automatic.
MEMBER = """
import sys, logeion

def handle(record):
    if int(record.value) % 3 == 1:
        raise logeion.RetryLaterError(after=3600)

with logeion.connect(sys.argv[1]) as client:
    with client.consume(sys.argv[2], group=sys.argv[2], group_instance_id="a", auto_commit_interval_ms=50) as records:
        records.run(handle, concurrency=1)
"""


def create_topic(bootstrap, name="", **configs):
    name = name or f"listed-{uuid.uuid4().hex[:12]}"
    with logeion.connect(bootstrap) as client:
        client.admin.create_topic(name, partitions=1, configs=configs)
    return name


def leave_list(bootstrap, topic):
    """Finishes all but LEFT, and returns the commit."""
    assert finish_all_but(bootstrap, topic, topic, LEFT) == sorted({*ALL} - {*LEFT})
    commit = fetch_commit(bootstrap, topic, topic)
    assert commit.metadata.startswith(PREFIX)
    return commit


def read_list(bootstrap, topic):
    commit = fetch_commit(bootstrap, topic, topic)
    with logeion.connect(bootstrap) as client:
        cluster_id, topic_id = client.admin.cluster().cluster_id, client.admin.topic(topic).topic_id
    return parse_list(commit.metadata, Subject(cluster_id, topic, topic_id, 0, commit.offset))


@pytest.fixture
def orders(bootstrap):
    send_numbers(bootstrap, topic := create_topic(bootstrap), ALL)
    return topic


def run_rest_in_threads(bootstrap, topic, group, **settings):
    got = []
    with logeion.connect(bootstrap) as client, client.consume(topic, group=group, until="end", **settings) as records:
        records.run(lambda record: got.append(int(record.value)), concurrency=4)
    return sorted(got)


def run_rest_in_tasks(bootstrap, topic, group, **settings):
    got = []

    async def handle(record):
        got.append(int(record.value))

    async def main():
        async with logeion.aio.connect(bootstrap) as client:
            async with client.consume(topic, group=group, until="end", **settings) as records:
                await records.run(handle, concurrency=4)

    asyncio.run(main())
    return sorted(got)


NEXT_OWNERS = [run_rest_in_threads, run_rest_in_tasks, read_rest]


# The list counts


@pytest.mark.parametrize("take_over", NEXT_OWNERS)
def test_after_a_stop_the_next_owner_gets_only_the_unfinished_and_the_new_records(bootstrap, orders, take_over):
    def handle(record):
        if record.offset == ALL[-1]:
            records.stop()
        elif record.offset in LEFT:
            raise ConnectionRefusedError

    with logeion.connect(bootstrap) as client:
        with client.consume(orders, group=orders, retry_delays_ms=[3_600_000]) as records:
            records.run(handle, concurrency=1)
    assert fetch_commit(bootstrap, orders, orders).offset == LEFT[0]
    send_numbers(bootstrap, orders, [30, 31])
    assert take_over(bootstrap, orders, orders) == [*LEFT, 30, 31]
    commit = fetch_commit(bootstrap, orders, orders)
    assert (commit.offset, commit.metadata) == (32, "")


@pytest.mark.second_tier
@pytest.mark.parametrize("take_over", NEXT_OWNERS)
def test_after_kill_9_the_next_owner_skips_what_the_last_commit_has_listed(bootstrap, orders, take_over):
    with subprocess.Popen([sys.executable, "-c", MEMBER, bootstrap, orders]) as member:
        try:
            until(lambda: (listed := read_list(bootstrap, orders)) and listed.end == len(ALL), WAIT_S)
        finally:
            member.kill()
    # As the same static member, it need not wait for the end of the dead one's session.
    assert take_over(bootstrap, orders, orders, group_instance_id="a") == LEFT


@pytest.mark.second_tier
def test_the_list_passes_through_an_owner_that_finishes_only_some_and_one_that_leaves_its_loop(bootstrap, orders):
    leave_list(bootstrap, orders)
    assert finish_all_but(bootstrap, orders, orders, LEFT[::2]) == LEFT[1::2]
    with logeion.connect(bootstrap) as client, client.consume(orders, group=orders) as records:
        assert int(next(iter(records)).value) == LEFT[0]
        records.commit()
    assert read_rest(bootstrap, orders, orders) == LEFT[2::2]


@pytest.mark.second_tier
def test_the_list_counts_among_committed_and_aborted_transactions(bootstrap):
    topic = create_topic(bootstrap)
    with logeion.connect(bootstrap) as client, client.producer(transactional_id=topic) as producer:
        for first in range(0, len(ALL), 10):
            with producer.transaction():
                for number in ALL[first : first + 10]:
                    producer.send(topic, b"%d" % number)
            producer.begin_transaction()
            producer.send(topic, b"-1").result()
            producer.abort_transaction()
        # A marker is written after its transaction has ended.
        until(lambda: read_rest(bootstrap, topic, None) == ALL, WAIT_S)
    leave_list(bootstrap, topic)
    assert run_rest_in_threads(bootstrap, topic, topic) == LEFT


@pytest.mark.second_tier
def test_the_list_counts_after_compaction_has_removed_finished_and_unfinished_records(bootstrap):
    topic = create_topic(bootstrap, **{"cleanup.policy": "compact", "max.compaction.lag.ms": "500"})
    send_numbers(bootstrap, topic, ALL)
    leave_list(bootstrap, topic)
    replaced = [1, 2, 12, 13, 29]
    send_numbers(bootstrap, topic, replaced)

    def is_compacted():
        send_numbers(bootstrap, topic, [99])  # Apache Kafka begins a new segment only at an append
        return not {record.offset for record in in_process.records(bootstrap, topic)} & {*replaced}

    until(is_compacted, 2 * WAIT_S, pause_s=0.5)
    rest = [number for number in read_rest(bootstrap, topic, topic) if number != 99]
    assert rest == [number for number in LEFT if number not in replaced] + replaced


@pytest.mark.second_tier
def test_a_list_of_20000_random_offsets_is_accepted_with_default_settings(bootstrap):
    numbers, chance = range(20_000), random.Random(1)
    left = {0} | {number for number in numbers if chance.random() < 0.5}
    send_numbers(bootstrap, topic := create_topic(bootstrap), numbers)
    assert len(finish_all_but(bootstrap, topic, topic, left)) == len(numbers) - len(left)
    commit = fetch_commit(bootstrap, topic, topic)
    assert commit.offset == 0 and 3000 < len(commit.metadata) <= 4096
    assert read_rest(bootstrap, topic, topic) == sorted(left)


@pytest.mark.second_tier
def test_the_list_counts_over_two_leader_epochs_and_another_restart_of_the_node(tmp_path):
    with running_broker(tmp_path) as node:
        send_numbers(node.bootstrap, create_topic(node.bootstrap, "orders"), ALL[:15])
    with running_broker(tmp_path) as node:
        send_numbers(node.bootstrap, "orders", ALL[15:])
        commit = leave_list(node.bootstrap, "orders")
        assert len(read_list(node.bootstrap, "orders").epochs) == 2
    with running_broker(tmp_path) as node:
        assert fetch_commit(node.bootstrap, "orders", "orders") == commit
        assert run_rest_in_threads(node.bootstrap, "orders", "orders") == LEFT


# The list does not count


@pytest.mark.second_tier
@pytest.mark.parametrize("offset", [0, LEFT[0], LEFT[2]])
def test_after_a_reset_all_records_from_its_offset_on_are_repeated(bootstrap, orders, offset):
    assert leave_list(bootstrap, orders).offset == LEFT[0]
    in_process.run("group", "reset", orders, "--to-offset", offset, "--yes", "-b", bootstrap)
    assert run_rest_in_threads(bootstrap, orders, orders) == ALL[offset:]


@pytest.mark.second_tier
def test_the_list_does_not_count_for_a_topic_that_was_created_again(bootstrap, orders):
    commit = leave_list(bootstrap, orders)
    with logeion.connect(bootstrap) as client:
        client.admin.delete_topic(orders)
        until(lambda: not client.admin.group_offsets(orders), WAIT_S)
    send_numbers(bootstrap, create_topic(bootstrap, orders), ALL)
    store_commit(bootstrap, orders, orders, commit)
    assert fetch_commit(bootstrap, orders, orders) == commit
    assert run_rest_in_threads(bootstrap, orders, orders) == REPEATED


def test_the_list_counts_only_for_its_own_group(bootstrap, orders):
    commit, other = leave_list(bootstrap, orders), f"{orders}-other"
    for group in (other, orders):
        store_commit(bootstrap, orders, group, commit)
    assert read_rest(bootstrap, orders, other) == REPEATED
    assert read_rest(bootstrap, orders, orders) == LEFT


@pytest.mark.second_tier
def test_the_list_does_not_count_after_a_restore_into_the_same_cluster(bootstrap, orders, tmp_path):
    commit = leave_list(bootstrap, orders)
    in_process.run("backup", "create", tmp_path / "monday", orders, "-b", bootstrap)
    in_process.run("topic", "delete", orders, "--yes", "-b", bootstrap)
    until(lambda: fetch_commit(bootstrap, orders, orders).offset == -1, WAIT_S)
    in_process.run("backup", "restore", tmp_path / "monday", orders, "-b", bootstrap)
    assert fetch_commit(bootstrap, orders, orders).metadata == commit.metadata
    assert run_rest_in_threads(bootstrap, orders, orders) == REPEATED


@pytest.mark.second_tier
def test_the_list_does_not_count_for_the_copy_of_a_mirror(bootstrap, orders, tmp_path):
    commit = leave_list(bootstrap, orders)
    with running_broker(tmp_path) as target:
        in_process.run("mirror", "create", "standby", "--from", bootstrap, orders, "-b", target.bootstrap)
        until(lambda: fetch_commit(target.bootstrap, orders, orders).metadata == commit.metadata, WAIT_S)
        in_process.run("mirror", "promote", "standby", "--yes", "-b", target.bootstrap)
        assert run_rest_in_threads(target.bootstrap, orders, orders) == REPEATED


@pytest.mark.release
def test_the_list_does_not_count_for_a_topic_that_a_node_has_restored_from_its_object_store(tmp_path, monkeypatch):
    def count_stored_records():
        files = store.glob(f"**/{names.MANIFEST}")
        return sum(objects.decode_object(file.read_bytes(), Manifest, file.name).remote_end_offset for file in files)

    (store := tmp_path / "store").mkdir()
    (config := tmp_path / "store.toml").write_text(f'[tiering]\nurl = "{store.as_uri()}"\n')
    monkeypatch.setenv("LOGEION_TIERING__URL", store.as_uri())
    tiered = {"remote.storage.enable": "true", "logeion.remote.copy.max.lag.ms": "1000"}
    with running_broker(tmp_path) as node:
        send_numbers(node.bootstrap, create_topic(node.bootstrap, "orders", **tiered), ALL)
        commit = leave_list(node.bootstrap, "orders")
        until(lambda: count_stored_records() == len(ALL), 2 * WAIT_S)
        in_process.run("tiering", "restore", "orders=again", "--node-config", config, "-b", node.bootstrap)
        store_commit(node.bootstrap, "again", "orders", commit)
        assert run_rest_in_threads(node.bootstrap, "again", "orders") == REPEATED


@pytest.mark.second_tier
def test_the_list_skips_no_record_that_has_replaced_the_lost_end_of_a_log(tmp_path):
    log, others = tmp_path / "data/orders-0", list(range(115, 130))
    with running_broker(tmp_path) as node:
        send_numbers(node.bootstrap, create_topic(node.bootstrap, "orders"), ALL[:15])
        size = (segment := log / f"{0:020}.log").stat().st_size
        send_numbers(node.bootstrap, "orders", ALL[15:])
        commit = leave_list(node.bootstrap, "orders")
    os.truncate(segment, size)
    with running_broker(tmp_path) as node:
        send_numbers(node.bootstrap, "orders", others)
        assert [record.offset for record in in_process.records(node.bootstrap, "orders")] == ALL
        assert fetch_commit(node.bootstrap, "orders", "orders") == commit
        assert read_rest(node.bootstrap, "orders", "orders") == [number for number in LEFT if number < 15] + others


# Other clients and brokers


def read_with_kafka_python(bootstrap, topic):
    from kafka import KafkaConsumer

    with contextlib.closing(KafkaConsumer(topic, bootstrap_servers=bootstrap, group_id=topic)) as consumer:
        # Without metadata it joins twice. kafka-python 3.0.13 hangs if a poll's timeout ends during the second join.
        assert consumer.partitions_for_topic(topic) == {0}
        got = []

        def has_all():
            got.extend(int(record.value) for records in consumer.poll(100).values() for record in records)
            return ALL[-1] in got

        until(has_all, WAIT_S)
    return got


def read_with_confluent_kafka(bootstrap, topic):
    from confluent_kafka import Consumer

    settings = {"bootstrap.servers": bootstrap, "broker.address.family": "v4", "group.id": topic}
    with contextlib.closing(Consumer(settings)) as consumer:
        got = []

        def has_all():
            got.extend(int(message.value()) for message in consumer.consume(len(ALL), 0.1))
            return ALL[-1] in got

        consumer.subscribe([topic])
        until(has_all, WAIT_S)
    return got


@pytest.mark.second_tier
@pytest.mark.parametrize("read", [read_with_kafka_python, read_with_confluent_kafka])
def test_another_client_takes_the_group_over_and_repeats(bootstrap, orders, read):
    leave_list(bootstrap, orders)
    assert read(bootstrap, orders) == REPEATED
    send_numbers(bootstrap, orders, [30])
    assert read_rest(bootstrap, orders, orders) == [30]


@pytest.mark.second_tier
def test_a_node_that_refuses_the_list_gets_the_bare_offset_and_run_goes_on(tmp_path, monkeypatch, caplog):
    def handle(record):
        if record.offset in down:
            raise logeion.RetryLaterError(after=0.1)
        got.append(record.offset)

    monkeypatch.setenv("LOGEION_GROUPS__OFFSET_METADATA_MAX_BYTES", "16")
    down, got = set(LEFT), []
    with running_broker(tmp_path) as node, logeion.connect(node.bootstrap) as client, ThreadPoolExecutor() as pool:
        send_numbers(node.bootstrap, topic := create_topic(node.bootstrap), ALL)
        with client.consume(topic, group=topic, auto_commit_interval_ms=50) as records:
            running = pool.submit(records.run, handle, concurrency=4)
            try:
                until(lambda: "refuses the list" in caplog.text, WAIT_S)
                until(lambda: fetch_commit(node.bootstrap, topic, topic).offset == LEFT[0], WAIT_S)
                assert fetch_commit(node.bootstrap, topic, topic).metadata == ""
                down.clear()
                until(lambda: fetch_commit(node.bootstrap, topic, topic).offset == len(ALL), WAIT_S)
            finally:
                records.stop()
            running.result(WAIT_S)
    assert sorted(got) == ALL and caplog.text.count("refuses the list") == 1


# RetryLaterError in the blocking client


def test_a_record_that_is_put_off_uses_no_attempt_and_holds_back_only_its_key(bootstrap):
    def handle(record):
        calls[record.offset].append(time.monotonic())
        if record.offset == 0 and (len(calls[0]) < 5 or len(got) < 2):
            raise logeion.RetryLaterError(after=0.2)
        got.append(record.offset)
        if len(got) == 4:
            records.stop()

    topic, calls, got = create_topic(bootstrap), defaultdict(list), []
    send_numbers(bootstrap, topic, [1, 2, 1, 2])
    with logeion.connect(bootstrap) as client:
        with client.consume(topic, group=topic, max_attempts=2) as records:
            records.run(handle, concurrency=4)
        assert client.admin.dead_letters(topic) == []
    assert got == [1, 3, 0, 2]
    assert min(after - before for before, after in itertools.pairwise(calls[0])) > 0.19


def test_a_run_to_the_end_does_not_wait_for_a_record_that_is_put_off_and_says_so(bootstrap):
    def handle(record):
        calls.append(record.offset)
        if record.offset == 1:
            raise logeion.RetryLaterError("429", after=3600)

    topic, calls = create_topic(bootstrap), []
    send_numbers(bootstrap, topic, [1, 2, 1, 2, 3])
    with logeion.connect(bootstrap) as client, client.consume(topic, group=topic, until="end") as records:
        with pytest.raises(logeion.RetryLaterError, match=r"(?s)429.*offset 1.*leaves 2 unfinished"):
            records.run(handle, concurrency=4)
    assert sorted(calls) == [0, 1, 2, 4]
    assert read_rest(bootstrap, topic, topic) == [2, 2]
