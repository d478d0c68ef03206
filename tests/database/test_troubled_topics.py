"""The relay beside topics that change, refuse events, or are unavailable."""

from __future__ import annotations

import time

import pytest

import logeion
from logeion.client.database import publisher, relay
from logeion.database import run_relay
from tests.database.conftest import on_all
from tests.database.test_outbox import committed, published, save
from tests.harness.polling import until

EVENTS = [f"{number}:x" for number in range(20)]


def left(db, topic):
    return db.ask("SELECT COUNT(*) FROM logeion_outbox WHERE topic = ?", topic)[0][0]


def test_keys_go_where_a_new_producer_puts_them_after_a_topic_has_grown_or_shrunk(
    db, background, topic, logeion_broker, logeion_client
):
    def places():
        save(db, topic, *EVENTS)
        until(lambda: not left(db, topic), 60)
        with client.producer() as producer:
            for number in range(20):
                producer.send(topic, b"direct", b"%d" % number)
        return {(its.key, its.partition) for its in logeion_broker.records(topic) if its.key != b"first"}

    save(db, topic, "first:x")
    background(run_relay, db)
    until(lambda: not left(db, topic), 60)
    with logeion.connect(logeion_broker.bootstrap) as client:
        client.admin.grow_topic(topic, 3)
        assert len(places()) == 20
        client.admin.delete_topic(topic)
        client.admin.create_topic(topic, partitions=2)
        assert len(places()) == 20


@pytest.mark.second_tier
def test_a_topic_that_shrinks_during_a_batch_fails_only_that_batch(
    db, background, logeion_client, logeion_topic, monkeypatch
):
    topic, original = logeion_topic(partitions=3), publisher.Publisher._send_event

    def shrink_first(*arguments):
        monkeypatch.setattr(publisher.Publisher, "_send_event", original)
        logeion_client.admin.delete_topic(topic)
        logeion_client.admin.create_topic(topic, partitions=1)
        original(*arguments)

    save(db, topic, *EVENTS)
    background(run_relay, db)
    until(lambda: not left(db, topic), 60)
    monkeypatch.setattr(publisher.Publisher, "_send_event", shrink_first)
    save(db, topic, *EVENTS)
    until(lambda: not left(db, topic), 60)
    assert committed(logeion_client, topic) == EVENTS


def test_the_first_event_creates_its_topic(db, topic, logeion_broker, logeion_client):
    save(db, new := f"{topic}-new", "a:1")
    run_relay(logeion_client, db, until="end")
    assert published(logeion_broker, new) == ["a:1"]
    logeion_client.admin.delete_topic(new)


def test_refused_events_are_not_all_tried_before_another_topic(db, background, topic, logeion_topic, monkeypatch):
    small, original, tried = (
        logeion_topic(configs={"max.message.bytes": "100"}),
        publisher.Publisher._publish_and_delete_events,
        [],
    )

    def publish(self, batch, *arguments):
        tried.append({event.topic for event in batch})
        return original(self, batch, *arguments)

    monkeypatch.setattr(publisher.Publisher, "_publish_and_delete_events", publish)
    save(db, small, *(f"{number}:x" for number in range(200)))
    save(db, topic, "a:1")
    background(run_relay, db)
    until(lambda: not left(db, topic), 60)
    assert {topic} in tried[:3]


def test_a_topic_whose_batches_fail_without_a_refusal_stops_no_other(db, background, topic, logeion_topic, monkeypatch):
    failing, original = logeion_topic(), publisher.Publisher._send_event

    def send(self, event, content, *arguments):
        if content[0] == b"bad":
            raise logeion.errors.UnknownServerError("the broker cannot store it")
        original(self, event, content, *arguments)

    monkeypatch.setattr(publisher.Publisher, "_send_event", send)
    save(db, failing, "good:1", "bad:1")
    save(db, topic, "a:1")
    background(run_relay, db)
    until(lambda: (left(db, topic), left(db, failing)) == (0, 1), 50)


@on_all
def test_old_and_damaged_rows_hold_back_only_their_keys(db, topic, logeion_broker, logeion_client):
    save(db, topic, "damaged:1")
    db.ask("UPDATE logeion_outbox SET headers = ?", b"?")
    save(db, topic, *EVENTS, publish_within=0.001)
    saved = time.time()
    save(db, topic, "damaged:2", "7:later", "free:1")
    until(lambda: time.time() > saved + 0.01, 30)
    run_relay(logeion_client, db, until="end")
    assert published(logeion_broker, topic) == ["free:1"]
    assert db.ask("SELECT COUNT(*), COUNT(error) FROM logeion_outbox") == [(23, 21)]
    db.ask("DELETE FROM logeion_outbox WHERE error IS NOT NULL")
    run_relay(logeion_client, db, until="end")
    assert published(logeion_broker, topic) == ["free:1", "damaged:2", "7:later"]


@pytest.mark.release
def test_topics_without_a_leader_or_enough_replicas_delay_no_other(db, monkeypatch):
    with logeion.testing.cluster() as cluster, logeion.connect(cluster.bootstrap) as client:
        lone, strict = cluster.topic(replication_factor=1), cluster.topic(configs={"min.insync.replicas": "3"})
        save(db, healthy := cluster.topic(), "a:0")
        run_relay(client, db, until="end")
        cluster.kill(node := cluster.leader(lone))
        until(lambda: node not in cluster.isr(strict) | cluster.isr(healthy), 60)
        until(lambda: client.admin.topic(lone).partitions[0].leader < 0, 60)
        for topic in (lone, strict, healthy):
            save(db, topic, "a:1")
        with monkeypatch.context() as patch:
            patch.setattr(relay, "OUTAGE_S", 1)
            patch.setattr("logeion.client.database.sql.OUTAGE_S", 1)
            with pytest.raises((logeion.errors.LeaderNotAvailableError, logeion.errors.NotEnoughReplicasError)):
                run_relay(client, db, until="end")
        assert [left(db, topic) for topic in (lone, strict, healthy)] == [1, 1, 0]
        cluster.restart(node)
        run_relay(client, db, until="end")
        assert committed(client, lone) == committed(client, strict) == ["a:1"]
