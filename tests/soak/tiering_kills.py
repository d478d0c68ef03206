"""``make tiering-kills``: three nodes tier a loaded topic to MinIO, through kills of actors, nodes and the store.

Replicas are replaced on the way, and a consumer replays the topic all the time. At the end each partition has at least
ten times its local limit, and Java's client and confluent-kafka must read every record once, at both isolation levels.
"""

from __future__ import annotations

import contextlib
import random
import subprocess
import sys
import time
import zlib
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

import logeion
from logeion.cli.kit.common import run_with_cluster_client
from logeion.client.admin.operations import Operations
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.minio import Minio
from tests.harness.peers import java_program
from tests.harness.polling import until
from tests.harness.soak import Workload, soak
from tests.mirror.harness import COMMITTED, ISOLATIONS, WITHIN_S, offsets, read, tracebacks
from tests.soak.kills import Victim, kill, main
from tests.soak.replays import Replays

TOPIC, PARTITIONS, SEGMENT_BYTES = "history", 3, 32 * 1024
# Local retention keeps less than one further segment.
LOCAL_BYTES = 2 * SEGMENT_BYTES
CONFIGS = {
    "remote.storage.enable": "true",
    "segment.bytes": str(SEGMENT_BYTES),
    "local.retention.bytes": str(SEGMENT_BYTES),
    "file.delete.delay.ms": "0",
    "min.insync.replicas": "2",
}
KILLS_A_REPLACEMENT = 10
ENVIRONMENT = {"LOGEION_CONTROLLER__REBALANCE_MS": "2000", "LOGEION_TRANSACTIONS__STATE_PARTITIONS": "1"}
VICTIMS: dict[str, Victim] = {
    "tiering": (5, "tiering", ""),
    "partition": (3, "partition", TOPIC),
    "replica": (2, "replica", TOPIC),
    "store": (3, "", ""),
    "worker": (2, "worker", ""),
    "gateway": (1, "gateway", ""),
    "controller": (1, "controller", ""),
    "node": (3, "node", ""),
}


