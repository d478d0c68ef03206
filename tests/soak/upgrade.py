"""Upgrades a cluster of an earlier commit node by node under load, and judges what its clients saw.

    python -m tests.soak.upgrade [--commit 243cca4] [--keep FOLDER]

Three voters start from that commit of this repository. One after another is stopped and started from this checkout.
While both releases run, a node of each is killed, and the preferred leaders are elected: so each release leads and
follows the other. At the end the features are finalised. The clients and the checker are those of ``chaos``.
"""

from __future__ import annotations

import argparse
import sys
import time
from functools import partial
from pathlib import Path

import msgspec

from logeion.actors.metadata.features import SUPPORTED
from tests.checker.report import chosen, report
from tests.harness.histories import Run, create_replicated, create_topic
from tests.harness.polling import until
from tests.harness.served import Served, served
from tests.harness.soak import run_folder, soak

FIRST_RELEASE = "243cca4"
# The load avoids two bugs of that release's gateways. They may name an end below an acknowledged record
# (docs/design/reads.md). From OffsetFetch 2 on they put NOT_COORDINATOR only where aiokafka does not look, so aiokafka
# starts again at 0.
FIRST_RELEASE_LOAD = {"ends": 0.0, "offset_fetch_version": 1}
TOPIC, PARTITIONS = "load", 6
# How many records must be acknowledged after each step.
PROGRESS = 300
# Parked fetches end soon, so both releases meet the other one's idle partitions.
SETTINGS = "[replica]\nfetch_wait_ms = 200\n"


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


def upgrade_node(cluster: Served, run: Run, node: int) -> None:
    del cluster.sources[node]
    restart(cluster, run, node, kill=False)
    if cluster.sources:
        restart(cluster, run, max(cluster.sources) if node == 1 else 1, kill=True)
        return
    for name, (_, highest) in SUPPORTED.items():
        cluster.ask("cluster", "features", "--set", f"{name}={highest}")


def upgrade(folder: Path, commit: str, per_second: float = 300.0) -> bool:
    """Whether the checker finds the history valid."""
    with served(folder, "abc", SETTINGS, voters=3, commit=commit) as cluster:
        create_topic(cluster.bootstrap, "idle", 3, 3)
        create_replicated(cluster, TOPIC, PARTITIONS)
        run = Run(cluster, folder, TOPIC, PARTITIONS)
        upgrades = [partial(upgrade_node, cluster, run, node) for node in cluster.nodes]
        judgement = soak(
            run, upgrades, per_second=per_second, **(FIRST_RELEASE_LOAD if commit == FIRST_RELEASE else {})
        )
        (folder / "verdict.json").write_bytes(msgspec.json.encode(report(judgement, run.paths, 0.0)))
        pauses = [round(max(gaps.values(), default=0.0)) for gaps in judgement.fault_gaps]
        print(f"{run.acked()} records acknowledged, {run.batches} batches of {run.replicas} replicas compared")
        print(f"longest pause of a partition in each step: {pauses} ms")
        print(f"valid: {judgement.valid}, anomalies: {dict(judgement.findings.strict) or 'none'}")
        for finding in chosen(judgement):
            if finding.anomaly in judgement.findings.strict:
                print(f"{finding.anomaly} in {finding.key} at {finding.offsets}: {finding.note}")
    return judgement.valid is True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--commit", default=FIRST_RELEASE)
    parser.add_argument("--keep", type=Path, help="a new folder for data, logs and histories, which then stay")
    wanted = parser.parse_args()
    with run_folder(wanted.keep) as folder:
        if not upgrade(folder, wanted.commit):
            sys.exit(1)


if __name__ == "__main__":
    main()
