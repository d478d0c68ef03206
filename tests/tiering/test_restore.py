"""``logeion tiering``: one cluster fills a store and is lost, and another cluster restores from that store."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import logeion
from logeion.cli.backups import backlog
from logeion.cli.kit.common import NOT_FOUND, TIMEOUT, USAGE, CliError
from logeion.cli.tiering import restore
from logeion.client.admin.retention import is_unchosen
from logeion.client.positions import TopicPartition
from logeion.log.formats.txn_index import Ended
from logeion.tiering import names, objects
from logeion.tiering.chunks import Chunk, Index
from logeion.tiering.manifest import Manifest, SetAside
from logeion.wire.batch import iter_headers, stamped
from logeion.wire.copies import MARK, SOURCE_ID
from logeion.wire.markers import build_txn_marker_batch
from logeion.wire.records import Record, build_batch
from tests.harness.broker import Broker, running_broker
from tests.harness.copies import copy
from tests.harness.in_process import records, run
from tests.harness.minio import Minio
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

SETTINGS = {"remote.storage.enable": "true", "segment.bytes": str(2**20), "local.retention.bytes": "1"}
START, END = 1, 40


def record(offset: int) -> Record:
    return Record(offset, 1000 + offset, b"%d" % offset, bytes([offset]) * 150_000)


def pair(offset: int, producer: int = -1) -> bytes:
    """Two records, in a transaction if they have a producer. Three such batches fill a segment."""
    writer = {"producer_id": producer, "producer_epoch": 0, "base_sequence": 0, "transactional": True}
    return build_batch([record(offset), record(offset + 1)], **(writer if producer >= 0 else {}))


def marker(offset: int, producer: int, *, commit: bool) -> bytes:
    return b"".join(
        stamped(build_txn_marker_batch(producer, 0, commit=commit, coordinator_epoch=0, timestamp=1000), offset, 0)
    )


# Producer 1 aborts. Producer 2 commits, six segments later. The commit of producer 3 stays in the active segment.
BATCHES = [pair(0), pair(2, 1), pair(4, 2), marker(6, 1, commit=False), *map(pair, range(7, 35, 2))]
BATCHES += [marker(35, 2, commit=True), pair(38, 3), pair(END), marker(42, 3, commit=True)]
OFFSETS = [*range(START, 6), *range(7, 35), 38, 39]


def node(folder: Path, settings: str) -> Any:
    (folder / "node.toml").write_text(settings)
    return running_broker(folder, "--config", str(folder / "node.toml"))


def listed(store: Path, *words: str) -> list[dict[str, Any]]:
    said = run("tiering", "list", *words, "--url", f"file://{store}", "-o", "json")
    return json.loads(said[said.index("[") :])


def contents(store: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in store.rglob("*") if path.is_file()}


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A store with the topics orders, whose second partition is empty, and plain, which has no transactions."""
    store = tmp_path_factory.mktemp("store")
    with node(tmp_path_factory.mktemp("lost"), f'[tiering]\nurl = "file://{store}"') as lost:
        with logeion.connect(lost.bootstrap) as client:
            for name, batches in (("orders", BATCHES), ("plain", map(pair, range(0, 38, 2)))):
                client.admin.create_topic(
                    name, partitions=2, configs=SETTINGS | {MARK: ".restore", "retention.ms": "-1"}
                )
                end, topic_id = 0, client.admin.topic(name).topic_id
                for batch in batches:
                    end = copy(lost.bootstrap, topic_id, end, batch, trim_to=START).end
                client.admin.alter_topic(name, unset=[MARK])

        def bounds() -> list[tuple[int, int]]:
            return [(row["start"], row["end"]) for name in ("orders", "plain") for row in listed(store, name)]

        until(lambda: [row["state"] for row in listed(store)] == ["stored", "stored"], 60)
        until(lambda: bounds() == [(START, END), (0, 0), (START, 36), (0, 0)], 60, bounds)
    return store


@pytest.fixture
def store(original: Path, tmp_path: Path) -> Path:
    """A copy that the test may damage."""
    return shutil.copytree(original, tmp_path / "store")


@pytest.fixture(scope="module")
def minio(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Minio]:
    with Minio(tmp_path_factory.mktemp("minio")) as server:
        yield server


