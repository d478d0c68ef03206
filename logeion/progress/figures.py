"""The verdicts as the numbers that alerts read. A figure that is unknown, or that names no problem, is None. Pure."""

from __future__ import annotations

from collections.abc import Callable

from .verdict import STUCK_MS, Verdict

Figure = Callable[[Verdict], float | None]


def _to_seconds(ms: int | None) -> float | None:
    return None if ms is None else ms / 1000


def _stalls(row: Verdict) -> bool:
    return bool(row.lag) and not row.history.at_transaction


def _is_blocked(row: Verdict) -> bool:
    """From 30 s on, only with the finding. So no alert fires without it."""
    waits = bool(row.lag) and row.history.at_transaction and row.progress != "no_consumer"
    return row.progress == "blocked" or (waits and row.history.assigned_ms < STUCK_MS)


def _is_overdue(row: Verdict) -> bool:
    """Only with a finding that is an error, or in the 30 s that may lead to one."""
    is_early = _stalls(row) and row.overdue_ms < STUCK_MS and not row.history.may_be_idle
    return (row.is_stuck and not row.may_be_done) or is_early


def _is_absent(row: Verdict) -> bool:
    return bool(row.lag and row.history.present_ms) and row.progress == "no_consumer"


_OF_ALL: dict[str, Figure] = {
    "lag_records": lambda row: row.lag,
    "lag_seconds": lambda row: _to_seconds(row.lag_ms),
    "time_left_seconds": lambda row: _to_seconds(row.time_left_ms) if row.history.behind else None,
    "at_risk": lambda row: 1 if row.at_risk else None,
    "falling_behind_seconds": lambda row: row.falling_ms / 1000 or None,
    "overdue_seconds": lambda row: row.overdue_ms / 1000 or None if _is_overdue(row) else None,
    "standstill_attempts": lambda row: row.history.attempts if _stalls(row) and row.history.attempts > 1 else None,
    "absent_seconds": lambda row: row.history.absent_ms / 1000 if _is_absent(row) else None,
    "present_seconds": lambda row: row.history.present_ms / 1000 if _is_absent(row) else None,
}

# By the end of the metric's name.
GROUP_FIGURES: dict[str, Figure] = _OF_ALL | {
    "standstill_seconds": lambda row: row.history.assigned_ms / 1000 or None if _stalls(row) else None,
    "blocked_seconds": lambda row: row.history.assigned_ms / 1000 or None if _is_blocked(row) else None,
    "deleted_unread_offsets": lambda row: row.deleted_unread or None,
    "missed_offsets": lambda row: row.history.missed or None,
    "skipped_records": lambda row: row.skipped or None,
    "beyond_end_offsets": lambda row: (row.position or 0) - (row.end or 0) if row.activity == "beyond_end" else None,
}
QUEUE_FIGURES: dict[str, Figure] = _OF_ALL | {
    "dead_ratio": lambda row: row.history.dead_share,
    "retired": lambda row: 1 if row.history.retired else None,
}
