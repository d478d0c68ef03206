"""The manual's remedies for damaged disks, damaged objects and a hung store, on real nodes."""

from __future__ import annotations

import os
import re
import shutil
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from msgspec.structs import replace

import logeion
from logeion.cli.records import consume
from logeion.log.formats import names, producer_snapshot
from logeion.log.formats.producer import REMEMBERED, Producer, append_recent_batch
from logeion.tiering import objects
from logeion.tiering.manifest import Manifest, SetAside
from logeion.tiering.names import ASIDE, Stem
from tests.harness.in_process import run, values
from tests.harness.minio import Minio
from tests.harness.polling import until
from tests.harness.served import Served, served
from tests.harness.wire_client import WireClient

pytestmark = pytest.mark.second_tier

TIERED = ("-c", "remote.storage.enable=true", "-c", f"segment.bytes={2**20}", "-c", "local.retention.bytes=1")
PATIENT = "[controller]\nsession_ms = 4000\n"
# Each value fills a segment.
VALUES, WAIT_S = [bytes([number]) * 600_000 for number in range(7)], 60


@pytest.fixture
def store(tmp_path: Path) -> Path:
    (tmp_path / "store").mkdir()
    return tmp_path / "store"


@pytest.fixture
def node(tmp_path: Path, store: Path) -> Iterator[Served]:
    with served(tmp_path, "a", f'[tiering]\nurl = "file://{store}"\n') as site:
        fill(site)
        yield site


def fill(site: Served) -> None:
    """Offsets 0 and 1 are only in the store, and offset 2 is only on the disks."""
    run("topic", "create", "t", "-r", len(site.nodes), *TIERED, "-b", site.bootstrap)
    send(site, VALUES[:3])
    await_local_start(site, 2)


def send(site: Served, records: list[bytes]) -> None:
    with logeion.connect(site.bootstrap) as client, client.producer() as producer:
        for value in records:
            producer.send("t", value).result(WAIT_S)


def await_local_start(site: Served, offset: int) -> None:
    def starts() -> set[int]:
        folders = [site.folder_of(node, "t-0") for node in site.nodes]
        return {min((int(file.stem) for file in folder.glob("*.log")), default=-1) for folder in folders}

    until(lambda: starts() == {offset}, WAIT_S, lambda: f"{starts()}\n" + "\n".join(map(site.tail, site.nodes)))


def flip(path: Path) -> None:
    with path.open("r+b") as file:
        file.seek(100)
        file.write(bytes([path.read_bytes()[100] ^ 4]))


def recover(site: Served, *lost: str) -> None:
    """Starts the next generation from the disk of node 1."""
    report = site.folder / "report.json"
    report.write_text(run("recover", "inspect", "--config", site.config(1)))
    for node in site.nodes:
        site.edit(node, "[cluster]\n", "[cluster]\ngeneration = 1\n")
    run("recover", "apply", "--config", site.config(1), *lost, report, "-y")
    site.start(*site.nodes)


def await_problem(site: Served, problem: str) -> None:
    until(lambda: problem in site.attempt("cluster", "health").stdout, WAIT_S, problem)


@pytest.mark.release
def test_a_segment_is_repaired_before_its_upload_and_recover_keeps_both_tiers(tmp_path: Path, store: Path) -> None:
    with served(tmp_path, "ab", f'{PATIENT}[tiering]\nurl = "file://{store}"\n', voters=2) as site:
        fill(site)
        flip(site.folder_of(site.partition("t").leader, "t-0") / f"{2:020}.log")
        send(site, VALUES[3:5])
        await_local_start(site, 4)
        site.wait_healthy()
        assert any("bytes from other replicas" in command.log.read_text() for command in site.commands.values())
        assert values(site.bootstrap, "t") == VALUES[:5]

        site.kill(1)
        site.kill(2, lose=True)
        recover(site, "--lost=2")
        site.wait_healthy()
        send(site, VALUES[5:])
        await_local_start(site, 6)
        assert values(site.bootstrap, "t") == VALUES


@pytest.mark.release
def test_an_old_snapshot_of_the_disk_is_recovered_and_the_newer_records_are_restored(node: Served) -> None:
    node.stop(1)
    snapshot = shutil.copytree(node.folder_of(1), node.folder / "snapshot", ignore=shutil.ignore_patterns("run"))
    # Each start raises the leader epoch.
    node.start(1)
    node.stop(1)
    node.start(1)
    send(node, VALUES[3:])
    await_local_start(node, 6)
    node.kill(1, lose=True)
    snapshot.rename(node.folder_of(1))
    node.start(1)
    await_problem(node, "logeion recover")
    node.stop(1)

    recover(node)
    assert values(node.bootstrap, "t") == VALUES[:3]
    # A leader serves reads before it has written its manifest.
    await_problem(node, "records of t-0 are set aside in the store")
    store = ("--node-config", node.config(1))
    [aside] = [line.split()[1] for line in run("tiering", "list", *store).splitlines() if "set aside" in line]
    run("tiering", "restore", "t=newer", "--id", aside, *store, "-b", node.bootstrap)
    assert values(node.bootstrap, "newer") == VALUES[3:6]


