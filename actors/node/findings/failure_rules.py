"""The sentences for the failures that the cluster sees without a runner: dead letters and failing jobs. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from logeion.admin_api.shapes import ShownRecord
from logeion.findings.finding import Finding, Level, Subject, build_command_args
from logeion.wire.letter_topics import CLIENT_PREFIX, QUEUE_PREFIX
from logeion.wording import format_age, format_count

from ... import messages as m
from .causes import format_error, format_last_error

# A letter is new for this long, unless it is redriven. So many are read of each partition.
NEW_MS, LETTERS_MAX = 3_600_000, 100
# So many failing jobs are an error, and so many letters within this time.
MANY, FLOOD_MS = 10, 60_000
_FIRST_HEADERS = f"{CLIENT_PREFIX}topic", f"{QUEUE_PREFIX}topic"


class Letter(NamedTuple):
    """A dead letter. The ``subject`` is its topic if it names no group."""

    subject: Subject
    name: str
    partition: int
    offset: int
    at_ms: int
    error: str


def parse_letter(topic: str, record: ShownRecord) -> Letter | None:
    """None for any other record. If a record has died twice, its last headers count."""
    firsts = [at for at, (name, _) in enumerate(record.headers) if name in _FIRST_HEADERS]
    place = record.partition, record.offset, record.timestamp
    if record.more_headers:
        return Letter("topic", topic, *place, "")
    if not firsts:
        return None
    prefix = record.headers[firsts[-1]][0].removesuffix("topic")
    notes = {name.removeprefix(prefix): its.text for name, its in record.headers[firsts[-1] :] if its and not its.hex}
    name, text = notes.get("exception", ""), notes.get("reason", "")
    if prefix == CLIENT_PREFIX:  # its text has the record's place, and then the class
        name, text = "", notes.get("error", "").partition(": ")[2] or name
    error = format_error(name, text) or format_error("", notes.get("message", ""))
    if not (group := notes.get("group")):
        return Letter("topic", topic, *place, error)
    return Letter("queue" if prefix == QUEUE_PREFIX else "group", group, *place, error)


def report_letters(topic: str, letters: Sequence[Letter], now_ms: int, *, is_cut: bool, shows_error: bool) -> Finding:
    """The finding of one subject's new letters. ``is_cut``: there may be more."""
    last, count = max(letters, key=lambda letter: (letter.at_ms, letter.offset)), len(letters)
    level: Level = "error" if sum(now_ms - letter.at_ms < FLOOD_MS for letter in letters) >= MANY else "warning"
    counted = format_count(count, "new dead letter", grouped=True)
    title = f"{last.subject.title()} {last.name} has {'at least ' * is_cut}{counted}"
    detail = f"The last one came to {topic} {format_age(max(1000, now_ms - last.at_ms))} ago."
    detail += format_last_error(last.error if shows_error else "")
    if last.subject == "topic":
        command = build_command_args("consume", topic, "-p", str(last.partition), "--from", str(last.offset), "-n", "1")
    else:
        source = () if topic == f"dlq.{last.name}" else (f"--from={topic}",)
        command = build_command_args(f"{last.subject} letters", last.name, *source)
    return Finding("dead_letters", level, last.name, title, detail, command, last.subject, count)


def report_failing_jobs(queue: str, entries: Sequence[m.QueueEntry], *, shows_error: bool) -> Finding:
    """The finding of a queue with ``failing`` jobs in these partitions."""
    count = sum(entry.failing for entry in entries)
    error = next((format_error(*entry.reason) for entry in entries if entry.reason and shows_error), "")
    title = f"Queue {queue} has {'1 job that keeps' if count == 1 else f'{count:,} jobs that keep'} failing"
    detail = "Each has failed several times. It is given up when its attempts run out, by default after hours."
    level: Level = "error" if count >= MANY else "warning"
    command = build_command_args("queue describe", queue)
    return Finding("jobs_fail", level, queue, title, detail + format_last_error(error), command, "queue", count)
