"""One container of the image."""

from __future__ import annotations

import os
import re
import signal
from pathlib import Path

import pytest

from tests.deploy.containers.podman import IMAGE, healthy, inspect, podman
from tests.deploy.containers.shell import Shell, check_node, commands, processes
from tests.harness.in_process import run, values
from tests.harness.polling import until

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]
BOOTSTRAP = "127.0.0.1:9092"


def check_clean_stop() -> None:
    podman("stop", "logeion")
    stopped = inspect("logeion")
    assert stopped["State"]["ExitCode"] == 0
    assert list(Path(stopped["Mounts"][0]["Source"]).rglob("clean-shutdown"))


def test_the_manuals_node_keeps_its_records_through_a_kill_and_in_a_new_container(tmp_path: Path) -> None:
    shell = Shell(tmp_path)
    assert "gateway" in shell(commands("One node"))
    check_node("logeion")
    assert shell("docker exec logeion sh -c 'command -v cc || echo no compiler'") == "no compiler"
    shell("logeion topic create orders -p 1; echo first | logeion produce orders")
    shell("docker kill logeion; docker wait logeion; docker start logeion; logeion cluster health --wait 60")
    shell("echo second | docker exec -i logeion logeion produce orders")
    check_clean_stop()
    podman("rm", "logeion")
    shell(commands("One node"))
    assert values(BOOTSTRAP, "orders") == [b"first", b"second"]


@pytest.mark.parametrize("limit", ["--cpus=1", "--memory=500m"])
def test_a_node_as_process_1_with_a_read_only_root_obeys_a_limit(limit: str) -> None:
    confined = ("--read-only", "--read-only-tmpfs=false", "--cap-drop=all", "--security-opt=no-new-privileges")
    confined += ("--ulimit=nofile=1024:4096", "--ulimit=nproc=4096:4096")
    podman("run", "-d", "--name=logeion", "--stop-timeout=120", "-p", f"{BOOTSTRAP}:9092", limit, *confined, IMAGE)
    check_node("logeion")
    run("topic", "create", "orders", "-p", 8, "-b", BOOTSTRAP)
    run("cluster", "health", "--wait", 60, "-b", BOOTSTRAP)
    assert len(processes("logeion", "worker")) == 1
    [supervisor], [gateway] = processes("logeion", "supervisor"), processes("logeion", "gateway")
    assert re.search(r"open files +4096 +4096", (gateway / "limits").read_text())
    # Process 1 must reap the Supervisor's orphans.
    os.kill(int(supervisor.name), signal.SIGKILL)
    until(lambda: not gateway.exists() and healthy("logeion"), 120)
    check_clean_stop()


def test_the_health_check_fails_without_a_node() -> None:
    podman("run", "-d", "--name=idle", "--entrypoint=sleep", IMAGE, "infinity")
    assert not healthy("idle")
    assert "does not answer" in inspect("idle")["State"]["Health"]["Log"][-1]["Output"]


def test_a_folder_of_the_host_is_refused_with_advice_and_works_for_its_owner(tmp_path: Path) -> None:
    os.chown(tmp_path, 1000, 1000)
    tmp_path.chmod(0o755)
    mount = f"--volume={tmp_path}:/var/lib/logeion"
    assert "chown -R 9092" in podman("run", "--rm", mount, IMAGE, code=1)
    podman("run", "-d", "--name=logeion", "--stop-timeout=120", "--user=1000:1000", "--passwd=false", mount, IMAGE)
    until(lambda: healthy("logeion"), 120)
    check_clean_stop()
