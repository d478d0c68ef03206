"""A host's wall clock, by libfaketime. The monotonic clock stays true, as it does when a real clock is set."""

from __future__ import annotations

import time
from pathlib import Path

# The processes of a host read the offset again whenever a new second has begun.
NOTICED_S = 1.0


def library() -> Path | None:
    """Where libfaketime is installed."""
    places = ("lib/*/faketime", "lib*/faketime", "lib*/libfaketime")
    return next((found for place in places for found in Path("/usr").glob(f"{place}/libfaketimeMT.so.1")), None)


class Clock:
    """``offset_s`` is how far this clock is ahead."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self.set(0.0)

    def set(self, offset_s: float) -> None:
        self.offset_s = offset_s
        fresh = self._file.with_suffix(".new")
        fresh.write_text(f"{offset_s:+.3f}\n")
        fresh.replace(self._file)

    def drift(self, rate: float, seconds: int) -> None:
        """Gain ``rate`` seconds in each of the next seconds, and return after them."""
        for _ in range(seconds):
            self.set(self.offset_s + rate)
            time.sleep(NOTICED_S)

    def environment(self) -> dict[str, str]:
        """The variables that give a process this clock."""
        return {
            "LD_PRELOAD": str(library()),
            "FAKETIME_TIMESTAMP_FILE": str(self._file),
            "FAKETIME_CACHE_DURATION": "0",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",
            "NO_FAKE_STAT": "1",
        }

    def ageing_environment(self) -> dict[str, str]:
        """As ``environment``, but the monotonic clock moves too: the time passes, and timers go off."""
        site = Path(__file__).parents[2] / "hosts/site"
        return self.environment() | {"FAKETIME_DONT_FAKE_MONOTONIC": "0", "PYTHONPATH": str(site)}
