"""When to restart what has ended, and when to give up: OTP's intensity over a period, with a back-off. Pure.

This is the only algorithm for restarts. Its rules are in ``kinds.py``.
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass

import msgspec

from .backoff import backoff_delay_s


@dataclass(kw_only=True)
class Rule:
    """How the supervisor ``by`` restarts a child.

    ``free`` exits within ``period_s`` are followed by a start at once. The next one waits for ``first_s``, and each
    further one twice as long, up to ``longest_s``. After more than ``exits_max`` the supervisor gives up.
    """

    by: str
    free: int = 4
    period_s: float = 30.0
    first_s: float = 0.1
    longest_s: float = 5.0
    exits_max: int | None = None
    # Only Node knows whether a child has served.
    # It gives up after ``failed_starts_max`` starts in a row that did not, and then tries again each ``offline_s``.
    failed_starts_max: int | None = None
    offline_s: float = 0.0
    # What happens when the supervisor gives up, or why it never does.
    then: str = ""

    def describe_policy(self) -> tuple[str, str, str, str]:
        """Who restarts, how often without a pause, the longest pause, and when the supervisor gives up."""
        if self.exits_max is not None:
            end = f"after more than {self.exits_max} exits in {self.period_s:g} s; {self.then}"
        elif self.failed_starts_max is not None:
            end = f"after {self.failed_starts_max} failed starts in a row; {self.then} every {self.offline_s:g} s"
        else:
            end = f"never; {self.then}"
        free = f"{self.free} exits in {self.period_s:g} s" if self.free else "none"
        return self.by, free, f"{self.longest_s:g} s", end


class Restarts(msgspec.Struct):
    """The recent exits of one child."""

    rule: Rule
    exits: list[float] = []
    failed_starts: int = 0

    def on_actor_exit(self, now: float, *, served: bool = True) -> float | None:
        """Note an exit at ``now`` (monotonic seconds). Returns after how many seconds to restart; None: give up.

        >>> child = Restarts(Rule(by="a test", exits_max=3, free=2))
        >>> [child.on_actor_exit(at) for at in (0.0, 1.0, 2.0, 3.0)]
        [0.0, 0.0, 0.1, None]
        """
        rule = self.rule
        if served:
            self.failed_starts = 0
            del self.exits[: bisect_right(self.exits, now - rule.period_s)]
            self.exits.append(now)
            excess = len(self.exits) - rule.free
            gives_up = rule.exits_max is not None and len(self.exits) > rule.exits_max
        else:
            # These are counted in a row and not in a period, because each may take long. Only the first is free.
            self.failed_starts += 1
            excess = self.failed_starts - 1
            gives_up = rule.failed_starts_max is not None and self.failed_starts >= rule.failed_starts_max
        if gives_up:
            return None
        return backoff_delay_s(excess, rule.first_s, rule.longest_s) if excess > 0 else 0.0

    def format_give_up_reason(self, what: str) -> str:
        """The sentence that says why the restarts were given up."""
        how_often = "once" if len(self.exits) == 1 else f"{len(self.exits)} times"
        return f"{what} ended {how_often} within {self.rule.period_s:.0f} s"
