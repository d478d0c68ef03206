"""What all clients in the process of one load share. Only a load imports this module: it reads the command line."""

from __future__ import annotations

from pathlib import Path

from tests.harness.loads.common import History, Told, options

OPTIONS = options()
HISTORY = History(Path(OPTIONS.history), OPTIONS.first)
TOLD = Told()


def key(partition: int) -> str:
    return f"{OPTIONS.topic}-{partition}"


class Group:
    """What the members of this process have committed together."""

    def __init__(self) -> None:
        self._positions: dict[int, int] = {}

    def committed(self, positions: dict[int, int]) -> None:
        for number, at in positions.items():
            self._positions[number] = max(at, self._positions.get(number, 0))

    def arrived(self) -> bool:
        return all(self._positions.get(number, 0) >= end for number, end in TOLD.ends.items())


GROUP = Group()
