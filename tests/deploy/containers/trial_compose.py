"""The files of `logeion generate compose`, unchanged, under Docker Compose."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import ssl
import urllib.request
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import javaproperties
import pytest

from tests.deploy.containers.load import Load
from tests.deploy.containers.podman import IMAGE, SOCKET, call, inspect, logs, podman
from tests.deploy.containers.shell import MANUAL, Shell, check_node, commands, engine
from tests.deploy.scraping import check_scraping
from tests.harness.polling import until
from tests.harness.soak import soak
from tests.harness.type_errors import SIGN

pytestmark = [pytest.mark.release, pytest.mark.timeout(1200)]
CONTAINERS = [f"logeion-node-{node}-1" for node in (1, 2, 3)]
# The manual's addresses. They exist only in the sandbox.
HOSTS = ("10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4")
HEALTH = "logeion cluster health --wait 120"


@pytest.fixture
def shell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    with engine(SOCKET):
        yield Shell(tmp_path_factory.mktemp("home"))


@pytest.fixture
def hosts(shell: Shell) -> Iterator[None]:
    """Each host has a network, a folder and an engine's socket. The engines share their storage."""
    with contextlib.ExitStack() as stack:
        shell("ip link add hosts up type bridge; ip address add 10.0.0.254/24 dev hosts")
        stack.callback(call, "ip", "link", "delete", "hosts")
        for host in HOSTS:
            shell(f"mkdir {host}; ip netns add {host}")
            stack.callback(call, "ip", "netns", "delete", host)
            shell(f"ip link add to{host} up master hosts type veth peer eth0 netns {host}")
            stack.callback(call, "ip", "link", "delete", f"to{host}")
            steps = f"link set lo up\nlink set eth0 up\naddress add {host}/24 dev eth0\n"
            call("ip", "-netns", host, "-batch", "-", input=steps)
            stack.enter_context(engine(shell.folder / host / "sock", "nsenter", f"--net=/run/netns/{host}"))
        yield


def load_of(shell: Shell, bootstrap: str) -> Load:
    """A load with the folder's profile. Without a profile it uses ``bootstrap``."""
    profile = shell.folder / "admin.properties"
    settings = javaproperties.loads(profile.read_text()) if profile.exists() else {"bootstrap.servers": bootstrap}
    return Load({key: value for key, value in settings.items() if key != "admin.token"})


def address(container: str) -> str:
    return inspect(container)["NetworkSettings"]["Networks"]["logeion_default"]["IPAddress"]


def crash(shell: Shell, container: str) -> None:
    """The container dies, and the engine starts it again."""
    pid = inspect(container)["State"]["Pid"]
    os.kill(pid, signal.SIGKILL)
    until(lambda: inspect(container)["State"]["Pid"] not in (0, pid), 120, "the engine's restart")
    check_node(container)
    shell(HEALTH)


def replace(shell: Shell, command: str) -> None:
    before = {inspect(container)["Id"] for container in CONTAINERS}
    assert not any(SIGN.search(logs(container)) for container in CONTAINERS)
    shell(command)
    assert not before & {inspect(container)["Id"] for container in CONTAINERS}


