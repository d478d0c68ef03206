"""Fetch sessions (KIP-227) on the wire: the same questions get the same answers from Apache Kafka."""

from __future__ import annotations

import subprocess
import uuid
from collections.abc import Iterator
from typing import Any

import pytest

from tests.harness.peers import KAFKA_LIBS, QUICK_JVM
from tests.harness.tools import require_file, require_tool
from tests.harness.wire_client import WireClient

pytestmark = pytest.mark.second_tier

UNKNOWN_TOPIC, SESSION_NOT_FOUND, INVALID_EPOCH, TOPIC_ID_ERROR = 3, 70, 71, 106


@pytest.fixture
def client(bootstrap: str) -> Iterator[WireClient]:
    with WireClient(bootstrap) as client:
        yield client


@pytest.fixture
def topic(client: WireClient) -> str:
    name = f"sessions-{uuid.uuid4().hex[:8]}"
    client.create(name, 3)
    return name


def told(answer: Any) -> dict[int, Any]:
    """By partition, in the order of the answer."""
    return {partition.partition_index: partition for topic in answer.responses for partition in topic.partitions}


def test_after_a_full_fetch_only_news_is_told(client: WireClient, topic: str) -> None:
    client.produce(topic, 1, count=2)
    first = client.fetch({(topic, 0): 0, (topic, 1): 0, (topic, 2): 0}, session=(0, 0))
    assert list(told(first)) == [0, 1, 2] and first.session_id > 0
    number = first.session_id
    silent = client.fetch({(topic, 1): 2}, session=(number, 1))
    assert (silent.error_code, silent.session_id, silent.responses) == (0, number, [])
    client.produce(topic, 2)
    news = client.fetch({}, session=(number, 2))
    assert list(told(news)) == [2] and told(news)[2].records and told(news)[2].high_watermark == 1
    # Whoever is at the end again hears nothing, whoever does not move on is told again.
    assert list(told(client.fetch({}, session=(number, 3)))) == [2]
    assert not client.fetch({(topic, 2): 1}, session=(number, 4)).responses


def test_a_watermark_that_moves_is_told_without_records(client: WireClient, topic: str) -> None:
    number = client.fetch({(topic, 0): 0, (topic, 1): 0}, session=(0, 0)).session_id
    client.produce(topic, 0)
    # The position lies beyond it already: nothing to read, but something to know.
    answer = client.fetch({(topic, 0): 1}, session=(number, 1))
    assert list(told(answer)) == [0]
    assert (told(answer)[0].high_watermark, told(answer)[0].records) == (1, b"")


def test_forgotten_partitions_are_silent_and_a_session_without_any_is_over(client: WireClient, topic: str) -> None:
    number = client.fetch({(topic, 0): 0, (topic, 1): 0}, session=(0, 0)).session_id
    client.produce(topic, 0)
    client.produce(topic, 1)
    assert list(told(client.fetch({}, session=(number, 1), forget=[(topic, 0)]))) == [1]
    last = client.fetch({}, session=(number, 2), forget=[(topic, 1)], wait_ms=3_600_000)  # nothing to wait for
    assert (last.error_code, last.session_id, last.responses) == (0, 0, [])
    assert client.fetch({}, session=(number, 3)).error_code == SESSION_NOT_FOUND


def test_ids_and_epochs_that_do_not_fit_are_refused(client: WireClient, topic: str) -> None:
    assert client.fetch({(topic, 0): 0}, session=(123_456, 1)).error_code == SESSION_NOT_FOUND
    number = client.fetch({(topic, 0): 0}, session=(0, 0)).session_id
    for epoch in (2, 7):
        answer = client.fetch({}, session=(number, epoch))
        assert (answer.error_code, answer.session_id, answer.responses) == (INVALID_EPOCH, 0, [])
    assert client.fetch({}, session=(number, 1)).error_code == 0
    assert client.fetch({}, session=(number, 1)).error_code == INVALID_EPOCH


