"""The judgement of a consumer group's progress in one partition. Pure.

Commands, the console and the metrics all call ``assess_progress``. The group index supplies the ``History``
(docs/design/groups.md#progress). Without a history, as against Kafka, no partition is stuck or blocked.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal, get_args

import msgspec

# The worst state comes first.
State = Literal["stuck", "blocked", "no_consumer", "unknown", "working", "caught_up"]
RANKS: dict[str, int] = {state: rank for rank, state in enumerate(get_args(State))}

# Screens mark a standstill after this time. Clients commit every five seconds by default.
STUCK_MS = 30_000
# A killed member stays in its group for a session, 45 s by default. That alone does not mean that it was stuck.
LEFT_STUCK_MS = 90_000
# The number of members that must fail at one offset before that counts as a crash loop.
ATTEMPTS = 3
COMMAND_CLIENT = "logeion-cli"


class Member(msgspec.Struct, frozen=True, gc=False):
    """A member of a group."""

    id: str
    client_id: str
    host: str

    @property
    def is_cli_consumer(self) -> bool:
        """Whether this is ``logeion consume``. Nobody waits for the group of a finished command."""
        return self.client_id == COMMAND_CLIENT


class Bounds(msgspec.Struct, frozen=True, gc=False):
    """A log's first offset and its high watermark. The last ``trailing`` offsets are markers or aborted records."""

    start: int
    end: int
    trailing: int = 0

    def lag(self, committed: int | None) -> int:
        """The existing records from this offset on; all records if nothing is committed."""
        return max(0, self.end - self.trailing - max(committed or 0, self.start))


class History(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """What the group index has seen of one partition. In a *standstill* records wait, and the offset does not move."""

    # The time since a member first had the partition in this standstill, and the part of it with a member.
    standstill_ms: int = 0
    assigned_ms: int = 0
    # The members that have taken the partition over in this standstill.
    attempts: int = 0
    # Whether the group stands just before an open transaction.
    at_transaction: bool = False
    last_member: Member | None = None
    # Whether a consumer commits here although the partition is not assigned to it.
    standalone: bool = False
    # Only markers and aborted records lay between the committed offset and this one.
    read_to: int = 0
    # The offsets that were deleted unread. They are kept for an hour after the group has gone on.
    missed: int = 0
    # About the number of records that have arrived in the last minute.
    arrivals: int = 0
    # Whether the group has yet to commit records that were there ten seconds ago.
    behind: bool = False

    @property
    def members_left_stuck(self) -> bool:
        """Whether the members that have left were stuck."""
        return self.assigned_ms >= LEFT_STUCK_MS or (self.attempts >= ATTEMPTS and self.standstill_ms >= STUCK_MS)

    def with_stall_counters_reset(self) -> History:
        """The history once the offset has moved."""
        return msgspec.structs.replace(self, standstill_ms=0, assigned_ms=0, attempts=0)


NO_HISTORY = History()


class Verdict(msgspec.Struct, gc=False):
    """A group's progress in one partition. A figure that is not known is None."""

    topic: str
    partition: int
    committed: int | None
    member: Member | None
    history: History
    progress: State = "unknown"
    # The offset of the next record to read.
    position: int | None = None
    end: int | None = None
    lag: int | None = None
    # The age of the oldest unread record.
    lag_ms: int | None = None
    deleted_unread: int = 0
    # How long the partition has been stuck or blocked, also if its member has left since.
    standstill_ms: int = 0
    # The transactional id that blocks the partition.
    transaction: str | None = None


def assess_progress(
    topic: str,
    partition: int,
    committed: int | None,
    log: Bounds | None,
    member: Member | None,
    history: History = NO_HISTORY,
    *,
    unassigned: bool = False,
) -> Verdict:
    """The verdict. ``unassigned``: the group has members whose partitions are unknown, as during a rebalance."""
    verdict = Verdict(topic, partition, committed, member, history)
    if log is None:
        return verdict
    verdict.position, verdict.end, verdict.lag = max(committed or 0, log.start), log.end, log.lag(committed)
    if committed is not None:
        verdict.deleted_unread = max(0, log.start - max(committed, history.read_to))
    has_consumer = member is not None or unassigned or history.standalone
    if not verdict.lag:
        verdict.lag_ms = 0
        verdict.progress = "no_consumer" if verdict.deleted_unread and not has_consumer else "caught_up"
    elif not has_consumer:
        verdict.progress = "no_consumer"
        verdict.standstill_ms = (
            history.standstill_ms if history.members_left_stuck and not history.at_transaction else 0
        )
    elif history.assigned_ms >= STUCK_MS or history.members_left_stuck:
        verdict.progress = "blocked" if history.at_transaction else "stuck"
        verdict.standstill_ms = history.standstill_ms
    else:
        verdict.progress = "working"
    return verdict


class Totals(msgspec.Struct, frozen=True, gc=False):
    """Several partitions together: the worst state, the sums of records, and the longest times."""

    progress: State = "unknown"
    lag: int | None = None
    lag_ms: int | None = None
    deleted_unread: int | None = None
    standstill_ms: int = 0


class GroupVerdicts(msgspec.Struct, frozen=True):
    """One group of ``/api/progress``. ``absent_ms`` is how long it has had no members, if it usually has some."""

    name: str
    partitions: list[Verdict]
    absent_ms: int = 0


def sum_progress(verdicts: Sequence[Verdict]) -> Totals:
    """The totals of these partitions."""
    states: list[State] = [verdict.progress for verdict in verdicts]
    lags = [verdict.lag for verdict in verdicts]
    ages = [verdict.lag_ms for verdict in verdicts if verdict.lag != 0]
    return Totals(
        min(states, key=RANKS.__getitem__) if states else "caught_up",
        None if None in lags else sum(filter(None, lags)),
        max((age for age in ages if age is not None), default=None if ages else 0),
        sum(verdict.deleted_unread for verdict in verdicts),
        max((verdict.standstill_ms for verdict in verdicts), default=0),
    )


def format_age(ms: int) -> str:
    """``40 s``, ``5 min``, ``3 h``, ``2 days``."""
    for unit, size in (("days", 86_400_000), ("h", 3_600_000), ("min", 60_000)):
        if ms >= 2 * size:
            return f"{ms / size:,.0f} {unit}"
    return f"{ms / 1000:.0f} s"


def format_state(state: str, standstill_ms: int) -> str:
    """A state for people, such as ``stuck for 5 min``."""
    words = state.replace("_", " ")
    if not standstill_ms:
        return words
    return f"{words}{', stuck' * (state == 'no_consumer')} for {format_age(standstill_ms)}"
