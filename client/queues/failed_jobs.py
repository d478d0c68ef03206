"""Remembers which jobs were left failed or postponed, so that a queue with ``until="end"`` raises at its end."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from ..errors import RejectError, RetryLaterError

# An error holds its handler's frames. A job that fails beyond this number counts as failed, whatever its retry does.
KEPT_MAX = 1000
Place = tuple[str, int, int]
_NOT_WATCHED = contextlib.nullcontext()


class FailedJobs:
    """One object serves all threads and calls of a queue's ``run``. Without ``is_kept`` it remembers nothing."""

    def __init__(self, *, is_kept: bool) -> None:
        self._is_kept = is_kept
        self._attempts: dict[Place, object] = {}  # the newest attempt of each running job
        self._errors: dict[Place | None, Exception] = {}
        self._postponed: dict[Place, RetryLaterError] = {}

    def watch_attempt(self, place: Place) -> contextlib.AbstractContextManager[None]:
        """A block around an attempt. It replaces what the job's earlier attempts have shown."""
        return self._watch_attempt(place) if self._is_kept else _NOT_WATCHED

    @contextlib.contextmanager
    def _watch_attempt(self, place: Place) -> Iterator[None]:
        attempt = self._attempts[place] = object()
        self._errors.pop(place, None)
        self._postponed.pop(place, None)
        try:
            yield
        except Exception as error:
            if self._attempts.get(place) is attempt:  # another thread may have the retry already
                self.add(place, error)
            raise
        finally:
            if self._attempts.get(place) is attempt:
                self._attempts.pop(place, None)

    def add(self, place: Place, error: Exception) -> None:
        """Notes a failure. A rejected job is finished."""
        if not self._is_kept or isinstance(error, RejectError):
            return
        if isinstance(error, RetryLaterError):
            has_room = len(self._postponed) < KEPT_MAX
            self._postponed[place] = error if has_room else RetryLaterError(error.message, after=error.after)
        else:
            self._errors.setdefault(place if len(self._errors) < KEPT_MAX else None, error)

    def raise_first_error(self) -> None:
        """Call this at the end of ``run``. Each error is raised once at most. A failure goes before a postponed job."""
        errors, self._errors = self._errors, {}
        postponed, self._postponed = self._postponed.copy(), {}
        for place, error in list(errors.items()):
            with contextlib.suppress(AttributeError):  # a frozen class
                if place is not None:
                    error.add_note("in the job {}[{}] offset {}".format(*place))
            raise error
        if postponed:
            first = min(postponed)
            count = "1 job stays" if len(postponed) == 1 else f"{len(postponed)} jobs stay"
            postponed[first].add_note("{} unfinished; the first is {}[{}] offset {}".format(count, *first))
            raise postponed[first]
