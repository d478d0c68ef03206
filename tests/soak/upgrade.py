"""Upgrades a cluster of an earlier commit node by node under load, and judges what its clients saw.

    python -m tests.soak.upgrade [--commit 243cca4] [--keep FOLDER]

Three voters start from that commit of this repository. One after another is stopped and started from this checkout.
While both releases run, a node of each is killed, and the preferred leaders are elected: so each release leads and
follows the other. At the end the features are finalised. The clients and the checker are those of ``chaos``.
"""

from __future__ import annotations

import argparse
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import msgspec

from logeion.actors.metadata.features import SUPPORTED
from tests.checker.report import report
from tests.harness.broker import until
from tests.harness.histories import Run, create_topic
from tests.harness.served import Served
from tests.harness.tools import ROOT

FIRST_RELEASE = "243cca4"
TOPIC, PARTITIONS = "load", 6
# How many records must be acknowledged after each step.
PROGRESS = 300
# Parked fetches end soon, so both releases meet the other one's idle partitions.
SETTINGS = "[replica]\nfetch_wait_ms = 200\n"


def check_out(commit: str, folder: Path) -> Path:
    """The files of this commit. A Python that starts in their folder imports them, not the installed package."""
    folder.mkdir()
    archive = subprocess.check_output(["git", "archive", commit, "logeion", "actors", "client"], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
    where = "import logeion.actors as it; print(it.__file__)"
    imported = subprocess.check_output([sys.executable, "-c", where], cwd=folder, text=True)
    assert imported.startswith(str(folder)), f"the earlier release would import {imported}"
    return folder


def restart(cluster: Served, run: Run, node: int, *, kill: bool) -> None:
    """Start this node again, and wait until it leads and the clients go on."""
    began = time.monotonic()
    (cluster.kill if kill else cluster.stop)(node)
    cluster.start(node)
    cluster.wait_healthy()
    cluster.ask("cluster", "elect")
    until(lambda: any(cluster.view(node).partitions[key].leader == node for key in run.keys), 30, f"node {node} leads")
    run.fault(began, "node_kill" if kill else "node_restart", keys=None, majority=True, note=f"node {node}")
    wanted = run.acked() + PROGRESS
    until(lambda: run.acked() >= wanted, 30.0, "the clients go on")
    print(f"node {node} {'killed' if kill else 'upgraded'}; not upgraded: {sorted(cluster.sources)}", flush=True)


def upgrade(folder: Path, commit: str) -> bool:
    """Whether the checker finds the history valid."""
    cluster = Served(folder, ["a", "b", "c"], SETTINGS, voters=3)
    cluster.sources = dict.fromkeys(cluster.nodes, check_out(commit, folder / "earlier"))
    run = Run(cluster, folder, TOPIC, PARTITIONS)
    try:
        cluster.start(*cluster.nodes)
        create_topic(cluster.bootstrap, TOPIC, PARTITIONS, 3, {"min.insync.replicas": "2"})
        create_topic(cluster.bootstrap, "idle", 3, 3)
        cluster.wait_healthy()
        # A gateway of the first release may name an end below an acknowledged record (decision 0018).
        run.start(per_second=300.0, ends=0.0 if commit == FIRST_RELEASE else 4.0)
        for node in cluster.nodes:
            del cluster.sources[node]
            restart(cluster, run, node, kill=False)
            if cluster.sources:
                restart(cluster, run, max(cluster.sources) if node == 1 else 1, kill=True)
        for name, (_, highest) in SUPPORTED.items():
            cluster.ask("cluster", "features", "--set", f"{name}={highest}")
        run.finish()
    finally:
        run.end()
        cluster.destroy()
    judgement = run.judge()
    (folder / "verdict.json").write_bytes(msgspec.json.encode(report(judgement, run.paths, 0.0)))
    pauses = [round(max(gaps.values(), default=0.0)) for gaps in judgement.fault_gaps]
    print(f"{run.acked()} records acknowledged, {run.batches} batches of {run.replicas} replicas compared")
    print(f"longest pause of a partition in each step: {pauses} ms")
    print(f"valid: {judgement.valid}, anomalies: {dict(judgement.findings.strict) or 'none'}")
    return judgement.valid is True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--commit", default=FIRST_RELEASE)
    parser.add_argument("--keep", type=Path, help="a new folder for data, logs and histories, which then stay")
    wanted = parser.parse_args()
    folder = (wanted.keep or Path(tempfile.mkdtemp(prefix="logeion-upgrade-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    print(f"data, logs and verdict.json stay in {folder} if the run fails", flush=True)
    valid = upgrade(folder, wanted.commit)
    if valid and wanted.keep is None:
        shutil.rmtree(folder)
    return 0 if valid else 1


if __name__ == "__main__":
    sys.exit(main())