@pytest.mark.parametrize("secure", [False, True], ids=["plain", "secure"])
def test_three_containers_lose_no_record_through_kills_and_a_rolling_replacement(shell: Shell, secure: bool) -> None:
    script = commands("Three nodes on one machine")
    if secure:
        script = script.replace("generate compose", "generate compose --secure --registry-port 8081")
        shell.environment["LOGEION_PROFILE"] = "admin.properties"
    assert "3 nodes" in shell(script)
    shell.folder /= "deploy"
    for container in CONTAINERS:
        check_node(container)
    load = load_of(shell, "127.0.0.1:9092")

    def kill_the_controller() -> None:
        node = load.applications[0].producer.list_topics(timeout=60).controller_id
        shell(f"docker compose kill node-{node}")
        load.go_on()
        assert not inspect(CONTAINERS[node - 1])["State"]["Running"]
        before = [inspect(container)["Id"] for container in CONTAINERS]
        # Podman 4.3 gives a network's name as its id. So a bare `up -d` would also replace the two running containers.
        shell(f"docker compose up -d node-{node}; {HEALTH}")
        assert [inspect(container)["Id"] for container in CONTAINERS] == before

    def replace_with_new_addresses() -> None:
        before = set(map(address, CONTAINERS))
        replace(shell, commands("Replacing the containers"))
        assert not before & set(map(address, CONTAINERS))

    def swap_two_addresses() -> None:
        """Docker gives out the lowest free address, so a node may come back at the address of another."""
        swapped = {2: address(CONTAINERS[2]), 3: address(CONTAINERS[1])}
        shell("docker compose kill node-2 node-3")
        for node, new in swapped.items():
            podman("wait", container := CONTAINERS[node - 1])
            podman("network", "disconnect", "logeion_default", container)
            podman("network", "connect", f"--ip={new}", f"--alias=node-{node}", "logeion_default", container)
        shell(f"docker compose start; {HEALTH}")
        assert list(map(address, CONTAINERS[1:])) == list(swapped.values())

    faults = [kill_the_controller, load.go_on, replace_with_new_addresses, load.go_on]
    print(soak(load, faults if secure else [*faults, swap_two_addresses]), "records are kept")
    if secure:
        shell("echo '{}' | logeion schema register any - --type json-schema")
        trust = ssl.create_default_context(cafile=shell.folder / "certs/ca.pem")
        with urllib.request.urlopen("https://127.0.0.1:9644", context=trust, timeout=60) as console:
            assert b"<html" in console.read()
    else:
        neighbour = ("run", "--rm", "--network", "logeion_default", IMAGE)
        assert "load" in podman(*neighbour, "consume", "orders", "--from", "start", "-n", 1, "-b", "node-1:9092")
    shell("docker compose stop")
    assert [inspect(container)["State"]["ExitCode"] for container in CONTAINERS] == [0, 0, 0]
    replace(shell, f"docker compose down; docker compose up -d; {HEALTH}")
    load.judge()


def follow(shell: Shell, said: str) -> None:
    """Runs the commands that the generator has printed."""
    shell("\n".join(re.findall(r"^  ((?:tar|ssh) .*)", said, re.M)))


def test_three_plain_hosts_start_by_the_printed_commands(shell: Shell, hosts: None) -> None:
    follow(shell, shell(f"logeion generate compose --insecure {' '.join(HOSTS[:3])} --out ."))
    for container in CONTAINERS:
        check_node(container)
    assert "3 nodes" in shell(f"{HEALTH} -b {HOSTS[0]}:9092")


def test_three_secured_hosts_lose_no_record_and_a_fourth_joins(shell: Shell, hosts: None) -> None:
    home, said = shell.folder, shell(re.findall(r"`(logeion generate compose 10.*?)`", MANUAL)[0])
    shell.folder /= "deploy"
    shell.environment["LOGEION_PROFILE"] = "admin.properties"
    follow(shell, said)
    assert "3 nodes" in shell(HEALTH)
    # From now on, the keys belong to an ordinary user of each host.
    call("chown", "-R", "1000:1000", *(home / host / "logeion" for host in HOSTS[:3]))
    load, [by_ssh] = load_of(shell, ""), re.findall(r"`(--run 'ssh .*?)`", MANUAL)

    def add_a_host() -> None:
        follow(shell, shell(f"logeion generate compose --add {HOSTS[3]} --out ."))
        check_node("logeion-node-4-1")
        assert "4 nodes" in shell(f"logeion cluster rebalance --onto 4 --yes; {HEALTH}")

    rolling = partial(replace, shell, f"logeion cluster upgrade --yes {by_ssh}")
    print(soak(load, [partial(crash, shell, CONTAINERS[0]), load.go_on, rolling, add_a_host]), "records are kept")
    check_scraping(shell.folder, HOSTS)
    for node, host in enumerate(HOSTS, 1):
        assert {key.name for key in Path(home, host).rglob("*.key")} == {f"node-{node}.key", f"cluster-{node}.key"}
