"""The ordinary load with confluent-kafka. bench/loads/ordinary_load.py starts this program, and describes it."""

from __future__ import annotations

import argparse
import json
import random
import struct
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from confluent_kafka import Consumer, Producer

from bench.loads.load import quantile

MEMBERS = 4
READY_WITHIN_S, ACKED_WITHIN_S, READ_WITHIN_S = 60.0, 20.0, 5.0
DUE = struct.Struct(">d")


class Services:
    """All producers, which one thread serves, and all consumers, which have a thread each."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        # Without the warnings about retries at the start.
        self.settings = {"bootstrap.servers": options.bootstrap, "log_level": 3}
        if options.authority:
            self.settings |= {"security.protocol": "SSL", "ssl.ca.location": options.authority}
        self.name = f"ordinary-{time.time_ns()}"
        self.ended = threading.Event()
        self.shares = [0] * (options.groups * MEMBERS)
        # The groups and partitions through which no probe has come yet.
        self.unprobed = {(group, number) for group in range(options.groups) for number in range(options.partitions)}
        self.latencies: list[float] = []
        self.errors: list[str] = []
        self.failed = 0
        sending = {"enable.idempotence": True, "linger.ms": options.linger, "on_delivery": self.refused}
        sending["delivery.report.only.error"] = bool(options.rate)
        ids = [{"transactional.id": f"{self.name}-{number}"} for number in range(options.producers)]
        self.producers = [Producer(self.settings | sending | (own if options.transactions else {})) for own in ids]

    def refused(self, error: Any, _: Any) -> None:
        if error:
            self.failed += 1
            self.errors.append(str(error))

    def consume(self, member: int) -> None:
        def assigned(_: Consumer, partitions: list[Any]) -> None:
            self.shares[member] = len(partitions)

        group = member % self.options.groups
        joining = {"group.id": f"{self.name}-{group}", "heartbeat.interval.ms": 1000}
        consumer = Consumer(self.settings | joining | {"partition.assignment.strategy": "range"})
        consumer.subscribe([self.options.topic], on_assign=assigned)
        while not self.ended.is_set():
            if (message := consumer.poll(0.2)) is None:
                continue
            if message.error():
                self.errors.append(str(message.error()))
            elif value := message.value():
                self.latencies.append((time.monotonic() - DUE.unpack_from(value)[0]) * 1000)
            else:
                self.unprobed.discard((group, message.partition()))
        consumer.close()

    def get_ready(self) -> None:
        """Waits for the groups, and writes empty records to the partitions until each group has read one from each."""
        deadline = time.monotonic() + READY_WITHIN_S
        for number, producer in enumerate(self.producers):
            if self.options.transactions:
                producer.init_transactions(READY_WITHIN_S)
                self.commit_one(producer, random.Random(number))
            else:
                producer.produce(self.options.topic, b"", str(number))
        while self.unprobed or sum(producer.flush(0) for producer in self.producers):
            if time.monotonic() > deadline or self.failed:
                sys.exit(f"the groups do not read all partitions: {self.errors[:1]}")
            if set(self.shares) == {self.options.partitions // MEMBERS}:
                for partition in {partition for _, partition in self.unprobed.copy()}:
                    self.producers[0].produce(self.options.topic, b"", partition=partition)
                self.producers[0].flush(READY_WITHIN_S)
            time.sleep(0.2)

    def produce_waiting(self) -> dict[str, Any]:
        """Each producer has one record under way. A thread for each would cost more CPU time, in waits for the GIL."""
        options, chance, value = self.options, random.Random(0), bytes(self.options.size)
        # When each producer has sent its record, the oldest first.
        sent: dict[int, float] = {}

        def send(number: int) -> None:
            sent[number] = time.monotonic()
            key = str(chance.getrandbits(63))
            self.producers[number].produce(options.topic, value, key, on_delivery=partial(answered, number))

        def answered(number: int, error: Any, _: Any) -> None:
            now, began = time.monotonic(), sent.pop(number)
            if error:
                self.refused(error, None)
            else:
                self.latencies.append((now - began) * 1000)
            if now < end:
                send(number)

        begin = time.monotonic()
        end = begin + options.seconds
        for number in range(options.producers):
            send(number)
        while sent and time.monotonic() < end + ACKED_WITHIN_S:
            # No call waits for several producers. The oldest record is likely to be answered next.
            if not sum([producer.poll(0) for producer in self.producers]):
                self.producers[next(iter(sent))].poll(0.001)
        seconds, failed = time.monotonic() - begin, self.failed + len(sent)
        return self.figures(seconds=seconds, acked=len(self.latencies), failed=failed, unread=0)

    def commit_one(self, producer: Producer, chance: random.Random) -> None:
        """One transaction of three records."""
        producer.begin_transaction()
        for _ in range(3):
            producer.produce(self.options.topic, bytes(self.options.size), str(chance.getrandbits(63)))
        producer.commit_transaction(ACKED_WITHIN_S)

    def produce_transactions(self) -> dict[str, Any]:
        def commit_all(number: int) -> None:
            chance = random.Random(number)
            while (began := time.monotonic()) < begin + self.options.seconds:
                self.commit_one(self.producers[number], chance)
                self.latencies.append((time.monotonic() - began) * 1000)

        begin = time.monotonic()
        with ThreadPoolExecutor(len(self.producers)) as threads:
            list(threads.map(commit_all, range(len(self.producers))))
        return self.figures(seconds=time.monotonic() - begin, acked=len(self.latencies), failed=self.failed, unread=0)

    def produce(self) -> dict[str, Any]:
        options, chance = self.options, random.Random(0)
        moments = sorted(chance.uniform(0, options.seconds) for _ in range(int(options.rate * options.seconds)))
        padding = bytes(options.size - DUE.size)
        begin = time.monotonic()
        for moment in moments:
            if (early := begin + moment - time.monotonic()) > 0:
                time.sleep(early)
            value, key = DUE.pack(begin + moment) + padding, str(chance.getrandbits(63))
            chance.choice(self.producers).produce(options.topic, value, key)
        deadline = time.monotonic() + ACKED_WITHIN_S
        unanswered = sum(producer.flush(max(0.0, deadline - time.monotonic())) for producer in self.producers)
        seconds, failed = max(options.seconds, time.monotonic() - begin), self.failed + unanswered
        acked = len(moments) - failed
        deadline = time.monotonic() + READ_WITHIN_S
        while (unread := max(0, acked * options.groups - len(self.latencies))) and time.monotonic() < deadline:
            time.sleep(0.05)
        return self.figures(seconds=seconds, acked=acked, failed=failed, unread=unread)

    def figures(self, **result: Any) -> dict[str, Any]:
        if kept := self.latencies[len(self.latencies) // 4 :]:
            result |= {"p50 ms": quantile(kept, 0.5), "p99 ms": quantile(kept, 0.99)}
        return result | ({"error": self.errors[0]} if self.errors else {})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("bootstrap", "authority", "topic"):
        parser.add_argument(f"--{name}", required=True)
    for name in ("partitions", "producers", "groups", "rate", "size", "linger"):
        parser.add_argument(f"--{name}", type=int, required=True)
    parser.add_argument("--seconds", type=float, required=True)
    parser.add_argument("--transactions", action="store_true")
    services = Services(options := parser.parse_args())
    waiting = services.produce_transactions if options.transactions else services.produce_waiting
    with ThreadPoolExecutor(len(services.shares) or 1) as threads:
        consumers = threads.map(services.consume, range(len(services.shares)))
        try:
            services.get_ready()
            print("ready", flush=True)
            input()
            print(json.dumps(services.produce() if options.rate else waiting()), flush=True)
            sys.stdin.read()
        finally:
            services.ended.set()
            list(consumers)


if __name__ == "__main__":
    main()
