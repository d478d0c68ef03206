"""The search for the highest rate that a system carries with a p99 under 100 ms: a bisection of fixed rates."""

from __future__ import annotations

from typing import Any

P99_MS = 100
# ``STEPS`` steps decide among 31 rates. Each rate is 15 % above the one before, so the last is 64 times the first.
STEPS, FACTOR = 5, 2 ** (1 / 5)


class Search:
    """One search on one system. Offer ``rate`` and call ``note``, while a rate is ``untried``."""

    def __init__(self, lowest: int, rounds: int = 3) -> None:
        self._rounds = rounds
        self.untried = [round(lowest * FACTOR**step) for step in range(2**STEPS - 1)]
        self.tried: list[dict[str, Any]] = []
        self._best: dict[str, Any] | None = None

    @property
    def rate(self) -> int:
        return self.untried[len(self.untried) // 2]

    def note(self, figures: dict[str, Any]) -> None:
        """Takes the figures of a round at ``rate``. A round that does not count has not carried it.

        A rate is carried if most of its rounds are, and gets no more rounds once that is decided. One stall of the
        machine spoils a round's p99, and a bisection never goes back.
        """
        flaw = figures["flaw"] or (f"a p99 of {figures['p99 ms']:.0f} ms" if figures["p99 ms"] >= P99_MS else None)
        self.tried.append(figures | {"records/s": float(self.rate), "flaw": flaw and f"{flaw}, at {self.rate}/s"})
        middle = len(self.untried) // 2
        at_rate = [turn for turn in self.tried if turn["records/s"] == self.rate]
        failed = sum(bool(turn["flaw"]) for turn in at_rate)
        if 2 * (len(at_rate) - failed) > self._rounds:
            self._best = self.tried[-1]
            del self.untried[: middle + 1]
        elif 2 * failed >= self._rounds:
            del self.untried[middle:]

    def result(self) -> dict[str, Any]:
        """The last round of the highest rate that was carried, or else that of the lowest rate with its flaw."""
        return (self._best or self.tried[-1]) | {"tried": self.tried}
