"""What needs an operator's attention, in sentences, each with the command to run next. Pure."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

import msgspec

from logeion.findings.finding import Finding, Level, build_command_args, sort_by_urgency
from logeion.wording import format_age, format_count

from .facts import Member
from .states import ACTIVITY_RANKS, LEFT_STUCK_S
from .verdict import STUCK_MS, Verdict

# A partition is hot if it gets this many times the records of an average other partition, and at least ``HOT_MIN``.
HOT_FACTOR, HOT_MIN = 4, 50
# A reader that falls behind is shown from this age on.
FALLING_AGE_MS = 60_000
# The share of dead jobs that is shown.
DEAD_SHARE = 0.25
# The most partitions in one command.
NAMED_MAX = 20


class _Reader(NamedTuple):
    """``described``: its description is on the screen already, so the next command goes further."""

    kind: Literal["group", "queue"]
    name: str
    described: bool

    def report(
        self, kind: str, level: Level, title: str, detail: str, records: int, further: Sequence[str] = ()
    ) -> Finding:
        command = list(further) if self.described else build_command_args(f"{self.kind} describe", self.name)
        title = f"{self.kind.title()} {self.name} {title}"
        return Finding(kind, level, self.name, title, detail, command, self.kind, records)

    @property
    def consumer(self) -> str:
        return "worker" if self.kind == "queue" else "consumer"

    def format_lag(self, rows: Sequence[Verdict]) -> str:
        return _format_lag(rows, "job" if self.kind == "queue" else "record")


def find_group_problems(group: str, verdicts: Sequence[Verdict], *, described: bool) -> list[Finding]:
    """The findings of a group."""
    reader, hot = _Reader("group", group, described), dict(_find_hot_partitions(group, verdicts))
    finders = (_find_risk, _find_blocking_transaction, _find_missed_offsets, _find_skipped_records, _find_overshoot)
    found = [finding for find in finders for finding in find(reader, verdicts)]
    found += (*_find_standstill(reader, verdicts), *_find_absence(reader, verdicts), *hot.values())
    return sort_by_urgency([*found, *_find_falling_behind(reader, [row for row in verdicts if row.topic not in hot])])


def find_queue_problems(
    queue: str, verdicts: Sequence[Verdict], *, described: bool, has_letters: bool = False
) -> list[Finding]:
    """The findings of a queue. ``has_letters``: it keeps dead letters, and the viewer may read them."""
    reader = _Reader("queue", queue, described)
    finders = (_find_risk, _find_falling_behind, _find_idle_queue, _find_absence)
    found = [finding for find in finders for finding in find(reader, verdicts)]
    return sort_by_urgency([*found, *_find_lost_jobs(reader, verdicts, has_letters=has_letters)])


# Harm


def _find_risk(reader: _Reader, verdicts: Sequence[Verdict]) -> Iterator[Finding]:
    if rows := sorted((row for row in verdicts if row.at_risk), key=lambda row: row.time_left_ms or 0):
        first, left_ms = rows[0], rows[0].time_left_ms or 0
        title = f"may lose unread records {f'in {format_age(left_ms)}' if left_ms else 'at any moment'}"
        age = f", which are {format_age(first.lag_ms)} old" if first.lag_ms else ""
        limit = "retention.ms" if first.limit == "time" else "retention.bytes"
        cause = _RISK_CAUSES.get(first.progress) or _RISK_CAUSES.get(first.trend or "", "It reads too slowly")
        cure = f"Raise {limit} to gain time."
        if first.by_disk:
            limit, cure = "To keep its disk half free, a node", "Make room on the disk, or set retention.ms=-1."
        detail = (
            f"{limit} will delete the oldest of {_format_partitions(rows)}{age}. {cause}. {reader.format_lag(rows)} "
            f"{cure}{_advise_deletion(reader, verdicts, first)}"
        )
        further = build_command_args("topic config", first.topic)
        finding = reader.report("at_risk", "error", title, detail, _sum_lags(rows), further)
        yield msgspec.structs.replace(finding, time_left_ms=left_ms)


_RISK_CAUSES = {
    "no_consumer": "Nobody reads them",
    "stuck": "It is stuck",
    "blocked": "A transaction blocks it",
    "falling_behind": "It falls further behind",
}


def _find_falling_behind(reader: _Reader, verdicts: Sequence[Verdict]) -> Iterator[Finding]:
    rows = sorted((row for row in verdicts if row.falling_ms >= STUCK_MS), key=lambda row: -(row.lag_ms or 0))
    if rows and (age_ms := rows[0].lag_ms or 0) >= FALLING_AGE_MS:
        title, place = f"is {format_age(age_ms)} behind, and ", _format_partitions(rows)
        if (falling_ms := rows[0].history.falling_ms) >= STUCK_MS:
            title += "falls further behind"
            detail = f"For {format_age(falling_ms)}, more has arrived in {place} than it has read."
        else:
            title += "does not catch up"
            needs = format_age(round(1000 * (rows[0].lag or 0) / (rows[0].history.pace or 1)))
            detail = f"It needs {needs} for what has arrived in {place} within {format_age(age_ms)}."
        detail += f" {reader.format_lag(rows)} {_advise_speed(reader, verdicts, rows)}"
        yield reader.report("falling_behind", "warning", title, detail, _sum_lags(rows))


def _advise_speed(reader: _Reader, verdicts: Sequence[Verdict], behind: Sequence[Verdict]) -> str:
    """A further consumer helps only if it can take a partition from one that is behind."""
    if reader.kind == "queue":
        return "It needs more or faster workers."
    partitions = Counter(row.member for row in verdicts)
    if any(partitions[row.member] > 1 for row in behind):
        cure = "It needs more or faster consumers."
    else:
        cure = "It needs faster consumers, or more partitions: only one consumer can read a partition."
    return f"{cure} If it uses Logeion's client, records.run(handler, concurrency=N) is faster than a loop."


def _find_missed_offsets(reader: _Reader, verdicts: Sequence[Verdict]) -> Iterator[Finding]:
    rows = [row for row in verdicts if row.history.missed or (reader.described and row.deleted_unread)]
    if rows := [row for row in rows if not row.history.retired]:
        total = sum(max(row.history.missed, row.deleted_unread or 0) for row in rows)
        detail = f"Retention or a trim has deleted unread records of {_format_partitions(rows)}."
        detail += _advise_deletion(reader, verdicts, rows[0])
        title, further = (
            f"has missed {format_count(total, 'offset', grouped=True)}",
            build_command_args("topic config", rows[0].topic),
        )
        yield reader.report("deleted_unread", "error", title, detail, total, further)


def _find_skipped_records(reader: _Reader, verdicts: Sequence[Verdict]) -> Iterator[Finding]:
    rows = sorted((row for row in verdicts if row.skipped), key=lambda row: -row.skipped)
    if not rows:
        return
    total = sum(row.skipped for row in rows)
    deleted = sum(min(row.skipped, max(0, (row.start or 0) - row.history.skipped_from)) for row in rows)
    cure = f"{total - deleted:,} still exist. Stop the group's consumers, and reset it to read them."
    detail = f"Its client's auto.offset.reset has jumped over waiting records of {_format_partitions(rows)}. "
    detail += cure if deleted < total else "They are deleted by now."
    finding = reader.report(
        "skipped", "error", f"has skipped {format_count(total, 'record', grouped=True)}", detail, total
    )
    yield (
        msgspec.structs.replace(finding, command=_build_reset_command(reader.name, rows))
        if deleted < total
        else finding
    )


def _build_reset_command(group: str, rows: Sequence[Verdict]) -> list[str]:
    """One command has one target. After it has run, the finding names the next."""
    if oldest := [row for row in rows if row.history.skipped_from <= (row.start or 0)]:
        rows, target = oldest[:NAMED_MAX], ["--to-earliest"]
    else:
        rows, target = rows[:1], ["--to-offset", str(rows[0].history.skipped_from)]
    return build_command_args("group reset", group, *(f"--topic={row.topic}:{row.partition}" for row in rows), *target)


def _find_overshoot(reader: _Reader, verdicts: Sequence[Verdict]) -> Iterator[Finding]:
    if rows := [row for row in verdicts if row.activity == "beyond_end"]:
        first = rows[0]
        detail = (
            f"It has committed {_format_position(rows)}, but that log ends at {first.end}. A consumer would begin "
            "where its auto.offset.reset says. Reset the group to the offset that it should have."
        )
        further = build_command_args(
            "group reset", reader.name, f"--topic={first.topic}:{first.partition}", "--to-earliest"
        )
        yield reader.report("beyond_end", "error", "stands beyond the end of a log", detail, first.end or 0, further)


# Causes


def _list_standing(verdicts: Sequence[Verdict], *, blocked: bool) -> list[Verdict]:
    """The worst first. One that may be harmless comes last, so the first one has the finding's level."""
    rows = [row for row in verdicts if row.standstill_ms and row.is_stuck != blocked]
    return sorted(rows, key=lambda row: (row.may_be_done, ACTIVITY_RANKS[row.activity], -row.standstill_ms))


