"""The limits that block this node's clients (docs/operate/operating.md#limits-that-block-clients). Pure.

A refused client may come back on another connection and under another name. So the time counts for the limit, and not
for each client.
"""

from __future__ import annotations

from typing import NamedTuple

from ....messages import BLOCKED_S, LimitReached

# How long a limit counts as blocking after its last report. Clients pause for up to 36 s between two attempts.
QUIET_S = 40.0


class _Block(NamedTuple):
    began: float
    last: float
    cause: str


class BlockingLimits:
    """Keeps the newest report of each limit, and since when the reports have come."""

    def __init__(self, node: int) -> None:
        self._node = node
        self._blocks: dict[str, _Block] = {}

    def on_limit_reached(self, report: LimitReached, now: float) -> str:
        """Take a report. Returns the warning, once the limit has blocked clients for long enough."""
        began, before = now - report.waited_s, self._blocks.get(report.setting)
        if before is not None and now - before.last < QUIET_S:
            began = min(began, before.began)
        self._blocks[report.setting] = _Block(began, now, report.cause)
        return self._format_warning(report.setting, now)

    def warnings(self, now: float) -> list[str]:
        """A sentence for each limit that blocks clients, or has just done so."""
        return [text for setting in sorted(self._blocks) if (text := self._format_warning(setting, now))]

    def _format_warning(self, setting: str, now: float) -> str:
        began, last, cause = self._blocks[setting]
        if last - began < BLOCKED_S or now - last >= QUIET_S:
            return ""
        return f"{setting} has blocked clients of node {self._node} for {last - began:,.0f} s: {cause}"
