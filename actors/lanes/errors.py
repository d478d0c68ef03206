"""Why a request over a lane has no answer."""

from __future__ import annotations

from collections.abc import Sequence

from logeion.wire.error_base import ERRORS, Portable


class LaneError(Portable):
    """Why a request over a lane has no answer."""


class LaneClosed(LaneError):
    """The lane closed before the answer came; whether the request was carried out is unknown."""


class NotReached(LaneClosed):
    """No lane could be opened; the request was not sent."""


class LaneTimeout(LaneError):
    """No answer in time; whether the request was carried out is unknown."""


class LaneBusy(LaneError):
    """More requests wait to be sent than a lane may hold back; this one was not sent."""


class RefusedError(LaneError):
    """The peer has refused the request.

    ``code`` is Kafka's error code, ``reason`` a sentence, and ``leader_epoch`` the peer's epoch, if any. ``records``
    names the offending records by their numbers in the batch.
    """

    def __init__(self, code: int, reason: str, leader_epoch: int = -1, records: Sequence[tuple[int, str]] = ()) -> None:
        super().__init__(f"{reason} ({ERRORS[code].name if code in ERRORS else code})")
        self.code = code
        self.reason = reason
        self.leader_epoch = leader_epoch
        self.records: tuple[tuple[int, str], ...] = tuple(records)
