"""What must hold of queues (Q1 to Q10).

The judge knows committed bytes, what workers asked and were told, and which records a Queue has sent to a gateway. It
reads ``__share_group_state`` and the dead letters by itself, and never looks into a machine.

Q1  A record is finished only if a worker accepted or rejected it, its attempts are used up, or the log has dropped it.
    In the end all records are finished.
Q2  A record never has two live locks from one Queue, and only the holder of a live lock can end that lock.
Q3  A record is not delivered to a request that came after its acceptance or rejection was confirmed.
Q4  A rejected or exhausted record has a whole dead letter before it is finished. No other record has one.
Q5  What was confirmed is in the state log. That log takes nothing back, and is cut only below what it still needs.
Q6  A worker gets the committed bytes of each record that it has acquired. With read_committed, T1 holds too.
Q7  Delivery counts are true and within the limit, and a released record waits for its retry delay.
Q8  A Queue confirms no acknowledgement of a lock that another Queue has given.
Q9  A record dies before its last attempt only if another one succeeds while the partition is near its limit.
Q10 A postponed record waits for its delay, has used no attempt, and does not die meanwhile. Q7 judges the first two.

A lock is live until its time or its leader epoch is over, its worker ends it or loses the connection, or a fault kills
its own Queue. The simulator also cuts lanes between two living processes of a host, which no kernel does. A Queue takes
such a cut for the gateway's end, so the locks of that one lane end too.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from math import inf
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from logeion.actors.rules.queues_topic import QUEUES_TOPIC
from logeion.wire.apis import ACK_ACCEPT, ACK_REJECT, ACK_RELEASE, ACK_RENEW
from logeion.wire.records import Record
from tests.sim.transaction_judge import decision_of, records_of
from tests.sim.world.engine import Violated
from tests.sim.world.logview import Batch
from tests.sim.world.world import TOPIC

if TYPE_CHECKING:
    from tests.sim.queue_world import QueueProcess, QueueWorld
    from tests.sim.world.cluster_judge import Truth
    from tests.sim.world.network import Port
    from tests.sim.world.process import Process

LETTERS = "dlq.t"
# The states of a record in the state log (docs/design/queues.md).
AVAILABLE, FINISHED, ARCHIVING = 0, 2, 3
# The clocks of hosts run at slightly different rates, and a Queue counts whole milliseconds.
CLOCKS_S = 0.005
# The kind of a release that postpones its record, and the delay. That is longer than any first retry's.
LATER, LATER_MS = -2, 150
_ORIGIN = "__dlq.errors."


@dataclass
class Stored:
    """What the state log says of one group in one partition. ``open`` has the states of the unfinished offsets."""

    end: int
    open: dict[int, int]

    def state(self, offset: int) -> int:
        return self.open.get(offset, FINISHED if offset < self.end else AVAILABLE)


def replay(accounts: dict[tuple[str, int], Stored], record: Record) -> tuple[str, int]:
    """Apply one record of the state log. Returns its group and partition."""
    group, _, partition = msgspec.msgpack.decode(record.key or b"")
    is_update, *_, progress = msgspec.msgpack.decode(record.value or b"")
    before = accounts.get((group, partition))
    if progress is not None and (before is not None or not is_update):
        end, ranges, *_ = progress
        states = before.open | dict.fromkeys(range(before.end, end), AVAILABLE) if before and is_update else {}
        for first, last, state, *_ in ranges:
            states |= dict.fromkeys(range(first, last + 1), state)
        accounts[group, partition] = Stored(end, {at: state for at, state in states.items() if state != FINISHED})
    return group, partition


class HandOut(NamedTuple):
    """A Queue has sent records on this lane: when the request came, and when the answer left."""

    queue: QueueProcess
    lane: Port
    asked_at: float
    at: float


@dataclass(eq=False)
class Lock:
    """A worker was told that it has this job. ``until`` is when the lock's time is over, at the earliest."""

    job: Job
    member: str
    count: int
    connection: Port
    hand_out: HandOut
    told_at: float
    until: float


