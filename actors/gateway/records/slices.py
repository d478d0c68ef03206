"""The ranges of segment files and remote chunks that a fetch sends, with their aborted transactions and gaps."""

from __future__ import annotations

from logeion.log.formats.txn_index import Ended
from logeion.log.reading.view import ByteRange, LogView
from logeion.wire import errors
from logeion.wire.apis import (
    AbortedTransaction,
)
from logeion.wire.batch import HEADER_SIZE, iter_headers, verify_crc
from logeion.wire.records import build_batch

from ...messages import Advanced, ReadFailed
from ...storage.remote_view import RemoteReadError
from .sources import FetchSource

# How often a slice is taken if its segment is replaced meanwhile.
SLICE_ATTEMPTS = 3
# The maximum number of slices of padding that a fetch skips, and of batches in each.
PADDING_MAX = 64


def open_readable_slice(
    source: FetchSource, state: Advanced, offset: int, limit: int, committed: bool, passes: int = PADDING_MAX
) -> tuple[ByteRange | None, list[AbortedTransaction]]:
    """The readable batches from ``offset`` on; the caller releases them. Raises ``KafkaError``.

    There are none while a remote chunk is on its way. The source's waiters are woken when it has come.
    """
    link, view = source.link, source.view
    try:
        if offset < state.local_start:
            piece, aborted = _remote_slice(source, state, offset, limit, committed)
        elif committed:
            piece, aborted = _read_committed_slice(view, state, offset, limit)
        else:
            piece, aborted = _slice_to_high_watermark(view, state, offset, limit), []
        if piece is not None and piece.first_offset > offset >= state.local_start:
            _check_offset_gap(source, piece, offset)
    except errors.OffsetOutOfRangeError:
        cluster = link.cluster
        if not cluster.image.tier_id(link.key[0]) or cluster.leader_error_code(*link.key):
            raise
        # Local retention has just deleted the segment, and the state does not show that yet.
        piece, aborted = _remote_slice(source, state, offset, limit, committed)
        if piece is None:
            raise RemoteReadError(f"offset {offset} has just left the local disk") from None
    except errors.StorageError as error:
        link.cluster.tell_node(ReadFailed(topic_id=link.key[0], partition=link.key[1], offset=offset))
        raise errors.KafkaStorageError(str(error)) from error
    if piece is None or piece.size % HEADER_SIZE or not passes or (end := _end_offset_if_only_padding(piece)) is None:
        return piece, aborted
    # KafkaJS moves on only by records. It would fetch the same padding for ever.
    try:
        later = open_readable_slice(source, state, end, limit, committed, passes - 1)
    except errors.KafkaError:
        piece.release()
        raise
    if later[0] is None:
        return piece, aborted
    if _end_offset_if_only_padding(later[0]) is not None:
        later[0].release()
        return piece, aborted
    piece.release()
    return later


def _end_offset_if_only_padding(piece: ByteRange) -> int | None:
    """The offset behind a slice that has only empty batches without a producer; None for any other slice."""
    if piece.size > PADDING_MAX * HEADER_SIZE:
        return None
    try:
        data = piece.read()
        headers = [header for _, header in iter_headers(data)]
        if len(headers) * HEADER_SIZE < piece.size or any(header.has_producer_id for header in headers):
            return None
        # A damaged header must not let the consumer skip records.
        verify_crc(data, headers[-1], piece.size - HEADER_SIZE)
    except OSError, errors.CorruptMessageError:
        return None
    return headers[-1].next_offset


def _remote_slice(
    source: FetchSource, state: Advanced, offset: int, size: int, committed: bool
) -> tuple[ByteRange | None, list[AbortedTransaction]]:
    end = state.last_stable if committed else state.high_watermark
    found = source.remote_view(state.epoch).read_slice(offset, end, size, committed)
    return (None, []) if found is None else (found.piece, _to_aborted_transactions(found.aborted))


def _to_aborted_transactions(aborted: list[Ended]) -> list[AbortedTransaction]:
    return [AbortedTransaction(producer_id=abort.producer_id, first_offset=abort.first_offset) for abort in aborted]


def _slice_to_high_watermark(view: LogView, state: Advanced, offset: int, size: int) -> ByteRange | None:
    """The batches from ``offset`` up to the high watermark at most."""
    return view.locate_batches(
        offset,
        size,
        end_offset=state.high_watermark,
        end_segment=state.segment,
        end_position=state.position,
        log_start=state.log_start,
    )


def _slice_to_last_stable(view: LogView, state: Advanced, offset: int, size: int) -> ByteRange | None:
    """The batches from ``offset`` up to the last stable offset at most."""
    if state.unstable_from < 0:
        return _slice_to_high_watermark(view, state, offset, size)
    if offset >= state.unstable_from:
        return None
    return view.locate_batches(
        offset,
        size,
        end_offset=state.unstable_from,
        end_segment=state.stable_segment,
        end_position=state.stable_position,
    )


def _read_committed_slice(
    view: LogView, state: Advanced, offset: int, size: int
) -> tuple[ByteRange | None, list[AbortedTransaction]]:
    """A stable slice, and the aborted transactions in it."""
    for _attempt in range(SLICE_ATTEMPTS):
        piece, aborted = _slice_to_last_stable(view, state, offset, size), None
        if piece is None or state.last_abort < offset:
            return piece, []
        try:
            aborted = view.aborted_transactions(
                piece, last_stable=state.last_stable, last_abort=state.last_abort, end_segment=state.segment
            )
        finally:
            if aborted is None:
                piece.release()
        if aborted is not None:
            return piece, _to_aborted_transactions(aborted)
    raise errors.KafkaStorageError(f"the segments of {view.directory} were replaced while they were read")


def trailing_gap_batch(view: LogView, state: Advanced, offset: int, committed: bool) -> bytes:
    """An empty batch for a gap that no readable batch follows, as after ``log accept-loss``; else no bytes.

    Clients move on only by batches. Without this one they would not reach the partition's end before its next record.
    """
    held = committed and state.unstable_from >= 0
    end, segment = (state.unstable_from, state.stable_segment) if held else (state.high_watermark, state.segment)
    if not state.local_start <= offset < end == segment:
        return b""
    try:
        view.check_gap_is_from_compaction(offset, end)
    except errors.StorageError:
        return b""  # this gap is damage, and a repair may bring its records back
    return build_batch([], base_offset=end - 1, last_offset=end - 1)


def _check_offset_gap(source: FetchSource, piece: ByteRange, offset: int) -> None:
    """Only compaction may let a consumer skip offsets. Raises ``StorageError``, and then releases the piece."""
    image = source.link.cluster.image
    topic = image.topic_by_id(source.link.key[0])
    try:
        if topic is not None and "compact" not in str(image.topic_config_value(topic.name, "cleanup.policy")):
            source.view.check_gap_is_from_compaction(offset, piece.first_offset)
    except errors.StorageError:
        piece.release()
        raise
