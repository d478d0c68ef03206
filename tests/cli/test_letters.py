"""The dead letters of groups, processors and ``on_decode_error``, and their way back. Also with Apache Kafka."""

from __future__ import annotations

import json
import os
import uuid
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

import logeion
from logeion import Topic, TopicPartition, streams
from logeion.client.letters import writer as letter_writer
from logeion.client.letters.redrive import Redriven
from logeion.client.partitioner import by_murmur2
from logeion.wire.letter_topics import LETTERS_KEPT_MS
from tests.cli.test_topic_copy import large_document
from tests.cli.test_usage import run
from tests.client.brokers import some_broker
from tests.client.queues import PATIENCE_S
from tests.harness.browser import token
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier
ON_LOGEION = "KAFKA_BOOTSTRAP" not in os.environ
KEYS = [b"ada", b"bob", b"joe", b"eve"]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with some_broker(tmp_path_factory) as found:
        yield found


@pytest.fixture(scope="module")
def bootstrap(node):
    return node[0]


@pytest.fixture(scope="module")
def client(bootstrap):
    with logeion.connect(bootstrap) as connected:
        yield connected


@pytest.fixture
def name(client):
    """Of a topic with three partitions, and of its reader."""
    name = f"orders-{uuid.uuid4().hex[:12]}"
    client.admin.create_topic(name, partitions=3)
    return name


@pytest.fixture
def command(bootstrap, capsys):
    def run_command(*words, succeeds=True):
        code, out, err = run(*words, "-b", bootstrap, capsys=capsys)
        assert (code == 0) == succeeds, err
        return out if succeeds else err

    return run_command


def send(client, topic, value, key=None, **more):
    with client.producer() as producer:
        return producer.send(topic, value, key, **more).result(PATIENCE_S)


def read(client, topic):
    with client.consume(topic, until="end", isolation_level="read_committed") as records:
        return sorted(records, key=lambda record: (record.offset, record.partition))


def reject_all(client, name, **settings):
    def reject(record):
        raise logeion.RejectError("no stock")

    with client.consume(name, group=name, until="end", **settings) as records:
        records.run(reject, concurrency=4)


def check_retention(client, topic):
    if ON_LOGEION:  # Apache Kafka keeps offsets no longer than records, so its default stays
        settings = {setting.name: setting.value for setting in client.admin.topic_configs(topic)}
        assert settings["retention.ms"] == str(LETTERS_KEPT_MS)


def test_a_groups_letters_are_listed_and_return_once_with_their_headers(client, name, command):
    places = {key: send(client, name, b"order", key, headers=[("own", key)], partition=1).partition for key in KEYS}
    send(client, name, None, b"gone", partition=2)
    reject_all(client, name)
    check_retention(client, f"dlq.{name}")
    assert command("group", "letters", name).count("no stock") == 5
    assert "sent 5 records" in command("group", "redrive", name, "--yes")
    again = [record for record in read(client, name) if ("logeion.redrive.group", name.encode()) in record.headers]
    assert sorted((record.key, record.value, record.partition, record.headers[:-1]) for record in again) == sorted(
        [(b"gone", None, 2, []), *((key, b"order", places[key], [("own", key)]) for key in KEYS)]
    )
    assert [letter.redriven for letter in client.admin.dead_letters(name)] == [True] * 5
    assert client.admin.redrive(name).sent == {}


def test_a_letter_follows_its_key_after_the_topic_has_grown(client, name):
    for key in KEYS:
        send(client, name, b"order", key)
    reject_all(client, name)
    client.admin.grow_topic(name, 7)
    until(lambda: len(client.admin.topic(name).partitions) == 7, PATIENCE_S)
    assert client.admin.redrive(name).sent == {name: 4}
    places = {record.key: record.partition for record in read(client, name) if record.headers}
    assert places == {key: by_murmur2(key, 7) for key in KEYS} != {key: by_murmur2(key, 3) for key in KEYS}


def test_a_redrive_that_another_group_would_get_needs_force(client, name, command):
    send(client, name, b"order")
    reject_all(client, name)
    client.admin.commit_group_offsets(f"{name}-audit", {TopicPartition(name, 0): 0})
    assert f"the records a second time ({name}-audit)" in command("group", "redrive", name, "-y", succeeds=False)
    assert len(read(client, name)) == 1
    answer = json.loads(command("group", "redrive", name, "-y", "--force", "-o", "json"))
    assert answer == {"group": name, "done": True, "sent": {name: 1}, "empty": 0}


