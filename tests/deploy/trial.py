"""``make deploying``: the generated files under the real systemd and Ansible. Needs root and some minutes.

Each host is a systemd with its own root folder, processes and cgroup. The hosts share a private loopback network.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from logeion.builds import tools
from tests.deploy.scraping import check_scraping
from tests.harness.in_process import run
from tests.harness.polling import until
from tests.harness.tools import ROOT, require_root, require_tool
from tests.matrix.pythons import VERSIONS, conda_forge

pytestmark = [pytest.mark.second_tier, pytest.mark.timeout(3600)]
# The manual's addresses. They exist only in the private network.
ADDRESSES = ("10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4")
CLEAN = ("env", "-i", "HOME=/root", "LANG=C.UTF-8", "PATH=/usr/local/bin:/usr/bin:/usr/sbin")
LOGEION = "LOGEION_PROFILE=/etc/logeion/client.properties logeion"


def call(*command: object, code: int = 0, **more: Any) -> str:
    done = subprocess.run(list(map(str, command)), input="", capture_output=True, text=True, **more)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


class Host:
    """A systemd in the network of the process ``network``."""

    def __init__(self, root: Path, shared: Path, network: int) -> None:
        self.root, self._shared, self.network = root, shared, network
        root.mkdir()
        own = Path("/proc/self/cgroup").read_text().partition("0::/")[2].strip()
        mounted = call("findmnt", "-nft", "cgroup2", "-o", "TARGET").strip()
        self._cgroup = Path(mounted, own, f"logeion-{os.getpid()}-{root.name}")

    def boot(self) -> None:
        self._cgroup.mkdir()
        enter = ["sh", "-ec", 'echo $$ > "$0/cgroup.procs"; exec "$@"', self._cgroup]
        private = f"nsenter -t {self.network} -n unshare --mount --pid --uts --ipc --cgroup --kill-child sh".split()
        self._outer = subprocess.Popen([*enter, *private, Path(__file__).with_name("boot.sh"), self.root, self._shared])
        [first] = until(psutil.Process(self._outer.pid).children, 30)
        # Before that, the process still has this machine's root folder.
        until(lambda: first.name() == "systemd", 60)
        until(Path(f"/proc/{first.pid}/root/run/systemd/private").exists, 60)
        self.shell = ["nsenter", "-t", str(first.pid), "-m", "-p", "-n", "-u", "-i", "-r", "-w", *CLEAN, "sh", "-ec"]
        assert self.sh("cat /etc/machine-id") == (self.root / "etc/machine-id").read_text().strip()

    def sh(self, script: str, code: int = 0) -> str:
        return call(*self.shell, script, code=code).strip()

    def unit(self, key: str) -> str:
        return self.sh(f"systemctl show logeion --value -p {key}")

    def close(self) -> None:
        """Kills all processes of the host."""
        self._outer.kill()
        self._outer.wait()
        until(lambda: "populated 0" in (self._cgroup / "cgroup.events").read_text(), 60)
        for folder, _, _ in os.walk(self._cgroup, topdown=False):
            os.rmdir(folder)


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The newest Python, what .dockerignore lets through of the clone, and all wheels: the hosts reach no index."""
    folder = tmp_path_factory.mktemp("shared")
    folder.chmod(0o755)
    python = conda_forge(VERSIONS[-1])
    call("cp", "-a", python.parents[1], folder / "python")
    (folder / "clone").mkdir()
    call("cp", "-a", *re.findall(r"^!(.*)", (ROOT / ".dockerignore").read_text(), re.M), folder / "clone", cwd=ROOT)
    built = shutil.copytree(folder / "clone", folder / "built", symlinks=True)
    wanted = (f"{built}[schemas]", "wheel", *tools.TOOLS)
    pip = (sys.executable, "-m", "pip", "--python", python)
    call("env", "LOGEION_BUILD=compiled", *pip, "wheel", "-q", "-w", folder / "wheels", *wanted)
    return folder


