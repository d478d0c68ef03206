"""``topic copy`` is complete, or fails and says what is missing."""

from __future__ import annotations

import random
import re
import shutil

import pytest

import logeion
from logeion.cli.kit.common import TIMEOUT
from logeion.cli.records import copying
from logeion.client.consumer import scan
from logeion.client.consumer.open_transactions import TransactionWatch
from tests.cli import test_selection, test_usage
from tests.cli.test_selection import BASE_MS, KEEP, Row, as_copied, draw_selection, passes, wait_for_markers, write_rows
from tests.harness.broker import running_broker
from tests.harness.in_process import records, values
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier
broker, client, run = test_selection.broker, test_selection.client, test_selection.run

DELETED = re.compile(r"offsets (\d+) to (\d+) of \S+\[(\d)\] were deleted before they were copied")
COMPACTS_AT_ONCE = {
    "cleanup.policy": "compact",
    "delete.retention.ms": "1",
    "max.compaction.lag.ms": "100",
    "min.cleanable.dirty.ratio": "0",
}


def send(client, topic, *numbers, **more):
    with client.producer(raise_on_failure=True) as producer:
        for number in numbers:
            producer.send(topic, b"%d" % number, **more).result(30)


def numbers_in(bootstrap, topic, partition=0):
    return [int(value) for value in values(bootstrap, topic, partition)]


def lies_between_times(row, rows, times, unseen):
    """``--from @TIME`` and ``--to @TIME`` are the first offset from that time on. A marker has the time of today."""
    stamps = {each.offset: each.timestamp for each in rows if each.partition == row.partition}
    passed = [stamps.get(offset, 2**62) for offset in range(row.offset + 1) if offset not in unseen]
    return times.get("from", 0) <= max(passed, default=-1) and (
        "to" not in times or max(passed, default=-1) < times["to"]
    )


@pytest.mark.parametrize("seed", [1, *(pytest.param(n, marks=pytest.mark.release) for n in range(2, 9))])
def test_a_continued_copy_has_what_a_plain_filter_returns_or_names_what_is_missing(broker, client, capsys, seed):
    chance, topic = random.Random(seed), f"continued-{seed}"
    client.admin.create_topic(topic, partitions=3, configs=KEEP)
    rows, starts, copies, refusals = [], [0, 0, 0], [], 0
    for number in range(6):
        wanted, committed = draw_selection(chance), chance.random() < 0.7
        times = {"from": BASE_MS + 10**10} if number == 0 else {"to": BASE_MS + 10**10} if number == 1 else {}
        wanted = {name: value for name, value in wanted.items() if not times or name not in ("from", "to")}
        flags = [f"--{name}={value}" for name, value in wanted.items()] + ["--uncommitted"] * (not committed)
        flags += [f"--{name}=@{value}" for name, value in times.items()]
        copies.append((f"{topic}-{number}", wanted, committed, times, flags, set()))

    copies.append((f"{topic}-all", {}, True, {}, [], everything := set()))

    def copy(target, flags, *more):
        words = "topic", "copy", topic, target, *flags, *more, "--yes", "-b", broker.bootstrap
        code, _, err = test_usage.run(*words, capsys=capsys)
        return code, err

    def check(target, expected, flags):
        found = [
            (at, each.timestamp, each.key, each.value, each.headers)
            for at in range(3)
            for each in records(broker.bootstrap, target, at)
        ]
        assert found == [as_copied(row) for row in sorted(expected)], flags

    for turn in range(4):
        rows += write_rows(client, topic, chance, keyed=False)
        wait_for_markers(broker, topic)
        if turn == 2:
            with client.producer(transactional_id=f"{topic}-open") as producer:
                producer.begin_transaction()
                offset = producer.send(topic, b"open", partition=0, timestamp_ms=BASE_MS).result(30).offset
                # A short --timeout would also limit the synced requests before the wait.
                with pytest.MonkeyPatch.context() as patch:
                    patch.setattr(TransactionWatch, "limit_s", property(lambda _: 0.2, lambda *_: None), raising=False)
                    code, err = copy(f"{topic}-all", [])
                assert code == TIMEOUT and f"{topic}[0] has an open transaction at offset {offset}" in err
                commits = chance.random() < 0.5
                (producer.commit_transaction if commits else producer.abort_transaction)()
            rows.append(Row(0, offset, BASE_MS, None, "open", None, commits))
            wait_for_markers(broker, topic)
        if turn % 2:
            # The first trim takes only what is copied, and the second one also takes new records.
            at = chance.randrange(3)
            offsets = sorted(row.offset for row in rows if row.partition == at)
            starts[at] = offsets[1] if turn == 1 else offsets[-2]
            client.admin.delete_records(topic, at, starts[at])
        for target, wanted, committed, times, flags, copied in copies:
            selected = {row for row in rows if passes(row, wanted, committed)}
            lost = {row for row in selected - copied if row.offset < starts[row.partition]}
            code, err = copy(target, flags)
            named = {int(at): range(int(first), int(last) + 1) for first, last, at in DELETED.findall(err)}
            if code:
                refusals += 1
                assert turn == 3 and named and "--allow-gaps" in err, err
                assert copy(target, flags)[0] == code
                check(target, copied, flags)
                assert copy(target, flags, "--allow-gaps")[0] == copy(target, flags)[0] == 0
            for row in lost:
                assert row.offset in named.get(row.partition, ()) or not lies_between_times(row, rows, times, ()), flags
            copied |= {
                row for row in selected - lost if lies_between_times(row, rows, times, named.get(row.partition, ()))
            }
            check(target, copied, flags)
    assert refusals and len(everything) > 60