@pytest.fixture(scope="module")
def target(minio: Minio, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with node(tmp_path_factory.mktemp("target"), minio.settings()) as broker:
        yield broker


@pytest.fixture
def restoring(store: Path, target: Broker, monkeypatch: pytest.MonkeyPatch) -> Callable[..., str]:
    monkeypatch.setattr(backlog, "SLACK_BYTES", 0)
    where = ("--url", f"file://{store}", "-b", target.bootstrap)
    return lambda *words, code=0: run("tiering", "restore", *words, *where, code=code)


def test_a_topic_comes_back_from_a_shared_bucket_and_leaves_the_original_alone(
    original: Path, minio: Minio, target: Broker
) -> None:
    bucket, kept = minio.store(), {str(path.relative_to(original)): data for path, data in contents(original).items()}
    for key, data in kept.items():
        asyncio.run(bucket.put(key, data))
    where, at = ("--node-config", target.folder / "node.toml"), ("-b", target.bootstrap)
    said = run("tiering", "restore", "orders", *where, *at)
    assert ["0", str(START), str(END)] in map(str.split, said.splitlines()) and "the first begins at offset 38" in said
    assert records(target.bootstrap, "orders") == list(map(record, OFFSETS))
    with logeion.connect(target.bootstrap) as client:
        settings = {config.name: config.value for config in client.admin.topic_configs("orders")}
        assert SETTINGS.items() <= settings.items() and not settings.get(MARK) and not settings.get(SOURCE_ID)
        assert settings["local.retention.ms"] == "-2"
        assert committed(target.bootstrap, "orders") == [offset for offset in OFFSETS if offset not in (2, 3, 38, 39)]
        until(lambda: (shown := run("tiering", "list", *where)).count("orders") == 2 and "unfinished" not in shown, 60)
        assert "has 2 topics named orders" in run("tiering", "restore", "orders=again", *where, *at, code=1)
        client.admin.delete_topic("orders")
    until(lambda: run("tiering", "list", *where).count("orders") == 1, 60)
    assert all(asyncio.run(bucket.get(key)).data == data for key, data in kept.items())


def committed(bootstrap: str, topic: str) -> list[int]:
    async def read() -> list[int]:
        async with (
            logeion.aio.connect(bootstrap) as client,
            client.consumer(isolation_level="read_committed") as reader,
        ):
            reader.place(logeion.TopicPartition(topic, 0), START, END)
            return [record.offset async for _, record in reader]

    return asyncio.run(asyncio.wait_for(read(), 60))


def test_a_restore_resumes_inside_a_chunk_and_overwrites_nothing(
    restoring: Callable[..., str], target: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    real = restore.send_copy_request

    async def one_batch(cluster: Any, tp: Any, data: bytes, reached: int, start: int, end: int) -> Any:
        if reached:
            await real(cluster, tp, data[: next(iter_headers(data))[1].size], reached, start, 0)
            raise CliError("interrupted")
        return await real(cluster, tp, data, reached, start, end)

    monkeypatch.setattr(restore, "send_copy_request", one_batch)
    assert "the same command resumes" in restoring("orders=resumed", code=1)
    monkeypatch.setattr(restore, "send_copy_request", real)
    assert "an unfinished restore" in restoring("plain=resumed", code=1)
    assert "an unfinished restore" in restoring("orders=resumed", "-c", "remote.storage.enable=false", code=1)
    # The long transaction exceeds the backlog, and must not make the restore wait for ever.
    assert "resuming" in restoring("orders=resumed")
    assert records(target.bootstrap, "resumed") == list(map(record, OFFSETS))
    assert "overwrites nothing" in restoring("orders=resumed", code=1)


def test_a_restore_waits_for_the_uploads(
    restoring: Callable[..., str], minio: Minio, target: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    os.kill(minio.pid, signal.SIGSTOP)
    try:
        with monkeypatch.context() as patch:
            patch.setattr(backlog, "STALLED_S", 0.1)
            assert "have not made room" in restoring("plain=stalled", code=TIMEOUT)
    finally:
        os.kill(minio.pid, signal.SIGCONT)
    assert records(target.bootstrap, "stalled")[-1].offset < 35
    restoring("plain=paced")
    assert records(target.bootstrap, "paced") == list(map(record, range(START, 36)))


def test_damage_stops_a_restore_unless_a_part_is_asked_for(
    restoring: Callable[..., str], store: Path, target: Broker
) -> None:
    chunk = sorted(store.glob("*/plain=*/*/0/*.chunk"))[2]
    chunk.write_bytes(chunk.read_bytes()[:-1] + b"x")
    words = ("plain=damaged", "-c", "remote.storage.enable=false")
    assert f"{chunk.name} is damaged" in restoring(*words, code=1)
    (chunk.parents[1] / "1/manifest").write_text("torn")
    assert "plain-1 has no readable manifest" in restoring(*words, code=1)
    said = restoring(*words, "--partial")
    assert "ends before the stored end 36" in said and "damaged-1 is empty" in said
    assert records(target.bootstrap, "damaged") == list(map(record, range(START, 12)))


def test_the_originals_retention_is_not_taken_for_damage(
    restoring: Callable[..., str], store: Path, target: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    [path], real = store.glob("*/plain=*/*/0/manifest"), restore.wait_for_mirror_mark
    whole = objects.decode_object(path.read_bytes(), Manifest, "")

    def expire(*arguments: Any) -> Any:
        path.write_bytes(objects.encode_object(replace(whole, spans=whole.spans[4:], log_start=27)))
        path.with_name(whole.spans[1].ref.name).unlink(missing_ok=True)
        return real(*arguments)

    monkeypatch.setattr(restore, "wait_for_mirror_mark", expire)
    assert "retention has gone on" in restoring("plain=overtaken", "--partial", code=1)
    restoring("plain=overtaken")
    assert records(target.bootstrap, "overtaken") == list(map(record, range(27, 36)))


def test_what_was_set_aside_is_listed_and_restored_by_its_id(
    restoring: Callable[..., str], store: Path, target: Broker
) -> None:
    [path] = store.glob("*/plain=*/*/0/manifest")
    whole = objects.decode_object(path.read_bytes(), Manifest, "")
    data = objects.encode_object(replace(whole, spans=whole.spans[-1:], log_start=30))
    ref = objects.Ref.from_data(f"{names.Stem(30, 36, 0, 9, 1)}{names.ASIDE}", data)
    path.with_name(ref.name).write_bytes(data)
    aside = SetAside(30, 36, whole.spans[-1].size, whole.generation_and_epoch, ref)
    path.write_bytes(objects.encode_object(replace(whole, spans=whole.spans[:-1], set_aside=[aside])))
    [chosen] = [row["id"] for row in listed(store) if row["state"] == "set aside"]
    restoring("plain=aside", "--id", chosen)
    assert records(target.bootstrap, "aside") == list(map(record, range(30, 36))) and not listed(store, "--other")


def test_other_objects_are_reported_and_hide_no_topic(store: Path) -> None:
    [orders], [plain] = store.glob("*/orders=*/*/0"), store.glob("*/plain=*/*/0")
    for attempt in range(1500):
        (orders / names.Stem(6, 9, 0, 0, attempt).chunk_name(0)).touch()
    (store / "notes.txt").touch()
    (plain / "manifest").unlink()
    assert [(row["topic"], row["state"]) for row in listed(store)] == [
        ("orders", "stored"),
        ("plain", "lacks manifests"),
    ]
    assert Counter(row["reason"] for row in listed(store, "--other")) == {
        "an unfinished upload or deletion": 1500,
        "not part of a topic": 1,
        "its manifest cannot be read": len(list(plain.iterdir())),
    }


def test_mistakes_are_named_before_any_change(restoring: Callable[..., str], tmp_path: Path) -> None:
    assert "has no topic absent" in restoring("absent", code=NOT_FOUND)
    assert "no such topic" in restoring("orders", "--id", "absent", code=NOT_FOUND)
    said = restoring("orders=refused", "-c", "cleanup.policy=compact", "-c", "retention.ms=1", code=1)
    assert "cannot be tiered" in said and "--yes" not in said and "unfinished" not in said
    assert "tiering.url is not set" in run("tiering", "list", code=1)
    assert "does not exist" in run("tiering", "list", "--url", f"file://{tmp_path}/absent", code=1)


def test_a_restore_keeps_an_unchosen_retention_and_asks_about_a_short_one(
    restoring: Callable[..., str], store: Path, target: Broker
) -> None:
    for path in store.rglob(names.MANIFEST):
        manifest = objects.decode_object(path.read_bytes(), Manifest, str(path))
        path.write_bytes(objects.encode_object(replace(manifest, source=replace(manifest.source, settings=SETTINGS))))
    assert "older than 30 days" in restoring("plain=history", "-c", "retention.ms=30d", code=USAGE)
    assert "retention" not in restoring("plain=history")
    with logeion.connect(target.bootstrap) as client:
        assert is_unchosen(next(row for row in client.admin.topic_configs("history") if row.name == "retention.ms"))
        assert len(records(target.bootstrap, "history")) == 36 - START
        off = ("topic", "config", "history", "--set", "remote.storage.enable=false,remote.log.delete.on.disable=true")
        assert "which are only in the store" in run(*off, "-b", target.bootstrap, code=USAGE)
        client.admin.delete_topic("history")


def test_only_an_abort_without_its_marker_gets_a_warning(capsys: pytest.CaptureFixture[str]) -> None:
    data = pair(0, 1) + pair(2, 2) + marker(5, 2, commit=False) + pair(6, 3)
    chunk = Chunk(0, 8, 0, objects.Ref.from_data("chunk", data))
    index = Index([chunk], [Ended(1, 0, 4, 2), Ended(2, 2, 5, 6), Ended(3, 6, 8, 9)], b"")
    restore.warn_of_lost_abort_markers(TopicPartition("orders", 0), index, chunk, data)
    (warning,) = capsys.readouterr().err.splitlines()
    assert "marker at offset 4: the aborted records of producer 1 from offset 0 on" in warning
