"""What needs an operator's attention, in sentences, each with the command to run next. Pure."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Literal

import msgspec

from .progress import ATTEMPTS, COMMAND_CLIENT, STUCK_MS, Member, Verdict, format_age
from .shapes import Event

# A client's departures count for this time. The finding ends sooner, once the client has stayed for ``SETTLED_MS``.
REBALANCES_MS, SETTLED_MS = 1_200_000, 420_000
# A partition is hot if it gets this many times the records of an average other partition, and at least ``HOT_MIN``.
HOT_FACTOR, HOT_MIN = 4, 50


class Finding(msgspec.Struct, frozen=True, gc=False):
    """One problem. ``name`` is the group or queue, and ``command`` has the words that follow ``logeion``."""

    kind: str
    level: Literal["error", "warning"]
    name: str
    title: str
    detail: str
    command: list[str]


def format_command(words: Sequence[str], options: Sequence[str] = ()) -> str:
    """The line for a shell, with further options."""
    at = words.index("--") if "--" in words else len(words)
    return shlex.join(["logeion", *words[:at], *options, *words[at:]])


def _build_command_args(verb: str, name: str, *options: str) -> list[str]:
    """Clients choose names, and a name must not become an option."""
    return [*verb.split(), *options, "--", name] if name.startswith("-") else [*verb.split(), name, *options]


def find_group_problems(
    group: str, verdicts: Sequence[Verdict], absent_ms: int, *, described: bool
) -> Iterator[Finding]:
    """The findings of a group. ``absent_ms`` is how long a group that usually has members has had none.

    ``described``: the reader already sees the group's description, so the next command goes further.
    """
    describe = _build_command_args("group describe", group)
    standing = sorted((row for row in verdicts if row.standstill_ms), key=lambda row: -row.standstill_ms)
    if stuck := [row for row in standing if row.progress != "blocked"]:
        first = stuck[0]
        record = _build_command_args(
            "consume", first.topic, "-p", str(first.partition), "--from", str(first.position), "-n", "1"
        )
        title = f"Group {group} has been stuck for {format_age(first.standstill_ms)}"
        detail = f"{_explain_stuck_consumer(stuck)} {_format_lag(stuck)}"
        may_be_idle = first.committed is None and first.history.attempts < ATTEMPTS
        level: Literal["error", "warning"] = "warning" if may_be_idle else "error"
        yield Finding("stuck", level, group, title, detail, record if described else describe)
    elif absent_ms >= STUCK_MS and (left := [row for row in verdicts if row.lag and row.history.last_member]):
        title = f"Group {group} has had no consumer for {format_age(absent_ms)}"
        detail = f"The last one was {_format_member(left[0].history.last_member)}. {_format_lag(left)}"
        yield Finding("no_consumer", "warning", group, title, detail, [] if described else describe)
    if blocked := [row for row in standing if row.progress == "blocked"]:
        name = blocked[0].transaction
        title = f"Group {group} has been blocked for {format_age(blocked[0].standstill_ms)}"
        cause = f"The transaction {name!r}" if name else "A transaction"
        detail = f"{cause} is still open, and holds the group at {_format_position(blocked)}. {_format_lag(blocked)}"
        command = _build_command_args("transaction describe", name) if name else ["transaction", "ls", "--hanging"]
        yield Finding("blocked", "error", group, title, detail, command)
    if missed := [row for row in verdicts if row.history.missed or (described and row.deleted_unread)]:
        total = sum(max(row.history.missed, row.deleted_unread) for row in missed)
        title = f"Group {group} has missed {_format_count(total, 'offset')}"
        detail = f"Retention or a trim has deleted unread records of {_format_partitions(missed)}."
        command = _build_command_args("topic config", missed[0].topic) if described else describe
        yield Finding("deleted_unread", "error", group, title, detail, command)
    yield from _find_hot_partitions(group, verdicts)


def _explain_stuck_consumer(stuck: Sequence[Verdict]) -> str:
    first = stuck[0]
    member = first.member or first.history.last_member
    who, place = _format_member(member), _format_position(stuck)
    if first.history.attempts >= ATTEMPTS:
        tries = f"{first.history.attempts} consumers in a row have stopped at {place}"
        return f"{tries}, perhaps at a bad record. The last one was {who}."
    if first.progress == "no_consumer":
        return f"Its consumer, {who}, stood at {place}, and has left."
    if first.committed is None:
        return f"Its consumer, {who}, has never committed in {_format_partitions(stuck)}."
    return f"Its consumer, {who}, stands at {place}."


def _find_hot_partitions(group: str, verdicts: Sequence[Verdict]) -> Iterator[Finding]:
    topics: dict[str, list[Verdict]] = defaultdict(list)
    for row in verdicts:
        topics[row.topic].append(row)
    for topic, rows in topics.items():
        hot = max(rows, key=lambda row: row.history.arrivals)
        most, total = hot.history.arrivals, sum(row.history.arrivals for row in rows)
        is_hot = len(rows) > 1 and most >= max(HOT_MIN, HOT_FACTOR * (total - most) / (len(rows) - 1))
        if is_hot and hot.progress == "working" and hot.history.behind and (hot.lag_ms or 0) >= STUCK_MS:
            title = f"Group {group} is {format_age(hot.lag_ms or 0)} behind in a hot partition"
            share = f"{topic}-{hot.partition} gets {100 * most // total} % of the topic's new records"
            detail = f"{share}. {_format_lag([hot])} Look at the newest keys."
            command = _build_command_args(
                "consume", topic, "-p", str(hot.partition), "--from", "-20", "-n", "20", "--format", "%k\\n"
            )
            yield Finding("hot_partition", "warning", group, title, detail, command)


def find_rebalance_loops(events: Iterable[Event], now_ms: int) -> Iterator[Finding]:
    """A finding for each group in which one client keeps leaving and returning. The events come oldest first.

    Only the departure of a member that has joined after the last counted departure counts. So a deploy of many members
    with one client id counts once.
    """
    departures: dict[tuple[str, ...], list[Event]] = defaultdict(list)
    returned: dict[tuple[str, ...], set[str]] = defaultdict(set)
    for event in events:
        cause, member = event.fields["cause"], str(event.fields["member"])
        client = tuple(str(event.fields[key]) for key in ("group", "client", "host"))
        if cause == "joined" and event.fields["client"] != COMMAND_CLIENT:
            returned[client].add(member)
        elif cause in ("left", "expired", "late") and (member in returned[client] or not departures[client]):
            departures[client].append(event)
            returned[client].clear()
    repeated = (found for found in departures.values() if len(found) >= ATTEMPTS)
    recent = sorted((found for found in repeated if now_ms - found[-1].at_ms < SETTLED_MS), key=len)
    for group, found in {str(found[0].fields["group"]): found for found in recent}.items():
        how_often = f"{len(found)} times in {format_age(now_ms - found[0].at_ms)}"
        detail = f"One client has dropped out {how_often}. Last: {found[-1].text.partition(' rebalances: ')[2]}."
        command = _build_command_args("group describe", group)
        yield Finding("rebalancing", "warning", group, f"Group {group} keeps rebalancing", detail, command)


def deleted_job_findings(events: Iterable[Event]) -> Iterator[Finding]:
    """A finding for each queue that these events name."""
    for queue, topic in {str(event.fields["group"]): event.fields["topic"] for event in events}.items():
        title, detail = f"Queue {queue} has missed jobs", f"Retention or a trim has deleted undone jobs of {topic}."
        yield Finding("deleted_jobs", "error", queue, title, detail, _build_command_args("queue describe", queue))


def _format_member(member: Member | None) -> str:
    return f"client {member.client_id!r} at {member.host}" if member else "an unknown client"


def _format_partitions(rows: Sequence[Verdict]) -> str:
    more = f" (and {_format_count(len(rows) - 1, 'more partition')})" if len(rows) > 1 else ""
    return f"{rows[0].topic}-{rows[0].partition}{more}"


def _format_position(rows: Sequence[Verdict]) -> str:
    return f"offset {rows[0].position} of {_format_partitions(rows)}"


def _format_lag(rows: Sequence[Verdict]) -> str:
    lag = sum(row.lag or 0 for row in rows)
    return "1 record waits." if lag == 1 else f"{lag:,} records wait."


def _format_count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'s' * (number != 1)}"
