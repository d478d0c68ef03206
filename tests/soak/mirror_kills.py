"""``make mirror-kills``: a loaded source is mirrored through kills of our actors and nodes, and through its restarts.

Both sides must then give equal records and offsets at both isolation levels; in compacted topics, each key's newest
record. Between the faults no committed end may go back, and no group's offset may be beyond the copy.
"""

from __future__ import annotations

import contextlib
import random
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import logeion
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.polling import until
from tests.harness.soak import Workload, soak
from tests.mirror import harness as h
from tests.mirror.harness import COMMITTED, EARLIEST, ISOLATIONS, UNCOMMITTED, WITHIN_S, brief, offsets, read
from tests.mirror.sources import SOURCES, AnySource
from tests.mirror.writers import COMPACTED_SOON, IN_TRANSACTIONS, TOPICS, Writers
from tests.soak.kills import Victim, kill, main

NAME, GROUP, PARTITIONS = "moving", "readers", 3
KILLS_A_RESTART = 10
# Leaders soon return to a killed node. Else many kills would hit a node that copies nothing.
ENVIRONMENT = {"LOGEION_CONTROLLER__REBALANCE_MS": "2000"}
COMPACTED = [topic for topic, configs in TOPICS.items() if configs is COMPACTED_SOON]
VICTIMS: dict[str, Victim] = {
    "mirror": (6, "mirror", ""),
    "partition": (4, "partition", tuple(TOPICS)),
    "replica": (1, "replica", tuple(TOPICS)),
    "worker": (3, "worker", ""),
    "gateway": (2, "gateway", ""),
    "controller": (1, "controller", ""),
    "node": (3, "node", ""),
}


