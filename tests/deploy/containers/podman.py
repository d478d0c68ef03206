"""A Podman of the tests' own. It exists only in the sandbox that ``python -m tests.deploy.containers`` makes.

Its images, volumes and sockets are in memory, and its networks have no route out of the sandbox.
"""

from __future__ import annotations

import contextlib
import json
import os
import resource
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.hosts import sandbox
from tests.harness.type_errors import SIGN

IMAGE = "localhost/logeion:local"
HOME = Path("/run/logeion-tests")
SOCKET = HOME / "podman.sock"
# Podman's default limits may be above the machine's. crun does not support hybrid cgroups.
# Soft and hard limits are equal, because `kube play` of Podman 4.3 swaps them.
SETTINGS = """
[containers]
default_ulimits = ["nofile={files}:{files}", "nproc=4096:4096"]
log_driver = "k8s-file"
[network]
network_backend = "netavark"
network_config_dir = "{home}/networks"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
pull_policy = "never"
"""


def call(*command: object, code: int = 0, input: str = "", timeout: float = 300, **more: Any) -> str:
    """The standard output of a command that must end with ``code``. If that is not 0, also its error output."""
    done = subprocess.run(list(map(str, command)), input=input, capture_output=True, text=True, timeout=timeout, **more)
    assert done.returncode == code, f"{done.args} has ended with {done.returncode}:\n{done.stdout}{done.stderr}"
    return (done.stdout + (done.stderr if code else "")).strip()


def podman(*words: object, **more: Any) -> str:
    assert HOME.exists(), "these tests need their own Podman; try: make containers"
    return call("podman", *words, **more)


def inspect(container: str) -> dict[str, Any]:
    return json.loads(podman("container", "inspect", container))[0]


def logs(container: str) -> str:
    return subprocess.check_output(["podman", "logs", container], stderr=subprocess.STDOUT, text=True, timeout=60)


def healthy(container: str) -> bool:
    """Runs the health check. Podman's own timer would need systemd."""
    # If a container uses the network of its host, the check runs in the network of the caller.
    command = ["nsenter", "--net", f"--target={inspect(container)['State']['Pid']}", "podman", "healthcheck", "run"]
    return not subprocess.run([*command, container], capture_output=True, timeout=120).returncode


def install() -> None:
    """Hides the machine's engines and name servers, and points this process and its children to the new Podman."""
    assert sandbox.inside()
    for folder in ("/run", "/dev/shm", "/var/lib/containers"):
        call("mount", "--mkdir", "-t", "tmpfs", "-o", "mode=755", "none", folder)
    HOME.mkdir()
    for name, text in {"hosts": "127.0.0.1 localhost\n", "resolv.conf": "nameserver 127.0.0.1\n"}.items():
        (HOME / name).write_text(text)
        call("mount", "--bind", HOME / name, f"/etc/{name}")
    call("ip", "link", "set", "lo", "up")
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    (HOME / "containers.conf").write_text(SETTINGS.format(home=HOME, files=files))
    storage = f'[storage]\ndriver = "overlay"\ngraphroot = "{HOME}/root"\nrunroot = "{HOME}/runroot"\n'
    (HOME / "storage.conf").write_text(storage)
    (HOME / "config.json").write_text("{}")
    for name in [name for name in os.environ if name.startswith(("DOCKER_", "CONTAINER_", "COMPOSE_"))]:
        del os.environ[name]
    os.environ.update(
        CONTAINERS_CONF=f"{HOME}/containers.conf",
        CONTAINERS_STORAGE_CONF=f"{HOME}/storage.conf",
        DOCKER_CONFIG=str(HOME),
        DOCKER_HOST=f"unix://{SOCKET}",
        TMPDIR=str(HOME),
    )


def cgroups() -> set[Path]:
    """The cgroups of any Podman. No namespace hides them."""
    root = Path("/sys/fs/cgroup")
    return {*root.glob("libpod_parent/**/"), *root.glob("*/libpod_parent/**/")}


def remove_cgroups(but: set[Path]) -> None:
    """Podman leaves the cgroups of pods, and those of an interrupted run. The kernel keeps those that are in use."""
    for folder in sorted(cgroups() - but, reverse=True):
        with contextlib.suppress(OSError):
            folder.rmdir()


@pytest.fixture(autouse=True)
def _empty_engine() -> Iterator[None]:
    """After each test: prints the containers' logs, looks for TypeErrors in them, and removes all but the images."""
    yield
    texts = {name: logs(name) for name in podman("ps", "--all", "--format", "{{.Names}}").split()}
    podman("pod", "rm", "--all", "--force", "--time", 0)
    podman("rm", "--all", "--force", "--time", 0)
    podman("secret", "rm", "--all")
    podman("volume", "prune", "--force")
    podman("network", "prune", "--force")
    for name, text in texts.items():
        print(f"--- {name}\n{text[-6000:]}")
    assert not any(map(SIGN.search, texts.values()))
