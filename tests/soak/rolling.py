"""One ``logeion cluster upgrade`` and many ``logeion cluster restart`` under load. No error may reach a client.

    python -m tests.soak.rolling [--restarts 10] [--commit 243cca4] [--keep FOLDER]

The clients and the checker are those of ``chaos``. The result is appended to bench/results/rolling.jsonl.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path
from typing import Any

from bench.harness.report import commit, machine
from tests.harness.histories import Run, create_topic
from tests.harness.served import Served
from tests.harness.tools import ROOT
from tests.soak.upgrade import FIRST_RELEASE, PARTITIONS, TOPIC, check_out

RESULTS = ROOT / "bench/results/rolling.jsonl"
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


def measure(folder: Path, earlier: str, restarts: int) -> dict[str, Any]:
    cluster = Served(folder, "abc", voters=3)
    cluster.sources = dict.fromkeys(cluster.nodes, check_out(earlier, folder / "earlier"))
    run = Run(cluster, folder, TOPIC, PARTITIONS)
    try:
        cluster.start(*cluster.nodes)
        create_topic(cluster.bootstrap, TOPIC, PARTITIONS, 3, {"min.insync.replicas": "2"})
        cluster.wait_healthy()
        # With more members the load forces rebalances, which refuse commits without any restart.
        run.start(per_second=PER_SECOND, members=1, ends=0.0)
        began = time.monotonic()
        roll(cluster, run, "upgrade", "--run", f"touch '{folder}/upgrade-{{node}}'", "--finalise")
        assert not cluster.sources and all(
            feature["level"] == feature["highest"] for feature in cluster.json("cluster", "features")
        )
        for _ in range(restarts):
            roll(cluster, run, "restart")
        seconds = time.monotonic() - began
        run.finish()
    finally:
        run.end()
        cluster.destroy()
    judgement = run.judge()
    return {
        "commit": commit(),
        "machine": machine(),
        "load_average": round(os.getloadavg()[2]),
        "upgraded_from": earlier,
        "rolling_restarts": restarts,
        "node_starts": sum(
            (folder / f"log-{node}").read_text().count(f"node {node} ready in") for node in cluster.nodes
        ),
        "seconds": round(seconds),
        "acknowledged": run.acked(),
        "commits": run.counted("commit ok"),
        "longest_pauses_ms": [round(max(gaps.values(), default=0.0)) for gaps in judgement.fault_gaps],
        "client_errors": client_errors(run),
        "anomalies": dict(judgement.findings.strict),
        "valid": judgement.valid,
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--commit", default=FIRST_RELEASE)
    parser.add_argument("--restarts", type=int, default=10)
    parser.add_argument("--keep", type=Path, help="a new folder for data, logs and histories, which then stay")
    wanted = parser.parse_args()
    folder = (wanted.keep or Path(tempfile.mkdtemp(prefix="logeion-rolling-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    print(f"data and logs stay in {folder} if the run fails", flush=True)
    result = measure(folder, wanted.commit, wanted.restarts)
    print(json.dumps(result, indent=1))
    with RESULTS.open("a") as results:
        results.write(json.dumps(result) + "\n")
    passed = result["valid"] is True and not result["client_errors"]
    if passed and wanted.keep is None:
        shutil.rmtree(folder)
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