class Mirroring(Workload):
    """The source's clients and its operator. Each step prints a line, so an offset can be traced to its fault."""

    def __init__(self, source: AnySource, cluster: Cluster, seed: int) -> None:
        self.source, self.cluster, self.chance = source, cluster, random.Random(seed)
        self.there, self.here = source.bootstrap, cluster.bootstrap
        self.writers = Writers(self.there, seed)
        self.topics = self.writers.topics
        self.clients = contextlib.ExitStack()
        self.theirs = self.clients.enter_context(logeion.connect(self.there)).admin
        self.ours = self.clients.enter_context(logeion.connect(self.here)).admin
        self.counts: Counter[str] = Counter()
        self.ends: h.Offsets = {}
        self.starts: h.Offsets = {}
        # All that "trimmed" has had since the mirror's start, by isolation level. The target keeps it.
        self.untrimmed: dict[str, dict[int, h.Records]] = {isolation: {} for isolation in ISOLATIONS}

    def say(self, text: str) -> None:
        print(f"{time.strftime('%H:%M:%S')} {text}", file=sys.stderr, flush=True)

    def start(self) -> None:
        """The source has gaps and a deleted beginning before the mirror is created."""
        for topic, configs in TOPICS.items():
            self.theirs.create_topic(topic, partitions=PARTITIONS, configs=configs)
        self.writers.start()

        def has_history() -> bool:
            self.writers.check()
            stable = offsets(self.there, IN_TRANSACTIONS, isolation=COMMITTED)
            compacted = read(self.there, "compacted").values()
            return min(stable.values()) > 50 and any(len(records) < max(records, default=0) for records in compacted)

        until(has_history, WITHIN_S, "transactions and a compaction at the source", pause_s=1.0)
        for where, end in offsets(self.there, ["trimmed"], isolation=COMMITTED).items():
            self.starts[where] = self.theirs.delete_records(*where, self.chance.randrange(1, end))
        # The group is ahead of the copy until the load ends, so an offset that is not capped always shows.
        self.theirs.commit_group_offsets(GROUP, dict.fromkeys(offsets(self.there, TOPICS), 10**9))
        h.mirror(self.here, "create", NAME, "--from", self.there)
        self.say(f"created the mirror; the source starts at {brief(self.starts)}")

    # Faults

    def faults(self, victims: Sequence[str]) -> Iterator[Callable[[], None]]:
        """The first kill does not wait for the first copy, and one kill in three follows the last one at once."""
        for number, victim in enumerate(victims):
            if number == len(victims) // 2:
                yield self.grow_source
            yield partial(self.kill, number + 1, victim)
            if number % KILLS_A_RESTART == 1:
                yield from (self.restart_source, self.await_copy, self.trim_source)
            elif self.chance.randrange(3):
                yield self.await_copy

    def kill(self, number: int, victim: str) -> None:
        def killed() -> int:
            node = self.chance.choice(self.cluster.nodes)
            return node if kill(self.cluster, VICTIMS[victim], node, self.chance) else 0

        self.writers.burst.set()
        node = until(killed, WITHIN_S, lambda: f"a running {victim}:\n{self.cluster.complaint()}", pause_s=0.1)
        self.say(f"kill {number}: {victim} at node {node}")

    def restart_source(self) -> None:
        self.say(f"restarted the source after {self.source.restart(self.counts['restarts of the source'])}")
        self.counts["restarts of the source"] += 1

    def grow_source(self) -> None:
        self.theirs.create_topic("late", partitions=1)
        self.theirs.grow_topic("plain", PARTITIONS + 1)
        self.topics.append("late")
        self.say("the source has a new topic and a new partition")

    def trim_source(self) -> None:
        """Deletes what is copied."""
        there, here = (offsets(side, ["trimmed"], isolation=COMMITTED) for side in (self.there, self.here))
        copied = {where: min(there[where], here[where]) for where in there}
        for isolation in ISOLATIONS:
            self.originals("trimmed", isolation)
        for where, end in copied.items():
            self.theirs.delete_records(*where, end)
        self.say(f"the source starts at {brief(copied)}")

    def await_copy(self) -> None:
        self.writers.check()
        self.check_offsets()
        h.await_copy(self.there, self.here, self.topics)
        self.check_offsets()
        self.say(f"  copied {brief(self.ends)}")

    def check_offsets(self) -> None:
        committed = self.ours.group_offsets(GROUP)
        for where, end in h.offsets_now(self.here, self.topics).items():
            if end >= 0:
                assert end >= self.ends.get(where, 0), f"the end of {where} went back from {self.ends[where]} to {end}"
                assert end >= committed.get(where, 0), f"{where} ends at {end}, but the group is at {committed[where]}"
                self.ends[where] = end

    # The end

    def finish(self) -> None:
        self.writers.stop()
        self.writers.check()
        ends = partial(offsets, self.there, self.topics)
        until(lambda: ends(isolation=COMMITTED) == ends(), WITHIN_S, "the last markers at the source")
        self.cluster.wait_healthy(WITHIN_S)
        self.await_copy()
        wanted, group = ends(), partial(self.ours.group_offsets, GROUP)
        self.theirs.commit_group_offsets(GROUP, wanted)
        until(lambda: group() == wanted, WITHIN_S, lambda: f"the group at {brief(wanted)}, not {brief(group())}")
        # A promotion is refused if any partition has stopped.
        self.say(h.mirror(self.here, "promote", NAME, "--yes").strip())

    def end(self) -> None:
        self.writers.stop()
        self.clients.close()

    def originals(self, topic: str, isolation: str) -> dict[int, h.Records]:
        kept = self.untrimmed[isolation] if topic == "trimmed" else {}
        for number, records in read(self.there, topic, isolation).items():
            kept.setdefault(number, {}).update(records)
        return kept

    def anomalies(self) -> Iterator[str]:
        if (starts := offsets(self.here, ["trimmed"], EARLIEST)) != self.starts:
            yield f"the copy starts at {brief(starts)}, not at {brief(self.starts)}"
        for isolation in ISOLATIONS:
            there, here = (offsets(side, self.topics, isolation=isolation) for side in (self.there, self.here))
            if there != here:
                yield f"{isolation}: the source ends at {brief(there)}, and the target at {brief(here)}"
            for topic in self.topics:
                # Compaction removes aborted records, and each side compacts in its own time.
                if (topic, isolation) != ("changelog", UNCOMMITTED):
                    records = self.originals(topic, isolation)
                    self.counts[f"records compared, {isolation}"] += sum(map(len, records.values()))
                    yield from h.differences(
                        self.there, self.here, topic, records, isolation, compacted=topic in COMPACTED
                    )
        yield from h.tracebacks(self.cluster.log)

    def judge(self) -> dict[str, Any]:
        found = list(self.anomalies())
        assert not found, "\n".join(found)
        assert self.writers.counts["commits"] and self.writers.counts["aborts"], self.writers.counts
        return {"valid": True, **self.counts, **self.writers.counts}


def run(folder: Path, victims: Sequence[str], seed: int, source: str) -> dict[str, Any]:
    """The figures of one run. An anomaly raises an AssertionError, with the mirror's state and the logs as notes."""
    began = time.monotonic()
    with (
        SOURCES[source](folder / "source") as origin,
        running_cluster(folder / "target", environment=ENVIRONMENT) as cluster,
        h.explained(cluster.bootstrap, NAME, origin.log, cluster.log),
    ):
        load = Mirroring(origin, cluster, seed)
        load.say(f"source {source} at {origin.bootstrap}, target at {cluster.bootstrap}, seed {seed}")
        result = soak(load, load.faults(victims))
    seconds = round(time.monotonic() - began)
    return result | {"source": source, "seed": seed, "seconds": seconds, "kills": Counter(victims)}


if __name__ == "__main__":
    main(run, VICTIMS, source=list(SOURCES))
