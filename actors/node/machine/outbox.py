"""The effects of one step of a node's machine, and the numbers that starts and lists carry. Pure."""

from __future__ import annotations

from ...messages import ListActors
from .events import AnyEffect


class Outbox:
    """``first_incarnation`` comes from the clock, so it most likely exceeds all earlier incarnations on this host.

    If the clock was set back, the Supervisor's list corrects the number.
    """

    def __init__(self, first_incarnation: int) -> None:
        self._effects: list[AnyEffect] = []
        self._next_incarnation = first_incarnation
        # The number of the last list that was asked of the Supervisor. An earlier Node's lists have lower numbers.
        self.listing: int = first_incarnation

    def emit(self, effect: AnyEffect) -> None:
        """Have the shell carry out this effect."""
        self._effects.append(effect)

    def pop_effects(self) -> list[AnyEffect]:
        """The effects since the last call."""
        effects, self._effects = self._effects, []
        return effects

    def request_actor_list(self) -> None:
        """Ask the Supervisor for its list."""
        # One list is enough for all actors that are overdue at the same moment.
        if not self._effects or self._effects[-1] != ListActors(number=self.listing):
            self.listing += 1
            self.emit(ListActors(number=self.listing))

    def new_incarnation(self) -> int:
        """An incarnation that no actor of this host has ever had."""
        self._next_incarnation += 1
        return self._next_incarnation - 1

    def mark_incarnation_used(self, incarnation: int) -> None:
        """Never use this incarnation: an earlier Node, by another clock, has used it."""
        self._next_incarnation = max(self._next_incarnation, incarnation + 1)
