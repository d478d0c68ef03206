"""Back-ups and mirrors of a topic whose records are only in the store, into nodes with and without a store."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

import logeion
from logeion.cli.backups import backlog
from logeion.log.reading.lookup import EARLIEST_LOCAL
from logeion.testing import broker
from tests.harness.in_process import run
from tests.harness.polling import until
from tests.mirror.harness import WITHIN_S, assert_same, offsets, read

pytestmark = pytest.mark.second_tier

TIERED = {"remote.storage.enable": "true"}


@pytest.fixture(scope="module")
def plain() -> Iterator[str]:
    with broker() as node:
        yield node.bootstrap


@pytest.fixture(scope="module")
def tiering(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A node with a store and the topic ``old``. The local retention is the cluster's default."""
    with broker({"tiering.url": f"file://{tmp_path_factory.mktemp('store')}"}) as node:
        run("cluster", "config", "--set", "log.local.retention.ms=1", "-b", node.bootstrap)
        create(node.bootstrap, "old", TIERED)
        write(node.bootstrap, "old")
        await_remote(node.bootstrap, "old")
        yield node.bootstrap


def create(bootstrap: str, topic: str, settings: dict[str, str]) -> None:
    with logeion.connect(bootstrap) as client:
        client.admin.create_topic(topic, configs=settings)


def write(bootstrap: str, topic: str) -> None:
    """An aborted and a committed record."""
    before = sum(offsets(bootstrap, [topic]).values())
    with logeion.connect(bootstrap) as client, client.producer(transactional_id=topic) as producer:
        for end in (producer.abort_transaction, producer.commit_transaction):
            producer.begin_transaction()
            producer.send(topic, end.__name__.encode()).result(WITHIN_S)
            end()
    until(lambda: sum(offsets(bootstrap, [topic]).values()) == before + 4, WITHIN_S, "the markers are written")


def await_remote(bootstrap: str, topic: str) -> None:
    ends = offsets(bootstrap, [topic])
    until(lambda: offsets(bootstrap, [topic], EARLIEST_LOCAL) == ends, WITHIN_S, f"{topic} has left the disk")


def test_a_back_up_has_the_remote_records_and_fits_a_cluster_without_a_store(
    tiering: str, plain: str, tmp_path: Path
) -> None:
    saved, original = tmp_path / "saved", read(tiering, "old")
    assert list(original[0]) == [2]
    run("backup", "create", saved, "old", "-b", tiering)
    restore = ("backup", "restore", saved, "old=restored", "-b")
    run(*restore, tiering)
    assert "add -c remote.storage.enable=false" in run(*restore, plain, code=1)
    run(*restore, plain, "-c", "remote.storage.enable=false")
    with logeion.connect(plain) as client:
        assert {each.name: each.value for each in client.admin.topic_configs("restored")}["local.retention.ms"] == "1"
    await_remote(tiering, "restored")
    assert read(tiering, "restored") == read(plain, "restored") == original
    frozen = ("-cremote.log.copy.disable=true", "-cretention.ms=9000000", "-clocal.retention.ms=9000000")
    run("backup", "restore", saved, "old=frozen", "-b", tiering, *frozen)
    assert read(tiering, "frozen") == original


def test_a_restore_waits_until_its_records_leave_the_disk(
    tiering: str, plain: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    create(plain, "large", {"segment.bytes": "4096"})
    with logeion.connect(plain) as client, client.producer() as producer:
        for _ in range(12):
            producer.send("large", bytes(1900)).result(WITHIN_S)
    run("backup", "create", tmp_path / "saved", "large", "-b", plain)
    monkeypatch.setattr(backlog, "SLACK_BYTES", 0)
    run(
        "backup",
        "restore",
        tmp_path / "saved",
        "-b",
        tiering,
        "-cremote.storage.enable=true",
        "-clocal.retention.ms=-2",
    )
    assert sum(offsets(tiering, ["large"], EARLIEST_LOCAL).values()) >= 6
    assert read(tiering, "large") == read(plain, "large")


def test_a_mirror_copies_remote_records_into_a_cluster_without_a_store(tiering: str, plain: str) -> None:
    run("mirror", "create", "out", "old", "--from", tiering, "-b", plain)
    assert_same(tiering, plain, ["old"])


def test_a_tiered_copy_goes_on_after_its_last_batch_has_left_the_disk(tiering: str, plain: str) -> None:
    create(plain, "new", {})
    create(tiering, "new", TIERED)
    write(plain, "new")
    run("mirror", "create", "in", "new", "--from", plain, "-b", tiering)
    assert_same(plain, tiering, ["new"])
    run("mirror", "pause", "in", "-b", tiering)
    await_remote(tiering, "new")
    write(plain, "new")
    run("mirror", "resume", "in", "-b", tiering)
    assert_same(plain, tiering, ["new"])
    with logeion.connect(tiering) as client:
        client.admin.promote_mirror("in")
    write(tiering, "new")
    assert list(read(tiering, "new")[0]) == [2, 6, 10]
