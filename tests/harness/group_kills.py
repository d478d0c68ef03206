"""Members of a group share a topic and commit after every poll, while their Coordinator is killed."""

from __future__ import annotations

import contextlib
import random
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import kafka
from kafka.admin import KafkaAdminClient, NewTopic

from tests.checker.groups import Assignment, Commit, Delivery, Verdict, judge
from tests.harness.broker import Broker, running_broker
from tests.harness.group_offsets import begin_at_zero
from tests.harness.members.driver import MemberProcess, until_owned, until_told
from tests.harness.polling import until
from tests.harness.soak import Workload, soak

# The new protocol's members beat and lapse as the broker says: as often as the others do here.
SETTINGS = "[groups]\nconsumer_heartbeat_interval_ms = 300\nconsumer_session_timeout_ms = 6000\n"
PARTITIONS = 12
MEMBERS = 4
PER_SECOND = 300.0
# A run has more records than this, however slowly the machine makes them.
RECORDS_MIN = 100


@contextlib.contextmanager
def group_broker(folder: Path) -> Iterator[Broker]:
    """A broker with these settings."""
    settings = folder / "settings.toml"
    settings.write_text(SETTINGS)
    with running_broker(folder / "broker", "--config", str(settings)) as broker:
        yield broker


class Producing:
    """Numbers, as fast as asked, spread over the partitions; what was acknowledged is remembered."""

    def __init__(self, bootstrap: str, topic: str, per_second: float) -> None:
        self.acked: dict[tuple[str, int], list[int]] = {}
        self.failed: list[str] = []
        self._topic, self._pause = topic, 1 / per_second
        self._producer = kafka.KafkaProducer(bootstrap_servers=bootstrap)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        number = 0
        while not self._stop.wait(self._pause):
            future = self._producer.send(self._topic, str(number).encode(), partition=number % PARTITIONS)
            future.add_callback(self._acked)
            future.add_errback(lambda error: self.failed.append(str(error)))
            number += 1

    def _acked(self, metadata: Any) -> None:
        self.acked.setdefault((metadata.topic, metadata.partition), []).append(metadata.offset)

    def count(self) -> int:
        """How many records were acknowledged."""
        return sum(map(len, list(self.acked.values())))

    def stop(self) -> None:
        """All that was sent is acknowledged."""
        if not self._stop.is_set():
            self._stop.set()
            self._thread.join()
            self._producer.close()


class Outcome(NamedTuple):
    """What a run showed."""

    verdicts: list[Verdict]
    kills: int
    records: int
    delivered: int
    commits: int
    refused: int
    # Distinct generations in which members committed, and assignments after the first kill: 1 and 0 if nobody was
    # expelled.
    generations: int
    rebalances: int
    longest_s: float


