"""The two clusters of a mirror as their users see them. librdkafka reads the records, so none of our code judges."""

from __future__ import annotations

import contextlib
import re
import subprocess
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NamedTuple

import confluent_kafka

from logeion import TopicPartition
from logeion.wire import apis
from logeion.wire.batch import read_header
from tests.harness.cluster import view_at
from tests.harness.command import ANSWER_S, run_logeion
from tests.harness.polling import until
from tests.harness.wire_client import LATEST, LIST_OFFSETS, WireClient, ask

WITHIN_S = 90.0
COMMITTED, UNCOMMITTED = ISOLATIONS = ("read_committed", "read_uncommitted")
EARLIEST = -2
# A client of librdkafka that finds a restarted broker soon, and does not log each lost connection.
PROMPT = {"reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200, "log_level": 2}

Offsets = dict[TopicPartition, int]


class Seen(NamedTuple):
    """A record. ``timestamp`` has the type and the milliseconds."""

    key: bytes | None
    value: bytes | None
    timestamp: tuple[int, int]
    headers: list[tuple[str, bytes | None]] | None

    def __str__(self) -> str:
        return f"{self._replace(value=self.value and self.value[:40])!r}, {len(self.value or b'')} bytes"


# The records of one partition, by offset.
Records = dict[int, Seen]


def mirror(target: str, *arguments: str) -> str:
    """The output of ``logeion mirror ARGUMENTS``, which must succeed."""
    done = run_logeion("mirror", *arguments, "-b", target, timeout=WITHIN_S)
    assert done.returncode == 0, f"mirror {' '.join(arguments)}: exit {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout + done.stderr


# Offsets


def _leaders(bootstrap: str, topics: Collection[str]) -> dict[TopicPartition, str]:
    """The address of each partition's leader, or "". Raises OSError if no broker answers."""
    for address in bootstrap.split(","):
        with contextlib.suppress(OSError):
            view = view_at(address, ANSWER_S)
            found = sorted(partition for partition in view.partitions.values() if partition.topic in topics)
            return {TopicPartition(each.topic, each.number): view.brokers.get(each.leader, "") for each in found}
    raise ConnectionError(f"no broker answers at {bootstrap}")


def offsets_now(bootstrap: str, topics: Collection[str], at: int = LATEST, isolation: str = UNCOMMITTED) -> Offsets:
    """The partitions' ends or starts, by one attempt. -1 stands for a leader that does not tell."""
    try:
        leaders = _leaders(bootstrap, topics)
    except OSError:
        return {}
    found = dict.fromkeys(leaders, -1)
    for address in set(leaders.values()) - {""}:
        asked: dict[str, list[apis.ListOffsetsPartition]] = {}
        for where in (where for where in leaders if leaders[where] == address):
            asked.setdefault(where.topic, []).append(apis.ListOffsetsPartition(where.partition, timestamp=at))
        named = [apis.ListOffsetsTopic(*topic) for topic in asked.items()]
        request = apis.ListOffsetsRequest(replica_id=-1, isolation_level=int(isolation == COMMITTED), topics=named)
        with contextlib.suppress(OSError):
            for topic in ask(address, LIST_OFFSETS, 8 if at < EARLIEST else 7, request).topics:
                found |= {TopicPartition(topic.name, each.partition_index): each.offset for each in topic.partitions}
    return found


def offsets(bootstrap: str, topics: Collection[str], at: int = LATEST, isolation: str = UNCOMMITTED) -> Offsets:
    """The same, once all topics are there and all leaders tell."""
    found: Offsets = {}

    def all_tell() -> bool:
        found.update(offsets_now(bootstrap, topics, at, isolation))
        return {where.topic for where in found} == set(topics) and min(found.values()) >= 0

    until(all_tell, WITHIN_S, lambda: f"the offsets of {list(topics)} at {bootstrap}: {brief(found)}", pause_s=0.05)
    return found


def brief(found: Offsets) -> str:
    """``orders 4/7, users 2``: each topic with the offsets of its partitions."""
    topics: dict[str, list[str]] = {}
    for where, offset in sorted(found.items()):
        topics.setdefault(where.topic, []).append(str(offset))
    return ", ".join(f"{topic} {'/'.join(numbers)}" for topic, numbers in topics.items())


def await_copy(source: str, target: str, topics: Collection[str]) -> None:
    """Returns when the target has all that the source has now."""
    wanted = offsets(source, topics)

    def behind() -> list[str]:
        ends = offsets_now(target, topics)
        return [f"{where} has {ends.get(where)} of {end}" for where, end in wanted.items() if ends.get(where, -1) < end]

    until(lambda: not behind(), WITHIN_S, lambda: f"the copy: {behind()}", pause_s=0.05)


# Records


def read(bootstrap: str, topic: str, isolation: str = COMMITTED) -> dict[int, Records]:
    """The records of each partition, from its start to its end."""
    starts = offsets(bootstrap, [topic], EARLIEST)
    found: dict[int, Records] = {where.partition: {} for where in starts}
    unfinished = set(found)
    settings = {"bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": False, "check.crcs": True}
    settings |= {"isolation.level": isolation, "enable.partition.eof": True, "auto.offset.reset": "error"}
    consumer = confluent_kafka.Consumer(settings | PROMPT | {"fetch.wait.max.ms": 10, "fetch.queue.backoff.ms": 10})

    def finished() -> bool:
        for message in consumer.consume(100_000, 0.02):
            place = f"{topic}-{message.partition()} at {bootstrap}, {isolation}, offset {message.offset()}"
            if error := message.error():
                assert error.code() == confluent_kafka.KafkaError._PARTITION_EOF, f"{place}: {error}"
                unfinished.discard(message.partition())
                continue
            records = found[message.partition()]
            assert message.offset() > next(reversed(records), -1), f"{place} is out of order"
            records[message.offset()] = Seen(message.key(), message.value(), message.timestamp(), message.headers())
        return not unfinished

    def stuck() -> str:
        last = {number: max(found[number], default=None) for number in unfinished}
        return f"the end of {topic} at {bootstrap}, {isolation}; the last offsets read are {last}"

    with contextlib.closing(consumer):
        consumer.assign([confluent_kafka.TopicPartition(*where, start) for where, start in starts.items()])
        until(finished, WITHIN_S, stuck)
    return found


def newest(records: Records) -> Records:
    """Each key's newest record."""
    return {offset: records[offset] for offset in {seen.key: offset for offset, seen in records.items()}.values()}


def differences(
    source: str, target: str, topic: str, originals: dict[int, Records], isolation: str, *, compacted: bool = False
) -> Iterator[str]:
    """How the target differs from the source's records: for each partition the first place, with its batches."""
    copies = read(target, topic, isolation)
    if copies.keys() != originals.keys():
        yield f"{topic} has {len(originals)} partitions at the source, and {len(copies)} at the target"
        return
    for number in originals:
        there, here = (newest(side[number]) if compacted else side[number] for side in (originals, copies))
        if wrong := sorted(offset for offset in there.keys() | here.keys() if there.get(offset) != here.get(offset)):
            where = TopicPartition(topic, number)
            text = f"{where}, {isolation}: {len(wrong)} offsets differ, from {wrong[0]} to {wrong[-1]}"
            for name, bootstrap, records in (("source", source, there), ("target", target, here)):
                text += f"\n  the {name} has {records.get(wrong[0])}"
                text += "".join(f"\n    {batch}" for batch in batches_from(bootstrap, where, wrong[0]))
            yield text


def assert_same(source: str, target: str, topics: Collection[str]) -> None:
    """Waits for the copy of these quiet topics. Both sides must then give equal records at both isolation levels."""
    await_copy(source, target, topics)
    for topic in topics:
        for isolation in ISOLATIONS:
            found = list(differences(source, target, topic, read(source, topic, isolation), isolation))
            assert not found, "\n".join(found)


# What a failure prints


def batches_from(bootstrap: str, where: TopicPartition, offset: int, count: int = 4) -> list[str]:
    """The headers of some batches."""
    with WireClient(_leaders(bootstrap, [where.topic])[where]) as wire:
        answer = wire.fetch({(where.topic, where.partition): offset}).responses[0].partitions[0]
    found = [f"error {answer.error_code}, start {answer.log_start_offset}, end {answer.high_watermark}"]
    data = memoryview(bytes(answer.records or b""))
    while data and len(found) <= count:
        header = read_header(data)
        found.append(str(header))
        data = data[header.size :]
    return found


def tracebacks(log: Path) -> list[str]:
    """Each different traceback of a node's log, with the line before it."""
    found = re.finditer(r"^.*\n.*(Traceback \(most.*\n(?:\s.*\n)*.*)", log.read_text(errors="replace"), re.MULTILINE)
    return list({match[1]: match[0] for match in found}.values())


@contextlib.contextmanager
def explained(target: str, name: str, *logs: Path) -> Iterator[None]:
    """Adds the mirror's description, and what matters of these logs, to a failure."""
    try:
        yield
    except Exception as error:
        with contextlib.suppress(subprocess.TimeoutExpired):
            done = run_logeion("mirror", "describe", name, "-b", target)
            error.add_note(f"--- mirror describe {name}\n{done.stdout}{done.stderr}")
        for log in logs:
            lines = log.read_text(errors="replace").splitlines()
            earlier = [line for line in lines[:-25] if re.search(r"ERROR|CRITICAL|WARNING mirror/|mirror .*stop", line)]
            shown = [line[:400] for line in (*earlier[-40:], "...", *lines[-25:])]
            error.add_note("\n".join([f"--- {log}", *tracebacks(log)[:5], *shown]))
        raise
