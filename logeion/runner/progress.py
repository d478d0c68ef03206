"""The lines on an instance's progress pipe, and whether the instance hangs. Pure.

``alive [SECONDS [LOOP]]`` promises the same line again within so many seconds. ``done [LOOP]`` takes that back. Other
lines are ignored. A program that has promised nothing never counts as hung.
"""

from __future__ import annotations

import re

DEFAULT_S = 300.0
LINE_MAX, LOOPS_MAX = 512, 1_000
_LINE = re.compile(rb"(?:alive(?: (\d{1,12}(?:\.\d+)?)(?: (.*))?)?|(done)(?: (.*))?)\r?")


class Watch:
    """The promises of one start. ``hung_s`` replaces their limits, unless it is None; 0 turns the watch off."""

    def __init__(self, hung_s: float | None) -> None:
        self.spoke: bool = False
        self._hung_s = hung_s
        self._rest = b""
        # By loop: when it spoke last, and its limit.
        self._loops: dict[bytes, tuple[float, float]] = {}

    def heard(self, data: bytes, now: float) -> None:
        """Take in these bytes, which may end within a line."""
        *lines, rest = (self._rest + data).split(b"\n")
        self._rest = rest[: LINE_MAX + 1]
        for found in filter(None, (_LINE.fullmatch(line) for line in lines if len(line) <= LINE_MAX)):
            loop = found[2] or found[4] or b""
            if found[3]:
                self._loops.pop(loop, None)
            elif loop in self._loops or len(self._loops) < LOOPS_MAX:
                self.spoke = True
                self._loops[loop] = now, float(found[1] or DEFAULT_S) if self._hung_s is None else self._hung_s

    def hung(self, now: float) -> str:
        """Why the instance counts as hung; empty if it does not."""
        for loop, (at, limit_s) in self._loops.items():
            if 0 < limit_s < now - at:
                return f"has made no progress for {limit_s:g} s" + (
                    f" ({loop.decode(errors='replace')})" if loop else ""
                )
        return ""
