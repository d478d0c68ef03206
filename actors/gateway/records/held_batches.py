"""Produced batches of one partition that wait for a leader, and which may be sent twice. Pure: no I/O, no clock.

A gateway rides out a failover (docs/internals/replication.md, G1 to G3): while no leader of the partition can be
reached, its batches are held, each for at most ``hold_ms``, and sent in the order in which they came once a leader
serves again. A batch that may have reached a log is sent again only if it carries a producer id, because only then does
the log recognise a second copy. The others fail, and the client decides whether to send them again. A batch with acks=0
is never sent twice.
"""

from __future__ import annotations

from collections.abc import Iterator


class Held[Work]:
    """One batch on its way to the partition; ``idempotent``: the log would recognise a second copy."""

    __slots__ = ("acks", "hold_ms", "idempotent", "number", "until_ms", "work")

    def __init__(self, work: Work, idempotent: bool, acks: int, hold_ms: int) -> None:
        self.work: Work = work
        self.idempotent: bool = idempotent
        self.acks: int = acks
        self.hold_ms: int = hold_ms
        self.number: int = 0
        # When holding it ends; 0 until it is held for the first time.
        self.until_ms: int = 0


class HeldBatches[Work]:
    """The unanswered batches of one partition, in the order in which they came."""

    def __init__(self) -> None:
        self.up: bool = False
        self._number = 0
        # By number, so in order: batches handed to the lane and not answered, and held ones.
        self._sent: dict[int, Held[Work]] = {}
        self._held: dict[int, Held[Work]] = {}

    @property
    def has_held_batches(self) -> bool:
        """Whether anything is held, so that ``pop_expired`` must be called in time."""
        return bool(self._held)

    @property
    def is_empty(self) -> bool:
        """Whether no batch waits for an answer."""
        return not self._sent and not self._held

    @property
    def has_in_flight(self) -> bool:
        """Whether a batch was sent to the leader and is not answered."""
        return bool(self._sent)

    @property
    def next_deadline(self) -> int:
        """The earliest time, in milliseconds, at which a held batch expires; 0 if nothing is held."""
        return min([held.until_ms for held in self._held.values()], default=0)

    def try_mark_in_flight(self, held: Held[Work]) -> bool:
        """Take a new batch only if it is to be sent now; whether it is."""
        if not self.up or self._held:
            return False
        self._number = held.number = self._number + 1
        self._sent[held.number] = held
        return True

    def hold_new_batch(self, held: Held[Work], now_ms: int) -> None:
        """Hold a new batch that ``try_mark_in_flight`` did not take."""
        self._number = held.number = self._number + 1
        self._hold_batch(held, now_ms)

    def on_response(self, held: Held[Work]) -> bool:
        """The leader has answered this batch; False if the batch was not waiting for that any more."""
        return self._sent.pop(held.number, None) is not None

    def on_not_leader(self, held: Held[Work], now_ms: int) -> bool:
        """The leader refused this batch because it no longer leads: False if the batch must fail, True if it is held.

        A leader that resigns also refuses batches that it has written but not yet answered, and it may lead again. So
        only a batch whose second copy the log would recognise is held for the next leader.

        New batches are held from now on, until ``resume_sending``: the leader will refuse those behind this one as
        well.
        """
        self.up = False
        if self._sent.pop(held.number, None) is None:
            return True
        if held.acks == 0 or not held.idempotent:
            return False
        self._hold_batch(held, now_ms)
        return True

    def pause_sending(self) -> None:
        """The leader is about to end: new batches are held until ``resume_sending``."""
        self.up = False

    def on_leader_lost(self, now_ms: int) -> list[Held[Work]]:
        """The leader is gone. Returns the batches that must fail: sent, and no log would recognise a second copy."""
        self.up = False
        failed: list[Held[Work]] = []
        for held in self._sent.values():
            if held.idempotent and held.acks != 0:
                self._hold_batch(held, now_ms)
            else:
                failed.append(held)
        self._sent.clear()
        return failed

    def on_leader_moved(self, now_ms: int) -> list[Held[Work]]:
        """Another host leads: like ``on_leader_lost``, but held batches without a producer id fail too.

        Returns all batches that fail.
        """
        failed = self.on_leader_lost(now_ms)
        failed += [held for held in self._held.values() if not held.idempotent]
        for held in failed:
            self._held.pop(held.number, None)
        return sorted(failed, key=lambda held: held.number)

    def resume_sending(self) -> list[Held[Work]]:
        """A leader serves. Returns all held batches, to be sent in this order."""
        self.up = True
        again = self.waiting_batches()
        self._held.clear()
        for held in again:
            self._sent[held.number] = held
        return again

    def pop_expired(self, now_ms: int) -> list[Held[Work]]:
        """Remove and return the batches that were held too long, in order."""
        late = [self._held[number] for number in sorted(self._held) if self._held[number].until_ms <= now_ms]
        for held in late:
            del self._held[held.number]
        return late

    def waiting_batches(self) -> list[Held[Work]]:
        """The batches that wait for a leader, in order."""
        return [self._held[number] for number in sorted(self._held)]

    def in_flight_batches(self) -> Iterator[Work]:
        """The batches that were sent to the leader and are not answered, the newest first."""
        for held in reversed(self._sent.values()):
            yield held.work

    def remove_batch(self, held: Held[Work]) -> None:
        """Forget this batch; the caller fails it."""
        self._sent.pop(held.number, None)
        self._held.pop(held.number, None)

    def pop_all(self) -> list[Held[Work]]:
        """No leader will serve here. Returns all unanswered batches, in order."""
        self.up = False
        everything = sorted([*self._sent.values(), *self._held.values()], key=lambda held: held.number)
        self._sent.clear()
        self._held.clear()
        return everything

    def _hold_batch(self, held: Held[Work], now_ms: int) -> None:
        if not held.until_ms:
            held.until_ms = now_ms + held.hold_ms
        self._held[held.number] = held
