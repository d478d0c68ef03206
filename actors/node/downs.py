"""Reports to the controller of replicas that are down: one request at a time, with all waiting reports. Pure."""

from __future__ import annotations

from collections.abc import Callable

from .. import messages as m
from ..metadata import Key
from .grants import TOGETHER_MAX


class Downs:
    """The reports. ``wish`` is idempotent; ``waits`` says whether a start must wait for the controller's decision."""

    def __init__(self) -> None:
        self._wishes: dict[Key, bool] = {}
        self._out: dict[Key, bool] = {}
        self._committed: int | None = None
        # The earliest time of the next request after a failure.
        self.retry_at: float | None = None

    def wish(self, key: Key, *, lost: bool) -> None:
        """Report this replica in the next request."""
        told = self._out.get(key)
        if told is None or (lost and not told):
            self._wishes[key] = self._wishes.get(key, False) or lost

    def forget(self, key: Key) -> None:
        """Drop the waiting report of this replica."""
        self._wishes.pop(key, None)

    def waits(self, key: Key) -> bool:
        """Whether the controller has not yet said what becomes of this replica."""
        return key in self._wishes or key in self._out

    def request(self, node: int, broker_epoch: int, epoch_of: Callable[[Key], int | None]) -> m.ReplicasDown | None:
        """The next request, if one is due; ``epoch_of`` is the leader epoch known, None to leave the key out."""
        if self._out or not self._wishes or self.retry_at is not None:
            return None
        told: list[m.DownReplica] = []
        for key in list(self._wishes):
            if len(told) == TOGETHER_MAX:
                break
            lost = self._wishes.pop(key)
            epoch = epoch_of(key)
            if epoch is not None:
                self._out[key] = lost
                told.append(m.DownReplica(topic_id=key[0], partition=key[1], leader_epoch=epoch, lost=lost))
        return m.ReplicasDown(node=node, broker_epoch=broker_epoch, replicas=told) if told else None

    def answered(self, committed: int) -> None:
        """The controller's decision is in the metadata log below ``committed``."""
        self._committed = committed

    def settled(self, applied: int) -> list[Key]:
        """End the request and return its keys, if the metadata log is applied up to the controller's decision."""
        if self._committed is None or applied < self._committed:
            return []
        keys, self._out, self._committed = list(self._out), {}, None
        return keys

    def failed(self, retry_at: float) -> list[Key]:
        """The request has failed. Lost logs are reported again; the keys of the other replicas are returned."""
        out, self._out, self._committed = self._out, {}, None
        for key, lost in out.items():
            if lost:
                self._wishes[key] = True
                self.retry_at = retry_at
        return [key for key, lost in out.items() if not lost]

    def elapsed(self, now: float) -> None:
        """Allow the next request once the pause after a failure is over."""
        if self.retry_at is not None and self.retry_at <= now:
            self.retry_at = None
