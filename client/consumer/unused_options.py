"""Tells a program which of its consumer's options have no effect.

A consumer learns only at its reads whether it serves a loop or ``run``, and one program may use both. An option that
is merely unused loses no record. So it is logged, and not refused.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from .member import log

RETRY_OPTIONS = ("max_attempts", "retry_delays_ms", "dead_letter_topic")
_CALLBACKS = ("on_assigned", "on_revoked", "on_lost")
_GROUP_OPTIONS = (
    *_CALLBACKS,
    *("group_instance_id", "group_protocol", "group_remote_assignor", "partition_assignment_strategy"),
    *("session_timeout_ms", "heartbeat_interval_ms", "enable_auto_commit", "auto_commit_interval_ms"),
)


class UnusedOptions:
    """Of one consumer. ``settings`` are checked. Each option is logged once at most."""

    def __init__(self, settings: Mapping[str, Any], callbacks: Sequence[object]) -> None:
        self._given = {**settings, **dict(zip(_CALLBACKS, callbacks, strict=True))}
        self._has_read = False

    def on_read(self, *, is_run: bool) -> None:
        """The first read shows how the program uses the consumer."""
        if self._has_read:
            return
        self._has_read = True
        if self._given.get("group_id") is None:
            self._log_given(_GROUP_OPTIONS, "without a group, a consumer reads all partitions and commits nothing")
        elif self._given.get("group_protocol") != "consumer":
            self._log_given(["group_remote_assignor"], "the classic protocol takes partition_assignment_strategy")
        if is_run:
            self._log_given(["max_poll_records"], "run() has no batches, and concurrency= limits its handlers")
        else:
            self._log_given(RETRY_OPTIONS, "only run() retries a record, or makes a letter of it. An error ends a loop")

    def _log_given(self, names: Iterable[str], reason: str) -> None:
        if unused := [name for name in names if self._given.get(name) not in (None, False)]:
            log.warning("this consumer does not use %s: %s", ", ".join(unused), reason)
