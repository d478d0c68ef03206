"""Exponential back-off: the one formula for the pause before another attempt. Pure."""

from __future__ import annotations


def backoff_delay_s(failures: int, first_s: float, longest_s: float, growth: float = 2.0) -> float:
    """The pause after ``failures`` in a row: ``first_s`` after one, then ``growth`` times as long each time."""
    # The exponent is limited, because a float overflows after some thousand failures.
    return min(first_s * growth ** min(failures - 1, 64), longest_s)


class Backoff:
    """Counts failures in a row."""

    __slots__ = ("failures", "first_s", "growth", "longest_s")

    def __init__(self, first_s: float, longest_s: float, growth: float = 2.0) -> None:
        self.first_s: float = first_s
        self.longest_s: float = longest_s
        self.growth: float = growth
        self.failures: int = 0

    def next_delay_s(self) -> float:
        """Count a failure, and return the pause before the next attempt."""
        self.failures += 1
        return backoff_delay_s(self.failures, self.first_s, self.longest_s, self.growth)

    def reset(self) -> None:
        """Begin again with the first pause."""
        self.failures = 0