def test_a_continued_copy_keeps_its_first_offset_and_its_last_records(broker, client, run):
    client.admin.create_topic("uneven", partitions=2)
    send(client, "uneven", *range(12), partition=0)
    send(client, "uneven", 0, 1, partition=1)
    for begin in ("10", "-1"):
        run("topic", "copy", "uneven", f"from{begin}", "--from", begin)
    send(client, "uneven", *range(2, 12), partition=1)
    run("topic", "copy", "uneven", "from-1", "--from", "-1", "--yes")
    client.admin.delete_records("uneven", 1, 10)
    run("topic", "copy", "uneven", "from10", "--from", "10", "--yes")
    assert [numbers_in(broker.bootstrap, "from10", at) for at in (0, 1)] == [[10, 11], [10, 11]]
    assert [numbers_in(broker.bootstrap, "from-1", at) for at in (0, 1)] == [[11], list(range(1, 12))]


@pytest.mark.parametrize("allows", [False, True])
def test_records_that_are_deleted_during_a_run_are_named(broker, client, run, monkeypatch, allows):
    name, check_records = f"overtaken-{allows}", copying.Copy._check_records
    client.admin.create_topic(name)
    send(client, name, *range(6))

    async def trim_and_check(*arguments):
        client.admin.delete_records(name, 0, 4)
        await check_records(*arguments)

    monkeypatch.setattr(scan, "FETCH_BYTES", 1)
    monkeypatch.setattr(copying.Copy, "_check_records", trim_and_check)
    words = "topic", "copy", name, f"{name}-2", "--since", "1h"
    for _ in range(0 if allows else 2):
        assert f"error: offsets 1 to 3 of {name}[0] were deleted" in run(*words, code=1)[1]
    assert f"warning: offsets 1 to 3 of {name}[0] were deleted" in run(*words, "--allow-gaps")[1]
    assert numbers_in(broker.bootstrap, f"{name}-2") == [0, 4, 5]


def test_a_source_that_was_created_again_is_no_continuation(broker, client, run):
    client.admin.create_topic("again")
    send(client, "again", 1)
    run(*(words := ("topic", "copy", "again", "again-2", "--yes")))
    client.admin.delete_topic("again")
    client.admin.create_topic("again")
    send(client, "again", 2, 3)
    for _ in range(2):
        assert "again was deleted and created again" in run(*words, code=1)[1]
    run(*words, "--allow-gaps")
    assert run(*words)[0] == "0 records -> again-2\n" and numbers_in(broker.bootstrap, "again-2") == [1, 2, 3]


def test_a_truncated_source_is_named_also_after_it_has_grown_again(broker, tmp_path, capsys):
    def copy(name, *more):
        words = "topic", "copy", name, name, "--yes", "--target-bootstrap", broker.bootstrap, *more
        code, _, err = test_usage.run(*words, "-b", source.bootstrap, capsys=capsys)
        return code, err

    # The first copy knows the epoch of its last record. The second one has read nothing, and knows only an offset.
    flags = {"cut": [], "cut-unread": ["--from", "end"]}
    with running_broker(tmp_path / "node") as source, logeion.connect(source.bootstrap) as client:
        for name in flags:
            client.admin.create_topic(name)
            send(client, name, 0, 1)
        shutil.copytree(source.data, tmp_path / "saved", ignore=shutil.ignore_patterns("run"), symlinks=True)
        for name in flags:
            send(client, name, 2, 3)
            assert copy(name, *flags[name])[0] == 0
    shutil.rmtree(source.data)
    (tmp_path / "saved").rename(source.data)
    with running_broker(tmp_path / "node") as source, logeion.connect(source.bootstrap) as client:
        assert copy("cut-unread", "--from", "end")[0] == 1
        for name in flags:
            send(client, name, 12, 13, 14)
            code, err = copy(name, *flags[name])
            assert code == 1 and f"{name}[0] was truncated at offset 2" in err, err
            assert copy(name, *flags[name], "--allow-gaps")[0] == copy(name, *flags[name])[0] == 0
    assert numbers_in(broker.bootstrap, "cut") == [0, 1, 2, 3, 12, 13, 14]
    assert numbers_in(broker.bootstrap, "cut-unread") == [12, 13, 14]


@pytest.mark.release
def test_a_late_run_fails_only_if_it_has_missed_a_tombstone(broker, client, run):
    def has_lost_the_tombstone():
        send(client, "people", 1, key=b"bob")
        return b"ada" not in [record.key for record in records(broker.bootstrap, "people")]

    client.admin.create_topic("people", configs=COMPACTS_AT_ONCE)
    for key in (b"ada", b"bob", b"eve"):
        send(client, "people", 0, key=key)
    erased, kept, whole = (("topic", "copy", "people", f"people-{number}", "--yes") for number in (2, 3, 4))
    for words in (erased, kept, whole):
        run(*words)
    with client.producer() as producer:
        producer.send("people", None, b"ada").result(30)
    run(*whole)
    until(has_lost_the_tombstone, 120, "the compaction", pause_s=0.5)
    assert "comparing the keys" in run(*whole)[1]
    for words in (erased, kept):
        assert "keeps 1 key that the source has deleted ('ada')" in run(*words, code=1)[1]
    client.admin.alter_topic("people", set_values={"delete.retention.ms": "86400000"})
    assert "produce --tombstone" in run(*erased, code=1)[1]
    with client.producer() as producer:
        producer.send("people-2", None, b"ada").result(30)
    run(*erased)
    assert "warning: people-3 keeps 1 key" in run(*kept, "--allow-gaps")[1]
    assert "comparing" not in run(*erased)[1] + run(*kept)[1]
