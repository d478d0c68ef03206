"""What the clients of a scenario have seen, and the report that is made of it. Times are of a monotonic clock."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import pairwise

import msgspec

from logeion.cli.kit.screen import align_columns, escaped_text_cell, print_screen_once
from logeion.cli.kit.terminal import print_out
from logeion.wording import format_age, format_count

# The last record before a fault may come a little before the fault's step begins.
EARLY_S = 0.05


class Seen(msgspec.Struct):
    """One partition. Its records are numbered in the order in which they were sent."""

    # When records were acknowledged, and when new records were read.
    written_at: list[float] = []
    read_at: list[float] = []
    # The offset of each number: as acknowledged, and as read during the faults.
    written: dict[int, int] = {}
    read: dict[int, int] = {}
    # The number at each offset, read again after the last fault.
    kept: dict[int, int] = {}


class Played(msgspec.Struct):
    """One step. ``recovered_s`` is None if the scenario did not wait for a recovery, or there was none."""

    began: float
    what: str
    recovered_s: float | None = None


class StepReport(msgspec.Struct):
    """A gap is the longest time in which one partition had no new acknowledgement, or no new record for its reader."""

    at_s: float
    what: str
    write_gap_ms: int
    read_gap_ms: int
    recovered_s: float | None
    errors: dict[str, int]


class ScenarioReport(msgspec.Struct):
    """The scenario has passed if there are no ``problems``."""

    steps: list[StepReport]
    acknowledged: int
    lost: int
    doubled: int
    out_of_order: int
    problems: list[str]


def make_report(
    played: Sequence[Played],
    seen: Sequence[Seen],
    errors: Sequence[tuple[float, str]],
    ended: float,
    max_gap_ms: int | None,
) -> ScenarioReport:
    """The report of a load that was stopped at ``ended``."""
    starts = [step.began for step in played]
    writes = _longest_gap_per_step(starts, [record.written_at for record in seen], ended)
    reads = _longest_gap_per_step(starts, [record.read_at for record in seen], ended)
    steps = [
        StepReport(
            round(step.began - starts[0], 3),
            step.what,
            write,
            read,
            step.recovered_s,
            Counter(name for at, name in errors if step.began <= at < until),
        )
        for step, until, write, read in zip(played, [*starts[1:], math.inf], writes, reads, strict=True)
    ]
    lost = sum(
        len(_lost_record_numbers(record.written, record.kept) | _lost_record_numbers(record.read, record.kept))
        for record in seen
    )
    doubled = sum(len(record.kept) - len(set(record.kept.values())) for record in seen)
    swapped = sum(first > second for record in seen for first, second in pairwise(dict.fromkeys(record.kept.values())))
    wrong = {"lost": lost, "doubled": doubled, "out of order": swapped}
    problems = [f"{format_count(number, 'record')} {what}" for what, number in wrong.items() if number]
    if max_gap_ms is not None and (longest := max(*writes, *reads)) > max_gap_ms:
        problems.append(f"a gap of {longest} ms is longer than max_gap_ms = {max_gap_ms}")
    return ScenarioReport(steps, sum(len(record.written) for record in seen), lost, doubled, swapped, problems)


def _lost_record_numbers(offsets: Mapping[int, int], kept: Mapping[int, int]) -> set[int]:
    return {number for number, offset in offsets.items() if kept.get(offset) != number}


def _longest_gap_per_step(starts: Sequence[float], partitions: Sequence[Sequence[float]], ended: float) -> list[int]:
    """For each step the longest gap that began in it."""
    longest = [0] * len(starts)
    for moments in partitions:
        for before, after in pairwise([*moments, ended]):
            step = bisect_right(starts, min(before + EARLY_S, after)) - 1
            if step >= 0:
                longest[step] = max(longest[step], round((after - before) * 1000))
    return longest


def print_report(report: ScenarioReport) -> None:
    """A row for each step, and the verdict."""
    rows = [
        (
            f"{step.at_s:.1f} s",
            f"{step.write_gap_ms} ms",
            f"{step.read_gap_ms} ms",
            sum(step.errors.values()),
            "-" if step.recovered_s is None else format_age(step.recovered_s * 1000, precise=True),
            step.what,
        )
        for step in report.steps
    ]
    heads = (">AT", ">WRITE GAP", ">READ GAP", ">ERRORS", ">RECOVERED", "FAULT")
    print_screen_once(lambda width, height: align_columns(heads, [list(map(escaped_text_cell, row)) for row in rows]))
    for name, number in sum((Counter(step.errors) for step in report.steps), Counter[str]()).items():
        print_out(f"clients saw {name} {format_count(number, 'time')}")
    print_out(
        f"{format_count(report.acknowledged, 'record')} acknowledged: {report.lost} lost, {report.doubled} doubled, "
        f"{report.out_of_order} out of order"
    )
    print_out(f"failed: {'; '.join(report.problems)}" if report.problems else "passed")
