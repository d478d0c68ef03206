"""Nodes with the portable twins of what only Linux has: kills lose nothing there either, and leave nothing.

`LOGEION_PORTABLE=1 make test-all TESTS=tests/cluster` runs all tests of this folder that way.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from logeion.testing import Kafka
from tests.harness.chaos import under_faults
from tests.harness.cluster import running_cluster
from tests.harness.command import READY_S
from tests.harness.polling import until
from tests.harness.tools import AS_ON_A_MAC

pytestmark = pytest.mark.second_tier


def test_nodes_find_no_more_than_a_mac_has() -> None:
    program = (
        "import os, socket, logeion.host as host\n"
        "print(host.PORTABLE, hasattr(os, 'eventfd'), hasattr(socket, 'SO_PEERCRED'))\n"
        "open('/proc/self/stat')\n"
    )
    command = [sys.executable, "-c", program, "logeion"]
    done = subprocess.run(command, env=os.environ | AS_ON_A_MAC, capture_output=True, text=True)
    assert done.stdout == "True False False\n"
    assert "a Mac has no /proc" in done.stderr


def has_stopped(pid: int) -> bool:
    threads = psutil.Process(pid).threads()
    return all(psutil.Process(thread.id).status() == psutil.STATUS_STOPPED for thread in threads)


def test_one_node_keeps_every_record_whatever_is_killed(tmp_path: Path) -> None:
    victims = ("partition", "gateway", "node", "controller", "supervisor", "admin")
    with running_cluster(tmp_path, 1, environment=AS_ON_A_MAC) as cluster:
        kafka = Kafka(cluster.bootstrap)
        for victim in victims:
            kafka.produce("kept", victim)
            controller = cluster.actor("controller").pid
            cluster.kill(cluster.actor(victim))
            if victim in ("controller", "supervisor", "admin"):
                # The old processes end by themselves, a moment later. One that is stopped in that moment never does.
                until(lambda old=controller: cluster.actor("controller").pid != old, READY_S, "a new controller")
        cluster.wait_healthy()
        kafka.close()
        assert cluster.process is not None
        controller = cluster.actor("controller").pid
        os.kill(controller, signal.SIGSTOP)
        # The signal takes effect only when the process next runs.
        until(lambda: has_stopped(controller), READY_S, "a stopped controller")
        cluster.process.kill()
        cluster.process.wait()
        cluster.must_be_gone()
        cluster.start()
        kafka = Kafka(cluster.bootstrap)
        assert [record.value for record in kafka.records("kept")] == [victim.encode() for victim in victims]
        kafka.close()


@pytest.mark.release
def test_three_nodes_keep_every_record_whatever_is_killed(tmp_path: Path) -> None:
    with running_cluster(tmp_path / "cluster", environment=AS_ON_A_MAC) as cluster:
        faults = {"leader_kill": 2, "controller_kill": 1, "node_kill": 1}
        outcome = under_faults(cluster, tmp_path, "kept", faults, seed=1, per_second=300)
        assert outcome.acked > 100, outcome
