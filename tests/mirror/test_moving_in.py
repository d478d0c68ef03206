"""Programs stop at Apache Kafka, the mirror is promoted, and they go on at Logeion."""

from __future__ import annotations

import contextlib
import shutil
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import confluent_kafka
import pytest

import logeion
from logeion import streams
from logeion.launcher import spawn_logged_process
from tests.harness import peers
from tests.harness.broker import running_broker
from tests.harness.polling import until
from tests.harness.stored_batches import batches
from tests.harness.tools import require_file
from tests.mirror.harness import WITHIN_S, assert_same, await_copy, explained, mirror, read
from tests.mirror.sources import KafkaSource
from tests.streams import programs

pytestmark = [pytest.mark.second_tier, pytest.mark.timeout(400)]

NAME, PARTITIONS, WORDS, ROUND = "moving", 2, 20, 200


class Move:
    """``address`` is where the clients are now. ``lines`` is what they were fed."""

    def __init__(self, source: str, target: str) -> None:
        self.source, self.target, self.address = source, target, source
        self.lines: list[str] = []

    def create(self, *topics: str) -> None:
        """The first topic has a deleted beginning, so a copy that numbers its records anew would show."""
        with logeion.connect(self.source) as client:
            for topic in topics:
                client.admin.create_topic(topic, partitions=PARTITIONS)
            self.feed(topics[0])
            for partition in range(PARTITIONS):
                client.admin.delete_records(topics[0], partition, -1)
        self.lines.clear()

    def feed(self, topic: str) -> None:
        with logeion.connect(self.address) as client, client.producer() as producer:
            for number in range(len(self.lines), len(self.lines) + ROUND):
                word = f"word{number % WORDS}"
                self.lines.append(f"{word} {number}")
                producer.send(topic, self.lines[-1].encode(), word.encode())

    def begin(self, pattern: str) -> None:
        mirror(self.target, "create", NAME, "--from", self.source, pattern)

    def promote(self) -> None:
        mirror(self.target, "promote", NAME, "--yes")
        self.address = self.target

    def values(self, topic: str) -> list[str]:
        return [seen.value.decode() for records in read(self.address, topic).values() for seen in records.values()]


@pytest.fixture(scope="module")
def kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with KafkaSource(tmp_path_factory.mktemp("kafka")) as source:
        yield source.bootstrap


@contextlib.contextmanager
def moving(kafka: str, folder: Path, *logs: Path) -> Iterator[Move]:
    with running_broker(folder / "target") as broker, explained(broker.bootstrap, NAME, broker.log, *logs):
        yield Move(kafka, broker.bootstrap)


def test_the_first_records_of_new_idempotent_producers_are_stored(kafka: str, tmp_path: Path) -> None:
    """Each first batch has the sequence number 0, so no new producer may get an id of the source."""

    def write_first_records(count: int) -> list[str]:
        settings = {"bootstrap.servers": move.address, "enable.idempotence": True}
        producers = {f"{move.address} {number}": confluent_kafka.Producer(settings) for number in range(count)}
        for value, producer in producers.items():
            producer.produce("firsts", value, partition=0)
        assert not any(producer.flush(WITHIN_S) for producer in producers.values())
        return list(producers)

    with moving(kafka, tmp_path) as move:
        old = write_first_records(3)
        their_ids = {batch.producer_id for batch in batches(kafka, "firsts", 0)}
        move.begin("firsts")
        move.promote()
        new = write_first_records(max(their_ids) + 1)
        assert sorted(move.values("firsts")) == sorted(old + new)
        assert not their_ids & {batch.producer_id for batch in batches(move.target, "firsts", 0)[len(old) :]}


@pytest.mark.parametrize("protocol", ["classic", pytest.param("consumer", marks=pytest.mark.release)])
def test_a_group_of_confluent_kafka_reads_each_record_once(kafka: str, tmp_path: Path, protocol: str) -> None:
    topic, taken = f"{protocol}-lines", []

    def take(total: int) -> None:
        """The member commits when it closes."""
        settings = {"bootstrap.servers": move.address, "group.id": topic, "group.protocol": protocol}
        with contextlib.closing(confluent_kafka.Consumer(settings | {"auto.offset.reset": "earliest"})) as member:
            member.subscribe([topic])

            def has_all() -> bool:
                taken.extend(record.value().decode() for record in member.consume(total - len(taken), 0.1))
                return len(taken) == total

            until(has_all, WITHIN_S, lambda: f"{total} records at {move.address}; there were {len(taken)}")

    with moving(kafka, tmp_path) as move:
        move.create(topic)
        move.feed(topic)
        take(ROUND * 3 // 4)
        move.begin(topic)
        move.feed(topic)
        assert_same(kafka, move.target, [topic])
        take(ROUND * 7 // 4)
        move.promote()
        move.feed(topic)
        take(3 * ROUND)
        assert sorted(taken) == sorted(move.lines)


@pytest.mark.release
def test_kafka_streams_counts_each_record_once(kafka: str, tmp_path: Path) -> None:
    require_file(peers.STREAMS_LIBS, "make tools")
    log, state = tmp_path / "streams.log", tmp_path / "state"
    log.touch()

    @contextlib.contextmanager
    def program() -> Iterator[None]:
        java, *rest = peers.java_program("StreamsCount", move.address, "words", str(state), "0")
        process = spawn_logged_process([java, f"-Djava.io.tmpdir={tmp_path}", *rest], log, start_new_session=True)
        try:
            yield
        finally:
            peers.stop(process)

    def counts() -> Counter[str]:
        return Counter({word: int(count) for word, count in map(str.split, move.values("words-counts"))})

    def count_more() -> None:
        move.feed("words")
        until(lambda: counts().total() >= len(move.lines), WITHIN_S, lambda: (len(move.lines), counts()), pause_s=0.3)

    with moving(kafka, tmp_path, log) as move:
        move.create("words", "words-copy", "words-counts")
        with program():
            count_more()
            move.begin("words*")
            await_copy(kafka, move.target, ["words"])
            count_more()
        move.feed("words")
        move.promote()
        # One task keeps its store, which has an offset of the changelog. The other restores from the copy.
        shutil.rmtree(state / "words/1_0")
        with program():
            count_more()
        assert sorted(move.values("words-copy")) == sorted(move.lines)
        assert counts() == Counter(line.split()[0] for line in move.lines)


def test_a_processor_counts_each_record_once(kafka: str, tmp_path: Path) -> None:
    counter = programs.Counter()

    def count_more(host: str) -> None:
        move.feed("count-in")
        streams.run(counter.processor, move.address, until="end", state_dir=tmp_path / host)

    with moving(kafka, tmp_path) as move:
        move.create("count-in", "count-out")
        count_more("old")
        move.begin("count-*")
        count_more("old")
        move.feed("count-in")
        move.promote()
        count_more("old")
        count_more("new")
        counts: dict[bytes | None, list[int]] = {}
        for records in read(move.target, "count-out").values():
            for seen in records.values():
                counts.setdefault(seen.key, []).append(int(seen.value))
        assert list(counts.values()) == [list(range(1, len(move.lines) // WORDS + 1))] * WORDS
