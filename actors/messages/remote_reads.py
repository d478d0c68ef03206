"""Messages between the readers of a tiered partition and the Tiering process of its leader's node.

Tiering never refuses with OFFSET_OUT_OF_RANGE: only the leader knows where the log starts.
"""

from __future__ import annotations

from .base import Message


class ReadRemote(Message, frozen=True, kw_only=True):
    """Gateway, Queue or Node to Tiering: cache the chunk with this offset. With ``ahead``, also the next ones."""

    topic_id: str
    partition: int
    epoch: int
    offset: int
    ahead: bool = True


class ChunkCached(Message, frozen=True, kw_only=True):
    """Tiering to a reader: the cache's file ``name`` serves the offsets from ``start`` to below ``end``.

    It has ``size`` bytes of batches, and ``batches`` and ``aborts`` count its entries (``storage/chunk_file.py``).
    The file may be removed at any time. Its name is never used again.
    """

    name: str
    start: int
    end: int
    size: int
    batches: int
    aborts: int


class SearchRemote(Message, frozen=True, kw_only=True):
    """Partition to Tiering: among the records from ``start`` to below ``end`` that are not older than ``timestamp``,
    find the first, or the ``newest``. The answer is ``OffsetFound``."""

    topic_id: str
    partition: int
    epoch: int
    start: int
    end: int
    timestamp: int
    newest: bool = False


AnyRemoteReadMessage = ReadRemote | ChunkCached | SearchRemote