class Group(Workload):
    """A producer and the members. Each member is a process."""

    def __init__(self, broker: Broker, folder: Path, seed: int, protocol: str) -> None:
        self.broker, self.folder, self.protocol = broker, folder, protocol
        self.topic, self.name = f"kills-{seed}", f"killed-{seed}"
        self.chance = random.Random(seed)
        self.admin = KafkaAdminClient(bootstrap_servers=broker.bootstrap)
        self.producing: Producing | None = None
        # Everybody who ever was a member, and who is one now.
        self.all: list[MemberProcess] = []
        self.there: list[MemberProcess] = []
        self.kills: list[float] = []
        self.longest_s = self.closing = 0.0

    def start(self) -> None:
        self.admin.create_topics([NewTopic(self.topic, PARTITIONS, 1)])
        if self.protocol != "classic":
            begin_at_zero(self.broker.bootstrap, self.name, self.topic, PARTITIONS)
        for _ in range(MEMBERS):
            self._add_member()
        self._until_owned(30)
        # A partition each is not yet the last word of the joins: with the even split they are over.
        self._until(lambda: all(len(member.owned) == PARTITIONS // MEMBERS for member in self.there), 30)
        self.producing = Producing(self.broker.bootstrap, self.topic, PER_SECOND)

    def _add_member(self) -> None:
        # Of the classic protocol a client that tells its generation; the other protocol only librdkafka speaks here.
        module = "kafka_python" if self.protocol == "classic" else "confluent"
        options = {"bootstrap": self.broker.bootstrap, "group": self.name, "topics": [self.topic], "commits": True}
        errors = self.folder / f"member-{len(self.all)}.err"
        self.all.append(MemberProcess.python(module, errors, **options, session_ms=6_000, protocol=self.protocol))
        self.there.append(self.all[-1])

    def _until(self, condition: Callable[[], object], seconds: float) -> None:
        until_told(condition, seconds, self.there)

    def _until_owned(self, seconds: float) -> None:
        until_owned(self.there, {(self.topic, partition) for partition in range(PARTITIONS)}, seconds)

    def kill_coordinator(self, churn: bool) -> None:
        """With ``churn``, members come, leave and die meanwhile."""
        coordinator = f"coordinator/{self.name}"
        self.broker.process_of(coordinator)
        self.kills.append(time.monotonic())
        self.broker.kill(coordinator)
        before = {member: len(member.of("commit")) for member in self.there}
        if not churn and self.chance.random() >= 0.2:
            self._until(lambda: all(len(member.of("commit")) > count for member, count in before.items()), 20)
            self.longest_s = max(self.longest_s, time.monotonic() - self.kills[-1])
            return
        # The next kill finds the group in the middle of something.
        self.broker.process_of(coordinator)
        if churn:
            if self.chance.random() < 0.4:
                self._churn()
            time.sleep(self.chance.uniform(0.0, 0.6))

    def _churn(self) -> None:
        if len(self.there) < MEMBERS:
            self._add_member()
            return
        leaving = self.there.pop(self.chance.randrange(len(self.there)))
        if self.chance.random() < 0.5:
            leaving.tell("close")
        else:
            leaving.process.kill()

    def finish(self) -> None:
        producing = self.producing
        self._until_owned(60)
        until(lambda: producing.count() > RECORDS_MIN, 60, "enough records")
        producing.stop()
        assert not producing.failed, producing.failed[:3]

        def delivered() -> set[tuple[int, int]]:
            return {(record["partition"], record["offset"]) for member in self.all for record in member.records}

        self._until(lambda: len(delivered()) >= producing.count(), 30)
        self._until(lambda: self._lag() == 0, 20)
        self.closing = time.monotonic()
        for member in self.there:
            member.close()

    def _positions(self) -> dict[tuple[str, int], int]:
        found = self.admin.list_group_offsets({self.name: None})[self.name]
        return {(where.topic, where.partition): partition.offset for where, partition in found.items()}

    def _lag(self) -> int:
        committed = self._positions()
        return sum(max(offsets) + 1 - committed.get(where, 0) for where, offsets in self.producing.acked.items())

    def end(self) -> None:
        if self.producing is not None:
            self.producing.stop()
        for member in self.all:
            member.end()

    def judge(self) -> Outcome:
        final = self._positions()
        self.admin.close()
        everybody = [(f"m{number}", member) for number, member in enumerate(self.all)]
        deliveries = [delivery for member in everybody for delivery in deliveries_of(*member)]
        assignments = [assignment for member in everybody for assignment in assignments_of(*member)]
        commits = [commit for member in everybody for commit in commits_of(*member)]
        assigned_at = [event["t"] for member in self.all for event in member.of("assigning")]
        return Outcome(
            verdicts=judge(self.producing.acked, deliveries, assignments, commits, final),
            kills=len(self.kills),
            records=self.producing.count(),
            delivered=len(deliveries),
            commits=sum(commit.ok for commit in commits),
            refused=sum(not commit.ok for commit in commits),
            generations=len({commit.generation for commit in commits if commit.ok}),
            rebalances=sum(min(self.kills, default=0.0) < at < self.closing for at in assigned_at),
            longest_s=self.longest_s,
        )


def run(
    broker: Broker, folder: Path, *, kills: int, seed: int, protocol: str = "classic", churn: bool = False
) -> Outcome:
    group = Group(broker, folder, seed, protocol)
    return soak(group, [partial(group.kill_coordinator, churn)] * kills)


def deliveries_of(name: str, member: MemberProcess) -> list[Delivery]:
    return [Delivery(name, (r["topic"], r["partition"]), r["offset"], r["t"]) for r in member.records]


def assignments_of(name: str, member: MemberProcess) -> list[Assignment]:
    return [
        Assignment(name, (topic, number), event["t"])
        for event in member.of("assigning")
        for topic, number in event["partitions"]
    ]


def commits_of(name: str, member: MemberProcess) -> list[Commit]:
    return [
        Commit(
            name,
            event["generation"],
            {(topic, number): offset for topic, number, offset in event["offsets"]},
            event["ok"],
            event["t"],
            event["until"],
        )
        for event in member.of("commit")
    ]
