"""``make transaction-kills``: kills partitions, coordinators and nodes under a transactional load, and judges it.

The next kill comes as soon as a few transactions have committed, or at once; it does not wait for a healthy cluster.
"""

from __future__ import annotations

import random
import time
from collections import Counter
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from tests.checker.judge import judge_files
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.histories import Load
from tests.harness.loads.common import History
from tests.harness.loads.transaction_load import COPIERS, OUTPUT
from tests.harness.polling import until
from tests.harness.soak import Workload, soak
from tests.soak.kills import Victim, kill, main

NODES = 3
PROGRESS_S = 90.0
ENVIRONMENT = {
    "LOGEION_NODE__WORKERS": "2",
    "LOGEION_TRANSACTIONS__STATE_PARTITIONS": "2",
    "LOGEION_GROUPS__OFFSETS_PARTITIONS": "2",
}
VICTIMS: dict[str, Victim] = {
    "partition": (5, "partition", OUTPUT),
    "partition of __transaction_state": (3, "partition", "__transaction_state"),
    "partition of __consumer_offsets": (2, "partition", "__consumer_offsets"),
    "replica": (1, "replica", ""),
    "transaction coordinator": (6, "coordinator", "__transaction_state"),
    "group coordinator": (3, "coordinator", ("writer", COPIERS)),
    "worker": (2, "worker", ""),
    "gateway": (1, "gateway", ""),
    "node": (2, "node", ""),
}


class Transactions(Workload):
    """The process of the transactional load, and the kills that its history is judged with."""

    def __init__(self, cluster: Cluster, folder: Path, seed: int) -> None:
        self.cluster, self.seed = cluster, seed
        self.chance = random.Random(seed)
        self.kills = History(folder / "kills.jsonl", 1)
        self.load = Load("transactions", folder, first=1, bootstrap=cluster.bootstrap, seed=seed)

    def start(self) -> None:
        self.load.until("running")

    def inject(self, victim: str) -> None:
        def killed() -> bool:
            return kill(self.cluster, VICTIMS[victim], self.chance.choice(self.cluster.nodes), self.chance)

        until(killed, PROGRESS_S, f"a running {victim}", pause_s=0.2)
        self.kills.write("fault", "ok", 0, time.monotonic(), f"kill of a {victim}")
        self.load.tell(str(self.chance.choice((0, 4, 8, 12))))
        self.load.until("committed")

    def finish(self) -> None:
        self.cluster.wait_healthy(PROGRESS_S)
        self.load.tell("stop")
        self.figures = self.load.until("figures", 2 * PROGRESS_S)
        self.load.until("ended")

    def end(self) -> None:
        self.load.end()
        self.kills.close()

    def judge(self) -> dict[str, Any]:
        judgement = judge_files([self.load.history, self.load.history.with_name("kills.jsonl")])
        return {
            "valid": judgement.valid,
            "anomalies": dict(judgement.findings.strict),
            "seed": self.seed,
            "transactions": dict(sorted(self.load.counts.items())),
            "commits": self.figures["commits"],
            "fatal_errors": self.figures["fatal_errors"],
            "records_read": sum(key["read"] for key in judgement.keys.values()),
        }


def run(folder: Path, victims: Sequence[str], seed: int) -> dict[str, Any]:
    """The figures and the verdict of one run. The folder gets the data, the nodes' log and the history."""
    began = time.monotonic()
    with running_cluster(folder / "cluster", NODES, environment=ENVIRONMENT) as cluster:
        load = Transactions(cluster, folder, seed)
        result = soak(load, [partial(load.inject, victim) for victim in victims])
    return result | {"seconds": round(time.monotonic() - began), "kills": Counter(victims)}


if __name__ == "__main__":
    main(run, VICTIMS)
