"""Judges from the growing histories of loads whether their clients make progress."""

from __future__ import annotations

import math
import time
from collections.abc import Mapping, Sequence, Set
from pathlib import Path

import msgspec

SUCCESSES = (b'{"f":"send","type":"ok"', b'{"f":"commit","type":"ok"')


class LoadProgress:
    """What one load does from now on.

    In every partition its producer must get a new record acknowledged, and its group must commit that record.
    """

    def __init__(self, history: Path, keys: Sequence[str]) -> None:
        self._history, self._keys = history, keys
        self._position, self._since = history.stat().st_size, time.monotonic()
        self._first_new: dict[str, int] = {}
        self._committed: dict[str, int] = {}

    def stalled(self) -> list[str]:
        """Which of "producer" and "group" have not got that far."""
        self._read_on()
        done = {
            "producer": all(key in self._first_new for key in self._keys),
            "group": all(self._committed.get(key, 0) > self._first_new.get(key, math.inf) for key in self._keys),
        }
        return [role for role, is_done in done.items() if not is_done]

    def _read_on(self) -> None:
        with self._history.open("rb") as file:
            file.seek(self._position)
            lines = file.read().split(b"\n")[:-1]
        self._position += sum(len(line) + 1 for line in lines)
        for entry in (msgspec.json.decode(line) for line in lines if line.startswith(SUCCESSES)):
            if entry["f"] == "commit":
                self._committed.update(entry["value"])
                continue
            ((_, key, (offset, _)),) = entry["value"]
            if entry["t_inv"] > self._since and offset is not None and offset >= 0:
                self._first_new.setdefault(key, offset)


def stalled_clients(
    histories: Mapping[str, Path], keys: Sequence[str], seconds: float, excused: Set[str] = frozenset()
) -> set[str]:
    """Wait until all clients but the excused ones have made progress. Returns those that have not in this time."""
    loads = {name: LoadProgress(history, keys) for name, history in histories.items()}
    deadline = time.monotonic() + seconds
    while True:
        is_late = time.monotonic() >= deadline
        stalled = {f"{name}'s {role}" for name, load in loads.items() for role in load.stalled()} - excused
        if not stalled or is_late:
            return stalled
        time.sleep(0.1)
