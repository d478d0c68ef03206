"""Windows, beside a model that keeps every record."""

from __future__ import annotations

import operator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from logeion import Topic, streams
from logeion.streams import Driver, Hopping, Processor, Session, Tumbling, Window

IN, OUT, LATE = (Topic(name, key=str, value=int) for name in ("in", "out", "late"))
Kind = Tumbling | Hopping | Session


def by_model(kind: Kind, records: list[tuple[str, int]]) -> tuple[list[tuple[str, int, int, list[int]]], list[int]]:
    """(the closed windows with the numbers of their records, the numbers of the late records)."""
    delay = kind.grace + (kind.gap if isinstance(kind, Session) else 0)
    windows: dict[tuple[str, int, int], list[int]] = {}
    now, late = -1, []
    for number, (key, at) in enumerate(records):
        now = max(now, at)
        if isinstance(kind, Session):
            near = [
                window
                for window, members in windows.items()
                if window[0] == key and window[2] + delay > now
                if any(abs(records[other][1] - at) <= kind.gap for other in members)
            ]
            members = [other for window in near for other in windows.pop(window)]
            times = [at, *(records[other][1] for other in members)]
            spans = [(min(times), max(times) + 1)]
        else:
            every = kind.every if isinstance(kind, Hopping) else kind.size
            spans = [(start, start + kind.size) for start in range(0, at + 1, every) if at < start + kind.size]
            members = []
        if not (spans := [span for span in spans if span[1] + delay > now]):
            late.append(number)
        for span in spans:
            windows.setdefault((key, *span), []).extend([*members, number])
    return sorted((*window, sorted(members)) for window, members in windows.items() if window[2] + delay <= now), late


@pytest.mark.second_tier
@pytest.mark.parametrize(
    "kind", [Tumbling(10, grace=0), Tumbling(10, 4), Hopping(10, 4, 3), Session(4, grace=0), Session(3, 9)], ids=str
)
@settings(max_examples=10)
@given(st.lists(st.tuples(st.sampled_from("ab"), st.integers(0, 24)), min_size=24, max_size=24))
def test_windows_equal_the_model_through_crashes(kind: Kind, drawn: list[tuple[str, int]]) -> None:
    records = [(key, 2 * number + jitter) for number, (key, jitter) in enumerate(drawn)]
    processor, closed = Processor("p", idle=None), []

    def keep(window: Window[str, list[int]], task: streams.Task) -> None:
        closed.append((window.key, window.start_ms, window.end_ms, sorted(window.value)))

    @processor.window("w", IN, kind, start=[], value=list[int], merge=operator.add, to=keep, late=LATE)
    def add(numbers: list[int], number: int) -> list[int]:
        numbers.append(number)
        return numbers

    with Driver(processor) as driver:
        for number, (key, at_ms) in enumerate(records):
            driver.send(IN, number, key, timestamp_ms=at_ms)
            if number % 8 == 7:
                driver.crash()
        late = [record.value for record in driver.output(LATE)]
    assert (sorted(closed), late) == by_model(kind, records)
    assert driver.counts.late == len(late)
    assert [window[2] for window in closed] == sorted(window[2] for window in closed)


def test_a_window_closes_at_its_end_plus_grace_and_names_its_bounds() -> None:
    processor = Processor("p")
    processor.window("w", IN, Tumbling(10, grace=5), start=0, to=OUT, time=lambda record: record.value)(operator.add)
    driver = Driver(processor)
    for at_ms in (10, 24, 19):
        driver.send(IN, at_ms, "a")
    assert driver.output(OUT) == []
    driver.send(IN, 25, "b")
    (window,) = driver.output(OUT)
    assert (window.key, window.value, window.timestamp_ms) == ("a", 29, 19)
    assert window.headers == [("logeion.window.start", b"10"), ("logeion.window.end", b"20")]
    assert [record.value for record in driver.output(Topic("p-w-changelog")) if record.key == (10).to_bytes(8) + b"a"][
        -1
    ] is None


def test_a_record_without_a_key_fails_in_a_window() -> None:
    processor = Processor("p")
    processor.window("w", IN, Tumbling(10, grace=0), start=0, to=OUT)(operator.add)
    with pytest.raises(streams.ProcessingError, match="needs a key"):
        Driver(processor).send(IN, 1)


@pytest.mark.parametrize(("total", "said"), [(None, "must return the total"), (1.5, "change start=")])
def test_a_wrong_total_is_explained(total: object, said: str) -> None:
    processor = Processor("p")
    processor.window("w", IN, Tumbling(10, grace=0), start=0, to=OUT)(lambda *_: total)
    with pytest.raises(streams.ProcessingError, match=f"the total of window 'w' .*{said}"):
        Driver(processor).send(IN, 1, "a")


def test_the_dead_letter_of_a_window_has_its_key_and_total() -> None:
    processor = Processor("p", on_error="dead-letter:out")
    processor.window("w", IN, Tumbling(10, grace=0), start=0, to=lambda window, task: 1 / 0)(operator.add)
    driver = Driver(processor)
    driver.send(IN, 7, "a", timestamp_ms=0)
    driver.send(IN, 1, "b", timestamp_ms=10)
    assert [(record.key, record.value) for record in driver.output(OUT)] == [("a", 7)]