def test_a_session_ends_with_the_last_epoch_and_with_the_next_full_fetch(client: WireClient, topic: str) -> None:
    number = client.fetch({(topic, 0): 0}, session=(0, 0)).session_id
    closed = client.fetch({}, session=(number, -1), wait_ms=3_600_000)  # nothing to wait for
    assert (closed.error_code, closed.session_id, closed.responses) == (0, 0, [])
    assert client.fetch({}, session=(number, 1)).error_code == SESSION_NOT_FOUND
    number = client.fetch({(topic, 0): 0}, session=(0, 0)).session_id
    renewed = client.fetch({(topic, 1): 0}, session=(number, 0))
    assert renewed.session_id not in (0, number) and list(told(renewed)) == [1]
    assert client.fetch({}, session=(number, 1)).error_code == SESSION_NOT_FOUND


def test_a_session_stays_with_names_or_with_ids(client: WireClient) -> None:
    name = f"sessions-{uuid.uuid4().hex[:8]}"
    topic_id = client.create(name, 1)
    by_id = client.fetch({(topic_id, 0): 0}, version=13, session=(0, 0))
    assert by_id.responses[0].topic_id == topic_id
    assert client.fetch({}, version=12, session=(by_id.session_id, 1)).error_code == TOPIC_ID_ERROR
    by_name = client.fetch({(name, 0): 0}, version=12, session=(0, 0)).session_id
    assert client.fetch({}, version=13, session=(by_name, 1)).error_code == TOPIC_ID_ERROR


def test_a_partition_in_error_is_told_each_time(client: WireClient, topic: str) -> None:
    first = client.fetch({(topic, 0): 0, (topic, 9): 0}, session=(0, 0))
    assert {number: partition.error_code for number, partition in told(first).items()} == {0: 0, 9: UNKNOWN_TOPIC}
    for epoch in (1, 2):
        answer = client.fetch({}, session=(first.session_id, epoch))
        assert {number: partition.error_code for number, partition in told(answer).items()} == {9: UNKNOWN_TOPIC}


def test_partitions_take_turns_when_an_answer_has_no_room_for_all(client: WireClient, topic: str) -> None:
    for number in range(3):
        client.produce(topic, number, count=50)
    answer = client.fetch({(topic, 0): 0, (topic, 1): 0, (topic, 2): 0}, session=(0, 0), max_bytes=1)
    served = [number for number, partition in told(answer).items() if partition.records]
    for epoch in (1, 2):
        answer = client.fetch({}, session=(answer.session_id, epoch), max_bytes=1)
        served += [number for number, partition in told(answer).items() if partition.records]
    # Nobody moves on, and yet each has its turn; the first of a full fetch may be served twice.
    assert served[0] == 0 and len(served) == 3 and len(set(served[1:])) == 2


def test_java_s_consumer_reads_on_in_its_session(client: WireClient, topic: str, bootstrap: str) -> None:
    require_tool("java", "install JDK 25")
    require_file(KAFKA_LIBS, "make tools")
    level = "-Dorg.slf4j.simpleLogger.log.org.apache.kafka.clients.FetchSessionHandler=debug"
    words = ["java", *QUICK_JVM, "-cp", f"{KAFKA_LIBS}/*", level, "org.apache.kafka.tools.consumer.ConsoleConsumer"]
    words += ["--bootstrap-server", bootstrap, "--topic", topic, "--from-beginning", "--max-messages", "4"]
    for number in range(3):
        client.produce(topic, number)
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            first = [process.stdout.readline() for _ in range(3)]
            client.produce(topic, 1)
            rest, told = process.communicate(timeout=60)
        finally:
            process.kill()
    assert [line.strip() for line in (*first, *rest.splitlines())] == ["a value"] * 4
    assert "created a new incremental fetch session" in told and "sent an incremental fetch response" in told
    assert "sent an invalid" not in told
