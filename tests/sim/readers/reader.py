"""One reader with its topic, its node and its alerts, in simulated time. It knows what the reader has truly lost."""

from __future__ import annotations

import math
import random
from typing import NamedTuple

from logeion.actors.coordinator.records import Tenure
from logeion.actors.coordinator.tenure import update_tenure
from logeion.findings.finding import Finding
from logeion.progress.facts import Gap, Member
from logeion.progress.verdict import Verdict

from .disk import MINIMUM_S, Disk
from .logs import Log
from .node import Node, to_wall_ms
from .rules import Alerts

MINUTE, HOUR, DAY = 60.0, 3600.0, 86_400.0
FOREVER = math.inf
GROUP, QUEUE, STANDALONE = "group", "queue", "self-assigning"
# A killed member stays for its session. Retention is checked at an interval.
SESSION_S, RETENTION_CHECK_S = 45.0, 300.0
# A new coordinator needs up to this time for a trend, if the reader commits each minute.
SETTLING_S = 8 * MINUTE
# A restarted node needs this time for the trend that looks a day ahead on its disk.
DISK_SETTLING_S = 62 * MINUTE


class Look(NamedTuple):
    """What a person saw at one moment: the kinds of all findings and of the errors, and the alerts that fired."""

    at: float
    kinds: set[str]
    errors: set[str]
    alerts: set[str]
    # Whether the consumer is being deployed, or each stuck partition has not yet waited that long twice.
    is_excused: bool
    # Whether a new coordinator has had too little time for a trend.
    is_settling: bool


