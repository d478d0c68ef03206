"""The ways out of a full disk, on small real file systems."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, OffsetSpec

from logeion import connect
from logeion.actors.runtime.files import reserve
from logeion.log.disk import redo
from logeion.log.disk.files import Files
from logeion.log.disk.store import Store
from tests.harness.broker import running_broker
from tests.harness.cluster import running_cluster
from tests.harness.command import run_logeion
from tests.harness.histories import create_topic
from tests.harness.in_process import records, run, values
from tests.harness.polling import until
from tests.harness.tools import missing, require_root, require_tool

pytestmark = pytest.mark.second_tier

MIB = 1 << 20
WAIT_S = 60
RECORD = 100_000
MKFS = {"ext4": ("e2fsprogs", "-F", "-m0", "-b4096"), "xfs": ("xfsprogs",), "btrfs": ("btrfs-progs",)}


@contextlib.contextmanager
def small_disk(place: Path, kind: str, mib: int = 32) -> Iterator[Path]:
    """A file system of its own."""
    require_root()
    place.mkdir(parents=True)
    source = ["-o", f"size={mib}m", "logeion-test"]
    if kind != "tmpfs":
        source = ["-o", "loop", f"{place}.image"]
        package, *flags = MKFS[kind]
        mkfs = require_tool(f"mkfs.{kind}", f"apt-get install {package}")
        with open(source[-1], "wb") as image:
            image.truncate(mib * MIB)
        subprocess.run([mkfs, "-q", *flags, source[-1]], check=True)
    done = subprocess.run(["mount", "-t", kind, *source, place], capture_output=True, text=True)
    if done.returncode:
        missing(f"cannot mount {kind} here: {done.stderr.strip()}")
    try:
        yield place
    finally:
        subprocess.run(["umount", "-l", place], check=True)


def take_the_rest(disk: Path, shown: int = reserve.PIECE) -> None:
    """As another program would. The node may free space meanwhile, and that is taken too."""

    def full() -> bool:
        with (disk / "other").open("ab", buffering=0) as file:
            for size in (MIB, 4096):
                with contextlib.suppress(OSError):
                    while file.write(bytes(size)):
                        pass
                os.fsync(file.fileno())
        return shutil.disk_usage(disk).free < shown

    until(full, WAIT_S, "the disk is full")


def wait_for_room(disk: Path, mib: int) -> None:
    until(lambda: shutil.disk_usage(disk).free > mib * MIB, WAIT_S, f"{mib} MiB are free")


class Clients:
    def __init__(self, bootstrap: str) -> None:
        self.settings = {"bootstrap.servers": bootstrap, "log_level": 0}
        self.admin = AdminClient(self.settings)
        self.producer = Producer(self.settings | {"enable.idempotence": True, "batch.size": 3 * RECORD})
        # The offset of each record that was delivered, or its error.
        self.outcomes: list[object] = []

    def offer(self, topic: str, count: int) -> None:
        for _ in range(count):
            self.producer.produce(
                topic, bytes(RECORD), on_delivery=lambda error, sent: self.outcomes.append(error or sent.offset())
            )

    def send(self, topic: str, count: int) -> None:
        self.offer(topic, count)
        assert self.producer.flush(WAIT_S) == 0
        assert all(isinstance(outcome, int) for outcome in self.outcomes)

    def delete_records(self, topic: str) -> None:
        (answer,) = self.admin.delete_records([TopicPartition(topic, 0, -1)]).values()
        assert answer.result(WAIT_S).low_watermark > 0

    def read_and_commit(self, topic: str) -> int:
        """The offset of the next record of a group."""
        settings = {"group.id": "readers", "auto.offset.reset": "earliest", "enable.auto.commit": False}
        with contextlib.closing(Consumer(self.settings | settings)) as consumer:
            consumer.subscribe([topic])
            record = consumer.poll(WAIT_S)
            assert record is not None and not record.error()
            consumer.commit(record, asynchronous=False)
            return record.offset()


def test_a_full_node_that_leads_only_internal_topics_is_unhealthy(tmp_path: Path) -> None:
    with small_disk(tmp_path / "data", "tmpfs") as disk, running_broker(tmp_path) as broker:
        create_topic(broker.bootstrap, "logs", 1, 1)
        clients = Clients(broker.bootstrap)
        clients.send("logs", 1)
        clients.read_and_commit("logs")
        clients.admin.delete_topics(["logs"])["logs"].result(WAIT_S)
        (disk / "other").write_bytes(bytes(shutil.disk_usage(disk).free - MIB))

        def check_health() -> tuple[int, list[int], list[object]]:
            result = run_logeion("cluster", "health", "-o", "json", "-b", broker.bootstrap)
            found = json.loads(result.stdout)
            return result.returncode, found["full_disks"], found["stalled"]

        until(lambda: check_health() == (10, [1], []), WAIT_S, check_health)
        overview = f"http://{broker.admin}/api/overview"
        until(lambda: not httpx.get(overview, timeout=WAIT_S).json()["healthy"], WAIT_S, "the console agrees")


def test_producers_leave_the_reserve_and_go_on_in_order_after_a_deletion(tmp_path: Path) -> None:
    with small_disk(tmp_path / "data", "tmpfs") as disk, running_broker(tmp_path) as broker:
        create_topic(broker.bootstrap, "logs", 1, 1)
        clients = Clients(broker.bootstrap)
        clients.offer("logs", 400)
        until(lambda: "No space left for records" in broker.log_tail(), WAIT_S, "a refusal")
        # The leader logs a refusal before it writes the accepted batches of that turn. Its next answer follows both.
        (answer,) = clients.admin.list_offsets({TopicPartition("logs", 0): OffsetSpec.max_timestamp()}).values()
        answer.result(WAIT_S)
        assert MIB < shutil.disk_usage(disk).free <= 2 * MIB
        assert (disk / reserve.NAME).stat().st_size == MIB
        # All records are in the active segment, and the gateway now has its file open.
        assert clients.read_and_commit("logs") == 0
        (disk / "other").write_bytes(bytes(MIB // 4))

        def find_stalled() -> list[str]:
            rows = json.loads(run_logeion("cluster", "health", "-o", "json", "-b", broker.bootstrap).stdout)["stalled"]
            rows += httpx.get(f"http://{broker.admin}/api/overview", timeout=WAIT_S).json()["stalled"]["rows"]
            return [row["topic"] for row in rows]

        until(lambda: find_stalled() == ["logs"] * 2, WAIT_S, find_stalled)
        clients.delete_records("logs")
        clients.send("logs", 1)
        assert clients.outcomes == list(range(401))


@pytest.mark.parametrize(("kind", "gateways"), [pytest.param("tmpfs", 3, marks=pytest.mark.release), ("ext4", 1)])
def test_a_node_starts_serves_and_deletes_while_another_program_takes_all_space(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, gateways: int
) -> None:
    monkeypatch.setenv("LOGEION_NODE__GATEWAYS", str(gateways))
    with small_disk(tmp_path / "data", kind) as disk, running_broker(tmp_path) as broker:
        clients = Clients(broker.bootstrap)
        for topic in ("trimmed", "expired", "deleted"):
            create_topic(broker.bootstrap, topic, 1, 1)
            clients.send(topic, 60)
        for number in (signal.SIGKILL, signal.SIGTERM):
            take_the_rest(disk)
            broker.stop(number)
            take_the_rest(disk)
            broker.start()
        take_the_rest(disk)
        killed = broker.pids("] gateway")
        assert len(killed) == gateways
        for pid in killed:
            os.kill(pid, signal.SIGKILL)
        clients = Clients(broker.bootstrap)
        take_the_rest(disk)
        clients.delete_records("trimmed")
        wait_for_room(disk, 4)
        take_the_rest(disk)
        shorter = ConfigEntry("retention.ms", "1", incremental_operation=AlterConfigOpType.SET)
        change = ConfigResource("topic", "expired", incremental_configs=[shorter])
        (answer,) = clients.admin.incremental_alter_configs([change]).values()
        answer.result(WAIT_S)
        wait_for_room(disk, 4)
        take_the_rest(disk)
        clients.admin.delete_topics(["deleted"])["deleted"].result(WAIT_S)
        wait_for_room(disk, 4)
        clients.send("trimmed", 1)


@pytest.mark.parametrize("kind", ["tmpfs", pytest.param("ext4", marks=pytest.mark.release)])
def test_several_gateways_start_and_serve_reads_on_a_full_disk_with_a_spent_reserve(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    monkeypatch.setenv("LOGEION_NODE__GATEWAYS", "2")
    with small_disk(tmp_path / "data", kind) as disk, running_broker(tmp_path) as broker:
        create_topic(broker.bootstrap, "logs", 1, 1)
        Clients(broker.bootstrap).send("logs", 1)
        assert broker.stop() == 0
        os.truncate(disk / reserve.NAME, 0)
        take_the_rest(disk)
        broker.start()
        assert values(broker.bootstrap, "logs") == [bytes(RECORD)]
        assert "Traceback" not in broker.log_tail(200)


@pytest.mark.second_tier
@pytest.mark.parametrize(
    "kind", ["xfs", *(pytest.param(kind, marks=pytest.mark.release) for kind in ("ext4", "btrfs"))]
)
def test_a_node_replays_its_journal_and_serves_on_a_full_disk(tmp_path: Path, kind: str) -> None:
    sent = [b"%20000d" % number for number in range(200)]
    with small_disk(tmp_path / "data", kind, 4096) as disk, running_broker(tmp_path) as broker:
        create_topic(broker.bootstrap, "logs", 1, 1)
        with connect(broker.bootstrap) as client:
            producer = client.producer(linger_ms=0)
            for value in sent:
                producer.send("logs", value).result()
        broker.stop(signal.SIGKILL)
        # A power cut takes from the segment all that the journal has.
        store = Store(Files(), str(disk / "logs-0"))
        entries = [
            entry for link in redo.list_journal_links(store) for entry in redo.Journals().read_entries(store, link)
        ]
        os.truncate(next(disk.glob("logs-0/*.log")), min(entry.position for entry in entries))
        with (disk / "other").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk).free - 16 * MIB)
        take_the_rest(disk, shown=4 * MIB)
        broker.start()
        assert values(broker.bootstrap, "logs") == sent
        take_the_rest(disk, shown=4 * MIB)
        clients = Clients(broker.bootstrap)
        assert clients.read_and_commit("logs") == 0
        take_the_rest(disk, shown=4 * MIB)
        clients.admin.delete_topics(["logs"])["logs"].result(WAIT_S)
        until(lambda: not (disk / "logs-0").exists(), WAIT_S, "the topic is gone")


def test_groups_commit_and_transactions_end_on_a_disk_without_a_free_block(tmp_path: Path) -> None:
    with small_disk(tmp_path / "data", "tmpfs") as disk, running_broker(tmp_path) as broker:
        create_topic(broker.bootstrap, "logs", 1, 1)
        clients = Clients(broker.bootstrap)
        producer = Producer(clients.settings | {"transactional.id": "writer"})
        producer.init_transactions(WAIT_S)
        producer.begin_transaction()
        for value in (b"one", b"two"):
            producer.produce("logs", value)
        assert producer.flush(WAIT_S) == 0
        take_the_rest(disk)
        producer.commit_transaction(WAIT_S)
        assert [clients.read_and_commit("logs") for _ in range(2)] == [0, 1]
        assert (disk / reserve.NAME).stat().st_size < MIB
        (disk / "other").unlink()
        until(lambda: (disk / reserve.NAME).stat().st_size == MIB, WAIT_S, "the reserve is whole again")


def test_a_full_follower_obeys_a_deletion_and_catches_up(tmp_path: Path) -> None:
    with small_disk(tmp_path / "data/node-3", "tmpfs") as disk, running_cluster(tmp_path) as cluster:
        create_topic(cluster.bootstrap, "logs", 1, 3, {"segment.bytes": str(MIB)})
        clients = Clients(cluster.bootstrap)
        clients.send("logs", 100)
        cluster.wait_healthy(WAIT_S)
        take_the_rest(disk)
        clients.send("logs", 10)
        until(lambda: sorted(cluster.isr("logs-0")) == [1, 2], WAIT_S, "the full replica is out of sync")
        (answer,) = clients.admin.delete_records([TopicPartition("logs", 0, 90)]).values()
        answer.result(WAIT_S)
        cluster.wait_healthy(WAIT_S)


def overwrite(bootstrap: str, turns: range, partitions: int, keys: int = 4) -> Producer:
    """Offer each key of each partition a value of 10 kB that names its turn."""
    producer = Producer({"bootstrap.servers": bootstrap, "log_level": 0, "enable.idempotence": True})
    for turn in turns:
        for number in range(partitions * keys):
            producer.produce("prices", b"%10000d" % turn, b"%d" % number, partition=number % partitions)
    return producer


def last_turns(bootstrap: str, partitions: int) -> list[int]:
    table = {
        record.key: record.value
        for partition in range(partitions)
        for record in records(bootstrap, "prices", partition)
    }
    return [int(value) for value in table.values()]


@pytest.mark.release
def test_overwritten_records_fill_no_disk_though_no_partition_has_a_large_segment(tmp_path: Path) -> None:
    with small_disk(tmp_path / "data", "tmpfs") as _, running_broker(tmp_path) as broker:
        create_topic(broker.bootstrap, "prices", 40, 1, {"cleanup.policy": "compact"})
        for turn in range(0, 24, 4):
            assert overwrite(broker.bootstrap, range(turn, turn + 4), 40).flush(WAIT_S) == 0
        assert last_turns(broker.bootstrap, 40) == [23] * 160


def test_health_names_the_cure_for_a_compacted_topic_that_has_filled_the_disk(tmp_path: Path) -> None:
    # One segment fills the disk, as with 0.4.0.
    configs = {"cleanup.policy": "compact", "segment.bytes": str(1 << 29), "min.compaction.lag.ms": "3600000"}
    with small_disk(tmp_path / "data", "tmpfs") as _, running_broker(tmp_path) as broker:
        create_topic(broker.bootstrap, "prices", 1, 1, configs)
        producer = overwrite(broker.bootstrap, range(1000), 1)

        def health() -> str:
            return " ".join(run_logeion("cluster", "health", "-b", broker.bootstrap).stdout.split())

        until(lambda: "lower its min.compaction.lag.ms, enlarge the disk" in health(), WAIT_S, health)
        run("topic", "config", "prices", "--set", "min.compaction.lag.ms=0", "--yes", "-b", broker.bootstrap)
        assert producer.flush(WAIT_S) == 0
        assert last_turns(broker.bootstrap, 1) == [999] * 4


@pytest.mark.release
def test_a_follower_with_a_small_disk_compacts_and_gets_in_sync(tmp_path: Path) -> None:
    with small_disk(tmp_path / "data/node-3", "tmpfs") as _, running_cluster(tmp_path) as cluster:
        create_topic(cluster.bootstrap, "prices", 3, 3, {"cleanup.policy": "compact,delete"})
        assert overwrite(cluster.bootstrap, range(800), 3).flush(WAIT_S) == 0
        cluster.wait_healthy(WAIT_S)
        assert last_turns(cluster.bootstrap, 3) == [799] * 12


@pytest.mark.release
def test_a_log_whose_live_records_take_most_of_the_disk_is_compacted_in_pieces(tmp_path: Path) -> None:
    with small_disk(tmp_path / "data", "tmpfs", 128) as _, running_broker(tmp_path) as broker:
        create_topic(broker.bootstrap, "prices", 1, 1, {"cleanup.policy": "compact"})
        for turn in range(3):
            assert overwrite(broker.bootstrap, range(turn, turn + 1), 1, keys=8_000).flush(WAIT_S) == 0
        assert last_turns(broker.bootstrap, 1) == [2] * 8_000
