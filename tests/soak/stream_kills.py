"""``make stream-kills``: kills a processor's instances and the brokers, and compares it with an undisturbed run.

For each kill an instance holds at a point of its commit, while the others work on. Outputs, changelogs and the SQLite
files of all instances must equal those of one instance that reads the same input without a fault. Two inputs are
repartitioned. After half of the kills, all instances are replaced by a version with a changed class in its state.
"""

from __future__ import annotations

import contextlib
import itertools
import random
import signal
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import confluent_kafka
import msgspec

import logeion
from logeion.client.letters.headers import CLIENT_PREFIX
from logeion.client.partitioner import by_murmur2
from logeion.streams.state.store import Store
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.histories import Load
from tests.harness.loads import stream_instance
from tests.harness.loads.stream_instance import COMMIT_POINTS, IN_COMMIT, IN_RESTORE, OUTPUTS, PLANTED_POINT, shop
from tests.harness.polling import until
from tests.harness.soak import Workload, soak
from tests.soak.kills import Victim, kill, main

NODES, PARTITIONS, KEYS, FOLDERS = 3, 4, 60, 4
PROGRESS_S = 120.0
# An instance pauses after each order, and the input stays a fixed number of orders ahead of each task. A task that
# reached the end of one input would go on with the others, and the order of its records would depend on chance.
PAUSE_S, LEAD = 0.02, 800
DISTURBED, UNDISTURBED = "killed", "calm"
ENVIRONMENT = {"LOGEION_NODE__WORKERS": "1"}
INSTANCE, WITHOUT_FILES, RESTORING = "instance", "instance, with its files", "instance in a restore"
JOINING, LEAVING = "instance while another joins", "instance while another leaves"
AWAY, EXPELLED = "instance that stays away", "instance that wakes after its expulsion"
VICTIMS: dict[str, Victim] = {
    INSTANCE: (13, "", ""),
    WITHOUT_FILES: (2, "", ""),
    RESTORING: (2, "", ""),
    JOINING: (4, "", ""),
    LEAVING: (4, "", ""),
    AWAY: (1, "", ""),
    EXPELLED: (1, "", ""),
    "partition": (3, "partition", DISTURBED),
    "partition of __transaction_state": (1, "partition", "__transaction_state"),
    "partition of __consumer_offsets": (1, "partition", "__consumer_offsets"),
    "transaction coordinator": (2, "coordinator", "__transaction_state"),
    "group coordinator": (2, "coordinator", DISTURBED),
    "worker": (1, "worker", ""),
    "gateway": (1, "gateway", ""),
    "node": (2, "node", ""),
}
# By what is compared, such as "bills[2]": its records or rows.
Contents = dict[str, list[Any]]


