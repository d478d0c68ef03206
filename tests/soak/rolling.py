"""One ``logeion cluster upgrade`` and many ``logeion cluster restart`` under load. No error may reach a client.

    python -m tests.soak.rolling [--restarts 10] [--commit fb8e8aed] [--keep FOLDER]

The clients and the checker are those of ``chaos``.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import subprocess
import sys
import time
from collections import Counter
from functools import partial
from pathlib import Path
from typing import Any

from bench.harness.report import commit, machine
from tests.harness.histories import Run, create_replicated
from tests.harness.served import Served, served
from tests.harness.soak import run_folder, soak
from tests.harness.tools import ROOT
from tests.soak.upgrade import PARTITIONS, PREVIOUS_RELEASE, TOPIC

PER_SECOND = 600.0


def roll(cluster: Served, run: Run, *arguments: str) -> None:
    """Runs the command. Meanwhile, this function upgrades each node for which a file ``upgrade-N`` appears."""
    began = time.monotonic()
    line = [sys.executable, "-m", "logeion", "cluster", *arguments, "--yes", "--wait", "5m", "-b", cluster.bootstrap]
    with subprocess.Popen(line, cwd=ROOT) as command:
        try:
            while command.poll() is None:
                for node in [node for node in cluster.sources if (cluster.folder / f"upgrade-{node}").exists()]:
                    del cluster.sources[node]
                    cluster.stop(node)
                    cluster.launch(node)
                time.sleep(0.1)
        finally:
            command.kill()
    assert command.returncode == 0
    run.fault(began, "node_restart", keys=None, majority=True, note=arguments[0])


def client_errors(run: Run) -> Counter[str]:
    """All errors that the clients' programs saw, except for the records that are invalid on purpose."""
    found: Counter[str] = Counter()
    for load in run.loads:
        found.update({f"{load.module}: {what}": n for what, n in load.counts.items() if re.search("error|ended", what)})
        with load.history.open() as lines:
            for entry in (json.loads(line) for line in lines if '"why"' in line):
                if not re.search("invalid_?timestamp", entry["why"], re.IGNORECASE):
                    found[f"{load.module}: {entry['f']} {entry['why'][:150]}"] += 1
    return found


def upgrade(cluster: Served, run: Run) -> None:
    roll(cluster, run, "upgrade", "--run", f"touch '{cluster.folder}/upgrade-{{node}}'", "--finalise")
    assert not cluster.sources
    assert all(feature["level"] == feature["highest"] for feature in cluster.json("cluster", "features"))


def measure(folder: Path, earlier: str, restarts: int) -> dict[str, Any]:
    with served(folder, "abc", voters=3, commit=earlier) as cluster:
        create_replicated(cluster, TOPIC, PARTITIONS)
        run = Run(cluster, folder, TOPIC, PARTITIONS)
        rolls = [partial(upgrade, cluster, run)] + [partial(roll, cluster, run, "restart")] * restarts
        # With more members the load forces rebalances, which refuse commits without any restart.
        judgement = soak(run, rolls, per_second=PER_SECOND, members=1, ends=0.0, acks_1=False)
    return {
        "commit": commit(),
        "machine": machine(),
        "load_average": round(os.getloadavg()[2]),
        "upgraded_from": earlier,
        "rolling_restarts": restarts,
        "node_starts": sum(
            cluster.commands[node].log.read_text().count(f"node {node} ready in") for node in cluster.nodes
        ),
        "seconds": round(judgement.faults[-1].until - judgement.faults[0].t),
        "acknowledged": run.acked(),
        "commits": run.counted("commit ok"),
        "longest_pauses_ms": [round(max(gaps.values(), default=0.0)) for gaps in judgement.fault_gaps],
        "client_errors": client_errors(run),
        "anomalies": dict(judgement.findings.strict),
        "valid": judgement.valid,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--commit", default=PREVIOUS_RELEASE)
    parser.add_argument("--restarts", type=int, default=10)
    parser.add_argument("--keep", type=Path, help="a new folder for data, logs and histories, which then stay")
    wanted = parser.parse_args()
    with run_folder(wanted.keep) as folder:
        result = measure(folder, wanted.commit, wanted.restarts)
        print(json.dumps(result, indent=1))
        if result["valid"] is not True or result["client_errors"]:
            sys.exit(1)


if __name__ == "__main__":
    main()
