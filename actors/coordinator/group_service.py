"""A Coordinator's service for one group: its machine decides, the records are committed, then the answers are sent.

An answer waits for every record made before it (``Step``).

The positions of a transaction are a batch of their own. The group index answers fetches of such positions.

While the writer holds a refused batch, changes are refused. Heartbeats go on, and the index answers reads from the log.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable
from functools import partial

from logeion.log.steps import Steps, run_in_thread
from logeion.wire import errors
from logeion.wire.records import Record

from .. import messages as m
from ..component import Component
from ..lanes.lane import Lane, LaneError
from ..runtime.loop.pacer import Line
from ..runtime.loop.stall_alarm import StallAlarm
from ..runtime.system import System
from ..storage.state_log import STEP_RECORDS, StateWriter
from .machine import MANY, GroupMachine, Request
from .records import ConsumerValue, GroupRecord, MemberValue, OffsetKey, OffsetValue
from .step import Known, Now, Step, Token
from .stored import GroupStore

# The most requests that wait while a thread decides an earlier one.
WAITING_MAX = 100_000
INDEX_S = 10.0
# How often the index is asked about positions in doubt, so that they can expire.
SETTLE_S = 60.0

# The requests that the machine still decides while the writer holds a batch, unless they add a member.
HEARTBEATS = (m.HeartbeatGroup, m.ConsumerHeartbeat, m.ShareHeartbeat)
READS = (m.FetchOffsets, m.DescribeGroup)


class GroupService(Component):
    """One group. ``writer`` has fenced the group's earlier Coordinators.

    ``went_idle()`` is called once, when the group needs no process any more. By then requests are refused, so that
    gateways ask the next Coordinator. ``on_state`` gets each new state of the group, and ``on_event`` each
    cause of a rebalance and each expiry.

    ``grace_s`` goes with a short ``idle_s``. It is the extra time for the first request to come, and a group that stays
    in use is checked for idleness only at that interval.
    """

    def __init__(
        self,
        system: System,
        writer: StateWriter,
        machine: GroupMachine,
        *,
        store: GroupStore,
        index: Lane,
        idle_s: float,
        went_idle: Callable[[], None],
        on_state: Callable[[str], None],
        on_event: Callable[[m.RebalanceCaused | m.OffsetsExpired], None],
        grace_s: float = 0.0,
    ) -> None:
        super().__init__(system.loop)
        self.machine = machine
        self.leaving: bool = False
        self._state = machine.to_list_groups_entry().state if machine.exists else "Empty"
        self._system = system
        self._writer, self._index, self._store = writer, index, store
        self._went_idle, self._on_state, self._on_event = went_idle, on_state, on_event
        # Only the jobs of this line touch the machine, because a long decision runs in a thread.
        self._deciding = Line(system.pacer, system.loop)
        # Decisions are carried out in their order, large ones in steps. The machine may be ahead meanwhile.
        self._line = writer.line
        self._tokens = itertools.count(1)
        self._waiting: dict[Token, tuple[Lane, int]] = {}
        # The heartbeats and reads among them.
        self._served_if_held: dict[Token, Request] = {}
        # The newest batch with a record that is no offset.
        self._membership_batch = 0
        # Fetches that the index must answer, and commits that the partition has refused.
        self._referred: dict[Token, m.FetchOffsets] = {}
        self._refused: set[Token] = set()
        self._alarm = StallAlarm(self.loop, self._on_timer, self._on_stall)
        # For how long this Coordinator has not run, in all.
        self._stalled_s = 0.0
        self._settling = self._topics_due = False
        self._idle_s, self._grace_s = idle_s, grace_s
        self._began = self.loop.time()
        self._touched = self._began + grace_s

    def now(self) -> Now:
        """The machine's clock and the wall's. The first stands still in a stall, so that no member expires by that."""
        return Now(self._alarm.check_stall_and_get_time() - self._stalled_s, self._system.now_ms())

    def start(self, *, upkeep: bool = False) -> None:
        """Start the clocks of the loaded group; requests may come now. With ``upkeep`` it ends once it is idle."""
        self.machine.on_loaded(self.now())
        self._set_timer()
        self._resolve_in_doubt_later()
        if upkeep:
            self._touched = -math.inf
        self.start_timer(0.0 if upkeep else self._idle_s, self._deciding.add_call, self._stop_if_idle)

    # Requests

    def queue_request(self, lane: Lane, request: int, message: Request | m.ListGroups) -> None:
        """Take a request from a gateway."""
        if self._deciding.job_count >= WAITING_MAX:
            reason = f"{WAITING_MAX} requests wait at this coordinator; ask again later"
            lane.reply(request, m.Refused(code=errors.CoordinatorLoadInProgressError.code, reason=reason))
        else:
            self._deciding.add_job(self._handle_request(lane, request, message))

    def _handle_request(self, lane: Lane, request: int, message: Request | m.ListGroups) -> Steps[None]:
        """Let the machine decide a request, and carry out the decision."""
        if self.leaving:
            reason = "this coordinator is idle and about to end; ask for the next one"
            lane.reply(request, m.Refused(code=errors.NotCoordinatorError.code, reason=reason))
            return
        if isinstance(message, m.ListGroups):
            # A list is no use of the group, so it does not keep an idle Coordinator running.
            listed = m.GroupsListed(groups=[self.machine.to_list_groups_entry()] if self.machine.exists else [])
            # After a refusal the gateway lists the entry of the index.
            lane.reply(request, self._writer.refusal or listed)
            return
        joins = isinstance(message, (m.ConsumerHeartbeat, m.ShareHeartbeat)) and not message.member_epoch
        served_if_held = isinstance(message, (HEARTBEATS, READS)) and not joins
        if self._writer.refusal is not None and not served_if_held:
            lane.reply(request, self._writer.refusal)
            return
        if isinstance(message, m.ConsumerHeartbeat) and message.subscribed_regex:
            yield from self.machine.prematch_topic_patterns(self.machine.topics, message.subscribed_regex)
        token = next(self._tokens)
        self._waiting[token] = (lane, request)
        if served_if_held:
            self._served_if_held[token] = message
        now = self.now()
        self._touched = self.loop.time()
        if isinstance(message, m.FetchOffsets) and self.machine.offsets.is_any_in_doubt(message.partitions):
            self._referred[token] = message
        decide = partial(self.machine.handle, token, message, now, self._new_member_id(message))
        self.append_records_and_reply((yield from run_in_thread(decide, long=self.machine.may_take_long(message))))
        if isinstance(message, (m.JoinGroup, m.LeaveGroup)):
            self._report_state_change()
        if isinstance(message, m.DeleteGroup) and not self.machine.exists:
            # Deleting many groups must not leave as many processes waiting to be idle.
            self._touched = -math.inf
            self._stop_if_idle()

    def on_topics_changed(self, newest: Callable[[], Known]) -> None:
        """Take over the topics that ``newest`` returns when the earlier decisions are made."""
        if not self._topics_due:
            self._topics_due = True
            self._deciding.add_job(self._apply_newest_topics(newest))

    def _apply_newest_topics(self, newest: Callable[[], Known]) -> Steps[None]:
        self._topics_due = False
        topics = newest()
        yield from self.machine.prematch_topic_patterns(topics)
        decide = partial(self.machine.on_topics_changed, topics, self.now())
        self.append_records_and_reply((yield from run_in_thread(decide, long=self.machine.may_take_long())))

    def on_topics_deleted(self, topic_ids: list[str]) -> None:
        """Drop the positions in these deleted topics."""
        self._deciding.add_job(self._drop_offsets_of_deleted_topics(topic_ids))

    def _drop_offsets_of_deleted_topics(self, topic_ids: list[str]) -> Steps[None]:
        decide = partial(self.machine.on_topics_deleted, set(topic_ids))
        self.append_records_and_reply(
            (yield from run_in_thread(decide, long=len(self.machine.offsets.committed) > MANY))
        )

    def _report_state_change(self, *, written: bool = False) -> None:
        state = self.machine.to_list_groups_entry().state
        if state != self._state and (self.machine.exists or written):
            self._state = state
            self._on_state(state)

    def _new_member_id(self, message: Request) -> str:
        """An unused member id, as Kafka makes it: the instance's or the client's name, and a random part."""
        if isinstance(message, m.JoinGroup):
            return f"{message.instance_id or message.client_id}-{self._system.new_id()}"
        return self._system.new_id() if isinstance(message, m.ConsumerHeartbeat) else ""

    def append_records_and_reply(self, step: Step) -> None:
        """Append the records of this step, and send its answers once they are committed."""
        for cause in step.causes:
            self._on_event(cause)
        if step.expired is not None:
            self._on_event(step.expired)
        if step.records and type(step.records[-1].key) is not OffsetKey:
            self._report_state_change(written=True)
        self._line.add_job(self._write_and_reply(step))
        if step.pending is not None:
            self._resolve_in_doubt_later()
        self._set_timer()

    def _write_and_reply(self, step: Step) -> Steps[None]:
        if step.records:
            self._writer.append_records((yield from self._encode_records(step.records)))
            if {type(record.key) for record in step.records} != {OffsetKey}:
                self._membership_batch = self._writer.made
        if (pending := step.pending) is not None:
            # A transaction shows that the feature is finalised. No tombstone of the migration may abort with it.
            yield from self._write_migrated_records()
            records = yield from self._encode_records(pending.records)
            self._writer.append_records(records, pending.transaction, partial(self._mark_refused, pending.token))
        for token, reply in step.replies:
            self._writer.call_when_committed(
                partial(self._send_reply, token, reply), partial(self._reply_while_write_held, token, reply)
            )

    def _mark_refused(self, token: Token) -> None:
        if token in self._waiting:
            self._refused.add(token)

    def _reply_while_write_held(self, token: Token, reply: m.Message, refusal: m.Refused) -> None:
        """Answer in place of a ``reply`` that waits for a held batch. The answer shows only what is committed."""
        message = self._served_if_held.get(token)
        self._referred.pop(token, None)
        fetch_failed = isinstance(reply, m.OffsetsFetched) and reply.code
        if isinstance(message, READS) and not fetch_failed:

            def on_reply(found: m.AnyMessage | LaneError) -> None:
                self._send_reply(token, refusal if isinstance(found, LaneError) else found)

            self._index.call(message, on_reply=on_reply, timeout_s=INDEX_S)
        elif message is not None and self._membership_batch <= self._writer.done:
            self._send_reply(token, reply)
        else:
            self._send_reply(token, refusal)

    def _send_reply(self, token: Token, reply: m.Message) -> None:
        fetch = self._referred.pop(token, None)
        if fetch is not None and isinstance(reply, m.OffsetsFetched) and not reply.code:
            self._fetch_offsets_from_index(fetch, lambda found: self._send_reply(token, found))
            return
        if token in self._refused:
            self._refused.remove(token)
            reply = m.OffsetsCommitted(code=errors.InvalidTxnStateError.code)
        self._served_if_held.pop(token, None)
        lane, request = self._waiting.pop(token)
        lane.reply(request, reply)

    # Positions in doubt

    def _fetch_offsets_from_index(self, fetch: m.FetchOffsets, then: Callable[[m.OffsetsFetched], None]) -> None:
        def on_reply(reply: m.AnyMessage | LaneError) -> None:
            again = m.OffsetsFetched(code=errors.CoordinatorLoadInProgressError.code)
            then(reply if isinstance(reply, m.OffsetsFetched) else again)

        self._index.call(fetch, on_reply=on_reply, timeout_s=INDEX_S)

    def _resolve_in_doubt_later(self) -> None:
        if self.machine.offsets.in_doubt and not self._settling:
            self._settling = True
            self._line.add_job(self._start_in_doubt_timer(dict(self.machine.offsets.in_doubt)))

    def _start_in_doubt_timer(self, asked: dict[tuple[str, int], OffsetValue]) -> Steps[None]:
        """A job behind those that put these writes into batches."""
        yield None
        self.start_timer(
            SETTLE_S, self._deciding.add_call, partial(self._resolve_in_doubt_offsets, asked, self._writer.made)
        )

    def _resolve_in_doubt_offsets(self, asked: dict[tuple[str, int], OffsetValue], made: int) -> None:
        """Ask the index about these writes, which are in the batches up to ``made``."""
        if self._writer.done >= made:
            fetch = m.FetchOffsets(group=self.machine.group, partitions=list(asked), require_stable=True)
            settle = self.machine.offsets.resolve_in_doubt
            self._fetch_offsets_from_index(
                fetch, lambda found: self._deciding.add_call(partial(settle, asked, found.offsets))
            )
        self._settling = False
        self._resolve_in_doubt_later()

    # The log

    def migrate_to_kafka_format(self) -> None:
        """Rewrite the group's msgpack records, and write Kafka's format from now on. A second call does nothing."""
        self._line.add_job(self._write_migrated_records())

    def _write_migrated_records(self) -> Steps[None]:
        for stored in self._store.migrate_to_kafka_format():
            self._writer.append_records([part.to_record() for part in stored])
            yield None

    def _encode_records(self, records: list[GroupRecord]) -> Steps[list[Record]]:
        encoded: list[Record] = []
        for number, record in enumerate(records, 1):
            if self.machine.partitions > MANY and isinstance(record.value, (ConsumerValue, MemberValue)):
                stored = yield from run_in_thread(partial(self._store.encode_changes, record))
            else:
                stored = self._store.encode_changes(record)
            encoded += [part.to_record() for part in stored]
            if not number % STEP_RECORDS:
                yield None
        return encoded

    # Time

    def _set_timer(self) -> None:
        # Without the microsecond, rounding could make the alarm too early again and again.
        self._alarm.set_deadline(self.machine.deadline + self._stalled_s + 1e-6)

    def _on_stall(self, seconds: float) -> None:
        self._stalled_s += seconds

    def _on_timer(self) -> None:
        self._deciding.add_job(self._process_timeouts(self.now()))

    def _process_timeouts(self, now: Now) -> Steps[None]:
        """``now`` is when the timer went off: heartbeats that have come since then still wait in the line."""
        if now.mono < self.machine.deadline:
            self._set_timer()
        else:
            self.append_records_and_reply(
                (yield from run_in_thread(partial(self.machine.on_timer, now), long=self.machine.may_take_long()))
            )

    def _stop_if_idle(self) -> None:
        """End this service when the group has been idle for a while, after dropping what is past its retention."""
        if self.leaving:
            return
        rest = self._touched + self._idle_s - self.loop.time()
        if rest > 0 or not self.machine.has_no_members:
            backoff_s = min(self.loop.time() - self._began, self._grace_s) if not self.machine.has_no_members else 0.0
            self.start_timer(
                max(min(rest, self._idle_s), self._idle_s / 4, backoff_s), self._deciding.add_call, self._stop_if_idle
            )
            return
        self.leaving = True
        self.append_records_and_reply(self.machine.expire_offsets(self.now()))
        self._stop_when_drained()

    def _stop_when_drained(self) -> None:
        if self._writer.done == self._writer.made and not self._waiting and not self._line.job_count:
            self._went_idle()
        else:
            self.start_timer(0.01 if self._writer.refusal is None else 1.0, self._stop_when_drained)
