"""What processors and ``produce`` say when retention or compaction takes records that they need."""

from __future__ import annotations

import itertools
import json
from pathlib import Path
from typing import Any

import pytest

import logeion
from logeion import Acl, Topic, streams
from logeion.client.admin.retention import parse_retention
from logeion.streams import DAY, views
from logeion.streams.cluster import table_warnings
from logeion.streams.cluster.copies import wall_clock_ms
from logeion.streams.task.inputs import Fetched
from logeion.streams.task.table_gaps import TombstoneWatch
from logeion.testing.secured import secured_broker
from logeion.wire.records import Record as RawRecord
from tests.harness import in_process
from tests.harness.command import run_logeion
from tests.harness.polling import until
from tests.streams.scene import WAIT_S, Scene

COMPACT = {"cleanup.policy": "compact"}
WEEKLY = {"retention.ms": str(7 * DAY)}


class Lookups:
    """A processor that looks each question's key up in a table of ``rows``."""

    def __init__(self, scene: Scene, configs: dict[str, str], *, everywhere: bool) -> None:
        self.rows, self.questions = (Topic(f"{scene.name}-{name}", key=str, value=str) for name in ("rows", "in"))
        self.answers: list[str | None] = []
        self.processor = streams.Processor(scene.name)
        self.processor.on(self.questions)(lambda record, task: self.answers.append(table.get(record.key)))
        table = self.processor.table_of(self.rows, everywhere=everywhere)
        scene.admin.create_topic(self.rows.name, partitions=1, configs=configs)
        scene.create(self.questions)
        scene.send(self.rows, "a", "kept")
        self._scene = scene

    def ask(self, host: str = "a") -> str | None:
        self._scene.send(self.questions, "a")
        self._scene.run(self.processor, host)
        return self.answers.pop()


@pytest.mark.parametrize(
    ("policy", "records", "away_ms", "warns"),
    [
        ("compact", 1, 3 * DAY, True),
        ("compact", 2, 3 * DAY, False),
        ("compact", 1, DAY, False),
        ("delete", 1, 3 * DAY, False),
        (None, 1, DAY, True),
    ],
)
def test_only_a_gap_after_a_long_pause_may_hide_a_tombstone(
    policy: str | None, records: int, away_ms: int, warns: bool
) -> None:
    retention = parse_retention({"cleanup.policy": policy, "delete.retention.ms": str(2 * DAY)}) if policy else None
    assert (
        TombstoneWatch(5, 0).detect_missed_tombstone(Fetched([RawRecord()] * records, 7, 0, True), retention, away_ms)
        == warns
    )


@pytest.mark.parametrize("connected", [True, False])
def test_a_quiet_table_is_complete_while_its_broker_answers(connected: bool) -> None:
    watch = TombstoneWatch(5, 0)
    watch.detect_missed_tombstone(Fetched([], 5, 0, connected), None, 9 * DAY)
    watch.on_processed_up_to(5)
    assert watch.detect_missed_tombstone(Fetched([], 6, 0, True), None, 9 * DAY) != connected


@pytest.mark.parametrize(("awake_ms", "warns"), [(1000, True), (60_000, False)])
def test_an_answer_from_before_a_host_was_suspended_makes_no_table_complete(awake_ms: int, warns: bool) -> None:
    watch = TombstoneWatch(5, 0)
    for at_ms in (0, 9 * DAY, 9 * DAY + awake_ms):
        watch.detect_missed_tombstone(Fetched([], 5, 0, True), None, at_ms)
        watch.on_processed_up_to(5)
    assert watch.detect_missed_tombstone(Fetched([], 6, 0, True), None, 9 * DAY + awake_ms) == warns


