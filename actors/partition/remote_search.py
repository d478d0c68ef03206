"""The remote half of a search by time."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from logeion.log.log import Log
from logeion.log.reading.lookup import MAX_TIMESTAMP
from logeion.wire.errors import KafkaError

from ..lanes.lane import LaneError
from ..messages import AnyMessage, FindOffset, OffsetFound, SearchRemote
from ..runtime.system import System
from ..storage.remote_view import RemoteReads, unanswered


def search_remote(
    system: System,
    run_dir: Path,
    key: tuple[str, int],
    log: Log,
    wish: FindOffset,
    local: OffsetFound,
    done: Callable[[OffsetFound | KafkaError], None],
) -> None:
    """Give ``done`` the result for both tiers.

    The ``local`` search has just ended, so the segments that left the disk during it are searched here.
    """
    reads, newest = RemoteReads(system, run_dir), wish.timestamp == MAX_TIMESTAMP

    def on_reply(reply: AnyMessage | LaneError) -> None:
        reads.close()
        if isinstance(reply, OffsetFound):
            done(reply if reply.offset >= 0 else local)
        else:
            done(unanswered(reply))

    question = SearchRemote(
        topic_id=key[0],
        partition=key[1],
        epoch=wish.epoch,
        start=log.start_offset,
        end=log.local_start,
        timestamp=max(local.timestamp, 0) if newest else wish.timestamp,
        newest=newest,
    )
    reads.call(question, on_reply)
