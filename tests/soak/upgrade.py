"""Upgrades a cluster of an earlier commit node by node under load, and judges what its clients saw.

    python -m tests.soak.upgrade [--commit fb8e8aed] [--keep FOLDER]

Three voters start from a wheel of that commit of this repository. One after another gets a wheel of this checkout, by
the steps "stop, install, start" of docs/operate/upgrading.md. While both releases run, a node of each is killed, and
the preferred leaders are elected: so each release leads and follows the other. At the end the features are finalised.
The clients and the checker are those of ``chaos``.

``roll_back`` takes a cluster of the previous release up and back again, with old records and a queue in it.
``upgrade_by_full_stop`` is for an older release, whose nodes must first be refused beside new ones.

With ``--commit ''`` the nodes start from this checkout, and a later release is installed beside them while they run.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from urllib.request import urlopen
from zipfile import ZipFile

import msgspec

import logeion
from logeion.actors.metadata.features import SUPPORTED
from tests.checker.report import chosen, report
from tests.harness.histories import Run, create_replicated, create_topic
from tests.harness.polling import until
from tests.harness.served import Served
from tests.harness.soak import run_folder, soak
from tests.harness.too_old import check_command_refuses, check_new_node_ends, check_old_node_is_kept_out
from tests.harness.validated import check_validation, create_validated_topic
from tests.soak.installed import Installed, build_next_wheel, build_wheel, installed, manual_steps
from tests.soak.kept_records import DAY_MS, KeptRecords

FIRST_RELEASE, PREVIOUS_RELEASE = "243cca4", "fb8e8aed"
# The load avoids two bugs of that release's gateways. They may name an end below an acknowledged record
# (docs/design/reads.md). From OffsetFetch 2 on they put NOT_COORDINATOR only where aiokafka does not look, so aiokafka
# starts again at 0.
FIRST_RELEASE_LOAD = {"ends": 0.0, "offset_fetch_version": 1}
TOPIC, PARTITIONS = "load", 6
VALIDATED = "validated"
# How many records must be acknowledged after each step.
PROGRESS = 300
# Parked fetches end soon, so both releases meet the other one's idle partitions.
SETTINGS = "[replica]\nfetch_wait_ms = 200\n"


def await_progress(cluster: Served, run: Run, node: int, began: float, fault: str, *, majority: bool = True) -> None:
    """Waits until the node leads again, and the clients go on."""
    cluster.wait_healthy()
    cluster.ask("cluster", "elect")
    until(lambda: any(cluster.view(node).partitions[key].leader == node for key in run.keys), 30, f"node {node} leads")
    run.fault(began, fault, keys=None, majority=majority, note=f"node {node}")
    wanted = run.acked() + PROGRESS
    until(lambda: run.acked() >= wanted, 30.0, "the clients go on")
    print(f"{fault} of node {node}", flush=True)


def kill_and_start(cluster: Served, run: Run, node: int) -> None:
    began = time.monotonic()
    cluster.kill(node)
    cluster.start(node)
    await_progress(cluster, run, node, began, "node_kill")


def check_late_code(cluster: Installed, node: int, wheel: Path) -> None:
    """Uses the node's admin port and its validation, for the first time since its start. It must run this wheel."""
    admin = cluster.commands[node].read_node_details()["nodes"][0]["admin"][0]
    with urlopen(f"http://{admin}/api/host", timeout=60) as answer:
        assert json.load(answer)["version"] == wheel.name.split("-")[1]
    with urlopen(f"http://{admin}/static/main.js", timeout=60) as answer, ZipFile(wheel) as files:
        assert answer.read() == files.read("logeion/console/static/main.js")
    if cluster.registry_ports:
        led = until(partial(validated_partitions_led_by, cluster, node), 30.0, f"node {node} leads {VALIDATED}")
        check_validation(cluster.bootstrap, VALIDATED, led[0])


def validated_partitions_led_by(cluster: Served, node: int) -> list[int]:
    return [number for number in range(3) if cluster.partition(VALIDATED, number, node).leader == node]


def stop_install_start(cluster: Installed, run: Run, wheel: Path, check: Callable[[], None] = lambda: None) -> None:
    """``check`` is called when the first node has the wheel, and when the last has."""
    script, command = manual_steps("With pip: stop, install, start")
    for node in cluster.nodes:
        began = time.monotonic()
        cluster.put_wheel(node, wheel)
        (cluster.host(node) / "upgrade.sh").write_text(script)
        cluster.run_shell(node, f"{command} {node} --yes -b {cluster.bootstrap}")
        cluster.commands[node].must_get_ready()
        await_progress(cluster, run, node, began, "node_restart")
        check_late_code(cluster, node, wheel)
        if node in (cluster.nodes[0], cluster.nodes[-1]):
            check()
        if node != cluster.nodes[-1]:
            kill_and_start(cluster, run, cluster.nodes[-1] if node == 1 else 1)


