"""Processors on a real broker: commits, restores, rebalances, and the stops with their advice."""

from __future__ import annotations

import os
import random
import re
import signal
import subprocess
import sys
import threading
import time
import types
from collections import defaultdict
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

import logeion
from logeion import Topic, TopicPartition, streams
from logeion.client import instance
from logeion.client.admin.admin import Admin
from logeion.client.consumer.life import State
from logeion.client.partitioner import partition_by_crc32
from logeion.client.producer.transaction_requests import TransactionRequests
from logeion.errors import InvalidConfigError, PolicyViolationError
from logeion.streams.cluster import runtime
from logeion.streams.cluster.runtime import COMMIT_STEPS, Runtime
from logeion.streams.task.checkpoint import CHECKPOINT_KEY, Checkpoint
from tests.harness.polling import until
from tests.harness.tools import ROOT
from tests.streams.programs import PAY_MS, Counter, Order, Shop
from tests.streams.scene import WAIT_S, Scene

KEYS = [f"k{number}" for number in range(24)]


def counted(scene: Scene, counter: Counter, rounds: int, keys: list[str] = KEYS) -> None:
    """Each key has each count from 1 to ``rounds`` once, in order."""
    found = defaultdict(list)
    for record in scene.read(counter.sink, rounds * len(keys)):
        found[record.key].append(record.value)
    assert found == {key: list(range(1, rounds + 1)) for key in keys}


def once_before(
    monkeypatch: pytest.MonkeyPatch, step: str, when: Callable[[], object], act: Callable[[Runtime], None]
) -> None:
    unwrapped, acts = getattr(Runtime, step), [act]

    def wrapped(self: Runtime) -> None:
        if acts and when():
            acts.pop()(self)
        unwrapped(self)

    monkeypatch.setattr(Runtime, step, wrapped)


def die_after(scene: Scene, step: str) -> None:
    command = [sys.executable, "-m", "tests.streams.programs", scene.bootstrap, scene.name, f"{scene.folder}/a", step]
    assert subprocess.run(command, cwd=ROOT, timeout=WAIT_S).returncode == -signal.SIGKILL


# Exactly once


@pytest.mark.second_tier
def test_a_kill_at_each_step_of_a_commit_loses_and_doubles_nothing(scene: Scene) -> None:
    counter = scene.counter(partitions=2)
    for step in COMMIT_STEPS:
        scene.send(counter.source, KEYS)
        die_after(scene, step)
    scene.run(counter.processor)
    counted(scene, counter, len(COMMIT_STEPS))
    assert len(scene.read(counter.sink, isolation="read_uncommitted")) > len(COMMIT_STEPS) * len(KEYS)


@pytest.mark.second_tier
def test_after_a_kill_between_commit_and_file_only_the_tail_is_read(scene: Scene) -> None:
    counter = scene.counter()
    scene.send(counter.source, KEYS)
    scene.run(counter.processor)
    scene.send(counter.source, ["k0"])
    die_after(scene, "commit_transaction")
    scene.send(counter.source, ["k0"])
    assert scene.run(counter.processor).restored == 2  # the key, and the checkpoint
    assert scene.values(counter.sink, 26)[24:] == [2, 3]


