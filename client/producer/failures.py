"""Failed records whose error the program has not looked at: they are logged, and ``flush`` raises them."""

from __future__ import annotations

import logging
import sys
from collections.abc import Container, Iterable, Sequence

from logeion.wording import format_count

from .. import clock
from ..errors import ClosedError
from ..work import Failure

log: logging.Logger = logging.getLogger("logeion.client")

# How long the program may take to look at a failure before it is logged.
GRACE_S = 1.0
# The least time between two log lines of an open producer.
INTERVAL_S = 10.0
# The most causes that one line names.
CAUSES = 5
# With more failures than this, those of one topic and kind are merged. Looking at them then no longer counts.
KEPT = 10_000
# How many records of a failed batch keep their names, and how much of a key is in a name.
NAMED, KEY_BYTES = 8, 60


class Failures:
    """The failures of one producer. ``add`` runs on the producer's loop; any thread may call the other methods."""

    def __init__(self, known: Container[BaseException] = ()) -> None:
        """``known`` has the errors that the program has got in another way: from a call of a transaction."""
        self.raises: bool = False  # the setting ``raise_on_failure``
        self.muted: bool = False  # the producer's user reports all failures itself
        self.counted: bool = False  # a warning has counted the records that fail because the producer ends
        # ``identify_handling`` at the program's last send, if that was in an ``except``.
        self.sent_during: object = None
        self._known = known
        self._kept: list[Failure] = []
        self._timer: clock.Timer | None = None
        self._quiet_until = 0.0

    def add(self, topic: str, error: BaseException, records: int, names: Sequence[str] = ()) -> Failure:
        """Notes that these records have failed. Their futures mark them as seen in the result."""
        failure = Failure(topic, error, records, clock.now(), names)
        if not self.muted:
            if len(self._kept) >= KEPT:
                self._compact_failures()
            self._kept.append(failure)
            if self._timer is None and not self.counted:
                self._schedule_logging(failure)
        return failure

    def raise_unseen_error(self) -> None:
        """With ``raises``, raises the first error that the program has not seen. Notes name its record, and count all.

        It hides no exception that was raised, or raised on, after the last send: the caller is then cleaning up.
        """
        if not self.raises or not (sys.exception() is None or identify_handling() == self.sent_during):
            return
        if taken := list(filter(None, map(Failure.take_for_caller, self._unseen_failures()))):
            error = taken[0].error
            error.add_note(_format_summary(taken))
            for name in taken[0].names[:1]:
                error.add_note(f"the first is {name}")
            raise error

    def report_remaining(self) -> None:
        """Raises or logs what is left at the producer's end."""
        self.raise_unseen_error()
        self.log_now()

    def log_now(self) -> None:
        """Logs what is not logged yet, without waiting for the program or the interval."""
        self._log_new_failures(self._unseen_failures())

    def stop_timer(self) -> None:
        """Ends the logging by time. It runs on the producer's loop."""
        if self._timer is not None:
            self._timer.cancel()

    def clear(self) -> None:
        """Drops all failures in a forked child: the parent process reports them."""
        self._kept = []

    def _unseen_failures(self) -> list[Failure]:
        return [failure for failure in self._kept if failure.unseen_count and failure.error not in self._known]

    def _schedule_logging(self, failure: Failure) -> None:
        self._timer = clock.Timer(max(failure.at + GRACE_S, self._quiet_until), self._log_due_failures)

    def _log_due_failures(self) -> None:
        self._timer = None
        unseen, now = self._unseen_failures(), clock.now()
        self._kept = [failure for failure in unseen if self.raises or not failure.logged]
        waiting = [failure for failure in unseen if not failure.logged]
        due = [failure for failure in waiting if failure.at + GRACE_S <= now + clock.EARLY_S]
        if due:
            self._quiet_until = now + INTERVAL_S
        if len(waiting) > len(due):
            self._schedule_logging(waiting[len(due)])
        self._log_new_failures(due)

    def _log_new_failures(self, failures: Iterable[Failure]) -> None:
        new = [
            failure
            for failure in failures
            if not failure.logged and not (self.counted and isinstance(failure.error, ClosedError))
        ]
        for failure in new:
            failure.logged = True
        if new:
            log.error("%s", _format_summary(new))

    def _compact_failures(self) -> None:
        kept = self._unseen_failures()
        if len(kept) > KEPT // 2:
            # A handler or a loop reports its own failures.
            loose = [f for f in kept if not any(hold.work.owner.answers for hold in f.holds)]
            kept = _merge_failures(f for f in loose if f.logged and self.raises) + _merge_failures(
                f for f in loose if not f.logged
            )
        self._kept = kept


def identify_handling() -> object:
    """Which exception the caller handles, and where. A reference to it would keep all objects of its frames alive."""
    _, error, traceback = sys.exc_info()
    return id(error), traceback and (id(traceback), traceback.tb_frame.f_code, traceback.tb_lasti)


def name_record(topic: str, partition: int | None, key: bytes | None, value: bytes | None, timestamp_ms: int) -> str:
    """What tells a failed record from others."""
    place = f"topic {topic!r}" if partition is None else f"{topic}[{partition}]"
    its_key = "no key" if key is None else f"the key {key[:KEY_BYTES]!r}{'…' * (len(key) > KEY_BYTES)}"
    return f"the record for {place} with {its_key}, a value of {len(value or b'')} bytes, and timestamp {timestamp_ms}"


def _merge_failures(failures: Iterable[Failure]) -> list[Failure]:
    """One failure for each topic and class of error, with the first such error."""
    found: dict[tuple[str, type], Failure] = {}
    for failure in failures:
        kind = failure.topic, type(failure.error)
        if kind not in found:
            found[kind] = Failure(failure.topic, failure.error, 0, failure.at, failure.names)
            found[kind].logged = failure.logged
        found[kind].merged += failure.unseen_count
    return list(found.values())


def _format_summary(failures: Iterable[Failure]) -> str:
    merged = _merge_failures(failures)
    parts = [
        f"sending {format_count(failure.unseen_count, 'record')} to topic {failure.topic!r} failed: "
        f"{type(failure.error).__name__}: {failure.error}"
        for failure in merged[:CAUSES]
    ]
    if rest := sum(failure.unseen_count for failure in merged[CAUSES:]):
        parts.append(f"{format_count(rest, 'record')} of other topics or with other errors failed too")
    return "; ".join(parts)