def test_health_and_the_console_warn_of_records_that_the_store_has_set_aside(node: Served, store: Path) -> None:
    node.stop(1)
    [path] = store.rglob("manifest")
    whole = objects.decode_object(path.read_bytes(), Manifest, "")
    data = objects.encode_object(replace(whole, spans=whole.spans[-1:], log_start=1))
    ref = objects.Ref.from_data(f"{Stem(1, 2, 0, 9, 1)}{ASIDE}", data)
    path.with_name(ref.name).write_bytes(data)
    aside = SetAside(1, 2, whole.spans[-1].size, whole.generation_and_epoch, ref)
    path.write_bytes(objects.encode_object(replace(whole, set_aside=[aside])))
    node.start(1)
    warning = "records of t-0 are set aside in the store: see `logeion tiering list`"
    await_problem(node, f"warning: {warning}")
    node.wait_healthy()
    port = (node.folder_of(1) / "run/admin-port").read_text().split()[0]
    assert httpx.get(f"http://127.0.0.1:{port}/api/overview", timeout=WAIT_S).json()["set_aside"] == [warning]


@pytest.mark.release
def test_a_replica_is_added_to_a_partition_with_75_000_producer_ids(tmp_path: Path, store: Path) -> None:
    batches = b"".join(append_recent_batch(b"", sequence, 0, 0) for sequence in range(REMEMBERED))
    producers = dict.fromkeys(range(75_000), Producer(0, batches, int(time.time() * 1000)))
    snapshot = producer_snapshot.encode(producers)
    assert len(snapshot) > 2**24, "no message between actors may be as large"
    settings = f'{PATIENT}[tiering]\nurl = "file://{store}"\n'
    with served(tmp_path, "ab", settings) as site:
        run("topic", "create", "t", "-r", 1, "-c", f"segment.bytes={2**20}", "-b", site.bootstrap)
        send(site, VALUES[:2])
        old = site.partition("t").leader
        # Writing the batches of all these producers would take minutes.
        site.stop(old)
        (site.folder_of(old, "t-0") / f"{1:020}{names.SNAPSHOT}").write_bytes(snapshot)
        site.start(old)
        with logeion.connect(site.bootstrap) as client:
            client.admin.alter_topic("t", set_values={"remote.storage.enable": "true", "local.retention.bytes": "1"})
            until(lambda: not (site.folder_of(old, "t-0") / f"{0:020}.log").exists(), WAIT_S, lambda: site.tail(old))
        run("cluster", "reassign", "t:0", "--to", f"{old},{3 - old}", "-b", site.bootstrap)
        until(lambda: len(site.partition("t").isr) == 2, WAIT_S, lambda: site.tail(3 - old))
        site.stop(3 - old)
        newest = max(site.folder_of(3 - old, "t-0").glob(f"*{names.SNAPSHOT}"))
        assert producer_snapshot.decode(newest.read_bytes()).keys() >= producers.keys()


def test_the_log_commands_keep_the_remote_records(node: Served) -> None:
    node.stop(1)
    folder = node.folder_of(1, "t-0")
    assert "offsets 0 to 1 are only in the store" in run("log", "verify", folder)
    assert run("log", "dump", folder).splitlines()[1].split()[0] == "2"
    (folder / names.CLEAN_SHUTDOWN).unlink(missing_ok=True)
    (folder / names.FAILED).write_text("fsync failed\n")
    assert "ends at offset 3" in run("log", "accept-cut", folder, "-y")
    node.start(1)
    assert values(node.bootstrap, "t") == VALUES[:3]

    node.stop(1)
    flip(folder / f"{2:020}.log")
    assert "lost offsets: 2 to 2" in run("log", "accept-loss", folder, "-y")
    node.start(1)
    send(node, VALUES[3:])
    await_local_start(node, 6)
    assert values(node.bootstrap, "t") == VALUES[:2] + VALUES[3:]


def test_a_trim_gives_up_a_damaged_chunk_or_manifest(
    node: Served, store: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def give_up(problem: str, offset: int) -> None:
        await_problem(node, problem)
        node.ask("topic", "trim", "t", "--before-offset", str(offset), "-y")

    notes: list[str] = []
    monkeypatch.setattr(consume, "STALLED_S", 0.5)
    monkeypatch.setattr(consume, "print_err", lambda text: (notes.append(text), give_up(".chunk is damaged", 1)))
    flip(min(store.rglob("*.chunk")))
    assert run("consume", "t", "-n", 1, "--format", "%o", "-b", node.bootstrap).split() == ["1"]
    assert "waiting for offset 0 of t-0" in notes[0]
    node.wait_healthy()

    [manifest] = store.rglob("manifest")
    flip(manifest)
    send(node, VALUES[3:])
    give_up("manifest is damaged", 2)
    manifest.unlink()
    await_local_start(node, 6)
    assert values(node.bootstrap, "t") == VALUES[2:]


def test_a_node_takes_records_stops_and_starts_while_the_store_hangs(tmp_path: Path) -> None:
    with Minio(tmp_path / "minio") as minio, served(tmp_path, "a", minio.settings()) as site:
        fill(site)
        os.kill(minio.pid, signal.SIGSTOP)
        send(site, VALUES[3:5])
        with WireClient(site.bootstrap) as wire:
            remote = wire.fetch({("t", 0): 0}).responses[0].partitions[0]
            local = wire.fetch({("t", 0): 2}, wait_ms=1000 * WAIT_S).responses[0].partitions[0]
        assert not remote.error_code and not remote.records and local.records
        site.stop(1)
        assert re.search(r"actor exited actor=tiering/1 .* status=0", site.commands[1].log.read_text())
        site.start(1)
        send(site, VALUES[5:])
        os.kill(minio.pid, signal.SIGCONT)
        await_local_start(site, 6)
        assert values(site.bootstrap, "t") == VALUES
