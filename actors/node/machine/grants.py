"""Which partitions wait for a new leader epoch: one request at a time, for all that wait by then. Pure."""

from __future__ import annotations

from collections.abc import Callable

from ... import messages as m
from ...metadata.image import Key

# The most partitions of one request: what is granted must fit into one entry of the metadata log.
TOGETHER_MAX = 10_000


class Grants:
    """``wish`` is idempotent; a key is either waiting, or in the request that is out, or neither."""

    def __init__(self) -> None:
        self._wishes: dict[Key, None] = {}
        self._out: dict[Key, None] = {}
        self._committed: int | None = None

    def wish(self, key: Key) -> None:
        """Ask for this partition's epoch in the next request."""
        if key not in self._out:
            self._wishes[key] = None

    def forget(self, key: Key) -> None:
        """This partition needs no epoch any more."""
        self._wishes.pop(key, None)

    def request(self, node: int, broker_epoch: int, epoch_of: Callable[[Key], int | None]) -> m.GrantEpochs | None:
        """The next request, if one is due; ``epoch_of`` is the newest epoch known, None to leave the key out."""
        if self._out or not self._wishes:
            return None
        asked: list[m.GrantRequest] = []
        for key in list(self._wishes):
            if len(asked) == TOGETHER_MAX:
                break
            del self._wishes[key]
            epoch = epoch_of(key)
            if epoch is not None:
                self._out[key] = None
                asked.append(m.GrantRequest(topic_id=key[0], partition=key[1], seen_epoch=epoch))
        return m.GrantEpochs(node=node, broker_epoch=broker_epoch, partitions=asked) if asked else None

    def answered(self, committed: int) -> None:
        """The epochs, if any, are in the metadata log below ``committed``."""
        self._committed = committed

    def settled(self, applied: int) -> list[Key]:
        """End the request and return its keys, if the metadata log is applied up to the granted epochs."""
        if self._committed is None or applied < self._committed:
            return []
        return self.failed()

    def failed(self) -> list[Key]:
        """Give up the request, and return its keys. Only the metadata log tells whether epochs were granted."""
        keys, self._out, self._committed = list(self._out), {}, None
        return keys