@pytest.mark.parametrize("has_room", [True, False])
def test_a_record_at_its_topics_limit_becomes_a_letter_and_returns(client, name, has_room, caplog):
    limit, size = 20_000, 20_000 - 75  # 72 bytes are the batch's
    full, letters = f"{name}-full", f"dlq.{name}-full"
    for topic in [full] if has_room else [full, letters]:
        client.admin.create_topic(topic, partitions=1, configs={"max.message.bytes": limit})
    send(client, full, value := os.urandom(size))
    reject_all(client, full)
    assert [letter.value for letter in read(client, letters)] == [value if has_room else None]
    assert ("has no copy" in caplog.text) != has_room
    assert client.admin.redrive(full).sent == {full: 1}
    assert [record.value for record in read(client, full)] == [value, value]


@pytest.mark.parametrize("is_small", [False, True])
def test_a_record_that_has_fitted_by_compression_becomes_a_letter_and_returns_in_order(client, name, command, is_small):
    if is_small:  # as an administrator may create it
        client.admin.create_topic(f"dlq.{name}")
    sent = [b"first", large_document(), b"last"]
    with client.producer(compression_type="gzip", raise_on_failure=True) as producer:
        for value in sent:
            producer.send(name, value, b"ada").result(PATIENCE_S)
    reject_all(client, name)
    assert [letter.value for letter in read(client, f"dlq.{name}")] == sent
    assert "sent 3 records" in command("group", "redrive", name, "--yes")
    again = read(client, name)[3:]
    assert [record.value for record in again] == sent and all(record.headers for record in again)


def test_a_redrive_compresses_a_record_for_a_topic_with_a_small_limit(client, name):
    client.admin.create_topic(small := f"{name}-small", configs={"max.message.bytes": 2000})
    send(client, name, value := b"order " * 5000)
    reject_all(client, name)
    assert client.admin.redrive(name, to=small).sent == {small: 1}
    assert [(record.value, len(record.headers)) for record in read(client, small)] == [(value, 1)]


@pytest.mark.skipif(not ON_LOGEION, reason="the console is Logeion's")
def test_the_console_redrives_a_large_job_of_a_queue(client, name, node):
    with client.producer(compression_type="gzip", raise_on_failure=True) as producer:
        producer.send(name, document := large_document())
    with client.queue(name, group=name) as queue:
        queue.poll(PATIENCE_S).reject("no stock").result()
    until(lambda: f"dlq.{name}" in [topic.name for topic in client.admin.topics()] and read(client, f"dlq.{name}"), 30)
    answer = httpx.post(
        f"http://{node[1].admin}/api/queue/redrive",
        json={"name": name},
        headers={"logeion-token": token(node[1])},
        timeout=60,
    )
    assert answer.json()["rows"] == [{"topic": name, "jobs": 1}], answer.text
    assert [record.value for record in read(client, name)] == [document] * 2


def test_on_decode_error_passes_no_record_whose_copy_does_not_fit(client, name):
    client.admin.create_topic(dead := f"{name}-dead", configs={"max.message.bytes": 2000})
    send(client, name, value := os.urandom(5000))
    numbers = Topic(name, value=int, on_decode_error=f"dead-letter:{dead}")
    with (
        pytest.raises(logeion.errors.MessageTooLargeError),
        client.consume(numbers, group=name, until="end") as records,
    ):
        list(records)
    assert not read(client, dead) and not any(client.admin.group_offsets(name).values())
    client.admin.create_topic(roomy := f"{name}-roomy")
    with client.consume(
        Topic(name, value=int, on_decode_error=f"dead-letter:{roomy}"), group=name, until="end"
    ) as again:
        assert not list(again)
    assert [letter.value for letter in read(client, roomy)] == [value]


def test_a_topic_of_letters_that_is_deleted_under_a_service_is_created_again(client, name, monkeypatch):
    def reject(record):
        raise logeion.RejectError("no stock")

    def finish(value, count):
        send(client, name, value, partition=0)
        until(lambda: sum(client.admin.group_offsets(name).values()) == count, PATIENCE_S)

    monkeypatch.setattr(letter_writer, "KNOWN_S", 0.0)
    with (
        ThreadPoolExecutor() as pool,
        client.consume(name, group=name, auto_commit_interval_ms=100) as records,
    ):
        running = pool.submit(records.run, reject, concurrency=1)
        finish(b"first", 1)
        client.admin.delete_topic(f"dlq.{name}")
        finish(b"second", 2)
        records.stop()
        running.result(PATIENCE_S)
    assert [letter.value for letter in read(client, f"dlq.{name}")] == [b"second"]
    check_retention(client, f"dlq.{name}")


def test_a_compacted_topic_is_refused_for_letters(client, name):
    client.admin.create_topic(f"dlq.{name}", configs={"cleanup.policy": "compact"})
    send(client, name, b"teapot", b"ada")
    with pytest.raises(logeion.errors.ConfigError, match=r"cleanup\.policy=delete"):
        reject_all(client, name)