class Input:
    """Seeded orders, payments, prices and users, of which some are late, malformed or tombstones."""

    def __init__(self, client: logeion.Client, seed: int) -> None:
        self.orders = [0] * PARTITIONS
        self._client, self._seed = client, seed
        self._first_ms = int(time.time() - 86_400) * 1000
        for topic in stream_instance.ORDERS, stream_instance.PAYMENTS, stream_instance.USERS, stream_instance.RATES:
            create(client, topic.name)
        create(client, stream_instance.PRICES.name)
        with client.producer() as producer:
            for number in range(3):
                producer.send(stream_instance.RATES, number + 1, str(number))

    def stay_ahead(self, offsets: Sequence[int]) -> None:
        """``offsets`` are those of the orders that the tasks have reached. Each task needs all partitions."""
        offset = max(offsets)
        for partition in range(PARTITIONS):
            assert offset + 100 < self.orders[partition] or not offset, f"partition {partition} has run out of input"
            if self.orders[partition] < offset + LEAD:
                with self._client.producer() as producer:
                    for topic, value, key, at_ms in self._records(partition, offset + LEAD + LEAD // 10):
                        place = (partition + (topic == "prices")) % PARTITIONS
                        producer.send(topic, value, key, partition=place, timestamp_ms=at_ms)

    def _records(self, partition: int, end: int) -> Iterator[tuple[str, bytes | None, bytes, int]]:
        keys = [key for number in range(KEYS) if by_murmur2(key := b"user-%d" % number, PARTITIONS) == partition]
        for offset in range(self.orders[partition], end):
            number, at_ms = offset * PARTITIONS + partition, self._first_ms + 100 * offset
            chance = random.Random(f"{self._seed} {number}")
            order = b'{"number":%d,"amount":%d}' % (number, chance.randint(1, 60))
            delay_ms = chance.choice((0, 0, 0, 0, 200, chance.randrange(3000)))
            yield "orders", order[:-1] if chance.random() < 0.01 else order, chance.choice(keys), at_ms - delay_ms
            if offset % 3 == 0:
                yield "payments", b"%d" % chance.randint(1, 60), chance.choice(keys), at_ms - chance.choice((0, 150))
            if offset % 5 == 0:
                yield "users", None if chance.random() < 0.2 else b"name %d" % number, chance.choice(keys), at_ms
            if offset % 7 == 0:
                yield "prices", b"%d" % number, chance.choice(keys), at_ms
        self.orders[partition] = end


def create(client: logeion.Client, topic: str) -> None:
    replicas = len(client.admin.cluster().brokers)
    # A processor loads no table from a topic whose records expire.
    client.admin.create_topic(topic, partitions=PARTITIONS, replication_factor=replicas, configs={"retention.ms": "-1"})


class Instances(Workload):
    """Two or three instances at a time, each in one of the state folders."""

    def __init__(self, cluster: Cluster, client: logeion.Client, folder: Path, seed: int, *, planted: bool) -> None:
        self.cluster, self.client, self.folder, self.planted = cluster, client, folder, planted
        self.chance = random.Random(seed)
        self.input = Input(client, seed)
        self.running: dict[int, Load] = {}  # by the number of the folder
        self.kills: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self.exits = Counter[str]()
        points = [PLANTED_POINT] if planted else COMMIT_POINTS
        self._points = {of: itertools.cycle(self.chance.sample(points, len(points))) for of in (False, True)}
        self._offsets = [0] * PARTITIONS
        self._loads: list[Load] = []
        self._deployed = False

    def start(self) -> None:
        for name, output in itertools.product((DISTURBED, UNDISTURBED), OUTPUTS):
            create(self.client, f"{name}-{output}")
        self.input.stay_ahead(self._offsets)
        self._join()
        self._join()
        self._wait_for_all_tasks()

    def _state(self, number: int | str) -> Path:
        return self.folder / f"state-{number}"

    def _load(self, name: str, number: int | str, **options: Any) -> Load:
        options |= {"name": name, "bootstrap": self.cluster.bootstrap, "state": str(self._state(number))}
        self._loads.append(Load("stream_instance", self.folder, first=len(self._loads), **options))
        return self._loads[-1]

    def _start(self, number: int, point: str | None = None) -> None:
        self.running[number] = self._load(
            DISTURBED, number, point=point, pause_s=PAUSE_S, planted=self.planted, deployed=self._deployed
        )

    def _join(self) -> None:
        self._start(self.chance.choice([number for number in range(FOLDERS) if number not in self.running]))

    def _leave(self, but: int) -> None:
        self.running.pop(self.chance.choice([number for number in self.running if number != but])).tell("stop")

    def _wait(self, condition: Callable[[], object], what: str) -> None:
        """Meanwhile the input grows, and an instance that has ended by itself starts again, as under a supervisor."""

        def holds() -> object:
            for number, load in list(self.running.items()):
                for task in range(PARTITIONS):
                    self._offsets[task] = max(self._offsets[task], load.counts.get(f"offset {task}", 0))
                if load.process.poll() is not None:
                    last = load.errors.read_text().strip().rpartition("\n")[2]
                    error = last.partition(":")[0].rpartition(".")[2]
                    assert error == "TransactionFatalError", f"{load.name} has ended: {load.errors.read_text()[-3000:]}"
                    self.exits[error] += 1
                    self._start(number)
            if found := condition():
                return found
            return self.input.stay_ahead(self._offsets)

        until(holds, PROGRESS_S, lambda: f"{what}: {[(load.name, load.counts) for load in self.running.values()]}")

    def _wait_for_all_tasks(self) -> None:
        before = list(self._offsets)
        self._wait(lambda: all(map(int.__gt__, self._offsets, before, strict=False)), "a commit of each task")

    def _hold(self, number: int, point: str) -> Load:
        """The instance of this folder, once it has reached the point."""
        holds: dict[Load, int] = {}

        def held() -> bool:
            load = self.running[number]
            if load not in holds:
                holds[load] = load.counts.get("holds", 0)
                load.tell(point)
            return load.counts.get("holds", 0) > holds[load]

        self._wait(held, f"an instance {point}")
        return self.running[number]

    def deploy(self) -> None:
        """Kills all instances once the first class has rows, and starts the version with the second."""
        self._wait(lambda: min(self._offsets) > 10, "rows of the first class")
        self._deployed = True
        for load in self.running.values():
            load.end()
        for number in self.running:
            self._start(number)
        self._wait_for_all_tasks()

    def inject(self, victim: str) -> None:
        of_broker = bool(VICTIMS[victim][1])
        if victim == JOINING and len(self.running) == 3:
            self._leave(but=-1)
        elif victim in (LEAVING, AWAY) and len(self.running) == 2:
            self._join()
        number = self.chance.choice(sorted(self.running))
        if victim == "node":
            self._wait(self.cluster.healthy, "a healthy cluster")
        if victim == RESTORING:
            self._kill_in_a_restore(number)
            point = IN_RESTORE
        elif of_broker:
            self._kill_broker(number, point := next(self._points[of_broker]), VICTIMS[victim])
        else:
            self._kill_instance(number, point := next(self._points[of_broker]), victim)
        self.kills["of brokers" if of_broker else "of instances"][point] += 1

    def _kill_broker(self, number: int, point: str, victim: Victim) -> None:
        load = self._hold(number, point)
        nodes = itertools.cycle(self.chance.sample(self.cluster.nodes, NODES))
        self._wait(lambda: kill(self.cluster, victim, next(nodes), self.chance), f"a running {victim}")
        if point != IN_COMMIT:
            load.tell("go")

    def _kill_in_a_restore(self, number: int) -> None:
        self.running[number].tell("stop")
        self.running.pop(number).until("gone")
        self._lose_files(number)
        self._start(number, IN_RESTORE)
        self._wait(lambda: self.running[number].counts.get("holds"), "a restore")
        self.running[number].end()
        self._start(number)

    def _kill_instance(self, number: int, point: str, victim: str) -> None:
        load = self._hold(number, point)
        if victim in (JOINING, LEAVING):
            self._join() if victim == JOINING else self._leave(but=number)
            # A start takes a second, and the members hear of a rebalance within half a second.
            time.sleep(self.chance.uniform(0.0, 2.0 if victim == JOINING else 0.7) * (point != IN_COMMIT))
        elif victim == EXPELLED:
            self._expel(number, load)
        load.end()
        if victim == WITHOUT_FILES:
            self._lose_files(number)
        if victim == AWAY:
            del self.running[number]
        else:
            self._start(number)
        if victim not in (INSTANCE, WITHOUT_FILES):
            self._wait_for_all_tasks()

    def _expel(self, number: int, load: Load) -> None:
        """Stops the process until others have its tasks. Then the process tries to finish its commit."""
        load.process.send_signal(signal.SIGSTOP)
        del self.running[number]
        self._wait_for_all_tasks()
        commits = load.counts.get("commits", 0)
        load.tell("go")
        load.process.send_signal(signal.SIGCONT)
        self._wait(lambda: load.process.poll() is not None or load.counts.get("commits", 0) > commits + 1, "a zombie")

    def _lose_files(self, number: int) -> None:
        for path in self._state(number).rglob("*.sqlite*"):
            path.unlink()

    def finish(self) -> None:
        """The instances stop. Then one runs to the end in each folder, so that its files are brought up to date."""
        self._wait_for_all_tasks()
        for load in self.running.values():
            load.tell("stop")
        for load in self._loads:
            load.process.wait(PROGRESS_S)
        self.cluster.wait_healthy(PROGRESS_S)
        undisturbed = self._load(UNDISTURBED, UNDISTURBED, until="end")
        self._used = [number for number in range(FOLDERS) if self._state(number).exists()]
        for number in self._used:
            self._load(DISTURBED, number, until="end").until("ended", 5 * PROGRESS_S)
        undisturbed.until("ended", 5 * PROGRESS_S)

    def end(self) -> None:
        for load in self._loads:
            load.end()

    def judge(self) -> dict[str, Any]:
        right, files = topics_of(self.cluster, UNDISTURBED), files_of(self._state(UNDISTURBED), UNDISTURBED)
        anomalies = list(differences("topic", topics_of(self.cluster, DISTURBED), right))
        for number in self._used:
            anomalies += differences(f"file in folder {number}", files_of(self._state(number), DISTURBED), files)
        sizes = Counter[str]()
        for name, records in right.items():
            sizes[name.partition("[")[0]] += len(records)
        if sizes["bills"] + sizes["dead"] != sum(self.input.orders):
            anomalies.append(f"{sum(self.input.orders)} orders have not each a bill or a dead letter")
        if sizes["credits"] != sum(len(range(0, orders, 3)) for orders in self.input.orders):
            anomalies.append("the payments have not each one credit")
        counts = {"kills at each point": self.kills, "exits by themselves": self.exits, "compared": sizes}
        return {"valid": not anomalies, "anomalies": anomalies[:20], **counts}


def _tables(name: str) -> list[str]:
    return [state.topic.name for state in shop(name).states]


def _compared(table: str, value: bytes | None) -> Any:
    """An account has the bytes of the class that wrote it last."""
    return msgspec.json.decode(value, type=stream_instance.Account) if value and "-accounts-" in table else value


def _without_name(headers: Any, name: str) -> Any:
    """A dead letter names its processor, and the two runs have different names. Any other name stays a difference."""
    own = (f"{CLIENT_PREFIX}group", name.encode())
    return headers and [(own[0], b"its own name") if header == own else header for header in headers]


def topics_of(cluster: Cluster, name: str) -> Contents:
    """The committed records of each partition of the outputs, and the last row of each key in the changelogs."""
    outputs, found = [f"{name}-{output}" for output in OUTPUTS], defaultdict(list)
    left = set(itertools.product(outputs + _tables(name), range(PARTITIONS)))
    settings = {"group.id": "unused", "enable.partition.eof": True, "isolation.level": "read_committed"}
    deadline = time.monotonic() + PROGRESS_S
    with contextlib.closing(confluent_kafka.Consumer({"bootstrap.servers": cluster.bootstrap} | settings)) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(*where, confluent_kafka.OFFSET_BEGINNING) for where in left])
        while left:
            assert time.monotonic() < deadline, f"not read to the end: {left}"
            for record in consumer.consume(10_000, 0.1):
                if record.error() is None:
                    by_clock = record.topic().endswith(("-late", "-dead"))  # a header has their own timestamp
                    headers = _without_name(record.headers(), name)
                    row = record.key(), record.value(), headers, None if by_clock else record.timestamp()[1]
                    found[record.topic(), record.partition()].append(row)
                elif record.error().code() == confluent_kafka.KafkaError._PARTITION_EOF:
                    left.discard((record.topic(), record.partition()))
    for (topic, partition), records in found.items():
        if topic not in outputs:
            last = {key: (key, _compared(topic, value), headers) for key, value, headers, _ in records}
            found[topic, partition] = sorted(row for row in last.values() if row[1] is not None)
    return {f"{topic.removeprefix(f'{name}-')}[{partition}]": rows for (topic, partition), rows in found.items()}


