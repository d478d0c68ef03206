"""One hold for the sends that a quick loop puts on the stage in a row. A failed send gets its own."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from ..producer.batches import OutgoingBatch
from ..work import Hold, Send, Stride


class SharedSend(Send, Protocol):
    """The part of a ``SendFuture`` that a shared hold uses."""

    _batch: OutgoingBatch | None
    _mark: int  # in the hold's stride

    def succeeded(self) -> bool: ...

    def attach(self, notify: Callable[[OutgoingBatch | None], object]) -> None: ...


class SharedHold(Hold, kw_only=True, eq=False):
    """It is pending until all its sends are done."""

    stride: Stride
    sends: list[SharedSend] = []
    _awaited: int = 1  # batches and single sends, and the call of ``follow_batches``

    def offsets(self) -> Any:
        first = next((send for send in self.sends if not send.succeeded()), None)
        return {} if first is None else self.stride.offsets_at(first._mark)

    # On the background loop only

    def follow_batches(self) -> None:
        """Call this once it takes no more sends. Those that are in no batch yet are followed one by one."""
        placed, batches = self.sends, {send._batch for send in self.sends}
        if None in batches:
            placed = [send for send in self.sends if send._batch is not None]
            self._follow_each([send for send in self.sends if send._batch is None])
        for batch in filter(None, batches):
            self._awaited += 1
            if batch.done or batch.parts:
                self._on_batch_done(batch, placed)
            else:
                batch.add_done_callback(partial(self._on_batch_done, batch, placed), 0)
        self._count_down()

    def _on_batch_done(self, batch: OutgoingBatch, placed: list[SharedSend], _first_part: object = None) -> None:
        """Of a batch that was cut, only the first part need be done."""
        if batch.error is not None or batch.parts:
            self._follow_each([send for send in placed if send._batch is batch])
        self._count_down()

    def _follow_each(self, sends: list[SharedSend]) -> None:
        self._awaited += len(sends)
        for send in sends:
            send.attach(partial(self._on_send_done, send))

    def _on_send_done(self, send: SharedSend, batch: OutgoingBatch | None) -> None:
        if batch is None or batch.error is not None:
            Hold(self.work, self.sender, send, True, self.stride.offsets_at(send._mark))(batch)
        self._count_down()

    def _count_down(self) -> None:
        self._awaited -= 1
        if not self._awaited:
            self()
