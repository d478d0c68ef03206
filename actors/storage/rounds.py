"""One timer for all logs of a worker: it closes the files of idle logs, and finds resting logs that have work due."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from ..component import Component
from ..lanes.lane import run_as_actor

# The pause between two rounds. A log rests once it was not used from one round to the next.
ROUND_S = 30.0
# How many logs are visited in one turn of the loop, and the pause before the next turn.
VISITS, PAUSE_S = 20, 0.01


class Rounds(Component):
    """Calls each actor's ``visit`` once a round, as that actor. Without actors there is no timer."""

    def __init__(self, loop: asyncio.AbstractEventLoop, round_s: float = ROUND_S) -> None:
        super().__init__(loop)
        self._round_s = round_s
        self._visits: dict[Callable[[], None], asyncio.AbstractEventLoop] = {}
        self._timer: asyncio.TimerHandle | None = None

    def register(self, visit: Callable[[], None], loop: asyncio.AbstractEventLoop) -> None:
        """Visit the actor of this loop from the next round on."""
        self._visits[visit] = loop
        if self._timer is None:
            self._timer = self.start_timer(self._round_s, self._start_round)

    def unregister(self, visit: Callable[[], None]) -> None:
        """Visit this actor no more."""
        self._visits.pop(visit, None)

    def _start_round(self) -> None:
        self._visit_next_actors(list(self._visits), 0)

    def _visit_next_actors(self, visits: list[Callable[[], None]], first: int) -> None:
        for visit in visits[first : first + VISITS]:
            if visit in self._visits:
                run_as_actor(self._visits[visit], visit)
        if first + VISITS < len(visits):
            self._timer = self.start_timer(PAUSE_S, self._visit_next_actors, visits, first + VISITS)
        else:
            self._timer = self.start_timer(self._round_s, self._start_round) if self._visits else None
