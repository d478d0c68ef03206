"""Which partitions wait for a new leader epoch: one request at a time, for all that wait by then. Pure."""

from __future__ import annotations

from collections.abc import Callable

from ... import messages as m
from ...metadata.image import Key

# The most partitions of one request: what is granted must fit into one entry of the metadata log.
TOGETHER_MAX = 10_000


class Requests:
    """One request at a time, for all partitions that wait by then. Each wish has a number that says what is wished."""

    def __init__(self) -> None:
        self._wishes: dict[Key, int] = {}
        self._out: dict[Key, int] = {}
        self._asked = False
        self._committed: int | None = None

    def drop_queued_partition(self, key: Key) -> None:
        """Drop this partition's wish, unless it is out already."""
        self._wishes.pop(key, None)

    def on_response(self, committed: int) -> None:
        """The controller's decision is in the metadata log below ``committed``."""
        self._committed = committed

    def finish_if_applied(self, applied: int) -> list[Key]:
        """End the request and return its keys, if the metadata log is applied up to the controller's decision."""
        if self._committed is None or applied < self._committed:
            return []
        return list(self.finish_request())

    def finish_request(self) -> dict[Key, int]:
        """End the request, and return its wishes. Only the metadata log tells whether a failed one was committed."""
        out, self._out, self._committed, self._asked = self._out, {}, None, False
        return out

    def _dequeue_batch(self, epoch_of: Callable[[Key], int | None]) -> list[tuple[Key, int]]:
        """The next request's keys with their epochs. ``epoch_of`` is the newest known, None to leave the key out."""
        taken: list[tuple[Key, int]] = []
        for key in list(self._wishes):
            if len(taken) == TOGETHER_MAX:
                break
            how = self._wishes.pop(key)
            if (epoch := epoch_of(key)) is not None:
                self._out[key] = how
                taken.append((key, epoch))
        return taken


class Grants(Requests):
    """``queue_epoch_request`` is idempotent; a key is either waiting, or in the request that is out, or neither."""

    def queue_epoch_request(self, key: Key) -> None:
        """Ask for this partition's epoch in the next request."""
        if key not in self._out:
            self._wishes[key] = 0

    def next_request(self, node: int, broker_epoch: int, epoch_of: Callable[[Key], int | None]) -> m.GrantEpochs | None:
        """The next request, if one is due."""
        if self._asked or not self._wishes:
            return None
        asked = [
            m.GrantRequest(topic_id=key[0], partition=key[1], seen_epoch=at)
            for key, at in self._dequeue_batch(epoch_of)
        ]
        self._asked = bool(asked)
        return m.GrantEpochs(node=node, broker_epoch=broker_epoch, partitions=asked) if asked else None