def _find_standstill(reader: _Reader, verdicts: Sequence[Verdict]) -> Iterator[Finding]:
    if rows := _list_standing(verdicts, blocked=False):
        first = rows[0]
        record = build_command_args(
            "consume", first.topic, "-p", str(first.partition), "--from", str(first.position), "-n", "1"
        )
        stood_ms = max(row.standstill_ms for row in rows if row.may_be_done == first.may_be_done)
        title = f"has been stuck for {format_age(stood_ms)}"
        further = build_command_args("group members", reader.name) if first.history.awaited else record
        detail = f"{_explain_standstill(rows)} {_format_lag(rows)}"
        if first.lag == 1 and first.committed is not None:
            detail += " A lag of 1 usually means that the program commits its last record's offset, not the next one."
        level: Level = "warning" if first.may_be_done else "error"
        yield reader.report("stuck", level, title, detail, _sum_lags(rows), further)


def _explain_standstill(rows: Sequence[Verdict]) -> str:
    first = rows[0]
    who, place = _format_member(first.member or first.history.last_member), _format_position(rows)
    match first.activity:
        case "holding_rebalance" | "awaiting_rebalance":
            awaited = " and ".join(map(_format_member, first.history.awaited)) or "a member"
            return f"A rebalance waits for {awaited} to rejoin. The other members cannot read meanwhile."
        case "failing":
            tries = f"{first.history.attempts} consumers in a row have stopped at {place}"
            return f"{tries}{_explain_crash_loop(first.history.exceeded_poll_ms)}. The last one was {who}."
        case "left_stuck":
            return f"Its consumer, {who}, stood at {place}, and has left."
        case "paused":
            return f"Its consumer, {who}, stands at {place}. It has paused that partition, and fetches only others."
    if first.committed is None:
        return f"Its consumer, {who}, has never committed in {_format_partitions(rows)}."
    return f"Its consumer, {who}, stands at {place}."