class Reader:
    """A life sets the attributes that it needs, calls ``begin``, and then tells what happens."""

    def __init__(self, seed: int, kind: str, *, trace: bool = False) -> None:
        draw = self.random = random.Random(seed)
        self.kind, self.is_queue, self._trace = kind, kind == QUEUE, trace
        self.now = 0.0
        # For each partition, in a second: the records that arrive, and those that the consumer can do.
        self.rate = 10 ** draw.uniform(-1, 3)
        self.speed = self.rate * draw.uniform(2, 20)
        self.commit_s = 0.1 if self.is_queue else draw.choice([0.1, 1, 5, 5, 5, 30, 60])
        self.retention_s = self.capacity = FOREVER
        self.disk: Disk | None = None
        self.partitions = draw.choice([1, 1, 2])
        # Whether it works through one partition's backlog before the next.
        self.takes_turns = False
        self.client_id = "app"
        # The shares of a queue's jobs that die, and that are tried again after ``retry_s``.
        self.dead_share = self.retry_share = self.retry_s = 0.0
        # The mean times between two deploys, and between two restarts or moves of the coordinator.
        self.deploy_s, self.restart_s = draw.choice([FOREVER, 2 * HOUR, HOUR]), draw.choice([FOREVER, 2 * HOUR, HOUR])
        # An index samples every 2 s, and every 25 s in a large cluster.
        (self._sample_s,) = draw.choices([2.0, 10.0, 25.0], [1, 12, 37])
        self.logs: list[Log] = []
        self.member: Member | None = None
        self.tenure: Tenure | None = None
        self.is_running = self.hangs = False
        self.committed_at: float | None = None
        self.started_at = self.fetched_at = 0.0
        self.first_fetches: list[int] = []
        self.gaps: list[tuple[float, int, Gap]] = []
        self.alerts = Alerts(is_queue=self.is_queue)
        self.looks: list[Look] = []
        self.healthy_until = 0.0
        # When the danger of a loss is over, and when the findings of a forgotten reader must end.
        self.safe_at = self.retired_at = FOREVER
        self.lost_at: float | None = None
        self.restarts: list[float] = []
        self.samples = self.deploys = self._joins = 0
        self._commit_at = self._check_at = self._scrape_at = self._changed_at = self._restarted_at = 0.0
        self._deleted_at = self._stopped_at = -FOREVER
        self._node: Node | None = None

    @property
    def exists(self) -> bool:
        """Whether the cluster has stored anything of it."""
        return self.committed_at is not None or self.tenure is not None

    def keep(self, seconds: float) -> None:
        """The topic keeps about this much, by time or by size."""
        if self.rate and self.random.random() < 0.35:
            self.capacity = self.rate * seconds
        else:
            self.retention_s = seconds

    def leave_retention_to_disk(self, half_full_in_s: float) -> None:
        """After ``begin``: nobody has chosen a retention. At the present rate, the disk is half full in this time."""
        half = sum(log.end for log in self.logs) + round(self.rate * self.partitions * half_full_in_s)
        segment_s = self.random.choice([6 * HOUR, DAY, 7 * DAY])
        self.retention_s, self.disk = MINIMUM_S, Disk(self.logs, half, round(self.rate * segment_s))
        self.disk.pass_time(self.now)

    @property
    def kept_s(self) -> float:
        return min(self.retention_s, self.capacity / self.rate if self.rate else FOREVER)

    def begin(self, *, ran_s: float = 0.0, pause_s: float | None = None, behind_s: float = 0.0, burst: int = 0) -> None:
        """Start the node and the consumer. That has run for ``ran_s`` before, after a pause; with 0 it is new.

        Its backlog begins with a ``burst`` of records in each partition.
        """
        self.logs = [Log(self.rate, min(self.kept_s, 30 * DAY)) for _ in range(self.partitions)]
        for log in self.logs if burst else ():
            log.insert_burst(burst, -behind_s)
        self.reset(behind_s)
        if ran_s:
            self.committed_at = 0.0
            if self.kind != STANDALONE:
                self.tenure = Tenure(to_wall_ms(-ran_s), pause_ms=-1 if pause_s is None else round(pause_s * 1000))
            self.start()
        else:
            for log in self.logs:
                log.committed = None
        self._node = Node(self)
        self._node.sample()
        if not ran_s:
            self.start()

    # What a life can do

    def start(self) -> None:
        """A process of the consumer starts, at the committed offsets."""
        self.is_running, self.started_at, self._commit_at = True, self.now, self.now + self.commit_s
        for log in self.logs:
            log.position = int(log.position) if log.committed is None else log.committed
        self.first_fetches, self.fetched_at = [int(log.position) for log in self.logs], self.now
        self._joins += 1
        self._set_member(Member(str(self._joins), self.client_id, "10.0.0.7"))

    def stop(self, *, killed: bool = False) -> None:
        """The process ends. A killed one neither commits nor leaves."""
        if not killed and not self.hangs:
            self._commit(closes=True)
        self.is_running, self._stopped_at = False, self.now
        if killed:
            self.run(SESSION_S)
        self._set_member(None)

    def reset(self, behind_s: float) -> None:
        """An operator sets the reader to the records of this age, or to the oldest."""
        if self._node is not None:
            self._node.before_write()
            self.committed_at = self.now
        for log in self.logs:
            log.position = log.committed = max(log.start, log.end_at(self.now - behind_s))

    def deploy(self) -> None:
        """The process is replaced, at once or after up to two minutes."""
        self.deploys += 1
        self.stop(killed=self.random.random() < 0.2)
        self.run(self.random.choice([0, 10, 30, 120]))
        self.start()

    def restart_node(self) -> None:
        """The coordinator moves within seconds, or its node restarts. The consumer waits meanwhile."""
        self.restarts.append(self.now)
        self._log("the coordinator is lost")
        was_running, self.is_running = self.is_running, False
        self._pass(self.random.choice([3, 20, 90]))
        self.alerts.evaluate([], 0, self.now)
        if self.disk:
            self.disk.restart(self.now)
        self.is_running, self._node, self._restarted_at = was_running, Node(self), self.now
        self.started_at, self.first_fetches = self.now, [int(log.position) for log in self.logs]
        self._changed_at = self.now
        for log in self.logs:
            log.longest_waits = [0.0, 0.0]

    def run(self, seconds: float, *, until_caught_up: bool = False) -> None:
        """Let the time pass, with deploys and restarts. It ends early, soon after a loss."""
        end = self.now + seconds
        while self.now < end and not self.is_over:
            step_s = min(self._choose_step(), end - self.now)
            self._pass(step_s)
            self._look()
            if until_caught_up and all(log.end - log.position < 1 for log in self.logs):
                return
            # Restarts are at least half an hour apart, and rarer while the steps are long.
            if self.now - self._restarted_at > HOUR / 2 and self.random.random() < min(0.03, step_s / self.restart_s):
                self.restart_node()
            if self.is_running and not self.hangs and self.random.random() < step_s / self.deploy_s:
                self.deploy()

    @property
    def is_over(self) -> bool:
        return self.lost_at is not None and self.now > self.lost_at + 10 * MINUTE and self.retired_at == FOREVER

    # The passing of time

    def _choose_step(self) -> float:
        """An index samples a resting reader every 30 s. Days take too long that way, so these steps grow."""
        if self.is_running or self.member is not None:
            return self._sample_s
        return max(self._sample_s, min((self.now - self._changed_at) / 8, self.kept_s / 100, 6 * HOUR))

    def _pass(self, seconds: float) -> None:
        end = self.now + seconds
        if self.is_running and not self.hangs and self._commit_at <= end:
            last_at = self._commit_at + (end - self._commit_at) // self.commit_s * self.commit_s
            self._work_until(max(self.now, min(last_at, end)))
            self._commit()
        self._work_until(end)
        if self.disk:
            self.disk.pass_time(self.now)
        if self.disk or self.now >= self._check_at:
            self._check_at = self.now + RETENTION_CHECK_S
            for log in self.logs:
                self._apply_retention(log)

    def _work_until(self, end: float) -> None:
        began, seconds, self.now = self.now, end - self.now, end
        works = self.is_running and not self.hangs
        budget = self.speed * seconds * self.random.uniform(0.8, 1.2)
        turns = budget * len(self.logs)
        for number, log in enumerate(self.logs):
            log.append(self._draw_count(self.rate * log.share * seconds), began, end)
            if works:
                if log.position < log.start:
                    self.gaps.append((end, number, Gap(self.client_id, int(log.position), log.start, log.start)))
                    log.position = log.start
                done = min(log.readable, turns if self.takes_turns else budget)
                turns -= done
                self._finish(log, done)
        self.fetched_at = end if works else self.fetched_at

    def _finish(self, log: Log, done: float) -> None:
        before = int(log.position)
        log.position = round(log.position + done, 6)
        if self.dead_share or self.retry_share:
            count = int(log.position) - before
            log.dead += min(count, self._draw_count(count * self.dead_share))
            log.retries = [retry for retry in log.retries if retry[0] > self.now]
            if again := min(count, self._draw_count(count * self.retry_share)):
                log.retries.append((self.now + self.retry_s, again))

    def _draw_count(self, mean: float) -> int:
        """A number of independent events."""
        if mean > 20:
            return max(0, round(self.random.gauss(mean, math.sqrt(mean))))
        count, left = 0, mean - self.random.expovariate(1)
        while left > 0:
            count, left = count + 1, left - self.random.expovariate(1)
        return count

    def _apply_retention(self, log: Log) -> None:
        if not self.disk:
            log.delete_old_records(self.now - self.retention_s, self.capacity)
        if log.has_lost_records:
            if self.lost_at is None:
                self.lost_at = self.now
                self._log("retention deletes unread records")
            if self.is_queue:
                log.deleted, self._deleted_at = log.deleted + log.start - int(log.position), self.now
                log.position = log.committed = log.start

    def _commit(self, *, closes: bool = False) -> None:
        """Only offsets that have moved are committed, as librdkafka does."""
        self._commit_at = self.now + self.commit_s
        for log, first in zip(self.logs, self.first_fetches, strict=True):
            offset = int(log.position)
            if offset != (first if log.committed is None else log.committed) and self.commit_s < FOREVER:
                if self.now - max(since := log.waits_since, self.started_at) < log.file_s and not closes:
                    continue
                if since >= max(self._restarted_at, self.started_at) and not closes:
                    log.longest_waits = sorted([*log.longest_waits, self.now - since])[1:]
                log.committed_at = self.now
                if self._node is not None and not self.is_queue:
                    self._node.before_write()
                log.committed, self.committed_at = offset, self.now

    def _set_member(self, member: Member | None) -> None:
        self._changed_at = self.now
        self._log("the consumer starts" if member else "the consumer is gone")
        if self.kind == STANDALONE:
            return
        if self._node is not None:
            self._node.before_write()
        self.member = member
        self.tenure = update_tenure(self.tenure, [self.client_id] if member else [], to_wall_ms(self.now))
        if self._node is not None:
            self._node.on_members_changed()

    def _look(self) -> None:
        assert self._node is not None
        self._node.sample()
        self.samples += 1
        if self.now >= self._scrape_at:
            self._scrape_at, fired = self.now + 15, len(self.alerts.fired)
            verdicts, findings = self._node.judge()
            self.alerts.evaluate(verdicts, self.now - self._deleted_at < HOUR, self.now)
            self._record_look(verdicts, findings)
            if self._trace:
                for row in verdicts:
                    self._log(f"{row.partition} {row.activity} lag={row.lag} age={row.lag_ms} {row.history}")
                for finding in findings:
                    self._log(f"{finding.level}: {finding.title}")
                for _, name in self.alerts.fired[fired:]:
                    self._log(f"{name} fires")

    def _record_look(self, verdicts: list[Verdict], findings: list[Finding]) -> None:
        stuck = [self.logs[row.partition] for row in verdicts if row.is_stuck]
        # A consumer without membership shows only by its second commit.
        unseen_s = 2 * (self.commit_s + self._sample_s) if self.kind == STANDALONE else 0
        is_deployed = self.now - self._stopped_at < 5 * MINUTE
        is_excused = is_deployed and (not self.is_running or self.now - self.started_at < unseen_s)
        is_excused |= bool(stuck) and all(
            self.now - log.waits_since > max(20, 1.5 * (log.longest_waits[0] - self._sample_s)) for log in stuck
        )
        # While the steps are long, it is the number of samples that counts.
        settling_s = DISK_SETTLING_S if self.disk else SETTLING_S
        settled_at = min(self.now - settling_s, self.looks[-3].at if len(self.looks) > 2 else 0)
        is_settling = self._restarted_at >= settled_at
        kinds, errors = {found.kind for found in findings}, {found.kind for found in findings if found.level == "error"}
        self.looks.append(Look(self.now, kinds, errors, self.alerts.firing, is_excused, is_settling))

    def _log(self, text: str) -> None:
        if self._trace:
            print(f"{self.now:9.0f} s  {text}")
