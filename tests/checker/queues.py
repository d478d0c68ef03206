"""Judges the history of a queue. The rules are those of ``tests/sim/queue_judge.py``, as far as clients can see them.

The lines have the form that ``history`` describes. A job is a partition and an offset. The values of ``f``:

* ``acquired``: [[partition, offset, delivery count], …], from the broker ``node``.
* ``acknowledging``: [[partition, offset, type], …], written before the request leaves. ``acknowledged``: the same, with
  the answer. ok is confirmed, and fail is surely not applied.
* ``taken_in_burst``: a thread of the blocking client has taken a job itself. This is only counted.
* ``disconnect``: the process gives up its session with ``node``, or all sessions.
* ``connections_ended``: a kill has ended the gateway of ``node``, and so all connections to that node.
* ``queue_ended``: a kill has ended the Queue of this partition on ``node``, at some moment of the line's time.
* ``epochs``: for each partition the lowest and the highest leader epoch that any node has told.
* ``record``: [partition, offset, content], read in the end. ``letter``: the same for a dead letter and its origin, with
  ``rejected`` and ``count``.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from itertools import combinations
from math import inf
from operator import itemgetter
from typing import Any

ACCEPT, RELEASE, REJECT, RENEW = 1, 2, 3, 4
# A Queue counts whole milliseconds.
ROUNDING_S = 0.002
# Another kill may end the epoch around a Queue's crash, but not around all of ``CRASHES_MIN`` crashes.
CRASHES_MIN, ALONE = 10, "crashes of a Queue within one leader epoch"

Op = dict[str, Any]


@dataclass
class Lock:
    """A process had the job from ``told_at`` until at least ``until``. It had asked at ``asked_at``."""

    proc: int
    node: int
    asked_at: float
    told_at: float
    until: float
    is_ended: bool = False

    def end(self, at: float) -> None:
        self.until, self.is_ended = min(self.until, at), True


@dataclass
class Job:
    """``sent`` counts the acknowledgements that were not refused, by type.

    ``accepting`` has each process's lock as it was when its acceptance left. ``accepted`` has those locks whose time
    was not over at the confirmation; their ``told_at`` is the time of that confirmation.
    """

    locks: list[Lock] = field(default_factory=list)
    sent: Counter[int] = field(default_factory=Counter)
    confirmed_at: float = inf
    accepting: dict[int, Lock] = field(default_factory=dict)
    accepted: list[Lock] = field(default_factory=list)
    content: Any = None
    letters: list[Op] = field(default_factory=list)


class QueueHistory:
    """``anomalies`` has one sentence for each broken rule, and ``counts`` says what has happened."""

    def __init__(self, ops: Iterable[Op], *, lock_s: float, delivery_limit: int) -> None:
        self.anomalies: list[str] = []
        self.counts: Counter[str] = Counter()
        self._lock_s, self._limit = lock_s - ROUNDING_S, delivery_limit
        self._jobs: dict[tuple[int, int], Job] = defaultdict(Job)
        self._locks_of: dict[int, list[Lock]] = defaultdict(list)
        self._hang_ups: list[Op] = []
        self._crashes: list[Op] = []
        self._epochs: list[Op] = []
        for op in sorted(ops, key=itemgetter("t_ret")):
            getattr(self, f"_on_{op['f']}")(op)
        for op in self._hang_ups:
            self._end_locks(op, self._jobs.values())
        for op in self._crashes:
            self._judge_crash(op)
        if len(self._crashes) >= CRASHES_MIN and not self.counts[ALONE]:
            self.anomalies.append(f"Q8, each of {len(self._crashes)} crashes of a Queue has ended its leader's epoch")
        for (partition, offset), job in sorted(self._jobs.items()):
            broken = (*self._judge_end(job, partition), *self._judge_locks(job, partition))
            self.anomalies += (f"{rule}: partition {partition}, offset {offset}: {job}" for rule in broken)

    def _on_acquired(self, op: Op) -> None:
        for partition, offset, _ in op["value"]:
            lock = Lock(op["proc"], op["node"], op["t_inv"], op["t_ret"], op["t_inv"] + self._lock_s)
            self._jobs[partition, offset].locks.append(lock)
            self._locks_of[lock.proc].append(lock)

    def _on_acknowledging(self, op: Op) -> None:
        for partition, offset, kind in op["value"]:
            job = self._jobs[partition, offset]
            job.sent[kind] += 1
            for lock in job.locks:
                if lock.proc == op["proc"] and kind != RENEW:
                    if kind == ACCEPT and not lock.is_ended:
                        job.accepting[lock.proc] = replace(lock)
                        self._locks_of[lock.proc].append(job.accepting[lock.proc])
                    lock.end(op["t_inv"])

    def _on_acknowledged(self, op: Op) -> None:
        for partition, offset, kind in op["value"]:
            job = self._jobs[partition, offset]
            if self._has_crashed_lock(op, partition, job):
                self.counts["acknowledgements after their Queue's crash"] += 1
                if op["type"] == "ok":
                    self.anomalies.append(f"Q8, a lock that has ended with its Queue is acknowledged: {op}: {job}")
            held = job.accepting.pop(op["proc"], None) if kind == ACCEPT else None
            if held and op["type"] == "ok" and op["t_ret"] < held.until:
                job.accepted.append(replace(held, told_at=op["t_ret"]))
            if op["type"] == "fail":
                job.sent[kind] -= 1
            elif op["type"] == "ok" and kind in (ACCEPT, REJECT):
                job.confirmed_at = min(job.confirmed_at, op["t_ret"])
            elif op["type"] == "ok" and kind == RENEW:
                self.counts["renewals"] += 1
                for lock in job.locks:
                    if lock.proc == op["proc"] and not lock.is_ended and op["t_ret"] < lock.until:
                        lock.until = op["t_inv"] + self._lock_s

    def _on_taken_in_burst(self, op: Op) -> None:
        self.counts["jobs taken in bursts"] += 1

    def _on_disconnect(self, op: Op) -> None:
        for lock in self._locks_of[op["proc"]]:
            if op.get("node", lock.node) == lock.node:
                lock.end(op["t_inv"])

    def _on_connections_ended(self, op: Op) -> None:
        self._hang_ups.append(op)

    def _end_locks(self, op: Op, jobs: Iterable[Job]) -> None:
        """A worker may read the last answer of an actor after that actor's end. So this comes after all lines."""
        for job in jobs:
            for lock in (*job.locks, *job.accepted):
                if lock.node == op["node"] and lock.asked_at < op["t_ret"]:
                    lock.end(op["t_inv"])

    def _on_queue_ended(self, op: Op) -> None:
        self._crashes.append(op)

    def _judge_crash(self, op: Op) -> None:
        """Only the locks of that Queue end. The next lock shows whether the partition's leader has lived on."""
        jobs = [job for (partition, _), job in self._jobs.items() if partition == op["value"]]
        self._end_locks(op, jobs)
        later = (lock.told_at for job in jobs for lock in job.locks if lock.asked_at > op["t_ret"])
        self.counts[ALONE] += not self._may_span_epochs(op["t_inv"], min(later, default=inf), op["value"])

    def _has_crashed_lock(self, op: Op, partition: int, job: Job) -> bool:
        """Whether the process's last lock on the job had ended with its Queue before this request left."""
        last = next((lock for lock in reversed(job.locks) if lock.proc == op["proc"]), None)
        return last is not None and any(
            last.told_at < crash["t_inv"] and crash["t_ret"] < op["t_inv"]
            for crash in self._crashes
            if (crash["node"], crash["value"]) == (last.node, partition)
        )

    def _on_epochs(self, op: Op) -> None:
        self._epochs.append(op)

    def _on_record(self, op: Op) -> None:
        partition, offset, content = op["value"]
        self._jobs[partition, offset].content = content

    def _on_letter(self, op: Op) -> None:
        self._jobs[op["value"][0], op["value"][1]].letters.append(op)

    def _judge_end(self, job: Job, partition: int) -> Iterable[str]:
        if job.content is None:
            yield "Q6, the log lacks this record"
        if any(lock.asked_at > job.confirmed_at for lock in job.locks):
            yield "Q3, delivered after its end was confirmed"
        for letter in job.letters:
            if job.sent[REJECT] <= 0 if letter["rejected"] else letter["count"] != self._limit:
                yield "Q4, a dead letter without cause"
            if letter["value"][2] != job.content:
                yield "Q4, the dead letter differs from its record"
        # A Queue also confirms a late acceptance of a job that is finished already. So only a live lock proves a fault.
        live = [lock for lock in job.accepted if lock.told_at < lock.until]
        if job.letters and any(not self._may_span_epochs(lock.asked_at, lock.told_at, partition) for lock in live):
            yield "Q4, a dead letter after a confirmed acceptance"
        if any(not letter["rejected"] for letter in job.letters):
            if not job.locks:
                yield "Q4, exhausted though no worker ever got the job"
            elif len(job.locks) < self._limit:
                # A kill may swallow the answer of an attempt.
                self.counts["exhausted with unseen attempts"] += 1
        if job.letters:
            self.counts["rejected" if job.letters[0]["rejected"] else "exhausted"] += 1
        elif job.sent[ACCEPT] > 0:
            self.counts["accepted"] += 1
        else:
            yield "Q1 or Q4, neither accepted nor a dead letter"

    def _judge_locks(self, job: Job, partition: int) -> Iterable[str]:
        for first, second in combinations(job.locks, 2):
            spans_epochs = self._may_span_epochs(min(first.asked_at, second.asked_at), second.told_at, partition)
            self.counts["pairs of locks across epochs" if spans_epochs else "pairs of locks compared"] += 1
            if second.told_at < min(first.until, second.until) and not spans_epochs:
                yield "Q2, two live locks from one Queue"

    def _may_span_epochs(self, began: float, ended: float, partition: int) -> bool:
        """Whether a new leader epoch may lie between these two times."""
        before = bisect_left(self._epochs, began, key=itemgetter("t_ret")) - 1
        after = bisect_left(self._epochs, ended, key=itemgetter("t_inv"))
        if before < 0 or after == len(self._epochs):
            return True
        return bool(self._epochs[before]["value"][partition][0] != self._epochs[after]["value"][partition][1])
