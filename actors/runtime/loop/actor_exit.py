"""How an actor in a worker ends itself. mypyc cannot compile a subclass of ``SystemExit``."""

from __future__ import annotations


class ActorExit(SystemExit):
    """Raised by an actor to end itself at once. This is a ``SystemExit``, because tasks catch other exceptions."""

    def __init__(self, status: int) -> None:
        super().__init__(status)
        self.status = status
