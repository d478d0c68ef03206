"""One hold for the sends that a quick loop puts on the stage in a row. A failed send gets its own."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from ..producer.batches import OutgoingBatch
from ..work import Hold, Stride

if TYPE_CHECKING:
    from .producer import SendFuture


class SharedHold(Hold, kw_only=True, eq=False):
    """It is pending until all its sends are done."""

    stride: Stride
    sends: list[SendFuture] = []  # each has its ``_mark`` in the stride
    _awaited: int = 1  # batches and single sends, and the call of ``follow_batches``

    def offsets(self) -> Any:
        first = next((send for send in self.sends if not send.succeeded()), None)
        return {} if first is None else self.stride.offsets_at(first._mark)

    # On the background loop only

    @property
    def is_staged(self) -> bool:
        """Whether one of its sends is still on the stage."""
        return any(send._batch is None and send._failure is None for send in self.sends[-1:])

    def follow_batches(self) -> None:
        """Call this once it takes no more sends, and none is staged."""
        for batch in {send._batch for send in self.sends}:
            self._awaited += 1
            if batch is None or batch.done or batch.parts:
                self._on_batch_done(batch)
            else:
                batch.add_done_callback(partial(self._on_batch_done, batch), 0)
        self._count_down()

    def _on_batch_done(self, batch: OutgoingBatch | None, _first_part: object = None) -> None:
        """None stands for the refused sends. Of a batch that was cut, only the first part need be done."""
        if batch is None or batch.error is not None or batch.parts:
            for send in self.sends:
                if send._batch is batch:
                    self._awaited += 1
                    send.attach(partial(self._on_send_done, send))
        self._count_down()

    def _on_send_done(self, send: SendFuture, batch: OutgoingBatch | None) -> None:
        Hold(self.work, self.sender, send, True, self.stride.offsets_at(send._mark))(batch)
        self._count_down()

    def _count_down(self) -> None:
        self._awaited -= 1
        if not self._awaited:
            self()