def install_beside(cluster: Installed, run: Run, wheel: Path) -> None:
    install, command = manual_steps("With pip: install beside running nodes")
    for node in cluster.nodes:
        cluster.put_wheel(node, wheel)
        cluster.run_shell(node, install)
    # The command below is the first user of the last node's admin port.
    for node in cluster.nodes[:-1]:
        check_late_code(cluster, node, cluster.first_wheel)
    began = time.monotonic()
    cluster.run_shell(1, f"{command} --yes -b {cluster.bootstrap}")
    await_progress(cluster, run, 1, began, "node_restart")
    for node in cluster.nodes:
        check_late_code(cluster, node, wheel)


def finalise(cluster: Served) -> None:
    for name, (_, highest) in SUPPORTED.items():
        cluster.ask("cluster", "features", "--set", f"{name}={highest}")


def upgrade(folder: Path, commit: str, own: Path, per_second: float = 300.0) -> bool:
    """Whether the checker finds the history valid.

    ``own`` is a wheel of this checkout. Without ``commit``, the nodes start from it.
    """
    if commit:
        old, new, steps = build_wheel(folder / "earlier", commit), own, stop_install_start
    else:
        old, new, steps = own, build_next_wheel(folder / "next"), install_beside
    with installed(folder, old, SETTINGS, registry=True) as cluster:
        create_topic(cluster.bootstrap, "idle", 3, 3)
        create_validated_topic(cluster.bootstrap, f"http://127.0.0.1:{cluster.registry_ports[1]}", VALIDATED, 3)
        create_replicated(cluster, TOPIC, PARTITIONS)
        run = Run(cluster, folder, TOPIC, PARTITIONS)
        faults = [partial(steps, cluster, run, new), partial(finalise, cluster)]
        return judge(run, folder, faults, per_second=per_second)


def roll_back(folder: Path, own: Path, retention_days: int | None) -> bool:
    """Whether the history is valid. ``retention_days`` is what the nodes' files set."""
    old = build_wheel(folder / "earlier", PREVIOUS_RELEASE)
    chosen_retention = f'[topics.configs]\n"retention.ms" = "{retention_days * DAY_MS}"\n' if retention_days else ""
    with (
        installed(folder, old, SETTINGS + chosen_retention, registry=False) as cluster,
        logeion.connect(cluster.bootstrap) as client,
    ):
        create_replicated(cluster, TOPIC, PARTITIONS)
        kept = KeptRecords(client, retention_days or 7)
        run = Run(cluster, folder, TOPIC, PARTITIONS)
        faults = [partial(stop_install_start, cluster, run, wheel, kept.check) for wheel in (own, old)]
        return judge(run, folder, [*faults, partial(kept.check, last=True)], per_second=100.0)


def upgrade_by_full_stop(folder: Path, commit: str, own: Path) -> bool:
    """Whether the history is valid. The load runs throughout, and waits while all nodes are stopped."""
    old = build_wheel(folder / "earlier", commit)

    def install(wheel: Path, *nodes: int) -> None:
        for node in nodes:
            cluster.put_wheel(node, wheel)
            cluster.run_shell(node, "venv/bin/pip install --no-deps logeion-*.whl")

    def try_to_roll() -> None:
        check_command_refuses(cluster)
        began = time.monotonic()
        cluster.stop(3)
        install(own, 3)
        check_new_node_ends(cluster, 3)
        install(old, 3)
        cluster.start(3)
        await_progress(cluster, run, 3, began, "node_restart")

    def stop_all_and_forget_one() -> None:
        began = time.monotonic()
        cluster.stop(*cluster.nodes)
        install(own, 1, 2)
        cluster.start(1, 2)
        check_old_node_is_kept_out(cluster, 3)
        install(own, 3)
        cluster.start(3)
        await_progress(cluster, run, 3, began, "node_restart", majority=False)

    with installed(folder, old, SETTINGS, registry=False) as cluster:
        create_replicated(cluster, TOPIC, PARTITIONS)
        run = Run(cluster, folder, TOPIC, PARTITIONS)
        faults = [try_to_roll, stop_all_and_forget_one, partial(finalise, cluster)]
        return judge(run, folder, faults, per_second=100.0, **(FIRST_RELEASE_LOAD if commit == FIRST_RELEASE else {}))


def judge(run: Run, folder: Path, faults: list[Callable[[], None]], **load: float) -> bool:
    """Runs the load through the faults, and prints what the checker finds."""
    judgement = soak(run, faults, acks_1=False, **load)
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
    parser.add_argument("--commit", default=PREVIOUS_RELEASE)
    parser.add_argument("--keep", type=Path, help="a new folder for data, logs and histories, which then stay")
    wanted = parser.parse_args()
    with run_folder(wanted.keep) as folder:
        if not upgrade(folder, wanted.commit, build_wheel(folder / "own")):
            sys.exit(1)


if __name__ == "__main__":
    main()
