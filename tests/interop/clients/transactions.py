"""One story about transactions, told with each client's own calls.

A member of group ``name`` reads the ten records of ``source``. A producer with the transactional id ``name`` copies
them to the two partitions of ``target`` three times, each time with the member's offset:

1. with the prefix "aborted", in a transaction that aborts;
2. with the prefix "kept", in a transaction that commits;
3. with the prefix "zombie" and offset 99. Before the commit a second producer takes over the id.

The second producer commits "end" to both partitions. A ``read_committed`` consumer reads up to there.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import subprocess
from collections.abc import Callable
from contextlib import closing
from typing import Any

import aiokafka
import confluent_kafka
import kafka
import msgspec

from tests.harness.peers import NODE_MODULES, java_program
from tests.harness.tools import ROOT

RECORDS, ZOMBIE_OFFSET, WITHIN_S = 10, 99, 90


class Outcome(msgspec.Struct):
    """What the first producer's last commit raised, and what the consumer read from ``target``."""

    fenced: str = ""
    read: list[str] = []

    @property
    def complete(self) -> bool:
        return self.read.count("end") == 2


def with_kafka_python(bootstrap: str, source: str, target: str, name: str) -> Outcome:
    def consumer(topic: str, **more: Any) -> Any:
        more |= {"auto_offset_reset": "earliest", "enable_auto_commit": False, "isolation_level": "read_committed"}
        return closing(kafka.KafkaConsumer(topic, bootstrap_servers=bootstrap, **more))

    def producer() -> Any:
        made = kafka.KafkaProducer(bootstrap_servers=bootstrap, transactional_id=name)
        made.init_transactions()
        return closing(made)

    def copy(prefix: bytes, offset: int) -> None:
        first.begin_transaction()
        for record in records:
            first.send(target, prefix + record.value, partition=record.offset % 2)
        first.flush()
        offsets = {kafka.TopicPartition(source, 0): kafka.OffsetAndMetadata(offset, "", -1)}
        first.send_offsets_to_transaction(offsets, member.group_metadata())

    outcome = Outcome()
    with consumer(source, group_id=name) as member, producer() as first:
        records = list(itertools.islice(member, RECORDS))
        copy(b"aborted", RECORDS)
        first.abort_transaction()
        copy(b"kept", RECORDS)
        first.commit_transaction()
        copy(b"zombie", ZOMBIE_OFFSET)
        with producer() as second:
            try:
                first.commit_transaction()
            except kafka.errors.KafkaError as error:
                outcome.fenced = repr(error)
            second.begin_transaction()
            for partition in (0, 1):
                second.send(target, b"end", partition=partition)
            second.commit_transaction()
    with consumer(target) as reader:
        while not outcome.complete:
            outcome.read.append(next(reader).value.decode())
    return outcome


def with_confluent(bootstrap: str, source: str, target: str, name: str) -> Outcome:
    def consumer() -> Any:
        settings = {"group.id": name, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        return closing(confluent_kafka.Consumer({"bootstrap.servers": bootstrap} | settings))

    def producer() -> Any:
        made = confluent_kafka.Producer({"bootstrap.servers": bootstrap, "transactional.id": name})
        made.init_transactions(WITHIN_S)
        return made

    def copy(prefix: bytes, offset: int) -> None:
        first.begin_transaction()
        for record in records:
            first.produce(target, prefix + record.value(), partition=record.offset() % 2)
        first.flush(WITHIN_S)
        offsets = [confluent_kafka.TopicPartition(source, 0, offset)]
        first.send_offsets_to_transaction(offsets, member.consumer_group_metadata(), WITHIN_S)

    outcome, first = Outcome(), producer()
    with consumer() as member:
        member.subscribe([source])
        records = member.consume(RECORDS, WITHIN_S)
        copy(b"aborted", RECORDS)
        first.abort_transaction(WITHIN_S)
        copy(b"kept", RECORDS)
        first.commit_transaction(WITHIN_S)
        copy(b"zombie", ZOMBIE_OFFSET)
    second = producer()
    try:
        first.commit_transaction(WITHIN_S)
    except confluent_kafka.KafkaException as error:
        outcome.fenced = repr(error)
    second.begin_transaction()
    for partition in (0, 1):
        second.produce(target, b"end", partition=partition)
    second.commit_transaction(WITHIN_S)
    with consumer() as reader:
        reader.assign([confluent_kafka.TopicPartition(target, partition, 0) for partition in (0, 1)])
        while not outcome.complete:
            outcome.read.append(reader.poll(WITHIN_S).value().decode())
    return outcome


async def with_aiokafka(bootstrap: str, source: str, target: str, name: str) -> Outcome:
    def consumer(topic: str, **more: Any) -> Any:
        more |= {"auto_offset_reset": "earliest", "enable_auto_commit": False, "isolation_level": "read_committed"}
        return aiokafka.AIOKafkaConsumer(topic, bootstrap_servers=bootstrap, **more)

    def producer() -> Any:
        return aiokafka.AIOKafkaProducer(bootstrap_servers=bootstrap, transactional_id=name)

    async def copy(prefix: bytes, offset: int) -> None:
        await first.begin_transaction()
        for record in records:
            await first.send(target, prefix + record.value, partition=record.offset % 2)
        await first.flush()
        await first.send_offsets_to_transaction({aiokafka.TopicPartition(source, 0): offset}, name)

    outcome = Outcome()
    async with consumer(source, group_id=name) as member, producer() as first:
        records = [await member.getone() for _ in range(RECORDS)]
        await copy(b"aborted", RECORDS)
        await first.abort_transaction()
        await copy(b"kept", RECORDS)
        await first.commit_transaction()
        await copy(b"zombie", ZOMBIE_OFFSET)
        async with producer() as second:
            try:
                await first.commit_transaction()
            except aiokafka.errors.KafkaError as error:
                outcome.fenced = repr(error)
            async with second.transaction():
                for partition in (0, 1):
                    await second.send(target, b"end", partition=partition)
    async with consumer(target) as reader:
        while not outcome.complete:
            outcome.read.append((await reader.getone()).value.decode())
    return outcome


def _program(command: list[str]) -> Outcome:
    environment = os.environ | {"NODE_PATH": str(NODE_MODULES)}
    return msgspec.json.decode(subprocess.check_output(command, env=environment, timeout=WITHIN_S), type=Outcome)


STORIES: dict[str, Callable[[str, str, str, str], Outcome]] = {
    "kafka-python": with_kafka_python,
    "aiokafka": lambda *names: asyncio.run(with_aiokafka(*names)),
    "confluent-kafka": with_confluent,
    "kafkajs": lambda *names: _program(["node", str(ROOT / "tests/interop/kafkajs/transactions.js"), *names]),
    "java": lambda *names: _program(java_program("Transactions", *names)),
}
