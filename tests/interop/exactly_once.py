"""Kafka Streams, Kafka Connect and Flink with exactly-once delivery: each is killed inside a transaction.

These tests take minutes, so `make test-all` leaves them out. `make exactly-once` runs them against Apache Kafka and
then against Logeion.
"""

from __future__ import annotations

import json
import signal
import subprocess
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import confluent_kafka
import pytest

from tests.harness.peers import QUICK_JVM, STREAMS_LIBS, java, java_program, stop
from tests.harness.ports import free_ports
from tests.harness.wire_client import WireClient
from tests.interop.clients import Record
from tests.interop.clients.confluent import Confluent

pytestmark = pytest.mark.timeout(900)

PARTITIONS, LINES, WITHIN_S = 2, 6_000, 300
HANG_AT, NEVER = LINES * 3 // 4, 0


def lines(start: int, end: int) -> list[str]:
    return [f"word{number % 37} {number}" for number in range(start, end)]


class Reader:
    """All values of a topic so far, at one isolation level."""

    def __init__(self, bootstrap: str, topic: str, isolation: str) -> None:
        settings = {"group.id": "unused", "enable.auto.commit": False, "isolation.level": isolation}
        self.consumer = confluent_kafka.Consumer({"bootstrap.servers": bootstrap} | settings)
        self.consumer.assign([confluent_kafka.TopicPartition(topic, number, 0) for number in range(PARTITIONS)])
        self._values: list[str] = []

    def values(self, quiet_s: float = 0.2) -> list[str]:
        """Read until no record comes for ``quiet_s``."""
        while records := self.consumer.consume(10_000, quiet_s):
            self._values += [record.value().decode() for record in records]
        return self._values