@dataclass(eq=False)
class Job:
    """One offset, for one group."""

    group: str
    truth: Truth
    offset: int
    attempts: int = 0
    hand_outs: dict[tuple[str, Process], HandOut] = field(default_factory=dict)
    # For each member, the Queues that have locked this job for it.
    givers: dict[str, set[QueueProcess]] = field(default_factory=dict)
    locks: list[Lock] = field(default_factory=list)
    # The acknowledgements that were sent and not refused, by type.
    sent: Counter[int] = field(default_factory=Counter)
    confirmed_at: float = inf
    # After a confirmed release: the attempts that count, and the end of the retry delay.
    released: int = 0
    due_at: float = 0.0
    # The last hand-out, and the last one whose worker has postponed the job.
    last_hand_out: HandOut | None = None
    postponed_in: HandOut | None = None
    # The Queues that may give this job up early: since they last handed it out, another job has succeeded at the limit.
    crowded_in: set[QueueProcess] = field(default_factory=set)
    is_dead: bool = False
    has_letter: bool = False

    def __str__(self) -> str:
        return f"offset {self.offset} of {self.truth.directory} in group {self.group}"


class Acknowledgement(NamedTuple):
    """One acknowledgement on its way. ``until`` is the end of its lock, or 0 if that lock was not live."""

    lock: Lock
    kind: int
    sent_at: float
    connection: Port
    until: float