def say(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {text}", file=sys.stderr, flush=True)


class Tiered(Workload):
    """The clients, and the operator of cluster and store."""

    def __init__(self, cluster: Cluster, minio: Minio, seed: int) -> None:
        self.cluster, self.minio, self.chance = cluster, minio, random.Random(seed)
        self.load = Replays(cluster.bootstrap, TOPIC, PARTITIONS, seed)

    def start(self) -> None:
        with logeion.connect(self.cluster.bootstrap) as client:
            client.admin.create_topic(TOPIC, partitions=PARTITIONS, replication_factor=3, configs=CONFIGS)
        self.load.start()
        self.await_uploads()

    def wait(self, condition: Callable[[], object], what: str) -> None:
        def holds() -> object:
            self.load.check()
            return condition()

        until(holds, WITHIN_S, lambda: f"{what}:\n{self.cluster.complaint()}\n{self.cluster.log_tail()}", pause_s=0.1)

    def replicas(self) -> list[Path]:
        cluster = self.cluster
        return [cluster.folder_of(node, f"{TOPIC}-{number}") for node in cluster.nodes for number in range(PARTITIONS)]

    def await_uploads(self) -> None:
        """Until each replica has deleted a further segment."""

        def firsts() -> list[int]:
            return [min((int(file.stem) for file in folder.glob("*.log")), default=0) for folder in self.replicas()]

        before = firsts()
        self.wait(lambda: all(new > old for new, old in zip(firsts(), before, strict=True)), f"starts above {before}")

    def await_size(self, size: int) -> None:
        self.wait(lambda: min(self.load.sizes) >= size, f"{size} acknowledged bytes in each partition")

    # Faults

    def faults(self, victims: Sequence[str]) -> Iterator[Callable[[], None]]:
        """Every other kill follows the last one at once."""
        for number, victim in enumerate(victims):
            yield partial(self.kill, number + 1, victim)
            if number % KILLS_A_REPLACEMENT == 1:
                yield self.replace_replica
            elif self.chance.randrange(2):
                yield self.await_uploads

    def kill(self, number: int, victim: str) -> None:
        cluster, chance = self.cluster, self.chance
        say(f"kill {number}: {victim}")
        if victim == "store":
            self.minio.kill()
            self.await_size(min(self.load.sizes) + LOCAL_BYTES)
            self.minio.start()
        else:
            self.wait(lambda: kill(cluster, VICTIMS[victim], chance.choice(cluster.nodes), chance), f"a {victim}")

    def replace_replica(self) -> None:
        """The new replica leads afterwards, so producers and consumers depend on what it got from the store."""
        cluster, where = self.cluster, logeion.TopicPartition(TOPIC, self.chance.randrange(PARTITIONS))
        key, (node, *others) = f"{TOPIC}-{where.partition}", self.chance.sample(cluster.nodes, 3)
        say(f"a new replica of {key} on node {node}")
        cluster.wait_healthy(WITHIN_S)
        self.reassign(where, others)
        self.wait(lambda: not cluster.folder_of(node, key).exists(), "the removal of the replica")
        self.reassign(where, [node, *others])
        self.wait(lambda: cluster.actors("partition", node=node, name=key), "the new replica as leader")

    def reassign(self, where: logeion.TopicPartition, nodes: list[int]) -> None:
        errors = run_with_cluster_client(
            self.cluster.bootstrap, WITHIN_S, lambda to: Operations(to).reassign_partitions({where: nodes})
        )
        assert errors == {where: None}, errors

    # The end

    def finish(self) -> None:
        self.await_size(10 * LOCAL_BYTES)
        say("the clients stop")
        self.load.stop()
        self.cluster.wait_healthy(WITHIN_S)
        ends = partial(offsets, self.cluster.bootstrap, [TOPIC])
        self.wait(lambda: ends(isolation=COMMITTED) == ends(), "the last markers")
        self.wait(self.within_limit, f"at most {LOCAL_BYTES} bytes in each replica")

    def within_limit(self) -> bool:
        with contextlib.suppress(FileNotFoundError):
            logs = ([*folder.glob("*.log"), *folder.glob("*.log.deleted")] for folder in self.replicas())
            return all(sum(file.stat().st_size for file in files) <= LOCAL_BYTES for files in logs)
        return False

    def end(self) -> None:
        self.load.stop()

    def anomalies(self) -> Iterator[str]:
        bootstrap = self.cluster.bootstrap
        lines: Counter[str] = Counter()
        for isolation in ISOLATIONS:
            found = read(bootstrap, TOPIC, isolation)
            values = {(number, offset): seen.value for number in found for offset, seen in found[number].items()}
            self.load.counts[f"records, {isolation}"] = len(values)
            yield from (f"{isolation}: {text}" for text in islice(self.load.anomalies(isolation, values), 10))
            lines.update(f"{isolation} {at[0]} {at[1]} {zlib.crc32(value)}" for at, value in values.items())
        java = subprocess.check_output(java_program("Checksums", bootstrap, TOPIC), text=True, timeout=2 * WITHIN_S)
        lines.subtract(java.splitlines())
        yield from islice((f"Java's client and confluent-kafka differ: {line}" for line in lines if lines[line]), 10)
        yield from tracebacks(self.cluster.log)

    def judge(self) -> dict[str, Any]:
        say("both clients read the whole topic")
        found = list(self.anomalies())
        counts = self.load.counts
        counts["skips to the remote end"] = self.cluster.log.read_text(errors="replace").count(" to the remote end ")
        counts["times the local limit"] = min(self.load.sizes) // LOCAL_BYTES
        return {"valid": not found, "anomalies": found, **counts}


def run(folder: Path, victims: Sequence[str], seed: int) -> dict[str, Any]:
    """The figures and the verdict of one run."""
    began = time.monotonic()
    with (
        Minio(folder / "minio") as minio,
        running_cluster(folder / "cluster", environment=ENVIRONMENT | minio.environment()) as cluster,
    ):
        load = Tiered(cluster, minio, seed)
        result = soak(load, load.faults(victims))
    return result | {"seed": seed, "seconds": round(time.monotonic() - began), "kills": Counter(victims)}


if __name__ == "__main__":
    main(run, VICTIMS)
