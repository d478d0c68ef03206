"""What goes wrong in this process, for ``logeion run``: the handlers' last errors, and the work that waits.

An error's text may hold a record's data. So it is in no metric, and goes only to the runner. Any thread may call.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
from collections.abc import Iterator

from logeion.wire.reasons import Reason

from . import clock, instance, telemetry
from .address_secrets import remove_address_secrets
from .errors import RetryLaterError

# With these, a line of the progress pipe stays within its 512 bytes.
NAME_MAX, GROUP_MAX, TEXT_MAX = 60, 200, 200
GROUPS_MAX = 100
CUT = " [...]"
# A postponed record counts as done if it is not postponed again within this time after its delay.
POSTPONED_S = 10.0
_NO_ASCII = re.compile(r"[^ -~]")

# Whether a handler of this process has succeeded since the last report.
has_succeeded: bool = False
# The records that were given up at their first failure.
given_up: int = 0
# By group: the fields of its last error. The newest comes last.
_errors: dict[str, dict[str, object]] = {}
_waits: set[Wait] = set()
# By group: one postponed record, since when it is, and its last delay and due time. One shows as much as all would.
_postponed: dict[str, tuple[object, float, float, float]] = {}


def note_error(group: str, error: BaseException | str, text: str | None = None, *, is_final: bool = False) -> None:
    """Keeps a handler's error, or its class and ``text``. ``is_final``: the record gets no retry."""
    global given_up
    if instance.name() is None:
        return
    given_up += is_final
    if _errors.pop(group, None) or len(_errors) < GROUPS_MAX:
        _errors[group] = _describe_error(group, error, text)


def note_postponed(group: str, record: object, error: RetryLaterError) -> None:
    """Notes a RetryLaterError. ``record`` is equal for each call of one record."""
    note_error(group, error)
    if group in _errors:
        now = clock.now()
        watched, since, _, due = _postponed.get(group, (record, now, 0.0, now))
        if (is_done := due + POSTPONED_S < now) or watched == record:
            _postponed[group] = record, now if is_done else since, error.after, now + error.after


def measure_overdue_s() -> int | None:
    """The seconds for which a record has been postponed beyond its delay; None if no record is postponed."""
    now = clock.now()
    waits = (now - since - delay_s for _, since, delay_s, due in _postponed.copy().values() if now <= due + POSTPONED_S)
    return max((max(0, int(wait_s)) for wait_s in waits), default=None)


def note_run_to_end() -> None:
    """Says that this program reads a group's topics only to their end, so nobody misses it once it has finished."""
    if instance.name() is not None:
        instance.write_progress_line(os.environ.get(instance.PROGRESS), "ends\n")


def note_job_end(group: str, is_done: bool, reason: Reason | None) -> None:
    """Notes that a queue's job is done, or has failed for this reason."""
    global has_succeeded
    if is_done:
        has_succeeded = True
    elif reason is not None:
        note_error(group, reason.exception, reason.text)


def _describe_error(group: str, error: BaseException | str, text: str | None = None) -> dict[str, object]:
    if text is None:
        text = ""
        with contextlib.suppress(Exception):  # a ``__str__`` may raise
            text = "" if isinstance(error, str) else str(error)
    if not group and len(groups := {labels[0] for labels in telemetry.CONSUMED.read_samples()}) == 1:
        group = groups.pop()
    return {
        "group": group if len(json.dumps(group)) <= GROUP_MAX else "",
        "name": _to_ascii(telemetry.error_type_label(error), NAME_MAX),
        "text": _to_ascii(remove_address_secrets(text), TEXT_MAX),
    }


def _to_ascii(text: str, most: int) -> str:
    """One line that takes at most so many bytes in JSON, which doubles quotes and backslashes."""
    line = _NO_ASCII.sub("?", " ".join(text[: 2 * most].replace("…", "...").split())[:most])
    room = max(most // 2, most - line.count('"') - line.count("\\"))
    return line if len(line) < room else line[: room - len(CUT)] + CUT


def format_state_lines() -> str:
    """The lines for the progress pipe. The last error is that of the longest outage, or else the newest."""
    global has_succeeded
    has_worked, has_succeeded = has_succeeded, False
    outages, errors = telemetry.OUTAGE_TIME.read_samples(), _errors.copy()
    group = max(reversed(errors), key=lambda group: outages.get((group,), 0), default=None)
    return ("" if group is None else f"error {json.dumps(errors[group])}\n") + "works\n" * has_worked


def report_crash(error: BaseException, group: str = "") -> None:
    """Tells the runner of the exception that ends this process."""
    if isinstance(error, Exception) and instance.name() is not None:
        line = f"crash {json.dumps(_describe_error(group, error))}\n"
        instance.write_progress_line(os.environ.get(instance.PROGRESS), line)


class Wait:
    """Work that has waited ``since`` this monotonic time; None while nothing waits. It shows as the ``figure``."""

    def __init__(self, figure: str) -> None:
        self.figure: str = figure
        self.since: float | None = None


@contextlib.contextmanager
def watch_wait(figure: str) -> Iterator[Wait]:
    """A ``Wait`` that counts until the block ends."""
    _waits.add(wait := Wait(figure))
    try:
        yield wait
    finally:
        _waits.discard(wait)


def measure_longest_wait_s(figure: str) -> int:
    """The seconds of the longest wait of this kind."""
    now, begins = clock.now(), [wait.since for wait in _waits.copy() if wait.figure == figure]
    return int(max((now - since for since in begins if since is not None), default=0))


def _forget_after_fork() -> None:
    global has_succeeded, given_up
    has_succeeded, given_up = False, 0
    _errors.clear()
    _waits.clear()
    _postponed.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_after_fork)
