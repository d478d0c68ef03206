"""Other people's share consumers and `kafka-share-groups`, unmodified."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator
from random import Random

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer

import logeion
from tests.client.queues import PATIENCE_S, jobs, lags, next_job, wait_until_finished
from tests.harness.peers import java, java_program
from tests.harness.polling import until
from tests.interop.conftest import need_java

pytestmark = pytest.mark.second_tier

EARLIEST = {"share.auto.offset.reset": "earliest"}
# A worker rejects "bad", releases "flaky" once and "poison" always, and accepts the others.
STORY = [b"good", b"bad", b"flaky", b"poison", b"slow"]
THREE_ATTEMPTS = EARLIEST | {"share.delivery.count.limit": "3"}
DELIVERIES = ["bad 1", "flaky 1", "flaky 2", "good 1", "poison 1", "poison 2", "poison 3", "slow 1"]


@pytest.fixture(scope="module")
def ours(bootstrap: str) -> Iterator[logeion.Client]:
    with logeion.connect(bootstrap) as client:
        yield client


@contextlib.contextmanager
def confluent(bootstrap: str, name: str, mode: str) -> Iterator[ShareConsumer]:
    settings = {"bootstrap.servers": bootstrap, "group.id": name, "share.acknowledgement.mode": mode}
    consumer = ShareConsumer(settings | {"check.crcs": True})
    try:
        consumer.subscribe([name])
        yield consumer
    finally:
        consumer.close()


def run(command: list[str]) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * PATIENCE_S)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def send_story(client: logeion.Client, codec: str) -> str:
    """The name of a queue with the story in one batch. Its keys are so large that retries come in cut batches."""
    name = jobs(client, [], THREE_ATTEMPTS)
    with client.producer(linger_ms=10_000, compression_type=codec) as producer:
        for value in STORY:
            producer.send(name, value, Random(value).randbytes(10_000).hex().encode(), headers=[("own", value)])
    return name


@pytest.mark.parametrize("codec", ["none", "zstd"])
def test_confluent_kafka_accepts_releases_and_rejects(bootstrap: str, ours: logeion.Client, codec: str) -> None:
    name, seen = send_story(ours, codec), []
    with confluent(bootstrap, name, "explicit") as consumer:

        def work() -> bool:
            for message in consumer.poll(0.2):
                value, count = message.value().decode(), message.delivery_count()
                assert message.headers() == [("own", message.value())]
                seen.append(f"{value} {count}")
                outcome = AcknowledgeType.REJECT if value == "bad" else AcknowledgeType.ACCEPT
                fails = value == "poison" or (value, count) == ("flaky", 1)
                consumer.acknowledge(message, AcknowledgeType.RELEASE if fails else outcome)
            assert not any(consumer.commit_sync().values())
            return len(seen) >= len(DELIVERIES)

        until(work, PATIENCE_S, seen)
    assert sorted(seen) == DELIVERIES
    wait_until_finished(ours, name)


def test_confluent_kafka_accepts_by_polling_and_releases_by_closing(bootstrap: str, ours: logeion.Client) -> None:
    name, seen = jobs(ours, [b"%d" % number for number in range(300)], EARLIEST, partitions=3), []
    with confluent(bootstrap, name, "explicit") as consumer:
        held = {message.value() for message in until(lambda: list(consumer.poll(0.2)), PATIENCE_S)}
    with confluent(bootstrap, name, "implicit") as consumer:

        def work() -> bool:
            seen.extend((message.value(), message.delivery_count()) for message in consumer.poll(0.2))
            return len(seen) >= 300 and lags(ours, name) == {0}

        until(work, PATIENCE_S, lambda: len(seen))
    assert sorted(int(value) for value, _ in seen) == list(range(300))
    assert held <= {value for value, count in seen if count == 2}


@pytest.mark.parametrize(("mode", "codec"), [("batch_optimized", "lz4"), ("record_limit", "none")])
def test_java_accepts_releases_rejects_and_renews(bootstrap: str, ours: logeion.Client, mode: str, codec: str) -> None:
    need_java()
    name = send_story(ours, codec)
    printed = run(java_program("ShareWorker", bootstrap, name, str(len(DELIVERIES)), mode))
    assert sorted(printed.splitlines()) == DELIVERIES
    wait_until_finished(ours, name)


@pytest.mark.release
def test_the_console_tools_read_describe_reset_and_delete_a_share_group(bootstrap: str, ours: logeion.Client) -> None:
    need_java()
    name = jobs(ours, [b"a", b"b", b"c"], EARLIEST)

    def tool(main: str, *arguments: str) -> str:
        return run(java(f"org.apache.kafka.tools.consumer.{main}", "--bootstrap-server", bootstrap, *arguments))

    def groups(*arguments: str) -> list[list[str]]:
        """The printed rows about the group."""
        printed = tool("group.ShareGroupCommand", *arguments)
        assert "Error" not in printed and "Exception" not in printed, printed
        return [line.split() for line in printed.splitlines() if line.startswith(name)]

    read = tool("ConsoleShareConsumer", "--topic", name, "--group", name, "--max-messages", "3")
    assert read.split() == ["a", "b", "c"]
    wait_until_finished(ours, name)
    assert groups("--list", "--state") == [[name, "Empty"]]
    assert groups("--reset-offsets", "--group", name, "--topic", name, "--to-earliest", "--execute") == [
        [name, name, "0", "0"]
    ]
    with ours.queue(name, group=name, safe=False) as queue:
        next_job(queue).accept().result(PATIENCE_S)
        until(lambda: lags(ours, name) == {2}, PATIENCE_S)
        # Apache Kafka stores a new start offset only with a later write.
        assert groups("--describe", "--group", name) in ([[name, name, "0", start, "2"]] for start in "01")
        (member,) = groups("--describe", "--group", name, "--members")
        assert member[2:] == ["/127.0.0.1", "logeion", "1", f"{name}:0"]
        (state,) = groups("--describe", "--group", name, "--state")
        assert state[-2:] == ["Stable", "1"]
    groups("--delete-offsets", "--group", name, "--topic", name)
    assert ours.admin.queue_backlog(name) == {}
    groups("--delete", "--group", name)
    assert name not in [listed.group for listed in ours.admin.queues()]
