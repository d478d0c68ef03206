"""Trims and commits in quick succession, on a real node."""

import time
from contextlib import closing

import pytest
from confluent_kafka import Consumer

from logeion import TopicPartition
from tests.console.users import whole, with_users
from tests.harness.polling import until
from tests.steering.conftest import Commands

pytestmark = pytest.mark.second_tier


def test_an_overtaken_consumer_has_missed_offsets_and_a_group_that_was_reset_has_not(tmp_path):
    with with_users(tmp_path, 1, {}) as users:
        users.nodes.topic(1, name="mails")
        http, mails = users.with_token(), TopicPartition("mails", 0)
        with users.root.producer() as producer:
            for _ in range(50):
                producer.send("mails", b"hello")
        for group in ("reset", "slow"):
            users.admin.commit_group_offsets(group, {mails: 5})
        settings = {"group.id": "slow", "auto.offset.reset": "earliest", "enable.auto.commit": False}
        with closing(Consumer(settings | {"bootstrap.servers": users.nodes.bootstrap})) as consumer:
            consumer.subscribe(["mails"])
            until(lambda: (record := consumer.poll(1)) and record.offset() == 9, 60, "five records")
            consumer.pause(consumer.assignment())  # drops what it has fetched beyond them
            # Until a sample has seen the member, a loss counts from the committed offset.
            sampled = 'logeion_consumergroup_standstill_seconds{consumergroup="slow"'
            until(lambda: sampled in http.get("/metrics/cluster").text, 60, "a sample with the member")
            users.admin.commit_group_offsets("reset", {mails: 50})
            users.admin.delete_records("mails", 0, 40)
            consumer.resume(consumer.assignment())
            assert until(lambda: consumer.poll(1), 60, "the next record").offset() == 40
            consumer.commit(asynchronous=False)
            path = "/api/events?match=group.deleted_unread"
            events = until(lambda: whole(http, path).json()["events"], 60, "the event")
        assert [event["fields"] for event in events] == [{"group": "slow", "topic": "mails", "offsets": 30}]


def test_a_jump_in_a_partition_without_a_commit_counts_the_records_since_the_groups_last_commit(tmp_path):
    """The watch has seen no earlier member, as after a restart."""
    with with_users(tmp_path, 1, {}) as users:
        users.nodes.topic(2, name="mails")
        http, now_ms = users.with_token(), int(time.time() * 1000)
        with users.root.producer() as producer:
            producer.send("mails", b"before its time", partition=1, timestamp_ms=now_ms - 60_000).result()
            users.admin.commit_group_offsets("g", {TopicPartition("mails", 0): 0})
            for _ in range(7):
                producer.send("mails", b"waits", partition=1, timestamp_ms=now_ms + 600_000)
        with closing(Consumer({"group.id": "g", "bootstrap.servers": users.nodes.bootstrap})) as consumer:
            consumer.subscribe(["mails"])
            (found,) = until(
                lambda: consumer.poll(0.3) or whole(http, "/api/attention").json()["rows"], 60, "a finding"
            )
        assert found["title"] == "Group g has skipped 7 records"
        run = Commands(users.nodes.bootstrap)
        run(found["next"].removeprefix("logeion ") + " --yes")
        assert users.admin.group_offsets("g")[TopicPartition("mails", 1)] == 1
        until(lambda: not whole(http, "/api/attention").json()["rows"], 60, "the finding's end")


def test_a_job_that_has_skipped_records_and_ended_keeps_its_finding_when_its_coordinator_moves(tmp_path):
    """It has no member and no lag, so the new watch has no reason to list it."""
    with with_users(tmp_path, 2, {}) as users:
        users.nodes.topic(1, name="mails")
        with users.root.producer() as producer:
            for _ in range(50):
                producer.send("mails", b"hello")
        users.admin.commit_group_offsets("job", {TopicPartition("mails", 0): 5})
        users.admin.delete_records("mails", 0, 10)
        http, expected = users.with_token(), {"Group job has skipped 40 records", "Group job has missed 5 offsets"}

        def list_titles():
            return {row["title"] for row in whole(http, "/api/attention").json()["rows"]}

        with closing(Consumer({"group.id": "job", "bootstrap.servers": users.nodes.bootstrap})) as consumer:
            consumer.subscribe(["mails"])
            until(lambda: not consumer.poll(0.3) and list_titles() == expected, 60, list_titles)
        users.admin.commit_group_offsets("job", {TopicPartition("mails", 0): 50})

        def list_leaders():
            return [row.leader for row in users.admin.topic("__consumer_offsets").partitions]

        (leader,) = set(list_leaders())
        Commands(users.nodes.bootstrap)(f"cluster reassign __consumer_offsets --to {3 - leader} --wait")
        until(lambda: leader not in list_leaders(), 60, "the move")
        moved_ms = time.time() * 1000
        until(lambda: whole(http, "/api/attention").json()["at_ms"] > moved_ms, 60, "a newer answer")
        until(lambda: list_titles() == expected, 60, list_titles)
