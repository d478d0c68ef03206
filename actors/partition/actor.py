"""Partition: the actor that is the one writer of a topic-partition in one leader epoch.

Receives (-> the reply, which may also be ``Refused``):

- from Gateways and other writers: ``Append``, ``AppendCopy``, ``WriteMarker`` -> ``Appended``;
  ``OpenWriter`` -> ``WriterOpened``;
- from readers: ``Watch`` -> ``Advanced``; ``FindOffset`` -> ``OffsetFound``; ``FindEpochEnd`` -> ``EpochEndFound``;
- for admin requests: ``TrimLog`` or ``CheckTrim`` -> ``LogTrimmed``; ``ListProducers`` -> ``ProducersListed``;
  ``DescribeLog`` -> ``LogDescribed``;
- from followers: ``FetchLog`` -> ``LogFetched``; ``Persisted``;
- from Node: ``Slice`` (the partition's leader, replicas and ISR), ``Configure``.

Sends:

- to followers whose fetch waits for records: ``Watermark``, ``FetchStands``;
- to Gateways: ``Advanced``, ``WatchEnded``, ``VerifyTransaction``, ``HoldAppends``, ``ResumeAppends``;
- to Node: ``AlterPartition`` (an ISR proposal for the controller), ``DiskFull``, ``StateChanged``;
- to the schema registry: ``JudgeSchemas``, ``CheckPayloads``;
- to Tiering: ``SearchRemote``, and the messages of ``storage.upkeep``.

Messages travel on *lanes*, the connections between actors. This file starts and stops the leader. ``leader`` handles
the messages and does the I/O. ``machine`` decides, and explains when a record is acknowledged.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from logeion.wire.errors import ConfigError

from ..component import handles
from ..lanes.lane import Lane, LaneError, RefusedError, socket_path
from ..messages import AlterPartition, AnyMessage, DescribeLog, DiskFull, PartitionAltered, leader_socket_name
from ..messages.exit_codes import EXIT_MOVED
from ..rules.topic_names import INTERNAL_TOPICS
from ..runtime.specs import LeaderSpec
from ..runtime.system import System
from ..storage.openings import Openings
from ..storage.shell import LogShell, Shared
from .early import EarlyMessages
from .leader import LeaderService, OnAltered
from .moving import sync_segment_before_move, wait_until_idle

# How long the controller has for an AlterPartition before it is asked again.
ALTER_S = 3.0
# The least time between two reports of a full disk.
FULL_AGAIN_S = 0.25


class PartitionShell(LogShell[LeaderService]):
    """The shell around a ``LeaderService``. In a worker the shell may listen before it opens the log (``openings``)."""

    spec: LeaderSpec
    _early: EarlyMessages | None = None
    _opening: asyncio.Task[None] | None = None
    _full_at = float("-inf")

    def __init__(self, spec: LeaderSpec, system: System, shared: Shared, openings: Openings | None = None) -> None:
        super().__init__(spec, system, shared)
        # When the worker opens the log; None: at the start.
        self.openings: Openings | None = openings
        # Node's ``DescribeLog`` requests that wait until the log is open.
        self._describe_requests: list[tuple[Lane, int]] = []

    async def start(self) -> None:
        """Lead the log, or only listen until a request needs the log."""
        if self.openings is None or not self._can_defer_log_open():
            # ``Hello`` is sent first, so Node answers it while the log is opened.
            await asyncio.sleep(0)
            await self._start_leading()
            return
        self._early = EarlyMessages(self.system, self._socket_path, self._request_log_open)
        # Node's requests may have come before.
        if self._describe_requests:
            self._request_log_open()
        self.openings.open_when_idle(self)

    def _can_defer_log_open(self) -> bool:
        """Whether the log may stay closed for now: no move, no follower, no coordinator, no recovery to report."""
        slice = self.spec.slice
        alone = len(slice.replicas) == 1 and not slice.recovering
        return alone and not self.spec.moved and self.spec.topic not in INTERNAL_TOPICS

    def _request_log_open(self) -> None:
        if self.openings is not None and self._opening is None:
            self.openings.open_soon(self)

    def open_log_now(self) -> None:
        """Open the log, unless that has begun."""
        if self._early is not None and self._opening is None:
            self._opening = self.spawn(self._open_log(self._early))

    async def _open_log(self, early: EarlyMessages) -> None:
        try:
            await self._start_leading(early)
        except ConfigError as error:
            self.log_error_and_exit(error, starting=True)
        self._early = self._opening = self.openings = None

    async def stop(self) -> None:
        """Mark the log as cleanly closed, if it is open."""
        if self.serving is None and self._early is not None:
            if self._opening is not None:
                self._opening.cancel()
            self._early.listener.close()
        await super().stop()

    def move_to_other_worker(self) -> None:
        """End once all batches are answered. The log is not closed: with flush=os its last sync may take seconds."""
        self.open_log_now()
        self.spawn(self._drain_and_exit())

    async def _drain_and_exit(self) -> None:
        if self._opening is not None:
            await self._opening
        if self.serving is not None:
            await sync_segment_before_move(self.serving)
            if not await wait_until_idle(self.serving):
                self._apply_slice_to_log()  # allows the journal again
                return
            self.serving.commits.close()
        self.system.exit(EXIT_MOVED)

    def drain_after_crash(self, done: Callable[[], None]) -> None:
        """A log that is not open yet stays closed."""
        if self.openings is not None:
            self.openings.cancel_idle_open(self)
        super().drain_after_crash(done)

    @property
    def _socket_path(self) -> Path:
        if self._early is not None:
            return self._early.listener.path
        return socket_path(self.spec.run_dir, leader_socket_name(self.spec.topic_id, self.spec.partition))

    async def _start_leading(self, early: EarlyMessages | None = None) -> None:
        """Recover the log, begin the leader epoch, and serve requests."""
        spec = self.spec
        await self.open_and_serve(
            lambda log: LeaderService(
                self.system,
                log=log,
                hello=spec.build_hello(),
                path=self._socket_path,
                fatal=self.exit_with_error,
                slice=spec.slice,
                lag_time_max_s=self.config.replica.lag_time_max_ms / 1000,
                propose=self._propose_isr,
                syncs=self.syncs,
                early=early,
                on_full=self._report_disk_full,
                topic=spec.topic,
                on_resigned=self.report_handover_done,
            )
        )
        assert self.serving is not None
        if early is not None:
            self.serving.adopt_early_messages(early)
        asked, self._describe_requests = self._describe_requests, []
        for lane, request in asked:
            lane.reply(request, self.serving.describe_log())

    @handles(DescribeLog)
    def _on_describe_log(self, lane: Lane, request: int, message: DescribeLog) -> None:
        if self.serving is not None:
            lane.reply(request, self.serving.describe_log())
        else:
            self._describe_requests.append((lane, request))
            self._request_log_open()

    def _report_disk_full(self) -> None:
        """Ask for another leader. This one serves reads meanwhile: the other disks may be full too."""
        spec, now = self.spec, self.loop.time()
        if self.node_lane is not None and now >= self._full_at + FULL_AGAIN_S:
            self._full_at = now
            self.send_to_node(DiskFull(topic_id=spec.topic_id, partition=spec.partition, epoch=spec.epoch))

    def _propose_isr(self, message: AlterPartition, on_altered: OnAltered) -> None:
        """Send an ISR proposal to the controller, through Node."""

        def on_reply(reply: AnyMessage | LaneError) -> None:
            if isinstance(reply, PartitionAltered):
                on_altered(reply)
            else:
                on_altered(reply.code if isinstance(reply, RefusedError) else 0)

        if self.node_lane is None:
            self.loop.call_soon(on_altered, 0)
        else:
            self.node_lane.call(message, on_reply=on_reply, timeout_s=ALTER_S)
