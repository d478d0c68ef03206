"""Faults of processes on a real cluster under load: which fault comes when, and what the run showed."""

from __future__ import annotations

import random
import sys
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import msgspec

from tests.checker.judge import Judgement
from tests.harness.cluster import Cluster
from tests.harness.faults import WEIGHTS, Faults
from tests.harness.histories import Run, create_replicated
from tests.harness.soak import soak

HEAL_S = 60.0
# Quiet after a fault is healed: mostly short, and every fourth time long.
QUIET_S, LONG_QUIET_S, LONG = (0.1, 0.5), (1.0, 3.0), 0.25
# When all faults rotate, how many do not wait for the one before to heal.
COMBINED = 0.2
# The metadata log keeps the records of more faults than this.
LEADERS_EVERY = 4
# The faults of two short runs, and how often each comes. The load, its last read and the judgement cost more than the
# faults, so one run has several. The tests judge these runs, and bench/limits.py checks their pauses.
SLICES = {
    "processes": {
        "leader_kill": 6,
        "worker_kill": 2,
        "replica_kill": 1,
        "coordinator_kill": 1,
        "gateway_kill": 1,
        "controller_kill": 2,
        "leader_stop": 1,
        "replica_stop": 1,
    },
    "nodes": {"node_kill": 1, "node_stop": 1, "all_kill": 1},
}


class Outcome(msgspec.Struct, kw_only=True):
    """What a run showed. Times are milliseconds; ``gaps`` and the like hold one number a fault, by its name."""

    seed: int
    seconds: float
    counts: dict[str, int] = {}
    gaps: dict[str, list[float]] = {}
    heals: dict[str, list[float]] = {}
    controls: dict[str, list[float]] = {}
    operations: int = 0
    acked: int = 0
    unsure: int = 0
    # Sends that were surely not appended, and acknowledged ones of which it is known which epoch answered them.
    refused: int = 0
    dated: int = 0
    # Records that a replica's log had for a time only.
    gone: int = 0
    replicas: int = 0
    batches: int = 0
    anomalies: dict[str, int] = {}
    valid: bool | str = "unknown"
    notes: list[str] = []


class Chaos:
    """A run: the cluster is up and its topic is under load when ``inject`` is called."""

    def __init__(self, cluster: Cluster, run: Run, seed: int) -> None:
        self.cluster = cluster
        self.run = run
        self.chance = random.Random(seed)
        self.faults = Faults(cluster, run.keys, self.chance, run.crash)
        self.outcome = Outcome(seed=seed, seconds=0.0)
        self._began = time.monotonic()
        # What was being done, for when it does not succeed.
        self._doing = "the start"
        # What each fault of the history may have held up, in their order.
        self.keys: list[tuple[str, list[str] | None]] = []

    def inject(self, names: Sequence[str], *, count: int = 0, minutes: float = 0.0) -> None:
        """Inject ``count`` faults, or inject faults for ``minutes``."""
        began = self._began = time.monotonic()
        weights = [WEIGHTS.get(name, 1) for name in names]
        combine = minutes > 0 and len(names) > 1
        done = 0
        while done < count or (not count and time.monotonic() < began + minutes * 60):
            (name,) = self.chance.choices(names, weights) if combine else (names[done % len(names)],)
            self.inject_one(name, heal=not (combine and self.chance.random() < COMBINED))
            done += 1
            if done % 10 == 0:
                print(
                    f"{done} faults in {time.monotonic() - began:.0f} s: {self.outcome.counts}",
                    file=sys.stderr,
                    flush=True,
                )
        self._doing = "the end"
        self.cluster.wait_healthy(HEAL_S)
        self.outcome.seconds = round(time.monotonic() - began, 1)

    def inject_one(self, name: str, *, heal: bool = True) -> None:
        """One fault, and quiet after it."""
        self._doing = name
        injected = getattr(self.faults, name)()
        self._doing = f"{name} ({injected.note})"
        if heal:
            self.cluster.wait_healthy(HEAL_S)
            self.outcome.heals.setdefault(name, []).append(_ms(time.monotonic() - injected.began))
        self.run.fault(injected.began, name, keys=injected.keys, majority=injected.majority, note=injected.note)
        self.keys.append((name, injected.keys))
        self.outcome.counts[name] = self.outcome.counts.get(name, 0) + 1
        if injected.control_s is not None:
            self.outcome.controls.setdefault(name, []).append(_ms(injected.control_s))
        if heal:
            self.rest()
            if len(self.keys) % LEADERS_EVERY == 0:
                self.run.note_leaders()

    def rest(self) -> None:
        """The quiet between two faults."""
        long = self.chance.random() < LONG
        time.sleep(self.chance.uniform(*(LONG_QUIET_S if long else QUIET_S)))

    def sum_up(self, judgement: Judgement) -> Outcome:
        """What it all came to, once ``run`` has finished or was salvaged, and is judged."""
        outcome = self.outcome
        outcome.gaps = {}
        for (name, keys), gaps in zip(self.keys, judgement.fault_gaps, strict=True):
            held = [gap for key, gap in gaps.items() if keys is None or key in keys]
            outcome.gaps.setdefault(name, []).append(max(held, default=0.0))
        outcome.operations = judgement.events.operations
        outcome.acked = sum(entry["acked"] for entry in judgement.keys.values())
        outcome.dated = sum(entry["leaders_known"] for entry in judgement.keys.values())
        outcome.unsure = self.run.counted("send info") + self.run.history.counts["send info"]
        outcome.refused = self.run.counted("send fail")
        outcome.replicas, outcome.batches, outcome.gone = self.run.replicas, self.run.batches, self.run.gone
        outcome.anomalies = dict(judgement.findings.strict)
        outcome.valid = "unknown" if judgement.valid is None else judgement.valid
        outcome.notes = [f"{load.name}: {load.counts}" for load in (*self.run.crashed, *self.run.loads)]
        return outcome

    def failed(self, error: BaseException) -> Outcome:
        """What is known of a run that did not come to its end: a run left out of the count would flatter it."""
        self.outcome.seconds = round(time.monotonic() - self._began, 1)
        cause = f"ended by {self._doing}: {str(error) or repr(error)}"[:2000]
        try:
            self.run.salvage()
            self.sum_up(self.run.judge())
        except Exception as second:
            cause += f"; and not judged: {second!r}"[:500]
        if self.outcome.valid is True:
            self.outcome.valid = "unknown"
        self.outcome.notes.insert(0, cause)
        return self.outcome


def _ms(seconds: float) -> float:
    return round(seconds * 1000, 1)


def under_faults(
    cluster: Cluster, folder: Path, topic: str, faults: dict[str, int], seed: int, per_second: float
) -> Outcome:
    """A new topic under load, and the requested faults. Fails unless the checker finds the history valid."""
    create_replicated(cluster, topic, 2)
    chaos = Chaos(cluster, Run(cluster, folder, topic, 2), seed)
    injections = [partial(chaos.inject, [name], count=count) for name, count in faults.items()]
    judgement = soak(chaos.run, injections, per_second=per_second)
    outcome = chaos.sum_up(judgement)
    assert outcome.valid is True, (outcome, judgement.findings.kept[:5], cluster.log_tail())
    return outcome
