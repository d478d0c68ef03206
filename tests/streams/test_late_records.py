"""A window counts each record, or keeps it: the default grace, and the dead letters of late records."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

import logeion
from logeion import Acl, Topic, streams
from logeion.client.letters.headers import parse_origin
from logeion.streams import DAY, HOUR, SECOND, Driver, Hopping, Processor, Session, Tumbling
from logeion.streams.cluster import late_letters
from logeion.testing.secured import secured_broker
from tests.harness import in_process
from tests.streams.scene import Scene

IN, OUT, LATE, LETTERS = (Topic(name, key=str, value=int) for name in ("in", "out", "late", "dlq.p"))
# Each with the time at which the window of a record at the time 0 closes without a grace.
KINDS = [(Tumbling(10), 10), (Hopping(10, 10), 10), (Session(9), 10), (Tumbling(DAY, zone="UTC"), DAY)]
of_each_kind = pytest.mark.parametrize(("kind", "end_ms"), KINDS, ids=str)


def summing(kind: Any, processor: Processor | None = None, name: str = "w", source: Any = IN, **options: Any) -> Any:
    processor = processor or Processor("p", idle=None)
    processor.window(name, source, kind, start=0, merge=int.__add__, **{"to": OUT} | options)(int.__add__)
    return processor


def send(driver: Driver, *times_ms: int, key: str = "a") -> list[int]:
    """Returns the results of the key "a" so far."""
    for at_ms in times_ms:
        driver.send(IN, 1, key, timestamp_ms=at_ms)
    return [record.value for record in driver.output(OUT) if record.key == "a"]


def redrive(driver: Driver, at_ms: int) -> None:
    for letter in driver.output(LETTERS):
        origin = parse_origin(letter.headers)
        assert origin is not None
        driver.send(IN, letter.value, letter.key, headers=origin.own, timestamp_ms=at_ms)


@of_each_kind
def test_a_new_window_waits_ten_seconds_and_then_makes_letters(kind: Any, end_ms: int) -> None:
    driver = Driver(summing(kind))
    send(driver, 0)
    send(driver, end_ms + 10 * SECOND - 1, key="clock")
    assert (send(driver, 0), driver.output(LETTERS)) == ([], [])
    send(driver, end_ms + 10 * SECOND, key="clock")
    assert send(driver, 0) == [2]
    (letter,) = driver.output(LETTERS)
    origin = parse_origin(letter.headers)
    assert origin is not None and (origin.group, origin.place, origin.offset) == ("p", ("in", 0), 4)
    assert (letter.key, letter.value, letter.timestamp_ms, driver.counts.late) == ("a", 1, driver.now_ms, 1)
    assert origin.notes["error"].startswith(b"late for window 'w'") and driver.counts.failed == 0


@of_each_kind
@pytest.mark.parametrize("grace", [0, 3, HOUR])
def test_a_window_that_names_no_grace_keeps_the_stored_one(kind: Any, end_ms: int, grace: int) -> None:
    first = summing(msgspec.structs.replace(kind, grace=grace))
    driver = Driver(first)
    driver.processor = summing(kind)
    driver.crash()
    send(driver, 0)
    assert send(driver, end_ms + grace - 1, key="clock") == []
    assert send(driver, end_ms + grace, key="clock") == [1]
    driver.processor = first  # a rollback
    driver.crash()
    driver.processor = summing(msgspec.structs.replace(kind, grace=10 * SECOND))
    with pytest.raises(streams.StreamsError, match=f"was .*grace={grace}"):
        driver.crash()


def test_the_default_grace_is_stored_and_hides_no_other_change() -> None:
    driver = Driver(summing(Tumbling(10)))
    driver.processor = summing(Tumbling(10, grace=10 * SECOND))
    driver.crash()
    for other in Tumbling(10, grace=0), Tumbling(11):
        driver.processor = summing(other)
        with pytest.raises(streams.StreamsError, match=r"was Tumbling\(size=10, grace=10000"):
            driver.crash()


def test_late_wins_and_on_error_names_the_topic_of_the_letters() -> None:
    driver = Driver(summing(Tumbling(10), late=LATE))
    send(driver, HOUR, 0)
    assert (len(driver.output(LATE)), driver.output(LETTERS)) == (1, [])
    driver = Driver(summing(Tumbling(10), Processor("p", on_error="dead-letter:dead")))
    send(driver, HOUR, 0)
    assert (len(driver.output(Topic("dead"))), driver.output(LETTERS)) == (1, [])


def test_a_late_record_whose_handler_fails_gets_only_the_letter_of_that_failure() -> None:
    processor = summing(Tumbling(10), Processor("p", on_error="dead-letter:dlq.p"))
    processor.on(IN)(lambda record, task: 1 / record.timestamp_ms)
    driver = Driver(processor)
    send(driver, HOUR, 0, HOUR)
    (letter,) = driver.output(LETTERS)
    assert b"ZeroDivisionError" in dict(letter.headers)["logeion.dead-letter.error"]


@pytest.mark.parametrize("is_repartitioned", [False, True])
def test_a_redriven_record_reaches_only_the_windows_that_have_missed_it(is_repartitioned: bool) -> None:
    processor, calls, totals = Processor("p", idle=None), [], {"one": 0, "two": 0, "patient": 0}
    processor.on(IN)(lambda record, task: calls.append(record.offset))
    for name in totals:
        source = processor.repartition(IN) if is_repartitioned and name == "two" else IN

        def add(window: Any, task: Any, name: str = name) -> None:
            totals[name] += window.value

        summing(Tumbling(10, DAY if name == "patient" else None), processor, name, source, to=add)
    driver = Driver(processor, partitions=2)
    send(driver, HOUR, 0)
    assert len(driver.output(LETTERS)) == 1 + is_repartitioned
    redrive(driver, 2 * HOUR)
    send(driver, 2 * DAY)
    assert (totals, len(calls)) == ({"one": 2, "two": 2, "patient": 2}, 3)


def test_a_record_that_is_late_again_is_a_letter_again_and_one_for_a_window_that_is_gone_counts_as_new() -> None:
    def version(name: str) -> Processor:
        processor = summing(Tumbling(10), name=name)
        processor.on(IN)(lambda record, task: calls.append(record.timestamp_ms))
        return processor

    calls: list[int] = []
    driver = Driver(version("w"))
    send(driver, HOUR, 0)
    redrive(driver, 1)
    assert [[name for name, _ in each.headers].count("logeion.late.windows") for each in driver.output(LETTERS)] == [
        1,
        1,
    ]
    driver.processor = version("renamed")
    driver.crash()
    redrive(driver, 2 * HOUR)
    assert (send(driver, DAY), calls) == ([2], [HOUR, 0, 2 * HOUR, 2 * HOUR, DAY])


class Clicks:
    """A processor on a broker, with one window."""

    def __init__(self, scene: Scene) -> None:
        self.source, self.sink = (Topic(f"{scene.name}-{name}", key=str, value=int) for name in ("in", "out"))
        self.letters = Topic(f"dlq.{scene.name}", key=str, value=int)
        self.processor = summing(Tumbling(10), Processor(scene.name, idle=None), source=self.source, to=self.sink)
        scene.create(self.source, self.sink)
        self._scene = scene

    def send(self, *times_ms: int | None) -> None:
        for at_ms in times_ms:
            self._scene.send(self.source, "a", 1, timestamp_ms=at_ms)


@pytest.mark.second_tier
def test_the_commands_show_and_redrive_late_records_and_a_run_to_the_end_names_open_windows(
    scene: Scene, caplog: pytest.LogCaptureFixture
) -> None:
    clicks = Clicks(scene)
    scene.run(clicks.processor)
    assert caplog.messages == []
    clicks.send(0, HOUR, 1)
    assert scene.run(clicks.processor).late == 1
    assert f"`logeion group letters {scene.name}`" in caplog.text
    assert "leaves windows of 'w' open" in caplog.text and "1970-01-01T01:00:10.010" in caplog.text
    (letter,) = scene.admin.dead_letters(scene.name)
    assert (letter.topic, letter.offset) == (clicks.source.name, 2)
    assert letter.reason == "late for window 'w': the record was 3599.999 s behind the stream time"
    assert "late for window" in in_process.run("group", "letters", scene.name, "-b", scene.bootstrap, "-o", "json")
    assert scene.admin.redrive(scene.name).sent == {clicks.source.name: 1}
    counts = scene.run(clicks.processor)
    assert (counts.records, counts.late, scene.values(clicks.sink)) == (1, 0, [1, 1])


@pytest.mark.second_tier
def test_a_topic_of_letters_that_was_deleted_is_made_again(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(late_letters, "KNOWN_S", 0)
    clicks = Clicks(scene)
    process = scene.start(clicks.processor)
    for count in (1, 2):
        clicks.send(count * HOUR, 0, count * HOUR + 20 * SECOND)
        scene.read(clicks.sink, 2 * count - 1)
        assert len(scene.read(clicks.letters, 1)) == 1
        scene.admin.delete_topic(clicks.letters.name)
    assert process.stop().late == 2


@pytest.mark.second_tier
@pytest.mark.parametrize("configs", [{"cleanup.policy": "compact"}, {"max.message.bytes": "100"}], ids=str)
def test_a_processor_goes_on_if_the_topic_refuses_its_letters(
    scene: Scene, configs: dict[str, str], caplog: pytest.LogCaptureFixture
) -> None:
    clicks = Clicks(scene)
    scene.admin.create_topic(clicks.letters.name, configs=configs)
    clicks.send(0, HOUR, 1, DAY)
    assert (scene.run(clicks.processor).late, scene.values(clicks.sink)) == (1, [1, 1])
    assert f"1 in {clicks.source.name}[0] at offsets 2 to 2" in caplog.text and "group letters" not in caplog.text


@pytest.fixture(scope="module")
def secured() -> Iterator[tuple[logeion.Client, dict[str, Any]]]:
    with contextlib.ExitStack() as ends:
        broker = ends.enter_context(secured_broker())
        yield ends.enter_context(logeion.connect(**broker.admin)), broker.user("ada")


@pytest.mark.second_tier
@pytest.mark.parametrize("rights", [(), ("write",), ("create",), ("create", "write")], ids=str)
def test_a_processor_that_may_write_no_letters_goes_on_and_reports_its_late_records(
    secured: Any, rights: tuple[str, ...], tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    client, user = secured
    with Scene("", client, tmp_path) as scene:
        clicks, may_write = Clicks(scene), len(rights) == 2
        needed = [(right, "topic") for right in ("create", "read", "write")]
        needed += [("read", "group"), ("write", "transactional_id")]
        client.admin.create_acls(
            [Acl("ada", *right, scene.name, prefixed=True) for right in needed]
            + [Acl("ada", right, "topic", clicks.letters.name) for right in rights]
        )
        clicks.send(0, HOUR, 1, 2, DAY)
        counts = streams.run(clicks.processor, until="end", state_dir=tmp_path, **user)
        assert (counts.late, scene.values(clicks.sink)) == (2, [1, 1]) and "repeats its work" not in caplog.text
        assert (f"2 in {clicks.source.name}[0] at offsets 2 to 3" in caplog.text) != may_write
        assert not may_write or len(scene.read(clicks.letters)) == 2
