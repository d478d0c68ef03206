"""``logeion backup`` against real brokers."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import itertools
import random
import re
import threading
import time
import tracemalloc
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from click.testing import CliRunner
from confluent_kafka import Consumer
from confluent_kafka import TopicPartition as Place
from msgspec.structs import replace

from logeion import Acl, Client, TopicPartition, aio, connect
from logeion.cli.backups import archive, cut, refill, restore, shared, source
from logeion.cli.kit.common import CliError, run_with_cluster_client
from logeion.cli.main import cli
from logeion.client.admin.operations import Operations
from logeion.client.errors import DeadlineError
from logeion.errors import OffsetOutOfRangeError, PolicyViolationError
from logeion.testing import cluster
from logeion.testing.plugin import TopicFactory
from logeion.testing.secured import SecuredBroker, secured_broker
from logeion.wire.batch import HEADER_SIZE, pack_batch, read_header
from logeion.wire.copies import MARK, RESTORE, SOURCE_ID
from logeion.wire.records import Record, build_batch
from tests.harness.in_process import records, run, values
from tests.harness.polling import until
from tests.harness.restores import renumber
from tests.harness.secured import profile
from tests.mirror.harness import offsets as offsets_of
from tests.mirror.harness import read

pytestmark = pytest.mark.second_tier


class Case:
    """A topic of two partitions, which is saved, and restored under another name."""

    def __init__(self, bootstrap: str, client: Client, name: str, folder: Path) -> None:
        self.bootstrap, self.client, self.name, self.folder = bootstrap, client, name, folder
        self.copy = f"{name}-copy"
        self.admin, self.producer = client.admin, client.producer()

    def send(self, *some: bytes | None, by: Any = None, partition: int = 0, **more: Any) -> None:
        for sent in [(by or self.producer).send(self.name, value, partition=partition, **more) for value in some]:
            sent.result()

    def save(self) -> str:
        return run("backup", "create", self.folder, self.name, "-b", self.bootstrap)

    def restore(self, *more: str, code: int = 0) -> str:
        return run("backup", "restore", self.folder, f"{self.name}={self.copy}", "-b", self.bootstrap, *more, code=code)

    def restored(self, partition: int = 0) -> list[bytes | None]:
        return values(self.bootstrap, self.copy, partition)

    def span(self, topic: str, partition: int = 0) -> tuple[int, ...]:
        return tuple(
            offsets_of(self.bootstrap, [topic], at)[TopicPartition(topic, partition)]
            for at in (source.START, source.END)
        )

    def untouched(self) -> bool:
        return self.copy not in [topic.name for topic in self.admin.topics()]


@pytest.fixture
def case(kafka_bootstrap: str, logeion_client: Client, logeion_topic: TopicFactory, tmp_path: Path) -> Case:
    return Case(kafka_bootstrap, logeion_client, logeion_topic(partitions=2), tmp_path / "saved")


def after_first(monkeypatch: pytest.MonkeyPatch, module: object, name: str, event: Callable[[], object]) -> None:
    """Lets something happen at a fixed moment of a command: after the first call of this function."""
    real, events = getattr(module, name), [event]

    async def once(*arguments: Any) -> Any:
        result = await real(*arguments)
        if events:
            await asyncio.to_thread(events.pop())
        return result

    monkeypatch.setattr(module, name, once)


def test_records_and_settings_come_back_although_the_settings_forbid_such_records(case: Case) -> None:
    case.admin.alter_topic(case.name, set_values={"retention.ms": "-1"})
    for codec in ("gzip", "snappy", "lz4", "zstd"):
        producer = case.client.producer(compression_type=codec)
        case.send(b"", None, b"x" * 5000, by=producer, key=b"k", headers=[("a", None), ("a", b"1")], timestamp_ms=5)
    case.send(random.Random(1).randbytes(9000))
    strict = {"message.timestamp.type": "LogAppendTime", "max.message.bytes": "2000", "segment.bytes": "4096"}
    case.admin.alter_topic(case.name, set_values=strict)
    case.send(b"stamped")
    assert "not kept: passwords" in case.save()
    assert "intact: 1 topic" in run("backup", "verify", case.folder)
    assert "14 records at the same offsets" in case.restore()
    assert records(case.bootstrap, case.copy) == records(case.bootstrap, case.name)
    until(lambda: case.admin.topic_configs(case.copy) == case.admin.topic_configs(case.name), 10)
    case.copy += "2"
    assert "older than 100 seconds" in case.restore("-c", "retention.ms=100000", code=2)


@pytest.mark.parametrize("offsets", ["the same", "new"])
def test_groups_go_on_with_the_same_record_and_only_committed_records_are_kept(
    case: Case, monkeypatch: pytest.MonkeyPatch, offsets: str
) -> None:
    if offsets == "new":
        renumber(monkeypatch)
    case.send(b"deleted", b"keep-1")
    case.admin.delete_records(case.name, 0, 1)
    writer, slow = (case.client.producer(transactional_id=case.name + end) for end in "ab")
    slow.begin_transaction()
    for value in (b"aborted", b"keep-2", b"open", b"aborted", b"keep-3"):
        if value == b"open":
            case.send(value, by=slow)
            continue
        writer.begin_transaction()
        case.send(value, by=writer)
        (writer.abort_transaction if value == b"aborted" else writer.commit_transaction)()
    for offset in range(13):
        case.admin.commit_group_offsets(f"{case.name}-{offset}", {TopicPartition(case.name, 0): offset})
    assert "warning" not in case.save()
    slow.abort_transaction()
    assert f"3 records at {offsets} offsets, 13 groups" in case.restore()
    old, new = records(case.bootstrap, case.name), records(case.bootstrap, case.copy)
    assert [record.offset for record in new] == ([0, 1, 2] if offsets == "new" else [1, 4, 9])
    start, end = case.span(case.copy)
    for offset in range(13):
        moved = case.admin.group_offsets(f"{case.name}-{offset}")[TopicPartition(case.copy, 0)]
        assert start <= moved <= end
        assert [record.value for record in new if record.offset >= moved] == [
            record.value for record in old if record.offset >= offset and record.value.startswith(b"keep")
        ]


def test_transactions_that_run_during_a_back_up_are_saved_whole(case: Case) -> None:
    stop = threading.Event()

    def write() -> None:
        producer = case.client.producer(transactional_id=case.name)
        for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            producer.begin_transaction()
            for partition in (0, 1):
                case.send(b"%d" % number, by=producer, partition=partition)
                stop.wait(0.02)
            producer.commit_transaction()

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            until(lambda: len(values(case.bootstrap, case.name)) > 1, 30)
            for number in range(8):
                case.folder, case.copy = case.folder.with_name(str(number)), f"{case.name}-{number}"
                assert "warning" not in case.save()
                case.restore()
                assert case.restored(0) == case.restored(1) != []
        finally:
            stop.set()
        writing.result()


def test_a_back_up_warns_if_it_finds_no_moment_without_a_commit(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    def commit() -> None:
        producer = case.client.producer(transactional_id=case.name)
        for _ in range(2):  # the second transaction waits for the first one's marker
            producer.begin_transaction()
            case.send(b"x", by=producer)
            producer.commit_transaction()

    monkeypatch.setattr(cut, "SEARCH_S", 0)
    after_first(monkeypatch, cut, "_committing_producer_ids", commit)
    assert "commits never paused" in case.save()
    assert "commits never paused" in case.restore()


@pytest.mark.anyio
async def test_the_search_for_safe_ends_goes_on_after_a_commit_or_retention(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cut, "SEARCH_S", 3600)
    monkeypatch.setattr(
        cut, "_try_find_ends", AsyncMock(side_effect=[({}, False), OffsetOutOfRangeError(""), ({}, True)])
    )
    assert await cut.find_consistent_ends(AsyncMock()) == ({}, True)


def test_a_key_that_is_compacted_during_the_back_up_is_kept(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    case.send(b"old", key=b"price")
    case.send(None, key=b"gone")

    def overwrite() -> None:
        case.send(b"new", key=b"price")
        eager = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1"}
        case.admin.alter_topic(case.name, set_values=eager)
        for _ in range(60):
            if b"old" not in values(case.bootstrap, case.name):
                return
            time.sleep(1)

    after_first(monkeypatch, cut, "find_consistent_ends", overwrite)
    case.save()
    case.restore()
    assert case.restored() == [None, b"new"]


def test_retention_may_overtake_a_back_up(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    case.send(b"0", b"1", b"2")
    after_first(monkeypatch, cut, "find_consistent_ends", lambda: case.admin.delete_records(case.name, 0, 2))
    case.save()
    case.restore()
    assert case.restored() == [b"2"]


def test_every_damage_is_refused_before_anything_changes(case: Case) -> None:
    case.send(b"a", b"b")
    case.send(b"c", partition=1)
    case.save()
    chance = random.Random(1)
    for path in sorted(path for path in case.folder.rglob("*") if path.is_file()):
        good = path.read_bytes()
        for at in chance.sample(range(len(good)), 20):
            flipped = good[:at] + bytes([good[at] ^ 1 << chance.randrange(8)]) + good[at + 1 :]
            for bad in (flipped, good[:at], good + b"\0"):
                path.write_bytes(bad)
                assert "damaged" in case.restore(code=1)
            if path.suffix == ".log":
                path.write_bytes(good[:at])
                with pytest.raises(CliError):
                    list(archive.read_batches(path, len(good)))
        path.unlink()
        assert ("unfinished" if path.name == archive.SEAL else path.name) in case.restore(code=1)
        path.write_bytes(good)
    archive.write_manifest(case.folder, replace(archive.read_manifest(case.folder), format=2))
    assert "has format 2" in case.restore(code=1)
    assert case.untouched()


def test_an_unreadable_batch_is_found_before_a_restore_and_can_be_left_out(case: Case) -> None:
    good = build_batch([Record(0, int(time.time() * 1000), None, b"one of two")])
    short = pack_batch(dataclasses.replace(read_header(good), count=2, last_offset_delta=1), good[HEADER_SIZE:])
    case.send(b"a")
    run_with_cluster_client(
        case.bootstrap, 30, lambda to: refill._produce_batch(to, TopicPartition(case.name, 0), short)
    )
    case.send(b"b")
    case.save()
    assert f"offsets 1 to 2 of {case.name}-0" in run("backup", "verify", case.folder, code=1)
    assert "--skip unreadable" in case.restore(code=1)
    assert case.untouched()
    assert "are left out" in case.restore("--skip", "unreadable")
    assert case.restored() == [b"a", b"b"]


def test_a_back_up_during_a_reassignment_saves_the_replicas_of_the_target(tmp_path: Path) -> None:
    with cluster() as nodes:
        name = nodes.topic(replication_factor=1)
        leader = nodes.leader(name)
        address, target = nodes.address(leader), leader % 3 + 1
        nodes.kill(target)
        run_with_cluster_client(
            address, 60, lambda to: Operations(to).reassign_partitions({TopicPartition(name, 0): [target]})
        )
        with connect(address) as client:
            until(lambda: len(client.admin.topic(name).partitions[0].replicas) == 2, 30)
            until(lambda: target not in client.admin.cluster().brokers, 30)
        run("backup", "create", tmp_path, name, "-b", address)
    assert archive.read_manifest(tmp_path).topics[0].replicas == 1


def test_a_partition_whose_last_records_were_given_up_is_read_to_its_end_and_saved(tmp_path: Path) -> None:
    with cluster(1, {"scrub.interval_ms": "100"}) as node, connect(node.bootstrap) as client:
        case = Case(node.bootstrap, client, node.topic(), tmp_path)
        for value in (b"kept", b"lost", b"lost"):
            case.send(value)
        [log] = node.folder.glob(f"**/{case.name}-0/*.log")
        with log.open("r+b") as file:
            file.write(log.read_bytes().replace(b"lost", b"LOST"))
        accept = ["log", "accept-loss", str(log.parent), "--yes"]
        until(lambda: CliRunner().invoke(cli, accept).exit_code == 0, 60, "the node to find the damage")
        case.save()
        assert archive.read_manifest(tmp_path).topics[0].partitions[0].end == 3
        case.restore()
        assert case.restored() == values(node.bootstrap, case.name) == [b"kept"]
        assert run("consume", case.name, "--from", "-1", "-b", node.bootstrap) == "kept\n"
        other = Consumer({"bootstrap.servers": node.bootstrap, "group.id": "other", "enable.partition.eof": True})
        with contextlib.closing(other):
            other.assign([Place(case.name, 0, 1)])
            assert other.poll(30).error().name() == "_PARTITION_EOF"
            case.send(b"next", by=client.producer())
            assert other.poll(30).value() == b"next"


def test_a_restore_that_cannot_succeed_changes_nothing(case: Case) -> None:
    case.send(b"a")
    case.admin.commit_group_offsets(case.name, {TopicPartition(case.name, 0): 0})
    case.save()
    assert "is not empty" in run("backup", "create", case.folder, case.name, "-b", case.bootstrap, code=1)
    assert "overwrites nothing" in case.restore(case.name, code=1)
    assert "--replicas" in case.restore("-r", "7", code=1)
    assert "soon" in case.restore("-c", "retention.ms=soon", code=1)
    assert "no topic other" in case.restore("other", code=3)
    short = archive.Shared([archive.SavedSettings(4, "", {"log.retention.ms": "1"})])
    archive.write_manifest(case.folder, replace(archive.read_manifest(case.folder), shared=short))
    whole = ("backup", "restore", case.folder, "--skip", "existing", "-b", case.bootstrap)
    assert "would change existing topics" in run(*whole, code=1)
    assert "would restore 1 topic" in case.restore("--dry-run")
    with case.client.consume(case.name, group=case.name) as member:
        next(iter(member))
        assert "has members" in case.restore(code=1)
        assert case.untouched()
        assert "skipped" in case.restore(case.name, "--skip", "groups", "--skip", "existing")
    assert case.restored() == [b"a"]


def test_a_lost_answer_doubles_nothing_and_a_foreign_record_is_noticed(
    case: Case, monkeypatch: pytest.MonkeyPatch
) -> None:
    def lose() -> None:
        raise DeadlineError("no answer", "")

    case.send(b"a")
    case.save()
    renumber(monkeypatch)
    after_first(monkeypatch, refill, "_produce_batch", lose)
    case.restore()
    assert case.restored() == [b"a"]
    case.copy += "2"
    after_first(
        monkeypatch, restore, "init_producer_id", lambda: case.producer.send(case.copy, b"x", partition=0).result()
    )
    said = case.restore(code=1)
    assert "is unfinished" in said and "other producers" in said
    assert "an earlier restore" in case.restore("--skip", "existing", code=1)


def with_gaps(case: Case) -> None:
    """Partition 0 begins inside a batch, has a short and a long gap, and ends with a marker. Partition 1 is emptied."""
    now = int(time.time() * 1000)
    batch = build_batch([Record(0, now, None, b"deleted"), Record(1, now, b"key", b"first", [("h", b"1")])])
    run_with_cluster_client(
        case.bootstrap, 30, lambda to: refill._produce_batch(to, TopicPartition(case.name, 0), batch)
    )
    case.send(b"deleted", b"deleted", partition=1)
    for partition in (0, 1):
        case.admin.delete_records(case.name, partition, partition + 1)
    writer = case.client.producer(transactional_id=case.name)
    for aborted in (1, 100):
        writer.begin_transaction()
        case.send(*[b"aborted"] * aborted, by=writer)
        writer.abort_transaction()
        with writer.transaction():
            case.send(b"after %d" % aborted, by=writer)
    until(lambda: case.span(case.name) == (1, 109), 30, "the last marker")


def assert_same_offsets(case: Case) -> None:
    assert [case.span(case.copy, partition) for partition in (0, 1)] == [(1, 109), (2, 2)]
    restored = read(case.bootstrap, case.copy, "read_uncommitted")
    assert restored == read(case.bootstrap, case.name) and list(restored[0]) == [1, 4, 107]


def test_offsets_are_kept_across_gaps_and_clients_go_on_at_once(case: Case) -> None:
    with_gaps(case)
    case.save()
    assert "note" not in case.restore()
    assert_same_offsets(case)
    case.name, case.copy, case.folder = case.copy, f"{case.copy}2", case.folder.with_name("again")
    assert "warning" not in case.save()
    case.restore()
    assert case.producer.send(case.copy, b"next", partition=0).result().offset == 109
    with case.client.queue(case.copy, group=case.copy) as queue:
        for value in (b"first", b"after 1", b"after 100", b"next"):
            job = queue.poll(30)
            assert job.value == value
            job.accept().result(30)
        until(lambda: not any(backlog.lag for backlog in case.admin.queue_backlog(case.copy).values()), 30)


@pytest.mark.parametrize("stored", ["padding", "one batch", "all"])
def test_a_copy_goes_on_after_a_lost_answer(case: Case, monkeypatch: pytest.MonkeyPatch, stored: str) -> None:
    real, failures = refill.send_copy_request, [DeadlineError("no answer", "")]

    async def failing(to: Any, tp: TopicPartition, batches: bytes, expected: int, start: int, end: int) -> Any:
        if not batches or not failures:
            return await real(to, tp, batches, expected, start, end)
        size = {"padding": 0, "one batch": read_header(batches).size, "all": len(batches)}[stored]
        await real(to, tp, batches[:size], expected, 0, start)
        raise failures.pop()

    with_gaps(case)
    case.save()
    monkeypatch.setattr(refill, "send_copy_request", failing)
    case.restore()
    assert not failures
    assert_same_offsets(case)


def test_an_unfinished_topic_takes_no_records_of_clients(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    def pad() -> None:
        run_with_cluster_client(
            case.bootstrap, 30, lambda to: refill.send_copy_request(to, TopicPartition(case.copy, 0), b"", 1, 0, 50)
        )

    case.send(b"a" * 400_000, b"b" * 400_000)
    case.save()
    after_first(monkeypatch, refill, "send_copy_request", pad)
    said = case.restore(code=1)
    assert "is unfinished" in said and "ends at offset 50, not 1" in said
    with pytest.raises(PolicyViolationError, match="restore"):
        case.producer.send(case.copy, b"x").result()
    case.admin.alter_topic(case.copy, set_values={"retention.ms": "86400000"})
    assert "an earlier restore" in case.restore("--skip", "existing", code=1)


def test_records_that_their_producer_has_numbered_wrongly_are_restored(case: Case) -> None:
    same = [Record(0, int(time.time() * 1000), None, value) for value in (b"a", b"b")]
    batch = build_batch(same, codec=1, last_offset=1)
    run_with_cluster_client(
        case.bootstrap, 30, lambda to: refill._produce_batch(to, TopicPartition(case.name, 0), batch)
    )
    case.save()
    case.restore()
    assert [(record.offset, record.value) for record in records(case.bootstrap, case.copy)] == [(0, b"a"), (1, b"b")]


def test_a_mirrors_settings_in_the_back_up_of_an_older_release_are_left_out(case: Case) -> None:
    case.save()
    manifest = archive.read_manifest(case.folder)
    manifest.topics[0].settings.update({MARK: RESTORE, SOURCE_ID: manifest.topics[0].topic_id})
    archive.write_manifest(case.folder, manifest)
    case.restore()
    until(lambda: case.admin.topic_configs(case.copy) == case.admin.topic_configs(case.name), 10)


def test_without_the_right_or_the_feature_records_get_new_offsets(case: Case) -> None:
    with_gaps(case)
    case.save()
    with secured_broker() as new, connect(**new.admin) as client:
        ada, admin = profile(new, new.user("ada")), profile(new, new.admin)
        client.admin.create_acls([Acl("ada", "all", "topic", case.name)])
        said = run("backup", "restore", case.folder, *ada)
        assert "3 records at new offsets" in said and "Alter permission on the cluster" in said
        run("cluster", "features", "--set", "mirror.version=0", "--downgrade", *admin)
        said = run("backup", "restore", case.folder, f"{case.name}=other", *admin)
        assert "3 records at new offsets" in said and "mirror.version" in said


def test_memory_does_not_grow_with_the_topic(case: Case) -> None:
    case.send(*[random.Random(1).randbytes(100_000)] * 400)
    tracemalloc.start()
    try:
        case.save()
        assert "400 records" in case.restore()
        assert tracemalloc.get_traced_memory()[1] < 15_000_000
    finally:
        tracemalloc.stop()


def test_a_secured_cluster_comes_back_in_a_new_cluster(tmp_path: Path, kafka_bootstrap: str) -> None:
    saved, again, passwords = tmp_path / "saved", tmp_path / "again", tmp_path / "passwords"
    settings = [
        archive.SavedSettings(4, "", {"max.connections": "900"}),
        archive.SavedSettings(32, "billing", {"consumer.session.timeout.ms": "50000"}),
    ]

    async def configure(broker: SecuredBroker) -> None:
        async with aio.connect(**broker.admin) as client:
            await shared.restore_broker_settings(client.admin, archive.Shared(settings))

    kept = {"retention.ms": "-1", "min.compaction.lag.ms": "86400000", "delete.retention.ms": "9", "segment.ms": "8000"}
    with (
        secured_broker({"topics.configs": ",".join(map("=".join, kept.items()))}) as old,
        connect(**old.admin) as client,
    ):
        asyncio.run(configure(old))
        ada, bob = old.user("ada"), old.user("bob")
        acls = [Acl("ada", "read", "topic", "vau", prefixed=True), Acl("bob", "all", "cluster")]
        client.admin.create_acls(acls)
        client.admin.set_quota({"producer_byte_rate": 1e6}, user="<default>")
        client.producer().send("vault", b"gold").result()
        assert re.search("with settings: .*cluster", run("backup", "create", saved, *profile(old, ada), code=6))
        assert "may not see vault" in run("backup", "create", saved, *profile(old, bob), code=6)
        assert "2 ACLs, 1 quota, 2 user names" in run("backup", "create", saved, *profile(old, old.admin))
    assert "--skip acls" in run("backup", "restore", saved, "-b", kafka_bootstrap, code=1)
    passwords.write_text(f"ada={ada['sasl_plain_password']}\n")
    with secured_broker() as new:
        said = run("backup", "restore", saved, "--passwords", passwords, *profile(new, new.admin))
        assert "the user bob is not restored" in said and "1 quota, 1 user\n" in said
        ada |= {"bootstrap_servers": new.bootstrap, "ssl_cafile": new.ca_file}
        assert "vault" in run("topic", "ls", *profile(new, ada))
        run("backup", "create", again, *profile(new, new.admin))
    before, after = archive.read_manifest(saved), archive.read_manifest(again)
    assert after.shared == archive.Shared(settings, acls, before.shared.quotas, before.shared.users[:1])
    assert after.topics[0].settings == kept


def test_only_a_backup_of_named_topics_passes_over_hidden_groups(tmp_path: Path) -> None:
    with secured_broker() as node, connect(**node.admin) as client:
        ada = profile(node, node.user("ada"))
        client.producer().send("t", b"value").result()
        client.admin.commit_group_offsets("hidden", {TopicPartition("t", 0): 1})
        client.admin.create_acls([Acl("ada", "all", "topic", "*")])
        run("backup", "create", tmp_path / "named", "t", *ada)
        assert archive.read_manifest(tmp_path / "named").topics[0].offsets == []
        run("backup", "create", tmp_path / "whole", *ada, code=6)
        client.admin.create_acls([Acl("ada", "all", "cluster")])
        assert "hidden" in run("backup", "create", tmp_path / "again", *ada, code=6)