def _explain_crash_loop(poll_ms: int) -> str:
    """A killed member stays for its session, which may be as long as a short poll interval."""
    if poll_ms > 2 * LEFT_STUCK_S * 1000:
        cause = "a batch takes too long, or hangs"
        return f". They drop out after about {format_age(poll_ms)}, their max.poll.interval.ms: {cause}"
    return ", perhaps at a bad record" + (", or because a batch outlasts max.poll.interval.ms" if poll_ms else "")


def _find_absence(reader: _Reader, verdicts: Sequence[Verdict]) -> list[Finding]:
    stuck = {row.topic for row in verdicts if row.is_stuck and not row.may_be_done}
    rows = [row for row in verdicts if row.lag and row.progress == "no_consumer" and row.history.absent_ms >= STUCK_MS]
    if not (rows := [row for row in rows if row.topic not in stuck and not row.is_stuck]):
        return []
    first, who = rows[0], reader.consumer
    others = any(row.member and row.topic != first.topic for row in verdicts)
    title = f"has had no {who}{f' of {first.topic}' * others} for {format_age(first.history.absent_ms)}"
    last = f"The last one was {_format_member(member)}. " if (member := first.history.last_member) else ""
    detail = f"Nobody reads {_format_partitions(rows)}. {last}{reader.format_lag(rows)}"
    detail += _advise_deletion(reader, verdicts, first)
    return [reader.report(f"no_{who}", "warning", title, detail, _sum_lags(rows))]


