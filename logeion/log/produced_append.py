"""A leader's append: batches of producers and markers of coordinators, checked and given their offsets."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import msgspec

from logeion.wire.batch import CONTROL, BatchHeader, stamped
from logeion.wire.errors import KafkaError, LogeionError, StorageError, WireError
from logeion.wire.markers import read_marker

from .admission import admit
from .files import Data
from .run import Run, must_roll

if TYPE_CHECKING:
    from .log import Log


class AppendInfo(msgspec.Struct, frozen=True, gc=False):
    """The place of one batch in the log; ``append_time_ms`` is -1 unless the topic has LogAppendTime.

    ``duplicate`` means that the log already had the batch. The producer still gets its answer only when the high
    watermark passes ``last_offset``, as for any other batch. ``changed``: the log has written other bytes than it got.
    """

    first_offset: int
    last_offset: int
    append_time_ms: int = -1
    duplicate: bool = False
    changed: bool = False


def append_produced(
    log: Log, batches: Sequence[tuple[Data, BatchHeader]], now_ms: int
) -> list[AppendInfo | LogeionError]:
    """See ``Log.append_many``."""
    results: list[AppendInfo | LogeionError] = []
    run = Run(log.active.size, log.end_offset)
    broken: StorageError | None = None
    for batch in batches:
        view, sent = batch
        if broken is not None:
            results.append(broken)
            continue
        control, marker, duplicate = sent.attributes & CONTROL and sent.producer_id >= 0, None, None
        try:
            if control:
                # No setting of the topic may keep a transaction from ending.
                header, append_time, marker = sent, -1, read_marker(view, sent)
                log.producers.check_marker(header, marker)
            else:
                view, header, append_time = admit(batch, log.config, now_ms)
                duplicate = log.producers.check(sent) if sent.producer_id >= 0 else None
        except (KafkaError, WireError) as error:
            results.append(error)
            continue
        if duplicate is not None:
            if duplicate.last_offset >= log.end_offset:
                # The first copy is in this same run: if its write fails, both fail.
                run.slots.append(len(results))
            results.append(AppendInfo(duplicate.first_offset, duplicate.last_offset, -1, True))
            continue
        try:
            if must_roll(log, run, header, now_ms):
                log.write_run(run, now_ms)
                log.roll()
                run = Run(0, log.end_offset)
        except StorageError as error:
            broken = error
            _fail_run(log, run, results, error)
            results.append(error)
            run = Run(log.active.size, log.end_offset)
            continue
        first = run.next_offset
        run.slots.append(len(results))
        results.append(AppendInfo(first, first + header.last_offset_delta, append_time, False, view is not batch[0]))
        if control:
            run.note_marker(log.producers, header, marker, first, now_ms)
        elif header.producer_id >= 0:
            run.undo.append((header.producer_id, log.producers.note(header, first, now_ms)))
        log.add_to_run(run, stamped(view, first, log.epoch), first, header)
    try:
        log.write_run(run, now_ms)
    except StorageError as error:
        _fail_run(log, run, results, error)
    return results


def _fail_run(log: Log, run: Run, results: list[AppendInfo | LogeionError], error: StorageError) -> None:
    # The run was written before the roll failed, so its batches keep their results.
    if run.placed and run.next_offset <= log.end_offset:
        return
    log.undo_run(run)
    for slot in run.slots:
        results[slot] = error