def test_groups_that_share_a_topic_of_letters_get_only_their_own(client, name, command, bootstrap, capsys):
    numbers = Topic(name, value=int, on_decode_error=f"dead-letter:{name}-dead")
    send(client, name, b"12,00", b"ada")
    for group in (name, f"{name}-other"):
        with client.consume(numbers, group=group, until="end") as records:
            assert not list(records)
    check_retention(client, f"{name}-dead")
    assert "--from TOPIC" in run("group", "letters", name, "-b", bootstrap, capsys=capsys)[2]
    assert "did you mean" in command("group", "letters", f"{name}x", succeeds=False)
    assert command("group", "letters", name, "--from", f"{name}-dead").count("cannot be decoded") == 1
    assert client.admin.redrive(name, source=f"{name}-dead").sent == {name: 1}


def test_letters_without_a_group_belong_to_the_readers_of_their_topic(client, name):
    """Logeion 0.5.0 wrote only these five headers."""
    for topic in (name, "payroll"):
        notes = {"topic": topic, "partition": 1, "offset": 3, "timestamp": 9, "error": f"{topic}[1] offset 3: bad"}
        headers = [("own", b"1"), *((f"logeion.dead-letter.{key}", str(note).encode()) for key, note in notes.items())]
        send(client, f"{name}-dead", b"12,00", b"ada", headers=headers)
    client.admin.commit_group_offsets(name, {TopicPartition(name, 1): 0})
    (letter,) = client.admin.dead_letters(name, source=f"{name}-dead")
    assert (letter.topic, letter.offset, letter.reason, letter.delivery_count) == (name, 3, "bad", None)
    assert client.admin.redrive(name, source=f"{name}-dead").sent == {name: 1}
    assert [(record.partition, record.headers[:-1]) for record in read(client, name)] == [(1, [("own", b"1")])]
    with pytest.raises(logeion.LogeionError, match="does not read"):
        client.admin.redrive(f"{name}-unknown", source=f"{name}-dead")


@pytest.mark.second_tier
def test_an_aborted_letter_is_neither_listed_nor_sent(client, bootstrap, name):
    send(client, name, b"order")
    reject_all(client, name)
    (letter,) = read(client, f"dlq.{name}")
    with client.producer(transactional_id=name) as producer:
        producer.begin_transaction()
        producer.send(f"dlq.{name}", b"aborted", headers=letter.headers).result(PATIENCE_S)
        with logeion.connect(bootstrap, default_api_timeout_ms=5000) as hasty:  # Kafka delays a first join by 3 s
            for read_letters in (hasty.admin.dead_letters, hasty.admin.redrive):
                with pytest.raises(logeion.DeadlineError, match="has an open transaction"):
                    read_letters(name)
        producer.abort_transaction()
    assert len(client.admin.dead_letters(name)) == 1
    assert client.admin.redrive(name).sent == {name: 1}


@pytest.mark.parametrize("by_produce", [False, True])
def test_a_processor_counts_its_letter_after_the_return(client, bootstrap, name, command, tmp_path, by_produce):
    payments, totals, dead = (
        Topic(name, key=str, value=int),
        Topic(f"{name}-totals", key=str, value=int),
        f"{name}-dead",
    )
    sums = streams.Processor(name, on_error=f"dead-letter:{dead}")
    paid, refused = sums.table("paid", key=str, value=int), {12}

    @sums.on(payments)
    def add(payment, task):
        if payment.value in refused:
            raise ValueError("too much")
        paid[payment.key] = paid.get(payment.key, 0) + payment.value
        task.send(totals, paid[payment.key], key=payment.key)

    for amount in (10, 12):
        send(client, payments, amount, "ada")
    assert streams.run(sums, bootstrap, until="end", state_dir=tmp_path / "state").failed == 1
    check_retention(client, dead)
    (letter,) = until(lambda: client.admin.dead_letters(name, source=dead), PATIENCE_S)
    assert (letter.exception, letter.reason, letter.offset) == ("ValueError", "too much", 1)
    refused.clear()
    if by_produce:
        (tmp_path / "letter").write_text(command("consume", dead, "-o", "json", "--from", "start", "-n", "1"))
        command("produce", name, str(tmp_path / "letter"), "--input", "json")
    else:
        command("group", "redrive", name, "--from", dead, "--yes")
    streams.run(sums, bootstrap, until="end", state_dir=tmp_path / "state")
    until(lambda: [total.value for total in read(client, totals)] == [10, 22], PATIENCE_S)


def test_the_letter_of_a_timer_is_listed_but_never_sent_to_the_changelog(client, name):
    notes = {"topic": f"{name}-timers", "partition": 0, "offset": -1, "timestamp": 9, "error": "bad", "group": name}
    headers = [(f"logeion.dead-letter.{key}", str(note).encode()) for key, note in notes.items()]
    send(client, f"dlq.{name}", b"row", b"ada", headers=headers)
    assert client.admin.redrive(name, to=name) == Redriven({}, 0)
    assert [(letter.offset, letter.redriven) for letter in client.admin.dead_letters(name)] == [(-1, False)]
