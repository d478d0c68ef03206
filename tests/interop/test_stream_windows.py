"""The final windows of ``logeion.streams`` beside those of Kafka Streams, on generated late and disordered records."""

from __future__ import annotations

import random
import subprocess
from collections import Counter
from pathlib import Path
from typing import NamedTuple

import pytest

from logeion import Topic, streams
from tests.harness.peers import QUICK_JVM, STREAMS_LIBS, java_program
from tests.harness.tools import marked, require_file
from tests.interop.conftest import need_java

pytestmark = pytest.mark.second_tier

CASES, RECORDS = 30, 100
EVENTS, LATE = Topic("events", key=str, value=int), Topic("late", key=str, value=int)
# The key, the start, the end, and the places in the input of the window's records.
Final = tuple[str, int, int, tuple[int, ...]]


class Case(NamedTuple):
    """``size`` is the gap of a session. A record is a key and a time."""

    kind: str
    size: int
    every: int
    grace: int
    records: list[tuple[str, int]]


def generated(kind: str, seed: int) -> Case:
    """Times are a few milliseconds apart, so that many records lie exactly on a limit."""
    chance = random.Random(f"{kind} {seed}")
    size, grace, now = chance.randint(2, 12), chance.choice((0, 0, 1, 3, 20)), 1000
    records = []
    for _ in range(RECORDS):
        now += chance.choice((0, 1, 1, 2, 3, size))
        delay = chance.randint(1, 3 * size + 2 * grace) if chance.random() < 0.4 else 0
        records.append((chance.choice("abc"), now - delay))
    records.append(("closes-all", now + 1000))
    return Case(kind, size, chance.randint(1, size - 1) if kind == "hopping" else size, grace, records)


def kafkas_windows(cases: list[Case], folder: Path, *, longer_retention_ms: int) -> list[list[Final]]:
    need_java()
    require_file(STREAMS_LIBS, "make tools")
    lines = (" ".join([*map(str, case[:4]), *(f"{key}:{at}" for key, at in case.records)]) for case in cases)
    jvm = [*QUICK_JVM, f"-Djava.io.tmpdir={folder}"]
    command = java_program("FinalWindows", str(folder), str(longer_retention_ms), jvm=jvm)
    done = subprocess.run(command, input="\n".join(lines), capture_output=True, text=True, timeout=200)
    assert done.returncode == 0, done.stderr[-3000:]

    def final(word: str) -> Final:
        key, start, end, numbers = word.split(":")
        return key, int(start), int(end), tuple(sorted(map(int, numbers.split(","))))

    return [sorted(map(final, line.split())) for line in done.stdout.splitlines()]


def our_windows(case: Case) -> tuple[list[Final], list[int]]:
    """The final windows, and the places of the late records."""
    processor, found, session = streams.Processor("windows", idle=None), [], case.kind == "session"
    shape = {
        "tumbling": streams.Tumbling(case.size, grace=case.grace),
        "hopping": streams.Hopping(case.size, case.every, grace=case.grace),
        "session": streams.Session(case.size, grace=case.grace),
    }[case.kind]

    def closed(window: streams.Window[str, list[int]], task: streams.Task) -> None:
        # Kafka Streams names the time of a session's last record as its end.
        found.append((window.key, window.start_ms, window.end_ms - session, tuple(sorted(window.value))))

    merge = list.__add__ if session else None

    @processor.window("numbers", EVENTS, shape, start=[], value=list[int], merge=merge, to=closed, late=LATE)
    def add(numbers: list[int], number: int) -> list[int]:
        return [*numbers, number]

    with streams.Driver(processor, partitions=1) as driver:
        for number, (key, at) in enumerate(case.records):
            driver.send(EVENTS, number, key, timestamp_ms=at)
        return sorted(found), [record.value for record in driver.output(LATE)]


@pytest.mark.oracle
@pytest.mark.parametrize("kind", marked(pytest.mark.release, ["tumbling", "hopping", "session"], but=["session"]))
def test_the_final_windows_equal_those_of_kafka_streams(kind: str, tmp_path: Path) -> None:
    cases, seen = [generated(kind, seed) for seed in range(CASES)], Counter[str]()
    for case, kafkas in zip(cases, kafkas_windows(cases, tmp_path, longer_retention_ms=1), strict=True):
        ours, late = our_windows(case)
        assert ours == kafkas, case
        counted = {number for *_, numbers in kafkas for number in numbers}
        assert late == sorted(set(range(RECORDS)) - counted), case
        times = [at for _, at in case.records]
        disordered = sum(times[number] < max(times[: number + 1]) for number in counted)
        seen.update(windows=len(ours), late=len(late), disordered=disordered)
    print(dict(seen))
    assert min(seen.values()) > CASES * RECORDS / 20, seen


@pytest.mark.oracle
def test_by_default_kafka_streams_forgets_a_session_in_the_last_millisecond_before_it_closes(tmp_path: Path) -> None:
    """The one difference, which the docstring of ``Processor.window`` names."""
    case = Case("session", 5, 5, 0, [("a", 1000), ("b", 1005), ("a", 1001), ("closes-all", 2000)])
    assert our_windows(case) == ([("a", 1000, 1001, (0, 2)), ("b", 1005, 1005, (1,))], [])
    (kafkas,) = kafkas_windows([case], tmp_path, longer_retention_ms=0)
    assert kafkas == [("a", 1000, 1000, (0,)), ("a", 1001, 1001, (2,)), ("b", 1005, 1005, (1,))]
