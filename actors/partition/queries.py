"""A leader's answers about offsets: the ends of its log, searches by time, and trims."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

from logeion.log.log import Log
from logeion.log.reading.lookup import find_offset_by_timestamp
from logeion.log.reading.records_end import RECORDS_END, RecordsEnd
from logeion.log.steps import Steps, Wait
from logeion.wire import errors

from ..component import Component, handles
from ..lanes.lane import Lane, LaneError
from ..messages import (
    PADDED_TO,
    CheckTrim,
    EpochEndFound,
    FindEpochEnd,
    FindOffset,
    Message,
    OffsetFound,
    SearchRemote,
    TrimLog,
)
from ..runtime.loop.pacer import Line
from ..runtime.system import System
from ..storage.remote_view import RemoteReads, error_from_reply
from ..storage.upkeep import Upkeep
from .copies import padding_end_offset
from .effects import Effect, Ticket
from .machine import Machine

LATEST, EARLIEST, NEWEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING = -1, -2, -3, -4, -5, -6
# The most searches by time and trims that wait.
SLOW_JOBS_MAX = 10_000


class Queries(Component):
    """A handler raises ``KafkaError`` or ``StorageError``; an error of a search or a trim goes to ``fail``.

    ``obstacle`` says why the disk takes no records now. ``trimmed`` is told the log's new start.
    """

    def __init__(
        self,
        system: System,
        log: Log,
        machine: Machine,
        upkeep: Upkeep,
        run_dir: Path,
        key: tuple[str, int],
        records_end: RecordsEnd,
        *,
        obstacle: Callable[[], str],
        trimmed: Callable[[int], None],
        run_effects: Callable[[list[Effect]], None],
        fail: Callable[[Ticket, errors.KafkaError | errors.StorageError], None],
    ) -> None:
        super().__init__(system.loop)
        self._log, self._machine, self._upkeep = log, machine, upkeep
        self._system, self._run_dir, self._key = system, run_dir, key
        self._obstacle, self._trimmed, self._run_effects, self._fail = obstacle, trimmed, run_effects, fail
        self._slow = Line(system.pacer, self.loop)
        self._records_end = records_end
        # The searches that wait for Tiering. They share a lane, which closes after the last answer.
        self._remote_searches = 0
        self._reads: RemoteReads | None = None

    def close(self) -> None:
        """Give up the searches and trims that wait."""
        self._slow.close()

    @handles(FindOffset)
    def _find_offset(self, lane: Lane, request: int, message: FindOffset) -> OffsetFound | None:
        if message.timestamp >= 0 or message.timestamp == NEWEST:
            self._slow_job_queue(message.epoch).add_job(self._search_by_timestamp(lane, request, message))
            return None
        self._check_leader_epoch(message.epoch)
        if message.probe and (obstacle := self._obstacle()):
            raise errors.KafkaStorageError(obstacle)
        if message.timestamp == RECORDS_END:
            return OffsetFound(offset=self._records_end.search_backwards(self.loop.time()))
        if message.timestamp == EARLIEST and message.trim_offset >= 0:
            freed = self._log.retention.freeable_bytes_before(message.trim_offset)
            return OffsetFound(offset=self._machine.offsets.log_start, freed_bytes=freed)
        if message.timestamp == PADDED_TO:
            return OffsetFound(offset=padding_end_offset(self._log))
        return self._find_special_offset(message.timestamp, read_committed=message.read_committed)

    @handles(FindEpochEnd)
    def _find_epoch_end(self, lane: Lane, request: int, message: FindEpochEnd) -> EpochEndFound:
        self._check_leader_epoch(message.epoch)
        epoch, end = self._log.end_offset_for_epoch(message.asked_epoch)
        return EpochEndFound(leader_epoch=epoch, end_offset=end)

    @handles(TrimLog)
    def _queue_log_trim(self, lane: Lane, request: int, message: TrimLog) -> None:
        line = self._slow_job_queue(message.epoch)
        line.add_job(
            self._run_trim_and_reply(
                lane, request, message.epoch, self._machine.resolve_delete_records_offset(message.offset)
            )
        )

    @handles(CheckTrim)
    def _check_trim(self, lane: Lane, request: int, message: CheckTrim) -> None:
        self._check_leader_epoch(message.epoch)
        self._run_effects(self._machine.report_trim((lane, request), message.offset))

    def _check_leader_epoch(self, epoch: int) -> None:
        if (error := self._machine.leader_epoch_error(epoch)) is not None:
            raise error

    def _find_special_offset(self, timestamp: int, *, read_committed: bool) -> OffsetFound:
        machine = self._machine
        end = self._log.last_stable_offset if read_committed else machine.high_watermark
        if timestamp == LATEST:
            offset = min(machine.latest_offset(), end)
        elif timestamp == EARLIEST:
            offset = machine.offsets.log_start
        elif timestamp == EARLIEST_LOCAL:
            offset = max(machine.offsets.log_start, machine.offsets.local_start)
        elif timestamp in (LATEST_TIERED, EARLIEST_PENDING) and self._log.tier_id:
            offset = self._find_tiered_offset(timestamp)
            # As in Kafka, these name only a record that the client may read.
            offset = offset if offset < end else -1
        else:
            offset = -1
        return OffsetFound(offset=offset, leader_epoch=self._log.leader_epoch_cache.epoch_at(offset))

    def _find_tiered_offset(self, timestamp: int) -> int:
        """The last uploaded offset (KIP-1005), or the next one to upload (KIP-1023); -1 if none is known."""
        remote, offsets = self._upkeep.remote_tier, self._machine.offsets
        if timestamp == LATEST_TIERED:
            return remote.remote_end - 1 if remote is not None and remote.remote_end > offsets.log_start else -1
        if remote is None:
            return offsets.log_start if offsets.local_start < 0 else -1
        return max(remote.remote_end, offsets.log_start)

    def _slow_job_queue(self, epoch: int) -> Line:
        """The line for searches and trims, if it has room. One request may ask every leader of the process for one."""
        self._check_leader_epoch(epoch)
        if self._slow.job_count + self._remote_searches >= SLOW_JOBS_MAX:
            raise errors.RequestTimedOutError(
                f"{SLOW_JOBS_MAX} searches and trims wait at this partition; ask again later"
            )
        return self._slow

    def _run_trim_and_reply(self, lane: Lane, request: int, epoch: int, offset: int) -> Steps[None]:
        def confirm_epoch(go_on: Callable[[], None]) -> bool:
            if (error := self._machine.leader_epoch_error(epoch)) is not None:
                self._fail((lane, request), error)
                go_on()
            return error is None

        def on_trim_done(go_on: Callable[[], None], result: Callable[[], int]) -> None:
            try:
                self._trimmed(result())
            except (errors.KafkaError, errors.StorageError) as error:
                self._fail((lane, request), error)
            else:
                self._run_effects(self._machine.report_trim((lane, request), self._machine.offsets.log_start))
            go_on()

        yield Wait(
            lambda go_on: self._upkeep.queue_trim(offset, partial(on_trim_done, go_on), partial(confirm_epoch, go_on))
        )

    def _search_by_timestamp(self, lane: Lane, request: int, message: FindOffset) -> Steps[None]:
        # A new leader's search may end below acknowledged records (KIP-207).
        whole = self._machine.offsets.high_watermark >= self._machine.offsets.epoch_start
        try:
            found = yield from find_offset_by_timestamp(self._log, message.timestamp)
            self._check_leader_epoch(message.epoch)
        except (errors.KafkaError, errors.StorageError) as error:
            self._fail((lane, request), error)
            return
        offset, timestamp, epoch = found or (-1, -1, -1)
        local = OffsetFound(offset=offset, timestamp=timestamp, leader_epoch=epoch)
        if self._log.start_offset < self._log.local_start_offset:
            self._search_remote_tier(message, local, partial(self._on_search_done, lane, request, message, whole))
        else:
            self._on_search_done(lane, request, message, whole, local)

    def _search_remote_tier(
        self, query: FindOffset, local: OffsetFound, done: Callable[[OffsetFound | errors.KafkaError], None]
    ) -> None:
        """Give ``done`` the result for both tiers.

        The ``local`` search has just ended, so the segments that left the disk during it are searched here.
        """
        reads = self._reads = self._reads or RemoteReads(self._system, self._run_dir)

        def on_reply(reply: Message | LaneError) -> None:
            self._remote_searches -= 1
            if not self._remote_searches:
                self._reads = None
                reads.close()
            if isinstance(reply, OffsetFound):
                done(reply if reply.offset >= 0 else local)
            else:
                done(error_from_reply(reply))

        newest = query.timestamp == NEWEST
        request = SearchRemote(
            topic_id=self._key[0],
            partition=self._key[1],
            epoch=query.epoch,
            start=self._log.start_offset,
            end=self._log.local_start_offset,
            timestamp=max(local.timestamp, 0) if newest else query.timestamp,
            newest=newest,
        )
        self._remote_searches += 1
        reads.send_request(request, on_reply)

    def _on_search_done(
        self, lane: Lane, request: int, message: FindOffset, whole: bool, found: OffsetFound | errors.KafkaError
    ) -> None:
        if isinstance(found, errors.KafkaError):
            self._fail((lane, request), found)
            return
        if message.read_committed and found.offset >= self._log.last_stable_offset:
            found = OffsetFound(offset=-1)
        if whole or (found.offset >= 0 and message.timestamp != NEWEST):
            lane.reply(request, found)
        else:
            self._fail(
                (lane, request), errors.OffsetNotAvailableError("the new leader's watermark is below its epoch's start")
            )
