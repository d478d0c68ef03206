"""The last stable offset: all transactions that began below it have a marker below the high watermark. Pure."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable

from ..formats.txn_index import Ended


class Stability:
    """Keeps the transactions whose markers are written, but may still be lost with their leader."""

    __slots__ = ("_ended",)

    def __init__(self) -> None:
        # By marker: its offset, and the first offset of the oldest transaction that was open just before it.
        self._ended: list[tuple[int, int]] = []

    def add_ended_transactions(self, ended: Iterable[Ended], high_watermark: int) -> None:
        """Take note of the next markers of the log."""
        self._ended += [
            (transaction.last_offset, min(transaction.first_offset, transaction.stable_offset)) for transaction in ended
        ]
        self._drop_replicated_markers(high_watermark)

    def last_stable_offset(self, first_open: int | None, high_watermark: int) -> int:
        """The last stable offset. The oldest transaction without a marker begins at ``first_open``."""
        if self._ended:
            self._drop_replicated_markers(high_watermark)
        first = self._ended[0][1] if self._ended else first_open
        return high_watermark if first is None else min(first, high_watermark)

    def _drop_replicated_markers(self, high_watermark: int) -> None:
        del self._ended[: bisect_left(self._ended, (high_watermark,))]