def _advise_deletion(reader: _Reader, verdicts: Sequence[Verdict], row: Verdict) -> str:
    """How to end the findings of a topic that nobody will read again."""
    if row.progress != "no_consumer":
        return ""
    if reader.kind == "group" and any(other.member for other in verdicts):
        return f" If it no longer reads {row.topic}, the command 'group delete-offsets' ends this finding."
    return f" If it is no longer used, the command '{reader.kind} delete' ends this finding."


def _find_blocking_transaction(reader: _Reader, verdicts: Sequence[Verdict]) -> Iterator[Finding]:
    if rows := _list_standing(verdicts, blocked=True):
        name = rows[0].transaction
        cause = f"The transaction {name!r}" if name else "A transaction"
        detail = f"{cause} is still open, and holds the group at {_format_position(rows)}. {_format_lag(rows)}"
        title = f"has been blocked for {format_age(rows[0].standstill_ms)}"
        command = build_command_args("transaction describe", name) if name else ["transaction", "ls", "--open"]
        yield reader._replace(described=True).report("blocked", "error", title, detail, _sum_lags(rows), command)


def _find_idle_queue(reader: _Reader, verdicts: Sequence[Verdict]) -> list[Finding]:
    rows = _list_standing(verdicts, blocked=False)
    if not rows:
        return []
    cause = {"failing": "Its workers keep ending", "left_stuck": "Its workers hung, and have left"}
    detail = (
        f"{cause.get(rows[0].activity, 'It has workers, but they hang or take long')}. The oldest job is at "
        f"{_format_position(rows)}. {reader.format_lag(rows)}"
    )
    title = f"has finished no job for {format_age(rows[0].standstill_ms)}"
    return [reader.report("no_progress", "warning" if rows[0].may_be_done else "error", title, detail, _sum_lags(rows))]


def _find_lost_jobs(reader: _Reader, verdicts: Sequence[Verdict], *, has_letters: bool) -> Iterator[Finding]:
    if (share := max((row.history.dead_share or 0 for row in verdicts), default=0)) >= DEAD_SHARE:
        title = f"gives up {share:.0%} of its jobs".replace("%", " %")
        detail = "Its workers reject them, or their attempts run out. "
        detail += "The dead letters have the reasons." if has_letters else "Look at the workers' logs."
        finding = reader.report("jobs_die", "error", title, detail, _sum_lags(verdicts))
        letters = build_command_args("queue letters", reader.name)
        yield msgspec.structs.replace(finding, command=letters) if has_letters else finding
    if rows := [row for row in verdicts if row.history.missed]:
        yield report_deleted_jobs(reader.name, rows[0].topic, sum(row.history.missed for row in rows))


def report_deleted_jobs(queue: str, topic: str, count: int) -> Finding:
    """The finding of a queue that has lost jobs."""
    detail = f"Retention or a trim has deleted undone jobs of {topic}."
    return _Reader("queue", queue, False).report("deleted_jobs", "error", "has missed jobs", detail, count)


def _find_hot_partitions(group: str, verdicts: Sequence[Verdict]) -> Iterator[tuple[str, Finding]]:
    """The topics that have one, each with its finding."""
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
            command = build_command_args(
                "consume", topic, "-p", str(hot.partition), "--from", "-20", "-n", "20", "--format", "%k\\n"
            )
            yield topic, Finding("hot_partition", "warning", group, title, detail, command, records=hot.lag or 0)


def _format_member(member: Member | None) -> str:
    if member is None:
        return "an unknown client"
    instance = f"instance {member.instance!r} of " if member.instance else ""
    return f"{instance}client {member.client_id!r} at {member.host}"


def _format_partitions(rows: Sequence[Verdict]) -> str:
    more = f" (and {format_count(len(rows) - 1, 'more partition', grouped=True)})" if len(rows) > 1 else ""
    return f"{rows[0].topic}-{rows[0].partition}{more}"


def _format_position(rows: Sequence[Verdict]) -> str:
    return f"offset {rows[0].position} of {_format_partitions(rows)}"


def _sum_lags(rows: Sequence[Verdict]) -> int:
    return sum(row.lag or 0 for row in rows)


def _format_lag(rows: Sequence[Verdict], noun: str = "record") -> str:
    lag = _sum_lags(rows)
    words = f"1 {noun} waits." if lag == 1 else f"{lag:,} {noun}s wait."
    return f"At most {words}" if any(row.compacted for row in rows) else words
