"""An operator's shell, which runs the manual's commands. `docker` is Podman there, and `docker compose` is Docker's."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.deploy.containers.image import QUICK
from tests.deploy.containers.podman import call, healthy, inspect, logs, podman
from tests.harness.polling import until
from tests.harness.tools import ROOT

MANUAL = (ROOT / "docs/operate/deploying.md").read_text()
PROGRAMS = {
    "docker": 'if [ "$1" = compose ]; then shift; exec docker-compose "$@"; fi; exec podman "$@"',
    # A host is a folder, with the socket of its engine.
    "ssh": 'cd "$HOME/$1"; DOCKER_HOST="unix://$PWD/sock" exec sh -ec "$2"',
}


def commands(heading: str) -> str:
    """The first block of commands below this heading of the manual."""
    return re.findall(rf"^### {heading}\n.*?^```sh\n(.*?)^```", MANUAL, re.S | re.M)[0]


class Shell:
    def __init__(self, home: Path) -> None:
        self.folder = home
        self.environment = os.environ | {"HOME": str(home), "PATH": f"{home}:{os.environ['PATH']}"}
        for name, script in PROGRAMS.items():
            (home / name).write_text(f"#!/bin/sh -e\n{script}\n")
            (home / name).chmod(0o755)

    def __call__(self, script: str, code: int = 0) -> str:
        return call("sh", "-ec", script, code=code, cwd=self.folder, env=self.environment)


@contextlib.contextmanager
def engine(socket: Path, *prefix: str) -> Iterator[None]:
    """Podman serves Docker's API at this socket."""
    with subprocess.Popen([*prefix, "podman", "system", "service", "--time", "0", f"unix://{socket}"]) as service:
        try:
            until(socket.exists, 60)
            yield
        finally:
            service.kill()
            socket.unlink(missing_ok=True)


def processes(container: str, kind: str = "") -> list[Path]:
    """The folders in /proc of the node's processes, or of those of one kind."""
    rows = [row.split(None, 1) for row in podman("top", container, "hpid", "args").splitlines()]
    return [Path("/proc", pid) for pid, title in rows if title.startswith("logeion[") and kind in title]


def check_node(container: str) -> None:
    """The node passes the health check and runs compiled code, as the image's user and without capabilities."""
    until(lambda: healthy(container), 120, lambda: inspect(container)["State"])
    gateway = processes(container, "gateway")[0]
    if not QUICK.exists():
        assert "build: compiled" in logs(container) and "/logeion/_compiled/" in (gateway / "maps").read_text()
    for process in processes(container):
        status = (process / "status").read_text()
        assert "Uid:" + "\t9092" * 4 in status and re.search(r"CapEff:\t0+\n", status), status
