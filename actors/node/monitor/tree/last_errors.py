"""Why the actors of this host have last failed. Node keeps that, because it outlives them. Pure."""

from __future__ import annotations

from collections import OrderedDict, deque

from logeion.admin_api.steering import Line

from .... import messages as m
from ....messages.exit_codes import EXIT_IDLE, EXIT_LOST, EXIT_MOVED

ACTORS_MAX, LINES_MAX = 10_000, 200
# An error explains an exit that follows within this time.
EXPLAINS_MS = 2_000


class LastErrors:
    """The last error of each actor, with its time, and the newest error lines of all actors."""

    def __init__(self) -> None:
        self.of: OrderedDict[str, tuple[str, int]] = OrderedDict()
        self._explained: set[str] = set()
        self._lines: deque[m.ErrorLogged] = deque(maxlen=LINES_MAX)

    def record_error(self, actor: str, text: str, now_ms: int) -> None:
        """The actor has failed, or is about to be ended, for this reason."""
        self.of[actor] = (text, now_ms)
        self.of.move_to_end(actor)
        self._explained.add(actor)
        if len(self.of) > ACTORS_MAX:
            self._explained.discard(self.of.popitem(last=False)[0])

    def on_error_logged(self, error: m.ErrorLogged) -> None:
        """An actor has logged an error."""
        self._lines.append(error)
        self.record_error(error.actor, error.summary, error.line.at_us // 1000)

    def on_actor_exited(self, actor: str, status: int, now_ms: int) -> None:
        """The actor has ended, though Node had not asked for that. A Coordinator ends with its partition's leader."""
        explained = actor in self._explained and now_ms - self.of[actor][1] <= EXPLAINS_MS
        if not explained and status not in (EXIT_IDLE, EXIT_MOVED, EXIT_LOST):
            self.record_error(
                actor, f"killed by signal {-status}" if status < 0 else f"ended with status {status}", now_ms
            )
        self._explained.discard(actor)

    def error_lines(self, actor: str, after_us: int) -> list[Line]:
        """The actor's newer error lines."""
        return [line.line for line in self._lines if line.actor == actor and line.line.at_us > after_us]
