"""The time of day of a process. A leader reads it for each batch, so this module is compiled."""

from __future__ import annotations

from collections.abc import Callable
from time import time
from typing import Final, final


@final
class Clock:
    """``skew`` returns the offset of an injected clock fault in milliseconds; None without such a fault."""

    def __init__(self) -> None:
        self.skew: Callable[[], int] | None = None

    def skew_ms(self) -> int:
        return 0 if self.skew is None else self.skew()

    def now_ms(self) -> int:
        """The time of day in milliseconds, as records carry it."""
        return int(time() * 1000) + self.skew_ms()


clock: Final = Clock()
