"""Three nodes on hosts that have only a network of their own, so they need no FUSE, TUN or loop device.

test_deployment.py runs each scenario in a sandbox.
"""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from tests.harness.histories import Run
from tests.harness.hosts import sandbox
from tests.harness.loads.common import begun
from tests.harness.polling import until
from tests.harness.served import Served, new_secret
from tests.harness.soak import soak
from tests.hosts import network
from tests.hosts.load import OPTIONS

TOPIC, PARTITIONS = "orders", 6
# How long after a fault every partition must have given new acknowledgements, with the client's own time-outs in it.
RIDDEN_OUT_S = 60.0


def namespace_of(pid: int) -> str:
    """Empty if the process has ended."""
    with contextlib.suppress(OSError):
        return os.readlink(f"/proc/{pid}/ns/net")
    return ""


class Deployment(Served):
    """A host is the network namespace of a process that sleeps."""

    def __init__(self, folder: Path) -> None:
        self.network = network.Network()
        super().__init__(folder, "abc", '[topics]\nconfigs = { "min.insync.replicas" = "2" }\n', voters=3)
        self._sleepers = {node: subprocess.Popen(["unshare", "--net", "sleep", "infinity"]).pid for node in self.nodes}
        for node, pid in self._sleepers.items():
            until(lambda pid=pid: namespace_of(pid) != namespace_of(os.getpid()), 30, f"host {node}")
            self.network.connect(node, pid)
            self.edit(node, "[cluster]\n", f'[cluster]\nbind = "{self.address(node)}"\n')

    def address(self, node: int) -> str:
        return network.address(node)

    def program(self, node: int) -> Sequence[str]:
        return ("nsenter", "--net", f"--target={self._sleepers[node]}", *super().program(node))

    def pids(self, node: int) -> set[int]:
        """All processes of this host, whoever their parents are."""
        sleeper, everyone = self._sleepers[node], (int(name) for name in os.listdir("/proc") if name.isdigit())
        return {pid for pid in everyone if namespace_of(pid) == namespace_of(sleeper)} - {sleeper}

    def must_be_empty(self, node: int) -> None:
        until(lambda: not self.pids(node), 30, f"no process left on host {node}")


def one_host_is_cut_off_and_one_dies(cluster: Deployment) -> None:
    cluster.start(*cluster.nodes)
    cluster.wait_healthy()
    cluster.ask("topic", "create", TOPIC, "--partitions", str(PARTITIONS), "--replication-factor", "3")
    run = Run(cluster, cluster.folder, TOPIC, PARTITIONS)

    def acked() -> Counter[str]:
        """By partition, of librdkafka."""
        return Counter(re.findall(r'"f":"send","type":"ok".*?\["send","(.*?)"', run.loads[0].history.read_text()))

    def goes_on() -> None:
        wanted = acked() + Counter(dict.fromkeys(run.keys, 20))
        until(lambda: acked() >= wanted, RIDDEN_OUT_S, lambda: f"acknowledgements: {acked()} of {wanted}", pause_s=0.1)

    def cut_off() -> None:
        cluster.network.unplug(2)
        goes_on()
        health = until(lambda: (done := cluster.attempt("cluster", "health")).returncode and done, 60, "unhealthy")
        assert health.returncode == 10 and "2" in health.stdout, health
        cluster.network.plug(2)
        cluster.wait_healthy()

    def kill() -> None:
        cluster.kill(3)
        cluster.must_be_empty(3)
        goes_on()
        cluster.start(3)
        cluster.wait_healthy()

    judgement = soak(run, [goes_on, cut_off, goes_on, kill, goes_on], members=0, ends=0.0, **OPTIONS)
    assert judgement.valid is True, judgement.findings.kept[:5]
    librdkafka = run.loads[0]
    sent = len(list(begun(librdkafka.history)))
    assert librdkafka.counts["send ok"] == sent > 500, f"not all {sent} sends were acknowledged: {librdkafka.counts}"
    for node in cluster.nodes:
        assert cluster.pids(node)
        cluster.stop(node)
        cluster.must_be_empty(node)


def a_host_without_the_secret_is_kept_out(cluster: Deployment) -> None:
    """It finds the cluster's port, and never becomes a part of the cluster."""
    cluster.edit(3, str(cluster.folder / "secret"), str(new_secret(cluster.folder / "other-secret")))
    cluster.launch(3)
    cluster.start(1, 2)
    logs = [cluster.commands[node].log for node in (1, 2)]
    until(lambda: any("does not know our cluster secret" in log.read_text() for log in logs), 30, "refused")
    nodes = cluster.attempt("cluster", "nodes")
    assert cluster.address(1) in nodes.stdout and cluster.address(3) not in nodes.stdout, nodes
    assert not cluster.commands[3].ready_file.exists()


SCENARIOS = {each.__name__: each for each in (one_host_is_cut_off_and_one_dies, a_host_without_the_secret_is_kept_out)}

if __name__ == "__main__":
    SCENARIOS[sys.argv[1]](Deployment(sandbox.prepare()))