class Job:
    """A framework's process, which copies lines to the topic NAME-copy."""

    def __init__(self, bootstrap: str, name: str, folder: Path) -> None:
        self.bootstrap, self.name, self.folder = bootstrap, name, folder
        with WireClient(bootstrap) as wire:
            for suffix in ("", "-copy", "-counts"):
                wire.create(name + suffix, PARTITIONS)
        self.committed = Reader(bootstrap, f"{name}-copy", "read_committed")
        self.written = Reader(bootstrap, f"{name}-copy", "read_uncommitted")
        self.counts = Reader(bootstrap, f"{name}-counts", "read_committed")
        self.processes: list[subprocess.Popen[bytes]] = []

    def start(self, command: list[str]) -> None:
        """Kill the process that runs, and start this one."""
        for process in self.processes:
            process.kill()
            process.wait()
        command = [command[0], f"-Djava.io.tmpdir={self.folder}", *command[1:]]
        with (self.folder / "job.log").open("ab") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.processes = [subprocess.Popen(command, start_new_session=True, **streams)]

    def until(self, condition: Callable[[], object], what: str) -> None:
        deadline = time.monotonic() + WITHIN_S
        while not condition():
            if self.processes[0].poll() is not None or time.monotonic() > deadline:
                pytest.fail(f"waited in vain for {what}:\n{(self.folder / 'job.log').read_text()[-6000:]}")
            time.sleep(0.2)

    def feed(self, values: list[str]) -> None:
        for number in range(PARTITIONS):
            records = [Record(value=value.encode()) for value in values[number::PARTITIONS]]
            Confluent(self.bootstrap).produce(self.name, number, records)

    def commit_first_half(self) -> None:
        self.feed(lines(0, LINES // 2))
        self.until(lambda: len(self.committed.values()) >= LINES // 2, "the first half")

    def hang_in_second_half(self) -> None:
        self.feed(lines(LINES // 2, LINES))
        self.until(lambda: len(self.written.values()) >= HANG_AT, "the open transaction")

    def check_copy(self, count: int) -> None:
        wanted = lines(0, count)
        self.until(lambda: set(self.committed.values()) >= set(wanted), "the whole copy")
        assert sorted(self.committed.values(3.0)) == sorted(wanted)
        aborted = len(self.written.values()) - count
        assert aborted > 0, "the kill left an open transaction"
        print(f"{count} records exactly once, {aborted} aborted")


@pytest.fixture
def job(bootstrap: str, topic_name: str, tmp_path: Path) -> Iterator[Job]:
    made = Job(bootstrap, topic_name, tmp_path)
    yield made
    for process in made.processes:
        stop(process)
    for reader in (made.committed, made.written, made.counts):
        reader.consumer.close()


def test_kafka_streams_counts_exactly_after_a_kill(job: Job) -> None:
    def start(hang_at: int) -> None:
        arguments = job.bootstrap, job.name, str(job.folder / "state"), str(hang_at)
        job.start(java_program("StreamsCount", *arguments))

    def counted(quiet_s: float = 0.2) -> Counter[str]:
        return Counter({word: int(count) for word, count in map(str.split, job.counts.values(quiet_s))})

    start(HANG_AT)
    job.commit_first_half()
    job.until(lambda: counted().total() >= LINES // 2, "the counts of the first half")
    job.hang_in_second_half()
    start(NEVER)
    job.check_copy(LINES)
    job.until(lambda: counted().total() >= LINES, "all counts")
    assert counted(3.0) == Counter(line.split()[0] for line in lines(0, LINES))


@pytest.mark.parametrize("naming", ["INCREMENTING", "POOLING"])
def test_flinks_sink_writes_exactly_once_after_a_kill(job: Job, naming: str) -> None:
    def start(hang_at: int, *checkpoint: str) -> None:
        arguments = job.bootstrap, job.name, str(job.folder / "state"), str(hang_at), naming, *checkpoint
        job.start(java_program("FlinkCopy", *arguments, jvm=[*QUICK_JVM, "-Xmx1G"]))

    start(HANG_AT)
    job.commit_first_half()
    job.hang_in_second_half()
    job.processes[0].kill()
    job.processes[0].wait()
    start(NEVER, str(max(job.folder.glob("state/*/chk-*/_metadata"), key=lambda path: path.stat().st_mtime).parent))
    job.check_copy(LINES)


def connect_worker(job: Job, address: str) -> list[str]:
    """The command line of a distributed worker."""
    settings = {
        "bootstrap.servers": job.bootstrap,
        "group.id": job.name,
        "listeners": address,
        "exactly.once.source.support": "enabled",
        "plugin.discovery": "service_load",
        "key.converter": "org.apache.kafka.connect.storage.StringConverter",
        "value.converter": "org.apache.kafka.connect.storage.StringConverter",
    }
    for kind in ("config", "offset", "status"):
        settings |= {f"{kind}.storage.topic": f"{job.name}-{kind}", f"{kind}.storage.replication.factor": "1"}
    properties = job.folder / "worker.properties"
    properties.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return java("org.apache.kafka.connect.cli.ConnectDistributed", str(properties), classes=STREAMS_LIBS / "*")


def add_connector(job: Job, address: str, file: Path) -> bool:
    """Whether the worker has accepted a connector that reads this file."""
    settings = {
        "connector.class": "FileStreamSource",
        "exactly.once.support": "required",
        "file": str(file),
        "topic": f"{job.name}-copy",
    }
    url, headers = f"{address}/connectors/lines/config", {"Content-Type": "application/json"}
    request = urllib.request.Request(url, json.dumps(settings).encode(), headers, method="PUT")
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60):
            return True
    except OSError:
        return False


def test_connects_source_writes_exactly_once_after_a_kill(job: Job) -> None:
    address, file, count = f"http://127.0.0.1:{free_ports(1)[0]}", job.folder / "lines.txt", 0

    def grow() -> None:
        nonlocal count
        with file.open("a") as output:
            output.write("\n".join(lines(count, count + LINES)) + "\n")
        count += LINES

    def stopped_in_a_transaction() -> bool:
        job.processes[0].send_signal(signal.SIGCONT)
        job.until(lambda: len(job.committed.values()) >= count, "the lines so far")
        with WireClient(job.bootstrap) as wire:
            end, deadline = wire.latest(f"{job.name}-copy", 0), time.monotonic() + 5
            grow()
            while wire.latest(f"{job.name}-copy", 0) == end and time.monotonic() < deadline:
                time.sleep(0.002)
        job.processes[0].send_signal(signal.SIGSTOP)
        return len(job.written.values(2.0)) > len(job.committed.values(2.0))

    grow()
    job.start(connect_worker(job, address))
    job.until(lambda: add_connector(job, address, file), "the worker")
    job.until(stopped_in_a_transaction, "an open transaction")
    job.start(connect_worker(job, address))
    job.check_copy(count)
