"""Stages the incidents of docs/operate/troubleshooting.md on three nodes, with confluent-kafka's clients.

``python -m tests.manual.incidents FOLDER`` keeps them running until Ctrl-C or SIGTERM, for a reader who is not told
which they are. The names are then neutral and shuffled; ``FOLDER/answers.txt`` has the key. The full disk needs root.
"""

from __future__ import annotations

import contextlib
import faulthandler
import itertools
import json
import random
import signal
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import click
from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

import logeion
from tests.cluster.test_full_disk import small_disk
from tests.harness.cluster import PATIENT, Cluster, running_cluster

WORDS = "alder birch cedar elm fir hazel larch maple oak pine rowan spruce willow yew ash beech holly lime"
WORDS += " aspen box cherry damson elder fig juniper laurel pear plane plum poplar"
BAD_OFFSET, WANTED_ID = 7, 4711


class Names(NamedTuple):
    topic: str
    group: str


class Incident:
    """Healthy traffic, from which each subclass departs. ``cured`` stands for the change in the user's program."""

    partitions, members, replicas = 2, 2, (1, 2)

    def __init__(self, bootstrap: str, names: Names) -> None:
        self.topic, self.group = names
        self.settings = {"bootstrap.servers": bootstrap, "log_level": 0}
        self.ended, self.cured, self.recovered = threading.Event(), threading.Event(), threading.Event()
        # Set while the operator has stopped the consumers.
        self.paused = threading.Event()

    def list_jobs(self) -> list[Callable[[], None]]:
        return [self.produce, *(partial(self.supervise, number + 1) for number in range(self.members))]

    def make_producer(self, number: int = 1, **more: Any) -> Producer:
        return Producer({**self.settings, "client.id": f"{self.topic}-app-{number}", **more})

    def produce(self) -> None:
        producer = self.make_producer()
        for turn in itertools.count():
            self.send_turn(producer, turn)
            producer.poll(0)
            if self.ended.wait(1.0 if turn > BAD_OFFSET else 0.0):
                return

    def send_turn(self, producer: Producer, turn: int) -> None:
        for partition in range(self.partitions):
            producer.produce(self.topic, self.make_value(turn), f"customer-{turn}", partition=partition)

    def make_value(self, number: int) -> str:
        return json.dumps({"id": number, "amount": number % 90})

    def configure_member(self) -> dict[str, Any]:
        return {}

    def supervise(self, number: int) -> None:
        """Starts the consumer again after each crash."""
        while not self.ended.is_set():
            if not self.paused.is_set():
                with contextlib.suppress(ValueError):
                    self.consume(number)
            self.ended.wait(3.0)

    def consume(self, number: int) -> None:
        settings = {
            "group.id": self.group,
            "client.id": f"{self.group}-{number}",
            "auto.offset.reset": "earliest",
            "enable.auto.offset.store": False,
            "auto.commit.interval.ms": 2000,
        }
        with contextlib.closing(Consumer(self.settings | settings | self.configure_member())) as consumer:
            consumer.subscribe([self.topic])
            while not (self.ended.is_set() or self.paused.is_set()):
                if (record := consumer.poll(0.5)) is not None and record.error():
                    print(f"{self.group}-{number}: {record.error()}", file=sys.stderr)
                elif record is not None:
                    self.handle(number, record)
                    with contextlib.suppress(KafkaException):  # the partition is lost
                        consumer.store_offsets(record)

    def handle(self, number: int, record: Any) -> None:
        json.loads(record.value())


class SlowConsumer(Incident):
    """The consumer is six days behind, and reads a tenth of what arrives."""

    partitions = members = 1

    def send_turn(self, producer: Producer, turn: int) -> None:
        old_ms = int(time.time() - 6 * 86_400) * 1000
        for _ in range(10 if turn else 95_000):
            producer.produce(self.topic, self.make_value(turn), timestamp=0 if turn else old_ms)

    def handle(self, number: int, record: Any) -> None:
        if self.cured.wait(1.0):
            self.recovered.set()


class AbsentConsumer(Incident):
    """The consumer has run for a while, and has ended."""

    partitions = members = 1

    def supervise(self, number: int) -> None:
        with contextlib.suppress(ValueError):
            self.consume(number)
        self.cured.wait()
        self.recovered.set()

    def handle(self, number: int, record: Any) -> None:
        if record.offset() == BAD_OFFSET + 35:
            raise ValueError("ended")