@pytest.mark.second_tier
def test_a_view_warns_once_if_it_was_behind_for_longer_than_tombstones_last(
    scene: Scene, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    counter = scene.counter()
    scene.start(counter.processor)
    scene.send(counter.source, "a")
    scene.read(counter.sink, 1)
    with streams.view(scene.client, counter.counts) as counts:
        for count, days in enumerate((0, 9, 18), 2):
            monkeypatch.setattr(views, "wall_clock_ms", itertools.repeat(wall_clock_ms() + days * DAY).__next__)
            scene.send(counter.source, "a")
            until(lambda count=count: counts.get("a") == count, WAIT_S)
            counts.catch_up()
            assert caplog.text.count("may keep deleted keys") == min(days, 1)


@pytest.mark.second_tier
@pytest.mark.parametrize("everywhere", [False, True])
def test_a_table_of_a_topic_that_deletes_is_refused_until_the_topic_is_compacted(
    scene: Scene, everywhere: bool
) -> None:
    lookups = Lookups(scene, WEEKLY, everywhere=everywhere)
    for _ in range(2):
        with pytest.raises(streams.StreamsError, match="retention deletes records") as refusal:
            lookups.ask()
    in_process.run(*refusal.value.hint.split("`")[1].split()[1:], "-b", scene.bootstrap)
    assert lookups.ask() == "kept"


@pytest.mark.second_tier
def test_a_table_that_is_loaded_goes_on_from_its_changelog_though_its_topic_deletes(scene: Scene) -> None:
    lookups = Lookups(scene, COMPACT, everywhere=False)
    assert lookups.ask() == "kept"
    scene.admin.alter_topic(lookups.rows.name, set_values=WEEKLY | {"cleanup.policy": "delete"})
    scene.admin.delete_records(lookups.rows.name, 0, 1)
    assert lookups.ask("new-host") == "kept"


@pytest.mark.second_tier
def test_a_table_that_has_missed_a_tombstone_says_so_on_any_host(
    scene: Scene, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    lookups = Lookups(scene, COMPACT | {"segment.ms": "1", "min.cleanable.dirty.ratio": "0"}, everywhere=False)
    assert lookups.ask() == "kept"
    scene.send(lookups.rows, "b")
    monkeypatch.setattr(table_warnings, "wall_clock_ms", lambda: wall_clock_ms() + 9 * DAY)
    assert lookups.ask() == "kept" and "the table of" not in caplog.text
    scene.admin.alter_topic(lookups.rows.name, set_values={"delete.retention.ms": "1"})
    scene.send(lookups.rows, "a", None)

    def is_dropped() -> bool:
        scene.send(lookups.rows, "b")
        return {record.key for record in scene.read(Topic(lookups.rows.name))} == {b"b"}

    until(is_dropped, WAIT_S, pause_s=0.2)
    assert lookups.ask("new-host") == "kept" and caplog.text.count("may keep deleted keys") == 1


@pytest.mark.second_tier
def test_writers_warn_once_of_records_that_are_due(scene: Scene, caplog: pytest.LogCaptureFixture) -> None:
    harmless = [COMPACT, {"retention.ms": "-1"}, {"retention.ms": str(9 * DAY)}]
    sinks: list[Topic[Any, Any]] = []
    for configs in (WEEKLY, *harmless, {"message.timestamp.type": "LogAppendTime"}):
        sinks.append(Topic(f"{scene.name}-{len(sinks)}"))
        scene.admin.create_topic(sinks[-1].name, partitions=1, configs=configs)
    counter, old_ms = scene.counter(), wall_clock_ms() - 8 * DAY
    counter.processor.on(counter.source)(lambda record, task: [task.send(sink, b"", b"key") for sink in sinks])
    scene.start(counter.processor)
    for count in (1, 2):
        scene.send(counter.source, "a", timestamp_ms=old_ms)
        scene.read(counter.sink, count)
    assert [sinks[0].name in text for text in caplog.messages if "retention" in text] == [True]
    lines = "".join(json.dumps({"value": "", "timestamp": at_ms}) + "\n" for at_ms in (wall_clock_ms(), old_ms, old_ms))
    done = run_logeion("produce", sinks[0].name, "-b", scene.bootstrap, "--input", "json", given=lines)
    assert (done.returncode, done.stderr.count("than its retention")) == (0, 1)


@pytest.mark.second_tier
def test_the_checks_need_no_permission(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with secured_broker() as broker, logeion.connect(**broker.admin) as client, Scene("", client, tmp_path) as scene:
        lookups, user, sink = Lookups(scene, WEEKLY, everywhere=True), broker.user("ada"), Topic(f"{scene.name}-out")
        lookups.processor.on(lookups.questions)(lambda record, task: task.send(sink, b""))
        needed = [("create", "topic"), ("read", "topic"), ("write", "topic"), ("read", "group")]
        client.admin.create_acls(
            [Acl("ada", *right, scene.name, prefixed=True) for right in (*needed, ("write", "transactional_id"))]
        )
        client.admin.create_topic(sink.name)
        scene.send(lookups.questions, "a", timestamp_ms=1)
        streams.run(lookups.processor, until="end", state_dir=tmp_path, **user)
    assert lookups.answers == ["kept"] and "retention" not in caplog.text
