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


class RemoteSearches:
    """The searches of one leader that wait for Tiering. They share a lane, which closes after the last answer."""

    def __init__(self, system: System, run_dir: Path, key: tuple[str, int], log: Log) -> None:
        self.waiting: int = 0
        self._system, self._run_dir, self._key, self._log = system, run_dir, key, log
        self._reads: RemoteReads | None = None

    def add(self, wish: FindOffset, local: OffsetFound, done: Callable[[OffsetFound | KafkaError], None]) -> None:
        """Give ``done`` the result for both tiers.

        The ``local`` search has just ended, so the segments that left the disk during it are searched here.
        """
        reads = self._reads = self._reads or RemoteReads(self._system, self._run_dir)

        def on_reply(reply: AnyMessage | LaneError) -> None:
            self.waiting -= 1
            if not self.waiting:
                self._reads = None
                reads.close()
            if isinstance(reply, OffsetFound):
                done(reply if reply.offset >= 0 else local)
            else:
                done(unanswered(reply))

        newest = wish.timestamp == MAX_TIMESTAMP
        question = SearchRemote(
            topic_id=self._key[0],
            partition=self._key[1],
            epoch=wish.epoch,
            start=self._log.start_offset,
            end=self._log.local_start,
            timestamp=max(local.timestamp, 0) if newest else wish.timestamp,
            newest=newest,
        )
        self.waiting += 1
        reads.call(question, on_reply)