@pytest.fixture
def hosts(request: pytest.FixtureRequest, tmp_path: Path, shared: Path) -> Iterator[list[Host]]:
    require_root()
    require_tool("systemctl", "apt-get install systemd")
    addresses = "".join(f"ip address add {address} dev lo; " for address in ADDRESSES)
    holder = ["unshare", "--net", "sh", "-ec", f"ip link set lo up; {addresses}echo; exec cat"]
    with contextlib.ExitStack() as stack:
        network = stack.enter_context(subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert network.stdout.readline()
        made = [Host(tmp_path / address, shared, network.pid) for address in getattr(request, "param", ADDRESSES)]
        for host in made:
            stack.callback(host.close)
            host.boot()
        yield made


def write_ssh(folder: Path, hosts: list[Host]) -> None:
    """A program ``ssh`` that reaches the hosts by nsenter."""
    cases = "".join(f'*[@\\ ]"{host.root.name} "*) exec {" ".join(host.shell)} "$last";;\n' for host in hosts)
    (folder / "ssh").write_text(f'#!/bin/sh\nfor last; do :; done\ncase "$*" in\n{cases}esac\nexit 255\n')
    (folder / "ssh").chmod(0o755)


@contextlib.contextmanager
def network_of(host: Host) -> Iterator[None]:
    """This thread, and the processes that it starts, are in the hosts' network."""
    with open("/proc/thread-self/ns/net") as own, open(f"/proc/{host.network}/ns/net") as private:
        os.setns(private, os.CLONE_NEWNET)
        try:
            yield
        finally:
            os.setns(own, os.CLONE_NEWNET)


def check_secrets(host: Host, node: int) -> None:
    """The host has only its own keys, and other users can read no secret."""
    keys = host.sh("find /etc /tmp /root /var/cache -name '*.key' -printf '%f\\n' || true").split()
    assert {key for key in keys if key.endswith(".key")} == {f"node-{node}.key", f"cluster-{node}.key"}
    open_to_all = host.sh("find /etc/logeion* /var/cache -type f -perm /007 -printf '%f\\n' 2> /dev/null || true")
    assert set(open_to_all.split()) == {"node.toml", "ca.pem", "cluster-ca.pem"}


def test_the_manual_secures_three_hosts_and_a_fourth_joins(hosts: list[Host], shared: Path, tmp_path: Path) -> None:
    """All commands of setup.md run as they stand, in one shell. Only the clone's path is filled in."""
    require_tool("curl", "apt-get install curl")
    own = tmp_path / "operator"
    clone = shutil.copytree(shared / "clone", own / "clone", symlinks=True)
    write_ssh(own, hosts)
    (own / "python3").symlink_to(shared / "python/bin/python3")
    settings = [f"HOME={own}", f"PATH={own}:/usr/bin", "PIP_NO_INDEX=1", f"PIP_FIND_LINKS={shared}/wheels"]

    def typed(script: str) -> str:
        return call("nsenter", "-t", hosts[0].network, "-n", *CLEAN, *settings, "sh", "-ec", script, cwd=own)

    blocks = re.findall(r"^```sh\n(.*?)^```", (ROOT / "docs/operate/setup.md").read_text(), re.S | re.M)
    said = typed("".join(blocks).replace("PATH_OF_THE_CLONE", str(clone)))
    for words in ("healthy: 3 nodes", "first order", "exit code 6", "DELETE permission", "node 4 has its share"):
        assert words in said, said
    settings[1] += f":{own}/venv/bin"
    nodes = json.loads(typed("logeion cluster nodes -o json"))
    assert [(node["state"], node["replicas"] > 0) for node in nodes] == [("running", True)] * 4
    console = f"curl -sS --cacert deploy/certs/ca.pem -H content-type:application/json https://{ADDRESSES[3]}:9644"
    assert "<html" in typed(console) and "error: 401" in typed(f"! {console}/api/topics --fail")
    password = re.findall(r"sasl.password=(.*)", (own / "deploy/admin.properties").read_text())[0]
    (own / "login").write_text(json.dumps({"user": "admin", "password": password}))
    assert json.loads(typed(f"{console}/api/login --data @login"))["user"] == "admin"
    for node, host in enumerate(hosts, 1):
        check_secrets(host, node)
    with network_of(hosts[0]):
        check_scraping(own / "deploy", ADDRESSES)

    # A renewed certificate, by the commands of security.md and upgrading.md.
    before = hosts[1].unit("MainPID")
    assert "is unchanged" in typed(f"deploy/push.sh 2 root@{ADDRESSES[1]}")
    typed(f"logeion generate certs --out deploy/certs --renew --node 2={ADDRESSES[1]}")
    typed("logeion cluster restart 2 --yes --run 'deploy/push.sh {node} root@{host}'")
    assert hosts[1].sh("cat /etc/logeion/certs/node-2.pem") == (own / "deploy/certs/node-2.pem").read_text().strip()
    assert hosts[1].unit("MainPID") != before and "first order" in typed("logeion consume orders --profile shop")


def play(out: Path, hosts: list[Host]) -> list[int]:
    """Runs the playbook. Returns the changes on each host."""
    write_ssh(out, hosts)
    settings = {"SSH_EXECUTABLE": out / "ssh", "SSH_TRANSFER_METHOD": "piped", "PIPELINING": 1, "HOME": out / "home"}
    environment = os.environ | {f"ANSIBLE_{key}": str(value) for key, value in settings.items()} | {"LC_ALL": "C.UTF-8"}
    tool = require_tool("ansible-playbook", "pip install ansible-core")
    said = call(tool, "-i", "inventory.ini", "-u", "root", "playbook.yml", cwd=out, env=environment)
    return [int(number) for number in re.findall(r"changed=(\d+)", said)]


def test_ansible_secures_three_hosts_adds_one_and_systemd_keeps_them_running(hosts: list[Host], shared: Path) -> None:
    out, (first, second, third, fourth) = shared / "ansible", hosts
    health = f"{LOGEION} cluster health --wait 120"
    run("generate", "ansible", *ADDRESSES[:3], "--out", out)
    shutil.copy(next(shared.glob("wheels/logeion-*")), out)
    assert play(out, hosts) == [2, 2, 2]
    assert first.sh("systemd-analyze verify /etc/systemd/system/logeion.service") == ""
    first.sh(f"{health}; echo kept | {LOGEION} produce orders")

    before = [host.unit("MainPID") for host in hosts]
    with (out / "node-2.toml").open("a") as file:
        file.write('[log]\nformat = "json"\n')
    run("generate", "ansible", "--add", ADDRESSES[3], "--out", out)
    assert play(out, hosts) == [1, 2, 1, 2]  # each host gets the new address in the installer's profile
    assert ADDRESSES[3] in first.sh("cat /etc/logeion/client.properties")
    assert [host.unit("MainPID") == pid for host, pid in zip(hosts, before, strict=True)] == [True, False, True, False]
    check_secrets(fourth, 4)
    with network_of(first):
        check_scraping(out, ADDRESSES)

    second.sh("systemctl kill --kill-whom=main -s KILL logeion")
    until(lambda: second.unit("NRestarts") == "1", 60)
    third.close()
    third.boot()
    assert "4 nodes" in first.sh(health)
    third.sh("systemctl stop logeion; test -e /var/lib/logeion/clean-shutdown")
    assert third.unit("Result") == "success"
    assert "another node" in third.sh("/shared/ansible/install.sh 1 /shared/clone", code=1)
    third.sh("cp -a /shared/clone /root; /shared/ansible/install.sh 3 /root/clone")
    assert "kept" in first.sh(f"{health}; {LOGEION} consume orders --from start -n 1")


@pytest.mark.parametrize("hosts", [ADDRESSES[:1]], indirect=True)
def test_the_installer_leaves_no_node_dead_and_calls_no_dead_node_started(hosts: list[Host], shared: Path) -> None:
    out, [host] = shared / "one", hosts
    install = "/shared/one/install.sh 1 /shared/wheels/logeion-*"
    run("generate", "ansible", "--insecure", *ADDRESSES[:3], "--out", out, "--registry-port", 8081)
    shutil.copy(next(shared.glob("wheels/logeion-*")), out)
    (out / "inventory.ini").write_text((out / "inventory.ini").read_text().partition("node-2")[0])
    settings = out / "node-1.toml"
    good = re.sub(r', "2@.*"', "", settings.read_text())
    # The unit hides /home from the node, but not from the check.
    hidden = f'{good}[http]\ncert_file = "/home/node-1.pem"\nkey_file = "/home/node-1.key"\n'
    run("generate", "certs", "--out", host.root / "home")
    settings.write_text(good)
    write_ssh(out, hosts)
    assert "is started" in call(*CLEAN, f"PATH={out}:/usr/bin", out / "push.sh", 1, f"root@{ADDRESSES[0]}")
    assert play(out, hosts) == [1]  # it only copies the files
    host.sh(f"echo '{{}}' | logeion schema register any - --type json-schema -b {ADDRESSES[0]}:9092")

    before = host.unit("MainPID")
    assert "needs Python 3.14 or newer" in host.sh(f"PYTHON=false {install}", code=1) and host.unit("MainPID") == before

    (out / "node-1.files").write_text("own/note\n")
    (out / "own").mkdir()
    (out / "own/note").write_text("earlier")
    assert "is started" in host.sh(install)
    (out / "own/note").write_text("later")
    before = host.unit("MainPID")
    settings.write_text(hidden)
    assert "node-1.key: Permission denied" in host.sh(install, code=1) and host.unit("MainPID") == before
    assert host.sh("cat /etc/logeion/own/note") == "earlier"
    host.sh("chown logeion /home/node-1.key")
    assert "runs again with its earlier" in host.sh(install, code=1)
    assert (host.root / "etc/logeion/node.toml").read_text() == good
    assert host.sh("cat /etc/logeion/own/note") == "earlier"
    settings.write_text(f"{good}[http]\nprivate = true\n")
    assert "is started" in host.sh(install) and "is unchanged" in host.sh(install)

    settings.write_text(hidden)
    assert "has ended after its start" in host.sh(f"systemctl stop logeion; {install}", code=1)


@pytest.mark.parametrize("hosts", [ADDRESSES[:1]], indirect=True)
def test_the_installer_compiles_a_wheel_of_another_python_if_it_can(hosts: list[Host], shared: Path) -> None:
    out, [host], [wheel] = shared / "foreign", hosts, shared.glob("wheels/logeion-*")
    run("generate", "ansible", "--insecure", *ADDRESSES[:3], "--out", out)
    (out / "node-1.toml").write_text(re.sub(r', "2@.*"', "", (out / "node-1.toml").read_text()))
    # Only the installer gets the wrong CC, so the node finds a compiler.
    advice = "to save CPU, run `logeion compile` and restart the node"
    plain = f"plain (the compiled code is for another Python or processor); {advice}"
    for cc, build in (("no-such-cc", plain), (os.environ.get("CC", ""), "compiled")):
        foreign = out / re.sub(r"cp3\d+", "cp399", wheel.name)
        with zipfile.ZipFile(wheel) as source, zipfile.ZipFile(foreign, "w") as target:
            target.comment = build.encode()  # the installer would leave the same wheel alone
            for name in source.namelist():
                content = b'{"suffix": ".cpython-399.so"}' if name.endswith("/build.json") else source.read(name)
                target.writestr(re.sub(r"cpython-3.*", "cpython-399.so", name), content)
        assert "is started" in host.sh(f"CC='{cc}' /shared/foreign/install.sh 1 /shared/foreign/{foreign.name}")
        assert re.findall("build: (.*)", host.sh("cat /var/log/services"))[-1] == build
