"""One client at its defaults, until it is killed: `python -m tests.interop.clients.busy CLIENT BOOTSTRAP TOPIC`.

A producer sends numbers to three partitions. The groups TOPIC-0 to TOPIC-3 read them, and each works for 0.15 to 0.3 s
after a poll. Busy.java, busy.js and busy_go do the same. All print these lines:

    acked PARTITION VALUE
    read GROUP PARTITION VALUE
    error TEXT
"""

from __future__ import annotations

import asyncio
import itertools
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator

import aiokafka
import confluent_kafka
import kafka

import logeion
import logeion.aio

PARTITIONS, GROUPS = 3, 4
SEND_PAUSE_S = 0.02


def say(*words: object) -> None:
    os.write(1, " ".join(word.decode() if isinstance(word, bytes) else str(word) for word in words).encode() + b"\n")


def records() -> Iterator[tuple[int, bytes]]:
    """Partitions and values."""
    return ((number % PARTITIONS, b"%d" % number) for number in itertools.count())


def work_s(group: int) -> float:
    return 0.15 + 0.05 * group


def logeion_produce(bootstrap: str, topic: str) -> None:
    with logeion.connect(bootstrap) as client, client.producer() as producer:
        for partition, value in records():
            producer.send(topic, value, partition=partition).result()
            say("acked", partition, value)
            time.sleep(SEND_PAUSE_S)


def logeion_consume(bootstrap: str, topic: str, group: int) -> None:
    with logeion.connect(bootstrap) as client, client.consume(topic, group=f"{topic}-{group}") as consumer:
        for batch in consumer.batches():
            for record in batch:
                say("read", group, record.partition, record.value)
            time.sleep(work_s(group))


async def logeion_aio_produce(bootstrap: str, topic: str) -> None:
    async with logeion.aio.connect(bootstrap) as client, client.producer() as producer:
        for partition, value in records():
            await producer.send(topic, value, partition=partition)
            say("acked", partition, value)
            await asyncio.sleep(SEND_PAUSE_S)


async def logeion_aio_consume(bootstrap: str, topic: str, group: int) -> None:
    async with logeion.aio.connect(bootstrap) as client, client.consume(topic, group=f"{topic}-{group}") as consumer:
        async for batch in consumer.batches():
            for record in batch:
                say("read", group, record.partition, record.value)
            await asyncio.sleep(work_s(group))


def kafka_python_produce(bootstrap: str, topic: str) -> None:
    producer = kafka.KafkaProducer(bootstrap_servers=bootstrap.split(","))
    for partition, value in records():
        producer.send(topic, value, partition=partition).get()
        say("acked", partition, value)
        time.sleep(SEND_PAUSE_S)


def kafka_python_consume(bootstrap: str, topic: str, group: int) -> None:
    consumer = kafka.KafkaConsumer(topic, bootstrap_servers=bootstrap.split(","), group_id=f"{topic}-{group}")
    while True:
        for record in itertools.chain(*consumer.poll(500).values()):
            say("read", group, record.partition, record.value)
        time.sleep(work_s(group))


async def aiokafka_produce(bootstrap: str, topic: str) -> None:
    async with aiokafka.AIOKafkaProducer(bootstrap_servers=bootstrap.split(",")) as producer:
        for partition, value in records():
            await producer.send_and_wait(topic, value, partition=partition)
            say("acked", partition, value)
            await asyncio.sleep(SEND_PAUSE_S)


async def aiokafka_consume(bootstrap: str, topic: str, group: int) -> None:
    servers = bootstrap.split(",")
    async with aiokafka.AIOKafkaConsumer(topic, bootstrap_servers=servers, group_id=f"{topic}-{group}") as consumer:
        while True:
            for record in itertools.chain(*(await consumer.getmany(timeout_ms=500)).values()):
                say("read", group, record.partition, record.value)
            await asyncio.sleep(work_s(group))


def confluent_produce(bootstrap: str, topic: str) -> None:
    def on_delivery(error: object, message: confluent_kafka.Message) -> None:
        say(*(("error", error) if error else ("acked", message.partition(), message.value())))

    producer = confluent_kafka.Producer({"bootstrap.servers": bootstrap})
    for partition, value in records():
        producer.produce(topic, value, partition=partition, on_delivery=on_delivery)
        producer.poll(0)
        time.sleep(SEND_PAUSE_S)


def confluent_consume(bootstrap: str, topic: str, group: int) -> None:
    consumer = confluent_kafka.Consumer({"bootstrap.servers": bootstrap, "group.id": f"{topic}-{group}"})
    consumer.subscribe([topic])
    while True:
        for message in consumer.consume(500, 0.1):
            if message.error():
                raise confluent_kafka.KafkaException(message.error())
            say("read", group, message.partition(), message.value())
        time.sleep(work_s(group))


def kcat_produce(bootstrap: str, topic: str) -> None:
    """kcat reports a delivery without its value. So the n-th report of a partition counts for its n-th record."""

    def report(partition: int) -> None:
        values = itertools.count(partition, PARTITIONS)
        for line in programs[partition].stderr or ():
            sys.stderr.write(line.decode())
            if b"Message delivered" in line:
                say("acked", partition, next(values))
            elif b"Delivery failed" in line:
                say("error", line.strip())
        raise RuntimeError(f"kcat -P has ended with {programs[partition].wait()}")

    command = ["kcat", "-P", "-vv", "-b", bootstrap, "-t", topic, "-p"]
    programs = [
        subprocess.Popen([*command, str(partition)], stdin=subprocess.PIPE, stderr=subprocess.PIPE)
        for partition in range(PARTITIONS)
    ]
    for partition in range(PARTITIONS):
        start_thread(report, partition)
    for partition, value in records():
        # kcat reads its input in blocks of 1 KiB.
        os.write(programs[partition].stdin.fileno(), value.ljust(1023) + b"\n")
        time.sleep(SEND_PAUSE_S)


def kcat_consume(bootstrap: str, topic: str, group: int) -> None:
    """kcat polls by itself, so it does no work in between."""
    command = ["kcat", "-u", "-q", "-b", bootstrap, "-f", r"%p %s\n", "-G", f"{topic}-{group}", topic]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as program:
        for line in program.stdout or ():
            say("read", group, line.strip())
    raise RuntimeError(f"kcat -G has ended with {program.returncode}")


CLIENTS: dict[str, tuple[Callable[..., object], Callable[..., object]]] = {
    "logeion": (logeion_produce, logeion_consume),
    "logeion.aio": (logeion_aio_produce, logeion_aio_consume),
    "kafka-python": (kafka_python_produce, kafka_python_consume),
    "aiokafka": (aiokafka_produce, aiokafka_consume),
    "confluent-kafka": (confluent_produce, confluent_consume),
    "kcat": (kcat_produce, kcat_consume),
}


def start_thread(loop: Callable[..., object], *arguments: object) -> None:
    def run() -> None:
        try:
            if asyncio.iscoroutine(result := loop(*arguments)):
                asyncio.run(result)
        except Exception as error:
            say("error", repr(error))
            raise

    threading.Thread(target=run).start()


if __name__ == "__main__":
    produce, consume = CLIENTS[sys.argv[1]]
    start_thread(produce, *sys.argv[2:])
    for number in range(GROUPS):
        start_thread(consume, *sys.argv[2:], number)
    # Libraries refuse new work once the main thread has ended.
    threading.Event().wait()
