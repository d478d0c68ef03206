"""One container of the image."""

from __future__ import annotations

import os
import re
import signal
from pathlib import Path

import pytest

import logeion
from tests.deploy.containers.podman import IMAGE, healthy, inspect, logs, podman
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


def start(*words: str) -> None:
    podman("run", "-d", "--replace", "--name=logeion", "--stop-timeout=120", "-p", f"{BOOTSTRAP}:9092", *words)
    until(lambda: not inspect("logeion")["State"]["Running"] or healthy("logeion"), 120)
    assert inspect("logeion")["State"]["Running"]


def test_a_users_command_runs_under_an_arbitrary_uid_with_a_secret() -> None:
    podman("secret", "create", "users", "-", input="ann=secret")
    user = ("--user=1000670000:0", "--passwd=false")
    # Podman gives a new volume to the container's user. Docker keeps the image's owner.
    podman("run", "--rm", *user, "--image-volume=ignore", "--entrypoint=touch", IMAGE, "/var/lib/logeion/file")
    sasl = ("-eLOGEION_SASL__USERS_FILE=/run/secrets/users", "-eLOGEION_LISTENERS__PROTOCOL=SASL_PLAINTEXT")
    start(*user, "--secret=users", *sasl, IMAGE, "up", "--admin-port=9700")
    login = {"sasl_mechanism": "SCRAM-SHA-256", "sasl_plain_username": "ann", "sasl_plain_password": "secret"}
    with logeion.connect(BOOTSTRAP, security_protocol="SASL_PLAINTEXT", **login) as client:
        client.admin.create_topic("orders")
    check_clean_stop()


def test_a_directory_of_kafka_keeps_the_data_once_it_is_writable_and_is_not_replaced_then(tmp_path: Path) -> None:
    (tmp_path / "meta.properties").write_text("version=1\nnode.id=1\n")
    words = (f"--volume={tmp_path}:/data", "-eLOGEION_NODE__DATA_DIR=/data", IMAGE)
    tmp_path.chmod(0o755)
    assert "/data belongs to root" in podman("run", "--rm", *words, code=1)
    os.chown(tmp_path, 9092, 9092)
    start(*words)
    run("topic", "create", "orders", "-b", BOOTSTRAP)
    start(*words)
    assert "orders" in podman("exec", "logeion", "logeion", "topic", "ls")
    assert "chown -R 1000" in podman("run", "--rm", "--user=1000:0", *words, code=1)


def test_an_unusable_directory_or_address_ends_the_container(tmp_path: Path) -> None:
    os.chown(tmp_path, 1000, 1000)
    tmp_path.chmod(0o700)
    words = (f"--volume={tmp_path}:/data", "-eLOGEION_NODE__DATA_DIR=/data/a")
    assert "/data belongs to" in podman("run", "--rm", *words, IMAGE, code=1)
    assert "10.0.0.1" in podman("run", "--rm", "-eLOGEION_LISTENERS__BIND=10.0.0.1", IMAGE, code=1)


def test_a_users_command_with_a_directory_keeps_it_and_stays_on_loopback() -> None:
    kafkas = ("--volume=kafka:/var/lib/kafka/data", "-eKAFKA_LISTENERS=PLAINTEXT://:9092")
    start(*kafkas, IMAGE, "up", "--data=/var/lib/logeion/own")
    for text in ("Kafka  127.0.0.1:9092", "Data   /var/lib/logeion/own", "/var/lib/kafka/data is not used"):
        assert text in logs("logeion")