def files_of(state: Path, name: str) -> Contents:
    """The rows of each task's file."""
    found = {}
    for task in range(PARTITIONS):
        (path,) = state.rglob(f"task-{task}.sqlite")
        with contextlib.closing(Store(path, _tables(name))) as store:
            for table in _tables(name):
                rows = [(key, _compared(table, value), store.get(table, key)[1]) for key, value in store.items(table)]
                found[f"{table.removeprefix(f'{name}-')}[{task}]"] = rows
    return found


def differences(kind: str, found: Contents, right: Contents) -> Iterator[str]:
    for name in sorted(found.keys() | right.keys()):
        pairs = enumerate(itertools.zip_longest(found.get(name, ()), right.get(name, ())))
        if wrong := next(((place, pair) for place, pair in pairs if pair[0] != pair[1]), None):
            yield f"{kind}: {name} has at place {wrong[0]} {wrong[1][0]}, not {wrong[1][1]}"


def run(folder: Path, victims: Sequence[str], seed: int, *, planted: bool = False) -> dict[str, Any]:
    """The figures and the verdict of one run. The folder gets the data, the state, and the logs.

    With ``planted`` the instances have a bug, which the judge must find; one node is enough for that.
    """
    began = time.monotonic()
    print(f"seed {seed}", flush=True)
    with (
        running_cluster(folder / "cluster", 1 if planted else NODES, environment=ENVIRONMENT) as cluster,
        logeion.connect(cluster.bootstrap) as client,
    ):
        load = Instances(cluster, client, folder, seed, planted=planted)
        faults: list[Callable[[], None]] = [partial(load.inject, victim) for victim in victims]
        if not planted:
            faults.insert(len(faults) // 2, load.deploy)
        result = soak(load, faults)
    return result | {"seed": seed, "seconds": round(time.monotonic() - began), "kills": Counter(victims)}


if __name__ == "__main__":
    main(run, VICTIMS)
