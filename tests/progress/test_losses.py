"""Trims and commits in quick succession, on a real node."""

from contextlib import closing

import pytest
from confluent_kafka import Consumer

from logeion import TopicPartition
from tests.console.users import whole, with_users
from tests.harness.polling import until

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
