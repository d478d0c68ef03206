"""``logeion queue`` against a real broker, as a shell runs it: Logeion, or Apache Kafka with `make client-peer`."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from logeion import Client, ClientError, Topic, TopicPartition, aio, connect, errors
from logeion.client.admin import group_lock
from logeion.client.admin.admin import Admin
from logeion.client.consumer.group_offsets import GroupOffsets
from logeion.client.consumer.scan import Scan
from logeion.client.letters.redrive import Redrive
from logeion.client.letters.redrive_harms import warn_of_expired_position
from logeion.client.letters.sources import LetterSource
from tests.cli.commands import as_json, logeion
from tests.client.brokers import some_broker
from tests.client.queues import PATIENCE_S, jobs, keep_dead_letters, lags, next_job, records, wait_until_finished
from tests.harness.broker import running_broker
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

ON_LOGEION = "KAFKA_BOOTSTRAP" not in os.environ


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with some_broker(tmp_path_factory) as (address, _):
        yield address


@pytest.fixture(scope="module")
def client(bootstrap: str) -> Iterator[Client]:
    with connect(bootstrap) as connected:
        yield connected


def reject(client: Client, topic: str, group: str, count: int) -> None:
    with client.queue(topic, group=group) as queue:
        for _ in range(count):
            next_job(queue).reject().result(PATIENCE_S)
    wait_until_finished(client, group)


def test_a_queue_is_listed_described_reset_and_deleted(bootstrap: str, client: Client) -> None:
    name = jobs(client, [b"a", b"b", b"c"])
    with client.queue(name, group=name) as queue:
        next_job(queue).accept().result(PATIENCE_S)
        next_job(queue)
        until(lambda: lags(client, name) == {2}, PATIENCE_S)
        (listed,) = (row for row in as_json(bootstrap, "queue", "ls") if row["queue"] == name)
        assert (listed["state"], listed["workers"], listed["lag"]) == ("Stable", 1, 2)
        assert (listed["waiting"], listed["locked"]) == ((1, 1) if ON_LOGEION else (None, None))
        if ON_LOGEION:
            assert listed["activity"] == "reading" and listed["by_disk"] == (listed["time_left_ms"] is not None)
            assert as_json(bootstrap, "queue", "describe", name)["partitions"][0]["lag_ms"] > 0
        shown = logeion(bootstrap, "queue", "describe", name).stdout.splitlines()
        assert "1 worker," in shown[0] and shown[2].split()[:2] == [name, "0"] and "127.0.0.1" in shown[4]
        refused = logeion(bootstrap, "queue", "reset", name, "--to-earliest", "--yes")
        assert refused.returncode == 1 and "has 1 worker" in refused.stderr
        assert logeion(bootstrap, "queue", "delete", name).returncode == 1
    assert "is a queue" in logeion(bootstrap, "group", "describe", name).stderr
    assert "nothing was changed" in logeion(bootstrap, "queue", "reset", name, "--to-earliest").stderr
    start = client.admin.queue_backlog(name)[TopicPartition(name, 0)].start_offset
    assert start == 1 or not ON_LOGEION  # Apache Kafka stores a new start offset only with a later write
    assert as_json(bootstrap, "queue", "reset", name, "--to-earliest", "--yes")["partitions"] == [
        {"topic": name, "partition": 0, "start": start, "new": 0}
    ]
    with client.queue(name, group=name) as queue:
        job = next_job(queue)
        assert (job.value, job.delivery_count) == (b"a", 1)
    assert logeion(bootstrap, "queue", "delete", name, "-t", name).returncode == 0
    assert client.admin.queue_backlog(name) == {}
    mistyped = logeion(bootstrap, "queue", "describe", name[:-1])
    assert mistyped.returncode == 3 and f"did you mean {name!r}" in mistyped.stderr
    assert logeion(bootstrap, "queue", "delete", name).stdout == f"deleted {name}\n"
    assert name not in [listed.group for listed in client.admin.queues()]


def test_a_new_queue_is_configured_and_placed(bootstrap: str, client: Client) -> None:
    name = jobs(client, [b"a", b"b"])
    assert logeion(bootstrap, "queue", "config", name, "--set", "share.delivery.count.limit=3").returncode == 0
    wanted = {"name": "share.delivery.count.limit", "value": "3", "source": "group"}
    until(lambda: wanted in as_json(bootstrap, "queue", "config", name), PATIENCE_S)
    assert logeion(bootstrap, "queue", "config", name, "--unset", "share.nothing").returncode == 2
    refused = logeion(bootstrap, "queue", "config", name, "--set", "share.delivery.count.limit=5000").stderr
    assert "logeion queue config QUEUE" in refused and "topic config" not in refused
    assert as_json(bootstrap, "queue", "reset", name, "-t", name, "--to-offset", "1", "--yes")["done"]
    with client.queue(name, group=name, safe=False) as queue:
        assert next_job(queue).value == b"b"
    # With safe=False nobody has named a topic for the letters, and only Logeion has a default.
    said = "has no new dead letters" if ON_LOGEION else "keeps no dead letters"
    assert said in logeion(bootstrap, "queue", "redrive", name).stderr


@pytest.mark.parametrize("copies", [True, False])
def test_dead_letters_go_back_whole_and_once(bootstrap: str, client: Client, copies: bool) -> None:
    name, stranger = jobs(client, [b"a", b"b", b"c"]), jobs(client, [b"not ours"])
    letters = keep_dead_letters(client, name, copies=copies)
    keep_dead_letters(client, stranger, copies=copies, topic=letters)
    reject(client, stranger, stranger, 1)
    reject(client, name, name, 3)
    records(client, letters, 4)
    assert as_json(bootstrap, "queue", "redrive", name) == {"queue": name, "done": False, "sent": {name: 3}, "empty": 0}
    assert as_json(bootstrap, "queue", "redrive", name, "-n", "1", "--yes")["sent"] == {name: 1}
    assert client.admin.redrive(name).sent == {name: 2}
    assert client.admin.redrive(name).sent == {}
    with client.queue(name, group=name, max_jobs=3) as queue:
        again = sorted((job.value, job.key, job.headers) for job in (next_job(queue) for _ in range(3)))
    marked = ("logeion.redrive.group", name.encode())
    assert again == [(value, b"key of " + value, [("own", value), marked]) for value in (b"a", b"b", b"c")]


def test_a_second_redrive_at_the_same_time_is_refused_and_each_job_is_sent_once(
    bootstrap: str, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    name, retries = jobs(client, [b"a", b"b", b"c"]), jobs(client, [])
    letters = keep_dead_letters(client, name, copies=True)
    reject(client, name, name, 3)
    records(client, letters, 3)
    send, refusals = Redrive._resend_dead_letters, []

    async def meanwhile(redrive: Redrive, *arguments: object) -> object:
        monkeypatch.setattr(Redrive, "_resend_dead_letters", send)
        async with aio.connect(bootstrap) as other:
            assert (await other.admin.redrive(name, dry_run=True)).sent == {name: 3}
            with pytest.raises(ClientError, match=r"another redrive of queue .* is running") as refused:
                await other.admin.redrive(name, to=retries)
            refusals.append(refused)
        return await send(redrive, *arguments)

    monkeypatch.setattr(Redrive, "_resend_dead_letters", meanwhile)
    assert client.admin.redrive(name, to=retries).sent == {retries: 3} and refusals
    assert client.admin.redrive(name, to=retries).sent == {}
    assert [record.value for record in records(client, retries, 3)] == [b"a", b"b", b"c"]


def test_a_redrive_works_where_the_broker_wants_longer_sessions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LOGEION_GROUPS__MIN_SESSION_TIMEOUT_MS", "60000")
    with running_broker(tmp_path) as broker, connect(broker.bootstrap) as client:
        name = jobs(client, [b"a"])
        letters = keep_dead_letters(client, name, copies=True)
        reject(client, name, name, 1)
        records(client, letters, 1)
        assert [client.admin.redrive(name).sent for _ in range(2)] == [{name: 1}, {}]


@pytest.mark.parametrize("beats", [True, False])
def test_a_slow_redrive_keeps_its_group_and_a_frozen_one_stops(
    bootstrap: str, client: Client, monkeypatch: pytest.MonkeyPatch, beats: bool
) -> None:
    monkeypatch.setattr(group_lock, "SESSION_MS", 6000)
    monkeypatch.setattr(group_lock, "HEARTBEAT_S", 0.5 if beats else 3600)
    name, group = jobs(client, [b"a"]), f"lock-{beats}-{os.getpid()}"

    async def main() -> None:
        async with aio.connect(bootstrap) as own:
            lock = group_lock.GroupLock(own.admin._cluster, group, "redrive")
            async with lock.hold():
                if beats:
                    await asyncio.sleep(7)  # nothing may happen
                while not beats and (await own.admin.group(group)).members:
                    await asyncio.sleep(0.1)
                await lock.commit(TopicPartition(name, 0), 1)

    if beats:
        asyncio.run(main())
    else:
        with pytest.raises(ClientError, match="has lost group"):
            asyncio.run(main())
    assert len(client.admin.group_offsets(group)) == beats


def test_redrive_warns_of_other_groups_and_of_letters_without_a_job(bootstrap: str, client: Client) -> None:
    name, retries = jobs(client, [b"gone", b"kept"]), jobs(client, [])
    letters = keep_dead_letters(client, name, copies=False)
    reject(client, name, name, 2)
    records(client, letters, 2)
    client.admin.delete_records(name, 0, 1)
    client.admin.commit_group_offsets(f"audit-{name}", {TopicPartition(name, 0): 2})
    client.admin.alter_topic(name, set_values={"cleanup.policy": "compact"})
    refused = logeion(bootstrap, "queue", "redrive", name, "--yes")
    assert refused.returncode == 1 and f"a second time (audit-{name})" in refused.stderr
    assert "is compacted" in refused.stderr
    sent = logeion(bootstrap, "queue", "redrive", name, "--to", retries, "--yes")
    assert sent.returncode == 1 and "1 dead letter cannot be sent" in sent.stderr
    assert records(client, retries, 1)[0].value == b"kept"


@pytest.mark.skipif(not ON_LOGEION, reason="Apache Kafka keeps offsets for another time")
def test_redrive_warns_of_letters_that_are_older_than_offsets_last(
    bootstrap: str, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = jobs(client, [b"a"])
    letters = keep_dead_letters(client, name, copies=True)
    client.admin.alter_topic(letters, set_values={"retention.ms": -1})
    reject(client, name, name, 1)
    (letter,) = records(client, letters, 1)

    def add_letter(days_old: int) -> None:
        with client.producer() as producer:
            written_ms = int(time.time() * 1000) - days_old * 86_400_000
            sent = producer.send(letters, letter.value, headers=letter.headers, timestamp_ms=written_ms)
            client.admin.delete_records(letters, 0, sent.result(PATIENCE_S).offset)

    def find_warnings() -> list[str]:
        async def check() -> None:
            async with aio.connect(bootstrap) as own:
                await warn_of_expired_position(
                    own.cluster, LetterSource(name, letters, True, frozenset()), warnings.append
                )

        warnings: list[str] = []
        asyncio.run(check())
        return warnings

    add_letter(399)
    assert not find_warnings()
    with monkeypatch.context() as patch:
        patch.setattr(Admin, "broker_configs", AsyncMock(side_effect=errors.ClusterAuthorizationFailedError))
        assert "older than 7 days" in find_warnings()[0]
        patch.setattr(GroupOffsets, "fetch_offsets", AsyncMock(side_effect=errors.RequestTimedOutError))
        assert "age of the letters is unknown" in find_warnings()[0]
    add_letter(401)
    sent = logeion(bootstrap, "queue", "redrive", name, "--force", "--yes")
    assert sent.returncode == 0 and sent.stderr.count("older than 400 days") == 1
    add_letter(401)
    assert not find_warnings(), "the redrive has a position now"


def test_redrive_names_a_refused_letter_and_the_way_past_it(bootstrap: str, client: Client) -> None:
    name, small = (
        jobs(client, [b"a", b"b", os.urandom(1000), b"c"]),
        jobs(client, [], configs={"max.message.bytes": "500"}),
    )
    letters = keep_dead_letters(client, name, copies=True)
    reject(client, name, name, 4)
    records(client, letters, 4)
    for _ in range(2):
        with pytest.raises(ClientError, match=rf"offset 2 cannot be sent.*-t {letters}:0 --to-offset 3"):
            client.admin.redrive(name, to=small)
    client.admin.commit_group_offsets(f"logeion-redrive-{name}", {TopicPartition(letters, 0): 3})
    assert client.admin.redrive(name, to=small).sent == {small: 1}
    assert [record.value for record in records(client, small, 3)] == [b"a", b"b", b"c"]


@pytest.mark.parametrize("copies", [True, False])
def test_a_letter_has_the_last_reason_and_apache_kafka_drops_it(bootstrap: str, client: Client, copies: bool) -> None:
    name = jobs(client, [b"0", b"1", b"2", b"no number"], {"share.delivery.count.limit": "2"})
    letters = keep_dead_letters(client, name, copies=copies)
    with client.producer() as producer:
        producer.send(name, b"4", headers={"__dlq.errors.reason": b"of an earlier death"})
    with client.queue(Topic(name, value=int, on_decode_error="skip"), group=name) as queue:
        for _ in range(6):
            job = next_job(queue)
            if job.value == 0:
                with pytest.raises(ValueError, match="card"), job:
                    raise ValueError(f"card\n{job.delivery_count}")
            elif job.value == 1:
                job.release("busy" if job.delivery_count == 1 else None)
            else:
                job.reject("é" * 40_000 if job.value == 2 else None)
    records(client, letters, 5)
    found = sorted(as_json(bootstrap, "queue", "letters", name), key=lambda row: row["offset"])
    assert [row["delivery_count"] for row in found] == [2, 2, 1, 1, 1]
    classes, texts = [row["exception"].rpartition(".")[2] for row in found], [row["reason"] for row in found]
    assert classes == (["ValueError", "", "", "DecodeError", ""] if ON_LOGEION else [""] * 5)
    if copies and ON_LOGEION:
        assert "offset 3" in texts.pop(3) and texts == ["card 2", "busy", "é" * 510 + "...", ""]
        shown = logeion(bootstrap, "queue", "letters", name).stdout
        assert "ValueError: card 2\n" in shown and "busy (attempt 1)\n" in shown and "rejected by client" in shown
    else:
        assert texts == [""] * 5


def test_a_list_of_letters_warns_if_its_default_limit_cuts_it(client: Client, caplog: pytest.LogCaptureFixture) -> None:
    name = jobs(client, [b"a"] * 101)
    letters = keep_dead_letters(client, name, copies=True)
    with client.queue(name, group=name, max_jobs=101) as queue:
        for _ in range(101):
            next_job(queue).reject()
    records(client, letters, 101)
    assert [len(client.admin.dead_letters(name, limit=limit)) for limit in (1, 200)] == [1, 101]
    assert "more than" not in caplog.text
    assert len(client.admin.dead_letters(name)) == 100 and "more than 100 dead letters" in caplog.text


def test_the_newest_letters_are_found_behind_those_of_another_queue(client: Client) -> None:
    name, stranger = jobs(client, [b"a", b"b", b"c"]), jobs(client, [b"not ours"] * 9)
    letters = keep_dead_letters(client, name, copies=True)
    keep_dead_letters(client, stranger, copies=True, topic=letters)
    assert client.admin.dead_letters(name) == []
    reject(client, name, name, 3)
    records(client, letters, 3)
    reject(client, stranger, stranger, 9)
    client.admin.redrive(name, limit=2)
    found = client.admin.dead_letters(name, limit=2)
    assert [(row.topic, row.letter_offset, row.redriven) for row in found] == [(name, 2, False), (name, 1, True)]


def test_a_redrive_that_a_deletion_overtakes_sends_what_it_has_read_and_the_next_sends_the_rest(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    name, target = jobs(client, []), jobs(client, [])
    letters = keep_dead_letters(client, name, copies=True)
    for count, value in enumerate((b"a", b"b", b"c"), 1):
        with client.producer() as producer:
            producer.send(name, value)
        reject(client, name, name, 1)
        records(client, letters, count)
    fetch = Scan._fetch_batches

    async def overtaken(scan: Scan, offset: int) -> object:
        if offset == 1:
            await asyncio.to_thread(client.admin.delete_records, letters, 0, 2)
        return await fetch(scan, offset)

    monkeypatch.setattr("logeion.client.consumer.scan.FETCH_BYTES", 1)  # one letter in each fetch
    monkeypatch.setattr(Scan, "_fetch_batches", overtaken)
    with pytest.raises(ClientError, match=r"(?s)deleted meanwhile.*redrive again"):
        client.admin.redrive(name, to=target)
    assert client.admin.redrive(name, to=target).sent == {target: 1}
    assert [record.value for record in records(client, target, 2)] == [b"a", b"c"]