@pytest.mark.second_tier
def test_an_expelled_member_cannot_commit_what_only_a_timer_has_done(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    counter, fired, committed = scene.counter(), [], threading.Event()

    @counter.processor.timer("alarm", key=str, clock="wall")
    def alarm(key: str, task: streams.Task) -> None:
        if committed.is_set():
            fired.append(key)
            task.send(counter.sink, -1, key)
        else:
            alarm.set(key, task.wall_time_ms + 20)

    counter.processor.on(counter.source)(lambda record, task: alarm.set(record.key, 0))
    once_before(monkeypatch, "send_offsets", lambda: fired, lambda _: scene.expel())
    scene.send(counter.source, "a")
    process = scene.start(counter.processor)
    scene.read(counter.sink, 1)
    committed.set()
    scene.read(counter.sink, 2)
    process.stop()
    assert (fired, scene.values(counter.sink)) == (["a", "a"], [1, -1])


@pytest.mark.second_tier
def test_a_run_to_the_end_fires_overdue_timers_of_the_wall_clock_and_warns_of_the_others(
    scene: Scene, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    counter, fired = scene.counter(), []
    by_wall = counter.processor.timer("by-wall", key=str, clock="wall")(lambda key, task: fired.append("wall"))
    by_event = counter.processor.timer("by-event", key=str)(lambda key, task: fired.append("event"))
    due_ms = runtime.wall_clock_ms() + streams.HOUR // 2
    counter.processor.on(counter.source)(lambda record, task: (by_wall.set("a", due_ms), by_event.set("a", due_ms)))
    scene.send(counter.source, "a")
    scene.run(counter.processor)
    assert not fired and "overdue" not in caplog.text
    monkeypatch.setattr(runtime, "wall_clock_ms", lambda: due_ms)
    scene.run(counter.processor)
    assert fired == ["wall"] and re.findall(r"timer '(.*?)' .* is overdue", caplog.text) == ["by-event"]


@pytest.mark.second_tier
def test_a_dead_letter_is_part_of_the_transaction(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    counter, dead = scene.counter(on_error=f"dead-letter:{scene.name}-dead"), Topic(f"{scene.name}-dead")
    scene.create(dead)
    scene.send(counter.source, "a", "bad")

    def expel(_: Runtime) -> None:
        scene.read(dead, 1, "read_uncommitted")
        scene.expel()

    once_before(monkeypatch, "send_offsets", lambda: counter.calls, expel)
    assert scene.run(counter.processor).failed == 1
    assert (scene.values(dead, 1), len(scene.read(dead, isolation="read_uncommitted"))) == ([b"bad"], 2)


@pytest.mark.second_tier
@pytest.mark.parametrize("took_effect", [False, True])
def test_a_commit_with_an_unknown_result_ends_the_run_and_the_next_start_finds_out(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, took_effect: bool
) -> None:
    counter, end = scene.counter(), TransactionRequests.end_transaction

    async def unanswered(requests: TransactionRequests, *, commit: bool) -> None:
        if took_effect:
            await end(requests, commit=commit)
        raise logeion.DeadlineError("no answer")

    scene.send(counter.source, "a")
    scene.run(counter.processor)
    scene.send(counter.source, "a")
    with monkeypatch.context() as patch, pytest.raises(logeion.TransactionPendingError):
        patch.setattr(TransactionRequests, "end_transaction", unanswered)
        scene.run(counter.processor)
    scene.send(counter.source, "a")
    assert scene.run(counter.processor).records == 2 - took_effect
    assert scene.values(counter.sink, 3) == [1, 2, 3]


@pytest.mark.second_tier
def test_a_commit_that_fails_again_and_again_ends_the_run(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    async def refused(*_: object) -> None:
        raise logeion.errors.InvalidCommitOffsetSizeError("refused")

    counter = scene.counter()
    scene.send(counter.source, "a")
    monkeypatch.setattr(TransactionRequests, "commit_offsets", refused)
    monkeypatch.setattr(runtime, "ABORTS_MAX", 3)
    with pytest.raises(logeion.TransactionFailedError, match="refused"):
        scene.run(counter.processor)
    assert counter.calls <= 3 and scene.values(counter.sink) == []


@pytest.mark.second_tier
def test_the_driver_and_a_cluster_agree(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runtime, "COMMIT_BYTES", 20_000)
    monkeypatch.setattr(runtime, "CACHE_BYTES", 5000)
    monkeypatch.setattr(runtime, "HELD_RECORDS", 1)
    shop, dice = Shop(scene.name), random.Random(1)
    scene.create(*shop.topics, partitions=2)
    driver = streams.Driver(shop.processor, partitions=2)
    with scene.client.producer() as producer:
        for number in range(600):
            topic, value = dice.choice([(shop.orders, Order(number)), (shop.payments, 1.0), (shop.users, f"u{number}")])
            record = {"topic": topic, "value": value, "key": dice.choice(KEYS), "timestamp_ms": number * PAY_MS // 40}
            driver.send(**record)
            producer.send(**record)
    assert scene.run(shop.processor).commits > 5
    for topic in (shop.reminders, shop.sales):
        wanted = [
            (record.partition, record.key, record.value, record.timestamp_ms, record.headers)
            for record in driver.output(topic)
        ]
        found = [
            (record.partition, record.key, record.value, record.timestamp_ms, record.headers)
            for record in scene.read(topic, len(wanted))
        ]
        assert len(wanted) > 20 and sorted(found, key=lambda row: row[0]) == sorted(wanted, key=lambda row: row[0])
    with streams.view(scene.client, shop.unpaid) as view:
        assert dict(view.items()) == driver.table(shop.unpaid)


def test_records_that_are_sent_right_after_the_start_are_not_missed(scene: Scene) -> None:
    counter = scene.counter(partitions=2)
    scene.start(counter.processor)
    for _ in range(5):
        scene.send(counter.source, KEYS)
    counted(scene, counter, 5)


@pytest.mark.second_tier
def test_a_run_to_the_end_fails_at_a_transaction_that_stays_open(scene: Scene) -> None:
    counter = scene.counter()
    with scene.client.producer(transactional_id=f"{scene.name}-older") as older, older.transaction():
        older.send(counter.source.name, b"1", b"a").result(WAIT_S)
        process = scene.start(counter.processor, until="end", default_api_timeout_ms=4000)
        with pytest.raises(logeion.DeadlineError, match=f"open transaction.*'{scene.name}-older'"):
            process.ended.result(WAIT_S)


@pytest.mark.second_tier
def test_a_table_that_is_everywhere_is_loaded_within_a_limit_and_then_follows_its_topic(scene: Scene) -> None:
    rates, orders = (Topic(f"{scene.name}-{name}", key=str, value=int) for name in ("rates", "orders"))
    scene.create(rates, orders)
    processor, seen = streams.Processor(scene.name), []
    rate_of = processor.table_of(rates, everywhere=True)
    processor.on(orders)(lambda record, task: seen.append(rate_of["euro"]))
    scene.send(orders, ["ada"], 0)
    with scene.client.producer(transactional_id=f"{scene.name}-bank") as bank, bank.transaction():
        bank.send(rates, 1, "euro").result(WAIT_S)
        process = scene.start(processor, until="end", default_api_timeout_ms=3000)
        with pytest.raises(logeion.DeadlineError, match=f"open transaction.*'{scene.name}-bank'"):
            process.ended.result(WAIT_S)
    scene.start(processor)
    until(lambda: seen == [1], WAIT_S, "the loaded rate")
    scene.send(rates, ["euro"], 2)
    until(lambda: scene.send(orders, ["ada"], 0) or seen[-1] == 2, WAIT_S, "the new rate")


# Restores


@pytest.mark.second_tier
def test_a_restore_waits_for_what_an_older_open_transaction_hides(scene: Scene) -> None:
    counter = scene.counter()
    first = scene.start(counter.processor)
    scene.shares(1)
    scene.send(counter.source, "b")
    scene.read(counter.sink, 1)
    with scene.client.producer(transactional_id=f"{scene.name}-older") as older:
        older.begin_transaction()
        for topic in counter.processor.changelogs:
            older.send(topic, b"7", b"a").result(WAIT_S)
        scene.send(counter.source, "a")
        scene.read(counter.sink, 2)
        first.stop()
        scene.send(counter.source, "a")
        scene.start(counter.processor, "b")
        scene.shares(1)
        time.sleep(0.5)  # nothing may happen
        assert counter.calls == 2
        older.abort_transaction()
    assert scene.values(counter.sink, 3) == [1, 1, 2]


@pytest.mark.second_tier
def test_a_restore_waits_for_a_transaction_that_has_sent_only_its_offsets(scene: Scene) -> None:
    # The group's member waits for the offsets of the first input by itself, so the offsets are those of a second one.
    counter, second = scene.counter(), Topic(f"{scene.name}-second", key=str, value=str)
    counter.processor.on(second)(counter.count)
    scene.create(second)
    scene.send(second, "a")
    scene.run(counter.processor)
    checkpoints = Topic(counter.processor.checkpoints)
    checkpoint = msgspec.json.decode(scene.values(checkpoints, 1)[-1], type=Checkpoint)
    checkpoint.offsets[second.name] = 2
    scene.send(second, "aa")
    with scene.client.producer(transactional_id=f"{scene.name}-earlier") as earlier_owner, earlier_owner.transaction():
        earlier_owner.send_offsets_to_transaction({TopicPartition(second.name, 0): 2}, scene.name)
        scene.start(counter.processor, "b")
        scene.shares(1)
        time.sleep(1)  # nothing may happen
        assert counter.calls == 1
        earlier_owner.send(counter.counts.topic, 7, "a")
        earlier_owner.send(checkpoints, msgspec.json.encode(checkpoint), CHECKPOINT_KEY)
    assert scene.values(counter.sink, 2) == [1, 8]


@pytest.mark.second_tier
def test_a_compacted_changelog_gives_an_old_file_a_new_host_and_a_view_the_same_table(scene: Scene) -> None:
    counter = scene.counter()
    counter.processor.on(counter.source)(lambda record, task: record.value and counter.counts.pop(record.key))
    soon = {
        "cleanup.policy": "compact",
        "segment.ms": "1",
        "delete.retention.ms": "1",
        "min.cleanable.dirty.ratio": "0",
    }
    for topic in counter.processor.changelogs:
        scene.admin.create_topic(topic, partitions=1, configs=soon)
    scene.send(counter.source, ["kept", "gone-a", "gone-c"])
    scene.run(counter.processor, "a")
    scene.send(counter.source, ["gone-a", "gone-c"], "delete")
    other_host = scene.start(counter.processor, "b")

    def tombstones_are_gone() -> bool:
        scene.send(counter.source, ["busy"])  # only new records close a segment, and make a compaction due
        return {record.key for record in scene.read(Topic(counter.counts.topic.name))} == {b"kept", b"busy"}

    until(tombstones_are_gone, 2 * WAIT_S)
    other_host.stop()
    for host in "ac":
        scene.send(counter.source, ["kept", f"gone-{host}"])
        scene.run(counter.processor, host)
    sent = len(scene.read(counter.source))
    assert scene.values(counter.sink, sent)[-4:] == [2, 1, 3, 1]
    with streams.view(scene.client, counter.counts) as view:
        assert dict(view.items()) == {"kept": 3, "gone-a": 1, "gone-c": 1, "busy": sent - 9}


@pytest.mark.second_tier
def test_a_restore_ends_though_the_changelog_ends_in_markers_and_aborted_records(scene: Scene) -> None:
    counter = scene.counter()
    scene.send(counter.source, "a")
    scene.run(counter.processor)
    with scene.client.producer(transactional_id=f"{scene.name}-aborted") as aborted:
        aborted.begin_transaction()
        aborted.send(counter.counts.topic, 7, "a").result(WAIT_S)
        aborted.abort_transaction()
    with streams.view(scene.client, counter.counts) as view:
        assert view["a"] == 1
    for host in "ab":
        scene.send(counter.source, "a")
        scene.run(counter.processor, host)
    assert scene.values(counter.sink, 3) == [1, 2, 3]


@pytest.mark.second_tier
@pytest.mark.parametrize("harm", ["none", "age", "header", "page"])
def test_a_file_that_is_too_old_or_damaged_is_rebuilt(scene: Scene, harm: str) -> None:
    counter = scene.counter()
    scene.send(counter.source, KEYS)
    scene.run(counter.processor, "a")
    scene.send(counter.source, ["k0"])
    scene.run(counter.processor, "b")
    (file,) = scene.folder.glob("a/*/*/task-0.sqlite")
    if harm == "age":
        scene.admin.alter_topic(counter.counts.topic.name, set_values={"delete.retention.ms": "1"})
        configs = lambda: scene.admin.topic_configs(counter.counts.topic.name)  # noqa: E731
        until(lambda: ("delete.retention.ms", "1") in [(setting.name, setting.value) for setting in configs()], WAIT_S)
    elif harm != "none":
        content = bytearray(file.read_bytes())
        at = 0 if harm == "header" else content.index(b"k23") // 4096 * 4096
        content[at : at + 100] = b"\xff" * 100
        file.write_bytes(content)
    scene.send(counter.source, ["k0", "k1"])
    assert (scene.run(counter.processor, "a").restored > len(KEYS)) == (harm != "none")
    assert scene.values(counter.sink, 27)[24:] == [2, 3, 2]


@pytest.mark.second_tier
def test_a_file_does_not_outlive_topics_that_were_made_again(scene: Scene) -> None:
    counter = scene.counter()
    scene.send(counter.source, "a")
    scene.run(counter.processor)
    scene.make_again(counter.counts.topic.name)
    with pytest.raises(streams.StreamsError, match="has lost state"):
        scene.run(counter.processor)
    scene.make_again(counter.processor.checkpoints)
    for _ in range(2):
        scene.run(counter.processor, "b")  # the new topics become longer than the old ones
        scene.send(counter.source, "b")
    scene.send(counter.source, "a")
    scene.run(counter.processor)
    assert scene.values(counter.sink, 5) == [1, 1, 1, 2, 2]
    scene.make_again(counter.processor.checkpoints)
    with pytest.raises(streams.StreamsError, match="has state, but"):
        scene.run(counter.processor)


@pytest.mark.second_tier
def test_the_checkpoint_decides_when_the_groups_offsets_are_gone(scene: Scene) -> None:
    counter = scene.counter()
    for lose in (
        lambda: None,
        lambda: scene.admin.delete_group(scene.name),
        lambda: None,
    ):
        lose()
        scene.send(counter.source, "a")
        scene.run(counter.processor)
    assert scene.values(counter.sink, 3) == [1, 2, 3]
    scene.admin.delete_group(scene.name)
    scene.run(counter.processor)  # without any record, the group gets its offsets back
    until(lambda: list(scene.admin.group_offsets(scene.name).values()) == [3], WAIT_S)


@pytest.mark.second_tier
def test_changelogs_are_compacted_in_small_segments_and_follow_the_tasks_partition(scene: Scene) -> None:
    counter = scene.counter(partitions=3)
    with scene.client.producer(partitioner="crc32") as producer:
        for key in KEYS:
            producer.send(counter.source, "", key)
    scene.run(counter.processor)
    changes = scene.read(counter.counts.topic, len(KEYS))
    assert {record.key: record.partition for record in changes} == {
        key: partition_by_crc32(key.encode(), 3) for key in KEYS
    }
    for topic in counter.processor.changelogs:
        configs = {setting.name: setting.value for setting in scene.admin.topic_configs(topic)}
        assert configs["cleanup.policy"] == "compact"
        assert int(configs["segment.bytes"]) <= 64 << 20 and int(configs["segment.ms"]) <= streams.HOUR


# Rebalances


@pytest.mark.second_tier
def test_one_three_and_one_processes_share_the_work_while_a_view_follows(scene: Scene) -> None:
    counter = scene.counter(partitions=2)
    rounds = 0

    def go_on(*shares: int) -> None:
        nonlocal rounds
        for _ in range(2):
            scene.send(counter.source, KEYS)
            rounds += 1
            assert 0 <= view.get("k0", 0) <= rounds
            scene.shares(*shares)
        counted(scene, counter, rounds)
        until(lambda: dict(view.items()) == dict.fromkeys(KEYS, rounds) and view.lag == 0, WAIT_S)

    processes = [scene.start(counter.processor)]
    scene.shares(2)
    with streams.view(scene.client, counter.counts) as view:
        go_on(2)
        processes += [scene.start(counter.processor) for _ in range(2)]
        go_on(0, 1, 1)  # more processes than partitions
        handled = [process.stop().records for process in processes[:2]]
        go_on(2)
    handled.append(processes[2].stop().records)
    assert sum(handled) == rounds * len(KEYS) and all(count < sum(handled) for count in handled)
    with pytest.raises(logeion.ClosedError):
        view.get("k0")


@pytest.mark.second_tier
def test_a_process_may_join_in_the_middle_of_a_commit(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    counter = scene.counter(partitions=2)

    def join(first: Runtime) -> None:
        scene.start(counter.processor, "b")
        until(lambda: first._group.member.life.state is State.DRAINING, WAIT_S)

    once_before(monkeypatch, "send_offsets", lambda: counter.calls, join)
    scene.send(counter.source, KEYS)
    scene.start(counter.processor)
    scene.shares(1, 1)
    scene.send(counter.source, KEYS)
    counted(scene, counter, 2)


@pytest.mark.second_tier
@pytest.mark.parametrize("everywhere", [False, True])
def test_two_processes_keep_the_partitions_of_a_join_together(scene: Scene, everywhere: bool) -> None:
    shop = Shop(scene.name, everywhere=everywhere)
    scene.create(*(topic for topic in shop.topics if topic is not shop.users), partitions=2)
    scene.create(shop.users, partitions=3 if everywhere else 2)
    scene.send(shop.users, KEYS, "ada", timestamp_ms=0)
    processes = [scene.start(shop.processor, host) for host in "ab"]
    scene.shares(1, 1)
    scene.send(shop.orders, KEYS, Order(1.0), timestamp_ms=1)
    with streams.view(scene.client, shop.unpaid) as view:
        until(lambda: len(list(view)) == len(KEYS), WAIT_S)
    scene.send(shop.payments, KEYS[::2], 1.0, timestamp_ms=2)
    scene.send(shop.payments, KEYS, 1.0, timestamp_ms=2 * PAY_MS)
    reminders = scene.read(shop.reminders, len(KEYS) // 2)
    assert sorted((record.key, record.value) for record in reminders) == sorted(
        (key, "ada owes 1.0") for key in KEYS[1::2]
    )
    assert all(process.stop().records for process in processes)


@pytest.mark.second_tier
def test_a_handler_may_take_longer_than_the_session(scene: Scene) -> None:
    counter = scene.counter()

    @counter.processor.on(counter.source)
    def slow(record: object, task: object) -> None:
        time.sleep(7 if counter.calls == 1 else 0)  # nothing may happen

    scene.send(counter.source, "a")
    scene.start(counter.processor, until="end", transaction_timeout_ms=5000).ended.result(WAIT_S)
    assert (counter.calls, scene.values(counter.sink, 1)) == (1, [1])


@pytest.mark.second_tier
def test_the_tasks_of_a_lost_host_go_on_after_short_timeouts(scene: Scene) -> None:
    counter = scene.counter()
    scene.send(counter.source, KEYS)
    die_after(scene, "send_offsets")
    (member,) = scene.admin.group(scene.name).members
    (transaction,) = [found for found in scene.admin.transactions() if found.transactional_id.startswith(scene.name)]
    assert scene.admin.transaction(transaction.transactional_id).timeout_ms == 10_000
    scene.start(counter.processor, "b")
    gone = lambda: member.member_id not in [present.member_id for present in scene.admin.group(scene.name).members]  # noqa: E731
    until(gone, 40)  # the usual session has 45 s
    counted(scene, counter, 1)


# Time


@pytest.mark.second_tier
def test_the_last_window_closes_once_the_broker_has_confirmed_the_silence(scene: Scene) -> None:
    counter = scene.counter(idle=0.2)
    closed = Topic(f"{scene.name}-closed", key=str, value=int)
    scene.create(closed)
    counter.processor.window("w", counter.source, streams.Tumbling(100, grace=0), start=0, to=closed)(
        lambda total, _: total + 1
    )
    scene.send(counter.source, "aaa", timestamp_ms=0)
    scene.run(counter.processor)
    assert scene.values(closed) == []  # a run to the end keeps the window
    scene.start(counter.processor)
    assert scene.values(closed, 1) == [3]


@pytest.mark.second_tier
def test_a_service_warns_of_late_records_once_a_minute(scene: Scene, caplog: pytest.LogCaptureFixture) -> None:
    counter = scene.counter(idle=None)
    counter.processor.window("w", counter.source, streams.Tumbling(100, grace=0), start=0, to=counter.sink)(
        lambda total, _: 1
    )
    process = scene.start(counter.processor)
    for sent, at_ms in enumerate((streams.DAY, 0, 0), 1):
        scene.send(counter.source, "a", timestamp_ms=at_ms)
        scene.read(counter.sink, sent)
    assert process.stop().late == 2
    (warning,) = [message for message in caplog.messages if "late records" in message]
    assert "1 since its start: task 0 is at the stream time 1970-01-02T00:00:00.000+00:00" in warning


@pytest.mark.second_tier
def test_a_silent_input_does_not_stall_the_other_after_a_restart(scene: Scene) -> None:
    shop = Shop(scene.name)
    scene.create(*shop.topics)
    with scene.client.producer(transactional_id=f"{scene.name}-pay") as producer, producer.transaction():
        producer.send(shop.payments, 1.0, "a", timestamp_ms=0)
    for minute in (1, 3):
        process = scene.start(shop.processor)
        scene.send(shop.orders, "a", Order(minute), timestamp_ms=minute * streams.MINUTE)
        scene.send(shop.orders, "b", Order(0), timestamp_ms=(minute + 1) * streams.MINUTE + 5000)
        until(lambda minute=minute: minute in scene.values(shop.sales), WAIT_S)
        process.stop()


@pytest.mark.second_tier
def test_a_replay_through_a_new_key_makes_no_record_late(scene: Scene) -> None:
    source, by_key, totals = (Topic(f"{scene.name}-{name}", key=str, value=int) for name in ("in", "by-key", "totals"))
    scene.create(source, by_key, totals, partitions=3)  # one upstream task gets records only in the second run
    upstream, downstream = streams.Processor(f"{scene.name}-up"), streams.Processor(scene.name)
    upstream.feeds(by_key)
    upstream.on(source)(lambda record, task: task.send(by_key, 1, "all"))
    downstream.window("w", by_key, streams.Tumbling(10, grace=0), start=0, to=totals)(
        lambda total, amount: total + amount
    )
    for partitions, times, closed in (((0, 1), range(31), [20] * 3), ((0, 1, 2), range(31, 51), [20] * 3 + [29, 30])):
        with scene.client.producer() as producer:
            for at_ms in times:
                for partition in partitions:
                    producer.send(source, 1, partition=partition, timestamp_ms=at_ms)
        scene.run(upstream)
        assert scene.run(downstream).late == 0
        assert scene.values(totals, len(closed)) == closed


# Stops


@pytest.mark.second_tier
def test_a_failed_record_is_never_passed(scene: Scene) -> None:
    counter = scene.counter()
    for value in ("", "bad", ""):
        scene.send(counter.source, "a", value)
    for _ in range(2):
        with pytest.raises(streams.ProcessingError, match=r"-in\[0\] offset 1: ValueError"):
            scene.run(counter.processor)
    assert scene.values(counter.sink, 1) == [1]
    until(lambda: scene.admin.group_offsets(scene.name) == {TopicPartition(counter.source.name, 0): 1}, WAIT_S)


@pytest.mark.second_tier
def test_a_signal_ends_a_run_well_and_a_bad_record_fails_the_instance_of_a_job(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    # Without a handler, this process would die of the signal.
    of_pytest = signal.signal(signal.SIGTERM, lambda *_: None)
    request.addfinalizer(lambda: signal.signal(signal.SIGTERM, of_pytest))
    counter, before = scene.counter(), signal.getsignal(signal.SIGTERM)
    counter.processor.on(counter.source)(lambda record, task: os.kill(os.getpid(), signal.SIGTERM))
    monkeypatch.setenv(instance.INSTANCE, "job.host.0")
    monkeypatch.setenv(instance.STATE_DIR, str(scene.folder))
    monkeypatch.setenv(instance.BOOTSTRAP, scene.bootstrap)
    scene.send(counter.source, "a")
    with pytest.raises(SystemExit, match="143"):
        streams.run(counter.processor)
    assert signal.getsignal(signal.SIGTERM) == before
    # A commit is answered before its markers are written.
    until(lambda: sum(scene.admin.group_offsets(scene.name).values()) == 1, WAIT_S)
    scene.send(counter.source, "a", "bad")
    with pytest.raises(SystemExit, match=str(instance.EXIT_FAILED)):
        streams.run(counter.processor)
    assert [member.instance_id for member in scene.admin.group(scene.name).members] == ["job.host.0"]
    assert list(scene.folder.glob("*/job.host.0/task-0.sqlite"))


@pytest.mark.second_tier
def test_missing_unequal_and_grown_inputs_are_refused(scene: Scene) -> None:
    shop = Shop(scene.name)
    with pytest.raises(streams.StreamsError, match="there is no topic"):
        scene.run(shop.processor)
    scene.create(shop.orders, shop.users, partitions=2)
    scene.create(shop.payments)
    with pytest.raises(streams.StreamsError, match=r"orders has 2, \S+-payments has 1"):
        scene.run(shop.processor)
    counter = scene.counter()
    process = scene.start(counter.processor)
    scene.shares(1)
    scene.admin.grow_topic(counter.source.name, 2)
    for end in (lambda: process.ended.result(WAIT_S), lambda: scene.run(counter.processor)):
        with pytest.raises(streams.StreamsError, match=r"has 2 partitions, but the state of .* has 1"):
            end()


@pytest.mark.second_tier
@pytest.mark.parametrize("loss", ["retention", "made again"])
def test_lost_input_stops_with_a_command_that_lets_the_processor_go_on(scene: Scene, loss: str) -> None:
    counter = scene.counter()
    scene.send(counter.source, "a")
    scene.run(counter.processor)
    if loss == "retention":
        scene.send(counter.source, "aa")
        scene.admin.delete_records(counter.source.name, 0, 3)
    else:
        scene.make_again(counter.source.name)
    scene.send(counter.source, "aa")
    with pytest.raises(streams.StreamsError, match=r"cannot go on in \S+-in\[0\]") as raised:
        scene.run(counter.processor)
    command = raised.value.hint.partition(": logeion ")[2].split()
    subprocess.run([sys.executable, "-m", "logeion", *command, "-b", scene.bootstrap], check=True, timeout=WAIT_S)
    scene.run(counter.processor)
    assert scene.values(counter.sink, 3) == [1, 2, 3]


@pytest.mark.second_tier
@pytest.mark.parametrize(
    ("output", "said"), [({"value": b"x" * 2000}, "cannot commit"), ({"partition": 5}, "no partition 5")]
)
def test_an_output_that_no_broker_takes_stops_the_processor(scene: Scene, output: dict[str, Any], said: str) -> None:
    counter = scene.counter()
    small = Topic(f"{scene.name}-small")
    scene.admin.create_topic(small.name, partitions=1, configs={"max.message.bytes": "1000"})
    counter.processor.on(counter.source)(lambda record, task: task.send(small, **output))
    scene.send(counter.source, "a")
    with pytest.raises(streams.StreamsError, match=said):
        scene.run(counter.processor)
    assert scene.values(counter.sink) == []


@pytest.mark.second_tier
def test_a_changelog_that_is_not_compacted_is_refused(scene: Scene) -> None:
    counter = scene.counter()
    scene.create(counter.counts.topic)
    with pytest.raises(streams.StreamsError, match="retention would delete state"):
        scene.run(counter.processor)


@pytest.mark.second_tier
def test_a_view_refuses_to_give_a_wrong_answer(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    counter = scene.counter(partitions=2, check_keys=False)
    with pytest.raises(streams.StreamsError, match="start the table's processor"):
        streams.view(scene.client, counter.counts)
    scene.send(counter.source, "ab", partition=0)
    scene.send(counter.source, "b", partition=1)
    scene.run(counter.processor)
    with streams.view(scene.client, counter.counts) as view:
        assert (view["a"], "c" in view) == (1, False)
        with monkeypatch.context() as patch, pytest.raises(logeion.ClosedError):
            patch.setattr(view, "_background", types.SimpleNamespace(is_in_forked_child=True))  # as in a forked child
            view.get("a")
        for read in (lambda: view["b"], lambda: list(view.values())):
            with pytest.raises(streams.StreamsError, match="several tasks"):
                read()


@pytest.mark.second_tier
def test_two_processes_cannot_have_one_instance_id_in_one_folder(scene: Scene) -> None:
    counter = scene.counter()
    scene.start(counter.processor, instance_id="one")
    scene.shares(1)
    with pytest.raises(streams.StoreError, match="another process uses"):
        scene.start(counter.processor, instance_id="one").ended.result(WAIT_S)


@pytest.mark.second_tier
def test_a_program_with_a_window_runs_until_sigterm(scene: Scene) -> None:
    orders, sales = (Topic(f"{scene.name}-{name}", key=str, value=float) for name in ("orders", "sales"))
    for topic in (orders, sales):
        scene.create(topic)
    scene.send(orders, ["ada", "ada"], 1.5, timestamp_ms=0)
    scene.send(orders, ["bob"], 1.0, timestamp_ms=2 * streams.MINUTE)
    program = f"""
from logeion import Topic, streams

orders, sales = (Topic(name, key=str, value=float) for name in {(orders.name, sales.name)})
shop = streams.Processor("{scene.name}-shop", idle=10)

@shop.window("sales", orders, streams.Tumbling(streams.MINUTE, grace=5 * streams.SECOND), start=0.0, to=sales)
def add(total: float, amount: float) -> float:
    return total + amount

streams.run(shop, {scene.bootstrap!r})
"""
    with subprocess.Popen([sys.executable, "-c", program], cwd=scene.folder) as process:
        try:
            assert [(record.key, record.value) for record in scene.read(sales, 1)] == [("ada", 3.0)]
        finally:
            process.terminate()
    assert process.returncode == -signal.SIGTERM


# The manual


@pytest.mark.second_tier
def test_the_examples_of_the_page_run(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(scene.folder)
    names: dict[str, Any] = {"bootstrap": scene.bootstrap}
    for page in ("streams.md", "streams-state.md"):
        for example in re.findall(r"^```python\n(.*?)^```", (ROOT / "docs/use" / page).read_text(), re.M | re.S):
            exec(compile(example, page, "exec", dont_inherit=True), names)
    assert names["counts"].records == 1


@pytest.mark.parametrize("refusal", [PolicyViolationError, InvalidConfigError])
def test_a_processor_starts_where_the_settings_of_segments_are_refused(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, refusal: type[Exception]
) -> None:
    counter, unchecked = scene.counter(), Admin.create_topic

    async def create_topic(self: Admin, name: str, **options: Any) -> Any:
        if "segment.ms" in options["configs"]:
            raise refusal("segment.ms cannot be set")
        return await unchecked(self, name, **options)

    scene.send(counter.source, KEYS)
    monkeypatch.setattr(Admin, "create_topic", create_topic)
    scene.run(counter.processor)
    counted(scene, counter, 1)
    for name in counter.processor.changelogs:
        own = {row.name: row.value for row in scene.admin.topic_configs(name) if row.source == "topic"}
        assert own == {"cleanup.policy": "compact"}
