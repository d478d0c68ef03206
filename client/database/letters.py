"""The dead letters of the records that a handler of ``run_consumer`` rejects."""

from __future__ import annotations

from logeion.wire.errors import LogeionError

from .. import telemetry
from ..blocking.background import get_background_loop
from ..errors import RejectError
from ..handlers.failure_log import describe_error
from ..letters.headers import format_place
from ..letters.writer import LetterWriter
from ..net.cluster import Cluster
from .reading import StoredRecord
from .sql import log


class Letters:
    """Of one member. Only the first letter needs the topic, and the permission for it."""

    def __init__(self, cluster: Cluster, group: str, topic: str) -> None:
        self.topic: str = topic
        self._group = group
        self._writer = LetterWriter(cluster, group)
        self._is_prepared = False

    def store(self, record: StoredRecord, rejection: RejectError) -> None:
        """Returns when the brokers have the letter. Raises LogeionError."""
        run, place = get_background_loop().run_and_wait, format_place(record.tp, record.offset)
        try:
            if not self._is_prepared:
                run(self._writer.prepare(self.topic))
                self._is_prepared = True
            run(self._writer.write(self.topic, record.tp, record.fetched, rejection, 1, needs_copy=False))
        except LogeionError as error:
            error.add_note(f"{place}the record is rejected, and stays unfinished until its dead letter is stored")
            raise
        telemetry.DEAD_LETTERS.add(1, self._group, record.tp.topic)
        log.error("%sthe record is now a dead letter in topic %r: %s", place, self.topic, describe_error(rejection))

    def close(self) -> None:
        """Closes the letters' producer."""
        get_background_loop().run_close_unless_forked(self._writer.close())