class PilingQueue(Incident):
    """The queue's worker hangs in its fourth job."""

    partitions = members = 1

    def supervise(self, number: int) -> None:
        with logeion.connect(self.settings["bootstrap.servers"], client_id=f"{self.group}-{number}") as client:
            with client.queue(self.topic, group=self.group, safe=True) as queue:
                while not self.ended.is_set():
                    if job := queue.poll(0.5):
                        self.handle(number, job)

    def handle(self, number: int, record: Any) -> None:
        if record.offset >= 3:
            self.cured.wait()
            self.recovered.set()
        record.accept()


class DyingJobs(PilingQueue):
    """The queue's worker rejects every job."""

    def handle(self, number: int, record: Any) -> None:
        if self.paused.is_set():
            self.cured.wait()
        if not self.cured.is_set():
            record.reject("the partner does not answer")
            return
        record.accept()
        if json.loads(record.value)["id"] == 0:
            self.recovered.set()


class SkippedRecords(Incident):
    """A trim has deleted 10 of 500 waiting records, and the consumer has jumped over the others."""

    partitions = members = 1

    def list_jobs(self) -> list[Callable[[], None]]:
        return [self.fill_and_consume]

    def fill_and_consume(self) -> None:
        with logeion.connect(self.settings["bootstrap.servers"]) as client, client.producer() as producer:
            for number in range(500):
                producer.send(self.topic, self.make_value(number).encode())
            producer.flush()
            client.admin.commit_group_offsets(self.group, {logeion.TopicPartition(self.topic, 0): 0})
            client.admin.delete_records(self.topic, 0, 10)
        self.supervise(1)

    def configure_member(self) -> dict[str, Any]:
        return {"auto.offset.reset": "latest"}

    def handle(self, number: int, record: Any) -> None:
        if record.offset() == 10:
            self.recovered.set()


class StuckMember(Incident):
    """Member 2 hangs in its handler."""

    def __init__(self, bootstrap: str, names: Names) -> None:
        super().__init__(bootstrap, names)
        self._handled: Counter[int] = Counter()

    def configure_member(self) -> dict[str, Any]:
        return {"max.poll.interval.ms": 86_400_000}

    def handle(self, number: int, record: Any) -> None:
        # Not before the members have shared the partitions.
        self._handled[number] += number == 1 or self._handled[1] > 0
        if number == 2 and self._handled[2] > 2 and not self.cured.is_set():
            self.cured.wait()
            raise ValueError("restarted")
        if number == 2 and self.cured.is_set():
            self.recovered.set()


class PoisonRecord(Incident):
    """The consumer crashes at offset 7, whose value is no JSON."""

    partitions = members = 1

    def make_value(self, number: int) -> str:
        return "7;12,50" if number == BAD_OFFSET else super().make_value(number)

    def handle(self, number: int, record: Any) -> None:
        super().handle(number, record)
        if record.offset() == BAD_OFFSET + 1:
            self.recovered.set()


class Rebalances(Incident):
    """Member 2 overruns max.poll.interval.ms again and again."""

    def configure_member(self) -> dict[str, Any]:
        return {"max.poll.interval.ms": 6000, "session.timeout.ms": 6000, "heartbeat.interval.ms": 1000}

    def handle(self, number: int, record: Any) -> None:
        if number == 2:
            self.cured.wait(8.0)


class HotPartition(Incident):
    """Most records have the key "guest", and the member of partition 0 cannot keep up."""

    def send_turn(self, producer: Producer, turn: int) -> None:
        super().send_turn(producer, turn)
        for _ in range(30):
            producer.produce(self.topic, self.make_value(turn), "guest", partition=0)

    def handle(self, number: int, record: Any) -> None:
        self.cured.wait(0.3)


class OpenTransaction(Incident):
    """A producer leaves its transaction open in partition 0."""

    members, open_at = 1, sys.maxsize

    def list_jobs(self) -> list[Callable[[], None]]:
        return [*super().list_jobs(), self.hold_transaction]

    def hold_transaction(self) -> None:
        """Begins another one before the timeout would end the incident."""
        while not self.ended.wait(1.0):
            settings = {"transactional.id": f"{self.topic}-import", "transaction.timeout.ms": 900_000}
            producer = self.make_producer(2, **settings)
            producer.init_transactions(120)
            producer.begin_transaction()
            producer.produce(self.topic, self.make_value(0), partition=0, on_delivery=self.on_delivery)
            producer.flush(120)
            self.ended.wait(880)

    def on_delivery(self, error: object, record: Any) -> None:
        assert error is None
        self.open_at = record.offset()

    def handle(self, number: int, record: Any) -> None:
        if record.partition() == 0 and record.offset() > self.open_at:
            self.recovered.set()


