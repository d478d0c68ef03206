"""The sender of a transactional producer: it also begins, commits and aborts the transactions."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from logeion.wire.apis import ProduceRequest
from logeion.wire.errors import IllegalGenerationError, KafkaError, LogeionError, StaleMemberEpochError
from logeion.wire.fields import Struct

from .. import clock
from ..consumer.group_offsets import CommittedOffset
from ..consumer.member import Member
from ..errors import (
    ClientError,
    ClosedError,
    TransactionFailedError,
    TransactionFatalError,
    TransactionPendingError,
)
from ..net.cluster import Cluster
from ..net.connection import Connection
from ..permissions import add_missing_permission
from ..positions import TopicPartition
from .accumulator import Slot
from .failures import Failures
from .placement import Placement
from .sender import PRODUCE, Sender, log
from .transaction_accumulator import TransactionAccumulator
from .transaction_offsets import GroupIdentity, Offsets, TransactionSource
from .transaction_requests import TransactionRequests
from .transaction_state import Phase, TransactionState

# How long a program that is ending waits for an abort. Without the abort, the transaction ends at its timeout.
LAST_ABORT_S = 3.0


class TransactionSender(Sender):
    """Sends one transaction after the other. The calls raise TransactionError and ClosedError."""

    _accumulator: TransactionAccumulator

    def __init__(
        self,
        cluster: Cluster,
        accumulator: TransactionAccumulator,
        placement: Placement,
        requests: TransactionRequests,
        *,
        request_timeout_s: float,
    ) -> None:
        super().__init__(cluster, accumulator, placement, acks=-1, request_timeout_s=request_timeout_s)
        self.state: TransactionState = accumulator.state
        self.failures: Failures = Failures(self.state.known)
        self._ask = requests
        self._turn = asyncio.Lock()  # one call at a time
        self._sources: Sequence[TransactionSource] = ()
        self._chosen: dict[str, dict[TopicPartition, CommittedOffset]] = {}  # by group, in this transaction
        self._adding: asyncio.Task[None] | None = None
        self._watching: asyncio.Task[None] | None = None

    async def init_transactions(self) -> None:
        """Fences earlier producers with this transactional id, and ends their transaction."""
        async with self._turn:
            self._require_phase("start", *Phase)
            await self._ensure_producer_epoch()

    async def begin(self, sources: Sequence[TransactionSource]) -> None:
        """Opens a transaction that will commit the offsets of ``sources``."""
        async with self._turn:
            self._require_phase("begin a transaction", Phase.IDLE, Phase.ABORTING)
            try:
                if self.state.phase is Phase.ABORTING:
                    await self._abort()
                await self._ask.check_id_after_idle()
                self.state.raise_if_failed()
                await self._ensure_producer_epoch()
            except BaseException as error:
                await _rewind_consumers(
                    sources
                )  # or the next transaction would commit the offsets of unprocessed records
                if isinstance(error, TransactionPendingError):
                    raise TransactionFailedError(error.message, "begin the transaction again") from error.__cause__
                raise
            self._sources, self._chosen = sources, {}
            self.state.begin()

    async def send_offsets(self, offsets: Offsets, group: str | GroupIdentity) -> None:
        """Adds a group's offsets to the open transaction."""
        async with self._turn:
            self._require_phase("send offsets", Phase.OPEN)
            self.state.raise_if_failed()
            member = GroupIdentity(group) if isinstance(group, str) else group
            chosen = self._chosen.setdefault(member.group, {})
            for tp, offset in offsets.items():
                chosen[tp] = offset if isinstance(offset, CommittedOffset) else CommittedOffset(offset)
            for source in self._sources:
                if source.group_identity.group == member.group:
                    source.record_explicit_offsets(chosen)
            try:
                await self._ask.commit_offsets(offsets, member)
            except LogeionError as error:
                self.fail_transaction(error)
            except asyncio.CancelledError:
                self.fail_transaction(ClientError("the sending of offsets was interrupted"))
                raise
            self.state.raise_if_failed()

    async def commit(self) -> None:
        """Sends all records and offsets, and commits them. A repeated call continues an interrupted one."""
        async with self._turn:
            self._require_phase("commit", Phase.OPEN, Phase.FLUSHING, Phase.COMMITTING)
            if self.state.phase is not Phase.COMMITTING:
                self.state.phase = Phase.FLUSHING
                self.state.raise_if_failed()
                await self._flush_records_and_offsets()
                self.state.raise_if_failed()
                self.state.phase = Phase.COMMITTING
            try:
                await self._ask.end_transaction(commit=True)
            except LogeionError as error:
                raise self.state.on_request_failed("commit_transaction", error) from error
            for group, chosen in self._chosen.items():
                Member.on_external_commit(self._cluster, group, chosen)
            for source in self._sources:
                source.on_offsets_committed()
            self._sources = ()
            self.state.end()

    async def abort(self) -> None:
        """Drops the unsent records, rewinds the consumers, and aborts the transaction if one is open."""
        async with self._turn:
            self._require_phase("abort", Phase.IDLE, Phase.OPEN, Phase.FLUSHING, Phase.ABORTING)
            if self.state.phase is not Phase.IDLE:
                await self._abort()

    async def abort_after_error(self, error: BaseException | None) -> None:
        """Aborts after ``error`` has ended the block of a transaction; None: the producer is being closed.

        A failure of the abort does not hide the program's own error. The next ``begin`` finishes the abort.
        """
        if self.state.phase in (Phase.IDLE, Phase.COMMITTING) or self.ended:
            return
        try:
            async with clock.timeout(None if isinstance(error, Exception) else LAST_ABORT_S):
                await self.abort()
        except TransactionFatalError:
            if isinstance(error, TransactionFailedError):
                raise
        except (LogeionError, TimeoutError) as trouble:
            why = str(trouble) or "the coordinator has not answered"
            log.warning("the transaction of producer %r is not aborted yet: %s", self.state.transactional_id, why)

    def fail_transaction(self, cause: BaseException) -> None:
        """Keeps the current transaction from being committed."""
        if self.state.phase is not Phase.IDLE:
            self.state.record_failure(cause)
            self.wake()

    async def close(self, *, warned: bool) -> None:
        """Aborts an open transaction, so that readers need not wait for its timeout, and stops sending."""
        try:
            is_open = self.state.phase is Phase.OPEN and self.state.failure is None and not self.ended
            if is_open and (self.state.started or self._accumulator.records) and not self.failures.muted:
                name = self.state.transactional_id
                log.warning("producer %r was closed before its commit: the transaction's records are aborted", name)
            await self.abort_after_error(None)
        finally:
            await super().close(warned=warned)
            self._ask.close()

    def _require_phase(self, call: str, *phases: Phase) -> None:
        if self.ended:
            raise ClosedError(self.ended, self.hint)
        self.state.require_phase(call, *phases)

    async def _ensure_producer_epoch(self) -> None:
        if self.state.needs_epoch:
            try:
                await self._ask.acquire_new_epoch()
            except LogeionError as error:
                raise self.state.on_request_failed("init_transactions", error) from error
        if self._watching is None and not self.ended:
            self._watching = self._spawn_task(self._ask.watch_for_fencing())

    async def _flush_records_and_offsets(self) -> None:
        self._flushing += 1  # the records leave while the offsets are sent
        self.wake()
        try:
            for source in self._sources:
                await source.wait_for_other_sends()
            if not any(source.has_uncommitted_progress() for source in self._sources):
                await self.flush()
                if not self.state.started:
                    return  # an empty transaction needs no fence, and costs no request
            for source in self._sources:
                await self._send_consumer_offsets(source)
            await self.flush()
        except LogeionError as error:
            self.fail_transaction(error)
        finally:
            self._flushing -= 1

    async def _send_consumer_offsets(self, source: TransactionSource) -> None:
        member = source.group_identity
        try:
            await self._ask.commit_offsets(source.collect_offsets_to_commit(), member)
        except IllegalGenerationError, StaleMemberEpochError:
            if source.group_identity == member:
                raise
            # The member has a new generation, and may have kept its partitions.
            await self._ask.commit_offsets(source.collect_offsets_to_commit(), source.group_identity)

    async def _abort(self) -> None:
        self.state.phase = Phase.ABORTING
        self.state.mark_aborted_by_user()
        self.wake()
        sources, self._sources = self._sources, ()
        await _rewind_consumers(sources)
        if self._adding is not None:
            self._adding.cancel()
        await self.flush()
        try:
            await self._ask.end_transaction(commit=False)
        except LogeionError as error:
            raise self.state.on_request_failed("abort_transaction", error) from error
        self.state.end()

    # The steps of sending that differ from those without transactions

    def _ensure_producer_registered(self) -> None:
        if (self._adding is None or self._adding.done()) and (slots := self._accumulator.partitions_to_add()):
            self._adding = self._spawn_task(self._add_partitions(slots))
            self._adding.add_done_callback(lambda _: self.wake())

    async def _add_partitions(self, slots: list[Slot]) -> None:
        try:
            await self._ask.add_partitions(slots)
        except LogeionError as error:
            self.fail_transaction(error)

    def _add_missing_permission(self, error: KafkaError, topic: str) -> KafkaError:
        return add_missing_permission(error, "WRITE", topic=topic, transactional_id=self.state.transactional_id)

    def _send_produce_request(self, connection: Connection, request: ProduceRequest) -> asyncio.Future[Struct]:
        request.transactional_id = self.state.transactional_id
        return connection.send(
            PRODUCE, request, timeout_s=self._request_timeout_s, newest=self._ask.max_api_version(PRODUCE)
        )


async def _rewind_consumers(sources: Sequence[TransactionSource]) -> None:
    for source in sources:
        await source.rewind_to_committed()