class QueueJudge:
    """Told by the world, by the lanes of Queues and by workers; raises ``Violated``."""

    def __init__(self, world: QueueWorld) -> None:
        self.world = world
        self.engine, self.count, self.settings = world.engine, world.count, world.plan.settings
        self.accounts: dict[tuple[str, int], Stored] = {}
        self._jobs: dict[tuple[str, str, int], Job] = {}
        self._read_to: Counter[str] = Counter()
        # By partition: each offset's batch and record. A marker has no record.
        self._records: dict[str, dict[int, tuple[Batch, Record | None]]] = defaultdict(dict)
        self._state_log: list[Record] = []
        # Where each partition ended when a Queue or a gateway first answered a group's fetch there.
        self._joined_at: dict[tuple[str, int], int] = {}

    def job(self, group: str, truth: Truth, offset: int) -> Job:
        key = (group, truth.directory, offset)
        return self._jobs.get(key) or self._jobs.setdefault(key, Job(group, truth, offset))

    def _stored(self, job: Job) -> int:
        stored = self.accounts.get((job.group, job.truth.key[1]))
        return AVAILABLE if stored is None else stored.state(job.offset)

    # Logs

    def committed(self, truth: Truth) -> None:
        """More of this partition is committed."""
        topic = truth.directory.rpartition("-")[0]
        has_letters = topic.startswith("dlq.")
        while (has_letters or topic in (TOPIC, QUEUES_TOPIC)) and self._read_to[truth.directory] < truth.end:
            batch = truth.batches[self._read_to[truth.directory]]
            self._read_to[truth.directory] = batch.next
            for record in records_of(batch):
                if topic == TOPIC:
                    is_marker = decision_of(batch) is not None
                    self._records[truth.directory][record.offset] = batch, None if is_marker else record
                elif has_letters:
                    self._letter(topic, record)
                else:
                    self._progress(record)

    def _progress(self, record: Record) -> None:
        self._state_log.append(record)
        earlier = dict(self.accounts)
        group, partition = key = replay(self.accounts, record)
        if (after := self.accounts.get(key)) is None:
            return
        truth = self.world.partitions(TOPIC)[partition]
        # With ``latest`` a group skips the records that were there before its first fetch was answered.
        skipped = min(after.end, self._joined_at.get(key, truth.end)) if self.settings.offset_reset == "latest" else 0
        before = earlier.get(key) or Stored(min([skipped, *after.open]), {})
        for offset in sorted({*before.open, *after.open, *range(*sorted((before.end, after.end)))}):
            was, state = before.state(offset), after.state(offset)
            if state != was:
                self._changed(self.job(group, truth, offset), was, state)

    def _changed(self, job: Job, was: int, state: int) -> None:
        if was == FINISHED or state == AVAILABLE:
            raise Violated(f"Q5: the state log takes {job} back from state {was} to {state}")
        is_due = job.sent[ACK_REJECT] > 0 or job.attempts >= self.settings.delivery_limit
        if state == ARCHIVING:
            if job.postponed_in is not None and job.postponed_in is job.last_hand_out:
                raise Violated(f"Q10: {job} is given up while it is postponed")
            if not is_due and not job.crowded_in:
                raise Violated(f"Q9: {job} is given up after {job.attempts} attempts, and nobody has rejected it")
            job.is_dead = True
        elif job.has_letter or (job.sent[ACK_ACCEPT] > 0 and not job.is_dead):
            self.count("finished")
        elif (excuse := self._no_job(job)) and (not job.is_dead or excuse == "marker"):
            self.count(f"skipped: {excuse}")
            self.world.excuse(f"job not delivered: {excuse}")
        elif not is_due and not job.is_dead:
            raise Violated(f"Q1: {job} is finished after {job.attempts} attempts, and nobody has accepted it")
        elif self.settings.dead_letter_topic:
            raise Violated(f"Q4: {job} is finished without its dead letter")
        else:
            self.count("dead without a topic for letters")

    def _no_job(self, job: Job) -> str:
        """Why this offset need not be delivered; empty if it must be."""
        if job.offset >= job.truth.end:
            return ""
        batch, record = self._records[job.truth.directory][job.offset]
        if record is None:
            return "marker"
        if self.settings.is_read_committed and self.world.transactions.is_aborted(job.truth, batch):
            return "aborted"
        return "deleted" if job.offset < job.truth.trimmed else "compacted" if self._is_outdated(job) else ""

    def _is_outdated(self, job: Job) -> bool:
        """Whether a compaction may remove this record."""
        if self.world.plan.cleaning != "compaction":
            return False
        records, is_aborted = self._records[job.truth.directory], self.world.transactions.is_aborted
        own_batch, own = records[job.offset]
        return is_aborted(job.truth, own_batch) or any(
            offset > job.offset and own and record and record.key == own.key and not is_aborted(job.truth, batch)
            for offset, (batch, record) in records.items()
        )

    def _letter(self, topic: str, letter: Record) -> None:
        origin = {name[len(_ORIGIN) :]: value or b"" for name, value in letter.headers if name.startswith(_ORIGIN)}
        truth = self.world.partitions(origin["topic"].decode())[int(origin["partition"])]
        job = self.job(origin["group"].decode(), truth, int(origin["offset"]))
        if not job.is_dead:
            raise Violated(f"Q4: {job} has a dead letter, but the state log has not given it up")
        if topic != self.settings.dead_letter_topic.replace("GROUP", job.group):
            raise Violated(f"Q4: the dead letter of {job} is in {topic}")
        causes = {
            "rejected": job.sent[ACK_REJECT] > 0,
            "early": bool(job.crowded_in),
            "exceeded": int(origin["delivery.count"]) == self.settings.delivery_limit,
        }
        (cause,) = (word for word in causes if word.encode() in origin["message"])
        if not causes[cause]:
            raise Violated(f"Q4: the dead letter of {job} names a wrong cause: {origin}")
        record = self._records[truth.directory][job.offset][1]
        is_omitted = "omitted" in origin and self._no_job(job)
        copied = record if record and self.settings.copies_records and not is_omitted else Record()
        if is_omitted:
            self.world.excuse("dead letter without its record: the log had dropped it")
        own = [header for header in letter.headers if not header[0].startswith(_ORIGIN)]
        if (letter.key, letter.value, own) != (copied.key, copied.value, copied.headers):
            raise Violated(f"Q4: the dead letter of {job} is {letter}, and the record is {record}")
        self.count("letter again" if job.has_letter else f"letter: {cause}")
        if topic != LETTERS:
            self.count("letter in a topic that the broker has created")
        job.has_letter = True

    def trimming(self, offset: int) -> None:
        """The state log is about to be cut below this offset."""
        accounts: dict[tuple[str, int], Stored] = {}
        for record in self._state_log[offset:]:
            replay(accounts, record)
        if accounts != self.accounts:
            raise Violated(f"Q5: from offset {offset} on the state log says {accounts}, not {self.accounts}")
        self.count("state log trimmed")

    @property
    def is_finished(self) -> bool:
        """Whether the state log has all records finished, for all groups."""
        return all(
            self.accounts.get((group, truth.key[1])) == Stored(truth.end, {})
            for group in self.world.plan.groups
            for truth in self.world.partitions(TOPIC)
        )

    # Deliveries

    def joined(self, group: str, truth: Truth) -> None:
        """A fetch of this partition is answered without an error. The group may skip no later record."""
        self._joined_at.setdefault((group, truth.key[1]), truth.end)

    def handed_out(self, hand_out: HandOut, member: str, ranges: list[tuple[int, int, int]]) -> None:
        """A Queue answers a gateway."""
        spec = hand_out.queue.spec
        truth = self.world.partitions(TOPIC)[spec.partition]
        self.joined(spec.group, truth)
        for first, last, count in ranges:
            for job in (self.job(spec.group, truth, offset) for offset in range(first, last + 1)):
                job.attempts, job.last_hand_out = job.attempts + 1, hand_out
                job.crowded_in.discard(hand_out.queue)
                job.hand_outs[member, hand_out.lane.other] = hand_out
                job.givers.setdefault(member, set()).add(hand_out.queue)
                if hand_out.asked_at > job.confirmed_at:
                    raise Violated(f"Q3: {job} is delivered again, though its end was confirmed before")
                if not job.released < count <= min(job.attempts, self.settings.delivery_limit):
                    raise Violated(f"Q7: {job} has count {count} in attempt {job.attempts}, {job.released} released")
                if hand_out.at < job.due_at:
                    raise Violated(f"Q7: {job} is delivered {job.due_at - hand_out.at:.3f} s before its delay is over")

    def returned(self, hand_out: HandOut, offset: int) -> None:
        """A gateway gives this offset back unsent. The attempt does not count, unless its lock's time may be over."""
        spec = hand_out.queue.spec
        if self.engine.time < hand_out.at + self.settings.lock_ms / 1000 - CLOCKS_S:
            self.job(spec.group, self.world.partitions(TOPIC)[spec.partition], offset).attempts -= 1

    def delivered(self, job: Job, record: Record | None, member: str, count: int, connection: Port) -> Lock:
        """A worker has acquired this offset, and has found this record for it."""
        hand_out = job.hand_outs.get((member, connection.other))
        if hand_out is None or job.offset >= job.truth.end:
            raise Violated(f"Q6: {member} gets {job}, which is not committed or was never locked for {member}")
        batch, true = self._records[job.truth.directory][job.offset]
        if record != true and (record is not None or not self._is_outdated(job)):
            raise Violated(f"Q6: {member} gets {record} for {job}, where {true} is committed")
        if record != true:
            self.world.excuse("job without its record: compacted")
        if record is not None and self.settings.is_read_committed and batch.producer >= 0:
            self.world.transactions.read(job.truth, batch, kept=True)
        until = hand_out.at + self.settings.lock_ms / 1000 - CLOCKS_S
        lock = Lock(job, member, count, connection, hand_out, self.engine.time, until)
        for other in job.locks:
            if self._is_live(lock) and self._is_live(other) and _epoch(other) == _epoch(lock):
                raise Violated(f"Q2: {other.member} and {member} have locks on {job} in leader epoch {_epoch(lock)}")
            is_early = self._is_live(lock) and self.engine.time < other.until and _epoch(other) == _epoch(lock)
            if is_early:
                self.world.excuse("job locked twice: the first lock's connection, lane or Queue had ended")
        if job.locks:
            self.count("delivered again" if _epoch(job.locks[-1]) == _epoch(lock) else "delivered in another epoch")
            if job.locks[-1].hand_out.queue.was_killed and _epoch(job.locks[-1]) == _epoch(lock):
                self.count("delivered after a Queue has crashed alone")
        if self._overtakes(job):
            self.count("overtaken")
        job.locks.append(lock)
        return lock

    def _overtakes(self, job: Job) -> bool:
        stored = self.accounts.get((job.group, job.truth.key[1]))
        return stored is not None and job.offset > min(stored.open, default=inf) + 2 * self.settings.locks_max

    def _is_live(self, lock: Lock) -> bool:
        return self.engine.time < lock.until and self._is_kept(lock)

    def _is_kept(self, lock: Lock) -> bool:
        """Whether the broker has had no cause to drop this lock."""
        lane, newest = lock.hand_out.lane, lock.job.truth.newest
        assert newest is not None
        may_close = (
            lock.hand_out.queue.was_killed or lane in self.world.faults.cut or newest.leader_epoch != _epoch(lock)
        )
        return lock.connection.open and lock.connection.peer.open and (lane.open or not may_close)

    # Acknowledgements

    def acknowledging(self, lock: Lock, kind: int, connection: Port) -> Acknowledgement:
        """A worker sends this, whether or not it still has the lock."""
        sent = Acknowledgement(lock, kind, self.engine.time, connection, lock.until if self._is_live(lock) else 0.0)
        lock.job.sent[kind] += 1
        for own in lock.job.locks if kind != ACK_RENEW else ():
            if own.member == lock.member:
                own.until = 0.0
        return sent

    def succeeding(self, queue: QueueProcess) -> None:
        """A Queue hears that a job is accepted. The state log lags, so it has at least the Queue's open records."""
        truth = self.world.partitions(TOPIC)[queue.spec.partition]
        jobs = (self.job(queue.spec.group, truth, offset) for offset in range(truth.end))
        waiting = [job for job in jobs if job.hand_outs and self._stored(job) == AVAILABLE]
        if len(waiting) >= 0.9 * self.world.plan.open_max:
            for job in waiting:
                job.crowded_in.add(queue)

    def _shortest_delay_s(self, failures: int) -> float:
        first, unset = self.settings.retry_delay_ms, self.world.plan.unset
        if (waits := failures - ("retry_delay_ms" in unset)) == 0:
            return 0.0
        grown = first * (1.2 if "delivery_limit" in unset else 2) ** (waits - 1)
        return max(first, min(grown, 0.8 * self.settings.retry_delay_max_ms)) / 1000

    def refused(self, sent: Acknowledgement) -> None:
        """The Queue has not applied this acknowledgement."""
        sent.lock.job.sent[sent.kind] -= 1
        self.count("acknowledgement refused")

    def applied(self, queue: QueueProcess, member: str, ranges: list[tuple[int, int, bytes]]) -> None:
        """A Queue confirms these acknowledgements to a gateway."""
        spec = queue.spec
        truth = self.world.partitions(TOPIC)[spec.partition]
        for first, last, _ in ranges:
            for job in (self.job(spec.group, truth, offset) for offset in range(first, last + 1)):
                if queue not in job.givers[member]:
                    raise Violated(f"Q8: {member} has acknowledged {job}, whose lock has ended with its Queue")

    def confirmed(self, sent: Acknowledgement) -> None:
        """A worker is told that this acknowledgement is durable."""
        lock, job, now = sent.lock, sent.lock.job, self.engine.time
        for other in job.locks:
            is_here = other.connection.other.host == sent.connection.other.host and other.hand_out.lane.open
            if other.member != lock.member and other.told_at <= sent.sent_at and is_here and self._is_live(other):
                raise Violated(f"Q2: {lock.member} has acknowledged {job}, whose lock {other.member} has")
        was_held = now < sent.until and self._is_kept(lock)
        if sent.kind == ACK_RENEW:
            if was_held:
                self.count("renewed")
                lock.until = sent.sent_at + self.settings.lock_ms / 1000 - CLOCKS_S
        elif sent.kind == LATER:
            if was_held:
                self.count("postponed" if lock.count < self.settings.delivery_limit else "last attempt postponed")
                job.attempts, job.postponed_in = job.attempts - 1, lock.hand_out
                job.due_at = sent.sent_at + LATER_MS / 1000 - CLOCKS_S
        elif sent.kind == ACK_RELEASE:
            if was_held and lock.count < self.settings.delivery_limit:
                self.count("released with a delay" if self._shortest_delay_s(lock.count) else "released")
                job.released = max(job.released, lock.count)
                job.due_at = sent.sent_at + self._shortest_delay_s(lock.count) - CLOCKS_S
        else:
            job.confirmed_at = min(job.confirmed_at, now)
            if self._stored(job) == AVAILABLE:
                raise Violated(f"Q5: the end of {job} is confirmed, but is not in the state log")


def _epoch(lock: Lock) -> Any:
    return lock.hand_out.queue.spec.epoch