class FullDisk(Incident):
    """Three days of this topic fill the disk of node 3."""

    members, replicas = 0, (3,)

    def produce(self) -> None:
        """Sends 150 MB, of which the first half is old."""
        producer = self.make_producer(**{"message.timeout.ms": 0})
        for number in range(600):
            at_ms = int(time.time() - max(300 - number, 0) * 864) * 1000
            producer.produce(
                self.topic,
                b"GET /index.html 200\n" * 12_500,
                partition=number % 2,
                timestamp=at_ms,
                on_delivery=self.on_delivery,
            )
            while producer.flush(1.0):
                if self.ended.is_set():
                    return
        self.recovered.set()

    def on_delivery(self, error: object, record: Any) -> None:
        assert error is None


class LostRecord(Incident):
    """The record with the id 4711 is in partition 1, at offset 2355."""

    members = 0

    def produce(self) -> None:
        producer = self.make_producer(**{"enable.idempotence": True})
        for number in range(20_000):
            value = json.dumps({"id": number, "note": "n" * 1000})
            producer.produce(self.topic, value, partition=number % 2)
        assert not producer.flush(200)


class JunkProducer(Incident):
    """The producer "…-app-2" sends junk."""

    members = 0

    def list_jobs(self) -> list[Callable[[], None]]:
        return [self.produce, self.send_junk]

    def send_junk(self) -> None:
        producer = self.make_producer(2)
        while not self.cured.wait(1.0):
            for _ in range(40):
                producer.produce(self.topic, b"test test test")
            producer.poll(0)


KINDS = (StuckMember, PoisonRecord, Rebalances, HotPartition, OpenTransaction, FullDisk, LostRecord, JunkProducer)
KINDS += (SlowConsumer, AbsentConsumer, PilingQueue, DyingJobs, SkippedRecords)


@contextlib.contextmanager
def stage_incidents(folder: Path, plan: Mapping[type[Incident], Names]) -> Iterator[tuple[Cluster, list[Incident]]]:
    """Raises the errors of the clients' threads at the end."""
    with contextlib.ExitStack() as stack:
        if FullDisk in plan:
            stack.enter_context(small_disk(folder / "data/node-3", "tmpfs", 128))
        cluster = stack.enter_context(running_cluster(folder, environment=PATIENT))
        incidents = [kind(cluster.bootstrap, names) for kind, names in plan.items()]
        admin = AdminClient(incidents[0].settings)
        topics = [
            NewTopic(
                incident.topic,
                incident.partitions,
                replica_assignment=[[*incident.replicas]] * incident.partitions,
                config={"retention.ms": "604800000"} if isinstance(incident, SlowConsumer) else {},
            )
            for incident in incidents
        ]
        for created in admin.create_topics(topics).values():
            created.result(120)
        jobs = [job for incident in incidents for job in incident.list_jobs()]
        threads = stack.enter_context(ThreadPoolExecutor(len(jobs)))
        for job in jobs:
            stack.callback(threads.submit(job).result)
        for incident in incidents:
            stack.callback(incident.cured.set)
            stack.callback(incident.ended.set)
        try:
            yield cluster, incidents
        except AssertionError:
            faulthandler.dump_traceback(sys.__stderr__)  # shows a client that has not staged its incident
            raise


@click.command(help=__doc__)
@click.argument("folder", type=click.Path(path_type=Path, resolve_path=True))
@click.option("--only", multiple=True, type=click.Choice([kind.__name__ for kind in KINDS]), help="Repeatable.")
def main(folder: Path, only: tuple[str, ...]) -> None:
    words = WORDS.split()
    random.shuffle(words)
    kinds = [Incident, *(kind for kind in KINDS if not only or kind.__name__ in only)]
    plan = {kind: Names(words.pop(), words.pop()) for kind in kinds}
    folder.mkdir(parents=True)
    (folder / "answers.txt").write_text("".join(f"{names}: {kind.__doc__}\n" for kind, names in plan.items()))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with stage_incidents(folder, plan) as (cluster, _), contextlib.suppress(KeyboardInterrupt):
        click.echo(f"export LOGEION_BOOTSTRAP={cluster.bootstrap}")
        click.echo(f"The console is at http://{cluster.admin(1)}. All incidents show within two minutes.")
        if LostRecord in plan:
            click.echo(f"A user asks: where is the record with the id {WANTED_ID} in topic {plan[LostRecord].topic}?")
        if JunkProducer in plan:
            click.echo(f"A user asks: why is most of topic {plan[JunkProducer].topic} unreadable?")
        threading.Event().wait()


if __name__ == "__main__":
    main()
