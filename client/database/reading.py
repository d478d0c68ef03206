"""Reads records together with their stored form. A handler may change its record, so each attempt needs a new one."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from ..aio.subscriber import Subscriber
from ..blocking.background import get_background_loop
from ..consumer.handout import Gathered, Handout
from ..positions import TopicPartition
from ..topics import Record


class StoredRecord:
    """A record as it was fetched. No handler gets this object, or its headers."""

    def __init__(self, handout: Handout[Any, Any], tp: TopicPartition, fetched: Any, decoded: Record[Any, Any]) -> None:
        self.tp: TopicPartition = tp
        self.offset: int = decoded.offset
        self.fetched: Any = _copy_record(fetched)
        self._handout = handout
        self._unused: Record[Any, Any] | None = decoded

    def decode_fresh_copy(self) -> Record[Any, Any]:
        """A record that no earlier call has returned."""
        record, self._unused = self._unused, None
        return self._handout.decode_again(self.tp, _copy_record(self.fetched)) if record is None else record


def read_records(
    subscriber: Subscriber[Any, Any], most: int, timeout_s: float, on_fill: Callable[[], object]
) -> list[StoredRecord]:
    """Up to ``most`` records of a blocking consumer. Begins no span. Raises what ``Consumer.poll`` raises.

    Calls ``on_fill`` unless it only takes records that an earlier call has fetched.
    """
    subscriber.closing.raise_if_closing()
    handout, gathered = subscriber.handout, Gathered()
    handout.mark_records_finished()
    if not handout.fill_batch(gathered, most):
        on_fill()
        with subscriber.closing:
            get_background_loop().run_and_wait(subscriber.fill(timeout_s))
        handout.fill_batch(gathered, most)
    handout.deliver_batch(gathered)
    return [
        StoredRecord(handout, position.tp, raw, record)
        for position, fetched, records in gathered.runs
        for raw, record in zip(fetched, records, strict=True)
    ]


def _copy_record(fetched: Any) -> Any:
    return replace(fetched, headers=list(fetched.headers))
