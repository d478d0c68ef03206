"""The slice of ``make chaos`` in every test run: the controls, and eight faults of hosts under load."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.hosts import sandbox
from tests.harness.polling import until
from tests.harness.tools import ROOT
from tests.hosts import chaos, controls, results

pytestmark = [pytest.mark.release, pytest.mark.timeout(600)]

SLICE = (
    "clock_jump",
    "power_one",
    "split_halves",
    "disk_sync_error",
    "split_one_way",
    "power_all",
    "damage",
    "voter_disk_hangs",
)


@pytest.fixture(scope="module", autouse=True)
def _possible() -> None:
    if obstacle := sandbox.obstacle():
        pytest.skip(obstacle)


def test_a_probe_feels_each_fault_of_hosts(tmp_path: Path) -> None:
    assert sandbox.enter(tmp_path, "tests.hosts.controls") == 0
    failures = json.loads((tmp_path / "controls.json").read_text())
    assert failures == dict.fromkeys(controls.NAMES, ""), "".join(failures.values())


def test_a_killed_sandbox_leaves_nothing(tmp_path: Path) -> None:
    code = f"from tests.harness.hosts import sandbox; sandbox.enter({str(tmp_path)!r}, 'tests.hosts.controls')"
    with subprocess.Popen([sys.executable, "-c", code], cwd=ROOT) as process:
        try:
            until((tmp_path / "host-5/boot-id").exists, 60.0, "the last host boots")
            assert {name[:4] for name in sandbox.remains(tmp_path)} == {"loop", "proc"}
        finally:
            process.kill()
    assert sandbox.left_behind(tmp_path) == []


def test_faults_of_hosts_lose_no_acknowledged_record(tmp_path: Path) -> None:
    arguments = ("--faults", ",".join(SLICE), "--count", str(len(SLICE)))
    rounds, end = chaos.run(tmp_path, *arguments)
    shown = results.shown([(rounds, end)])
    assert end.left_behind == []
    assert end.code == 0, shown
    outcome = rounds[0].outcome
    assert outcome.counts == dict.fromkeys(SLICE, 1)
    assert outcome.dated == outcome.acked > 2_000
    assert outcome.replicas == 3 * chaos.PARTITIONS
