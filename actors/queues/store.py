"""QueueStore: the one writer of a partition of ``__share_group_state``, beside that partition's leader."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from functools import partial
from typing import cast

from msgspec.structs import replace

from logeion.wire import errors

from .. import messages as m
from ..component import handles
from ..lanes.lane import Lane
from ..lanes.stream import Frame
from ..rules.queue_settings import QueueSettings
from ..rules.queues_topic import queue_store_socket_name
from ..runtime.cluster.leader_lanes import LeaderLanes
from ..runtime.cluster.topics import Topics
from ..runtime.companion import START_S
from ..runtime.specs import CompanionSpec
from ..runtime.system import System
from ..storage.state_log import StateLogShell
from . import records
from .ledger import Account, Ledger, Step
from .progress_writer import LEASE_OVER_S
from .records import QueueKey

WRITER = "queues"
# A checkpoint is due after ``CHECKPOINT_BYTES`` bytes of records, or after twice the size of the last checkpoint if
# that is more.
CHECKPOINT_BYTES = 1_048_576
# The keys that a checkpoint or a description takes in one turn of the loop.
STEP_KEYS = 100
# How long a description waits for leaders and Queues.
DESCRIBE_S = 1.0
# These requests are refused while the log takes no records.
NEED_LOG = (m.OpenProgress, m.ResetQueues, m.DeleteQueues, m.DescribeQueues)


class StoreShell(StateLogShell):
    """Loads the ledger from the log, appends its records, and answers once they are committed.

    A checkpoint writes a snapshot of every key, and then cuts the log below these snapshots.
    """

    ledger: Ledger

    def __init__(self, spec: CompanionSpec, system: System) -> None:
        super().__init__(spec, system)
        self._leaders = LeaderLanes(self.system, spec.node, spec.run_dir, m.leader_socket_name, self.suspicion)
        self._topics: Topics = Topics(self.system, spec.run_dir, self._on_topics_changed)
        # The bytes of the records from the log's start on, and how many make a checkpoint due.
        self._bytes, self._bytes_max = 0, CHECKPOINT_BYTES
        self._checkpointing = False

    async def start(self) -> None:
        """Fence the earlier stores, read the log, listen."""
        spec = self.spec
        end = await self.fence_other_writers(WRITER)
        self.ledger = Ledger(end)
        await self.replay_log(end, self._replay_record)
        self._topics.start()
        self.listen(queue_store_socket_name(spec.topic_id, spec.partition))

    def _replay_record(self, key: bytes, value: bytes | None) -> None:
        self._bytes += len(key) + len(value or b"")
        self.ledger.apply_record(*records.decode(key, value))

    # Requests

    def on_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        """Take a request from a Queue, or from a gateway of any host. The ledger's errors are refusals."""
        try:
            if type(message) is m.StoreProgress:
                # A held batch refuses no progress: the lane's next write builds on this one. A lane has at most two.
                assert lane.peer is not None
                step = self.ledger.store_progress(lane, lane.peer.node, message)
                self._apply_ledger_step(step, at_once=frame.alone)
                self.writer.call_when_committed(partial(lane.reply, request, step.answer))
            elif self.writer.refusal is not None and isinstance(message, NEED_LOG):
                lane.reply(request, self.writer.refusal)
            else:
                self.dispatch(lane, request, message)
        except errors.KafkaError as error:
            lane.reply(request, m.Refused(code=error.code, reason=str(error)))

    def on_lane_closed(self, lane: Lane, reason: str) -> None:
        """See ``Ledger.on_lane_closed``."""
        self.ledger.on_lane_closed(lane)

    @handles(m.OpenProgress)
    def _on_open_progress(self, lane: Lane, request: int, message: m.OpenProgress) -> None:
        assert lane.peer is not None
        self._commit_and_reply(lane, request, self.ledger.open_writer_session(lane, lane.peer, message))

    @handles(m.ResetQueues)
    def _on_reset_queues(self, lane: Lane, request: int, message: m.ResetQueues) -> None:
        self._commit_and_reply(lane, request, self.ledger.reset_progress(message))

    @handles(m.DeleteQueues)
    def _on_delete_queues(self, lane: Lane, request: int, message: m.DeleteQueues) -> None:
        self._commit_and_reply(lane, request, self.ledger.delete_progress(message))

    def _commit_and_reply(self, lane: Lane, request: int, step: Step) -> None:
        self._apply_ledger_step(step)
        self._forget_deleted_topics()
        reply = partial(lane.reply, request, step.answer)
        self.writer.call_when_committed(
            partial(self.start_timer, LEASE_OVER_S, reply) if step.leased else reply, partial(lane.reply, request)
        )

    def _on_topics_changed(self) -> None:
        self._leaders.on_metadata_changed(self._topics.image)
        self._forget_deleted_topics()

    def _forget_deleted_topics(self) -> None:
        if self._topics.known.is_set():
            self._apply_ledger_step(
                self.ledger.forget_deleted_topics(self._topics.image.topics, self._topics.applied_offset)
            )

    def _apply_ledger_step(self, step: Step, *, at_once: bool = False) -> None:
        for key, value in step.records:
            record = records.encode(key, value)
            self._bytes += len(record.key or b"") + len(record.value or b"")
            self.writer.append_records([record], at_once=at_once)
        for lane in step.dismissed:
            cast("Lane", lane).close("the progress has another writer, or was reset")
        if self._bytes > self._bytes_max and not self._checkpointing:
            self._checkpointing = True
            self.spawn(self._write_checkpoint())

    async def _wait_committed(self) -> None:
        self.writer.call_when_committed((committed := asyncio.Event()).set)
        await committed.wait()

    async def _write_checkpoint(self) -> None:
        before = await self._partition.request(m.Watch(epoch=self.spec.epoch, offset=-1), timeout_s=START_S)
        assert isinstance(before, m.Advanced)
        self._bytes, keys = 0, list(self.ledger.accounts)
        for at in range(0, len(keys), STEP_KEYS):
            self._apply_ledger_step(self.ledger.rewrite_snapshots(keys[at : at + STEP_KEYS]))
            await self._wait_committed()
        self._bytes_max = self._bytes + max(CHECKPOINT_BYTES, 2 * self._bytes)
        # A key that was deleted before this checkpoint has no snapshot in it. That deletion must be durable too.
        await self._wait_committed()
        await self._partition.request(m.TrimLog(epoch=self.spec.epoch, offset=before.high_watermark), timeout_s=START_S)
        self._checkpointing = False

    # Describing

    @handles(m.DescribeQueues)
    async def _on_describe_queues(self, lane: Lane, request: int, message: m.DescribeQueues) -> None:
        accounts = self.ledger.accounts
        wanted = message.among if message.group is None else {message.group}
        keys = sorted(key for key in accounts if wanted is None or key.group in wanted)
        if keys and not self._topics.known.is_set():
            await asyncio.wait([known := self.spawn(self._topics.known.wait())], timeout=DESCRIBE_S)
            known.cancel()
        asked = {
            key: (self._request_log_state(key), self._request_lock_count(accounts[key]))
            async for key in self._keys_with_progress(keys)
        }
        if asked:
            await asyncio.wait([answer for pair in asked.values() for answer in pair], timeout=DESCRIBE_S)
        entries = [
            self._build_queue_entry(key, asked[key], message) async for key in self._keys_with_progress([*asked])
        ]
        self.writer.call_when_committed(partial(lane.reply, request, m.QueuesDescribed(entries=entries)))

    async def _keys_with_progress(self, keys: list[QueueKey]) -> AsyncIterator[QueueKey]:
        """Those of the keys that still have a progress, over several turns of the loop."""
        for number, key in enumerate(keys, 1):
            if not number % STEP_KEYS:
                await asyncio.sleep(0)
            if key in self.ledger.accounts and self.ledger.accounts[key].end >= 0:
                yield key

    def _request_log_state(self, key: QueueKey) -> asyncio.Future[object]:
        answer: asyncio.Future[object] = self.loop.create_future()
        state = self._topics.image.partition(key.topic_id, key.partition)
        if state is None:
            answer.set_result(None)
        else:
            watch = m.Watch(epoch=state.leader_epoch, offset=-1)
            self._leaders.call_leader(self._topics.image, state, watch, answer.set_result, DESCRIBE_S)
        return answer

    def _request_lock_count(self, account: Account) -> asyncio.Future[object]:
        answer: asyncio.Future[object] = self.loop.create_future()
        if account.writer is None:
            answer.set_result(m.LocksCounted(locked=0))
        else:
            cast("Lane", account.writer).call(m.CountLocks(), on_reply=answer.set_result, timeout_s=DESCRIBE_S)
        return answer

    def _build_queue_entry(
        self, key: QueueKey, answers: Iterable[asyncio.Future[object]], message: m.DescribeQueues
    ) -> m.QueueEntry:
        state, locks = (answer.result() if answer.done() else None for answer in answers)
        account, log = self.ledger.accounts[key], None
        settings = QueueSettings.from_configs(self._topics.image.config_overrides("group", key.group))
        if isinstance(state, m.Advanced):
            log = state.log_start, state.last_stable if settings.is_read_committed else state.high_watermark
        locked, reason = (locks.locked, locks.reason) if isinstance(locks, m.LocksCounted) else (None, None)
        entry = account.describe_queue(key, log, locked, self.system.unskewed_now_ms())
        if isinstance(locks, m.LocksCounted) and locks.is_full:
            entry = replace(entry, withheld=max(0, entry.end - account.end))
        attempts = settings.count_lasting_attempts(m.FAILING_ATTEMPTS, m.FAILING_MS)
        if failing := account.count_failing(attempts, entry.start):
            entry = replace(entry, failing=failing, reason=reason)
        return replace(entry, progress=account.progress) if message.with_progress else entry
