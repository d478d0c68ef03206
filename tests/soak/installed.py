"""Nodes that each run from their own environment, into which pip installs real wheels.

A host is a folder with that environment. Two scripts stand for ssh and systemctl, so the manual's commands run as they
are written. The environments take the dependencies from that of the tests.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import sysconfig
import venv
from collections.abc import Iterator, Sequence
from pathlib import Path

from logeion import builds
from tests.harness.polling import until
from tests.harness.ports import free_ports
from tests.harness.served import Served
from tests.harness.tools import ROOT

COMMAND_S = 600.0
SOURCES = ("logeion", "actors", "client", "setup.py", "setup.cfg", "pyproject.toml", "README.md", "LICENSE")
SCRIPTS = {
    "ssh": 'shift; exec sh -c "$*"',
    # ``Installed.run_shell`` carries out the request, and then removes it.
    "systemctl": 'echo "$*" > request.new; mv request.new request; while [ -e request ]; do sleep 0.05; done',
}
# The first release needs these names. conda-forge builds its Python without them, though the kernel has them.
LINUX_CALLS = """
import ctypes, os, signal

def call(*arguments):
    if (result := ctypes.CDLL(None, use_errno=True).syscall(*arguments)) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result

vars(os).setdefault("RWF_NOWAIT", 0)  # each read then counts as cached
vars(os).setdefault("pidfd_open", lambda pid, flags=0: call(434, pid, flags))
vars(signal).setdefault("pidfd_send_signal", lambda descriptor, number: call(424, descriptor, int(number), None, 0))
"""


def manual_steps(heading: str) -> list[str]:
    """The shell blocks in this section of the page on upgrades."""
    section = (ROOT / "docs/operate/upgrading.md").read_text().split(f"### {heading}\n")[1].split("\n##")[0]
    return re.findall(r"```sh\n(.*?)\n```", section, re.DOTALL)


def build_wheel(folder: Path, commit: str = "") -> Path:
    """A plain wheel of that commit, else a wheel of this checkout in its present build."""
    if not commit:
        return _run_pip_wheel(_copy_checkout(folder), builds.choose_build().name)
    folder.mkdir()
    archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
    return _run_pip_wheel(folder, "plain")


def build_next_wheel(folder: Path) -> Path:
    """A later release with the same behaviour. None of its modules can be imported in a process of this release."""
    package = _copy_checkout(folder) / "logeion"
    for path in (path for top in SOURCES[:3] for path in (folder / top).rglob("*.py")):
        line = "_NEXT = True" if path == package / "__init__.py" else "assert __import__('logeion')._NEXT"
        path.write_text(f"{path.read_text()}\n{line}\n")
    script, setup = package / "console/static/main.js", folder / "setup.cfg"
    script.write_text(script.read_text() + "// The next release.\n")
    setup.write_text(re.sub(r"(?m)^version = .*", "version = 99.0.0", setup.read_text()))
    return _run_pip_wheel(folder, "plain")


def _copy_checkout(folder: Path) -> Path:
    folder.mkdir()
    for name in SOURCES:
        if (ROOT / name).is_dir():
            ignore = shutil.ignore_patterns("__pycache__", builds.FOLDER)
            shutil.copytree(ROOT / name, folder / name, symlinks=True, ignore=ignore)
        else:
            shutil.copy(ROOT / name, folder)
    return folder


def _run_pip_wheel(folder: Path, build: str) -> Path:
    command = [sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", "--no-build-isolation", "-w", "dist", "."]
    subprocess.run(command, cwd=folder, env=os.environ | {builds.VARIABLE: build}, check=True, timeout=COMMAND_S)
    return next(folder.glob("dist/logeion-*.whl"))


def _write_script(path: Path, text: str) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


class Installed(Served):
    """Voters whose environments begin with ``first_wheel``."""

    def __init__(self, folder: Path, first_wheel: Path, settings: str, nodes: int, *, registry: bool) -> None:
        super().__init__(folder, "abc"[:nodes], settings, voters=nodes)
        self.first_wheel = first_wheel
        self.registry_ports = dict(zip(self.nodes, free_ports(nodes), strict=True)) if registry else {}
        for node, port in self.registry_ports.items():
            self.edit(node, "[http]", f"[registry]\nport = {port}\n[http]")
        for name, text in SCRIPTS.items():
            _write_script(folder / "bin" / name, text)
        for node in self.nodes:
            self._create_host(node)

    def _create_host(self, node: int) -> None:
        environment = self.host(node) / "venv"
        venv.create(environment, symlinks=True)
        packages = next(environment.glob("lib/*/site-packages"))
        (packages / "linux_calls.py").write_text(LINUX_CALLS)
        (packages / "dependencies.pth").write_text(f"{sysconfig.get_path('purelib')}\nimport linux_calls\n")
        _write_script(environment / "bin/pip", f'exec "{environment}/bin/python" -m pip "$@"')
        self.put_wheel(node, self.first_wheel)
        self.run_shell(node, "venv/bin/pip install --no-deps --ignore-installed logeion-*.whl")

    def host(self, node: int) -> Path:
        return self.folder / f"host-{node}"

    def program(self, node: int) -> Sequence[str]:
        """The node caches the bytecode that it needs. pip would take much longer, for all modules."""
        return ["env", "PYTHONPATH=", "PYTHONDONTWRITEBYTECODE=", str(self.host(node) / "venv/bin/logeion")]

    def put_wheel(self, node: int, wheel: Path) -> None:
        """Makes it the only wheel on this host."""
        for earlier in self.host(node).glob("*.whl"):
            earlier.unlink()
        shutil.copy(wheel, self.host(node))

    def relaunch(self, node: int) -> None:
        self.stop(node)
        self.launch(node)

    def run_shell(self, node: int, line: str) -> None:
        """Runs the line on this node's host, to which ssh leads too. ``logeion`` is the command of this checkout."""
        path = os.pathsep.join([str(self.folder / "bin"), sysconfig.get_path("scripts"), os.environ["PATH"]])
        environment = os.environ | {"PATH": path, "PYTHONPATH": ""}
        environment |= {"PIP_NO_INDEX": "1", "PIP_QUIET": "1", "PIP_COMPILE": "0"}
        request = self.host(node) / "request"
        actions = {"stop logeion\n": self.stop, "start logeion\n": self.launch, "restart logeion\n": self.relaunch}
        options = {"cwd": self.host(node), "env": environment, "stdin": subprocess.DEVNULL, "process_group": 0}
        with subprocess.Popen(["sh", "-c", line], **options) as shell:
            try:
                while until(lambda: request.exists() or shell.poll() is not None, COMMAND_S, line, pause_s=0.05):
                    if not request.exists():
                        break
                    actions[request.read_text()](node)
                    request.unlink()
            finally:
                if shell.poll() is None:
                    os.killpg(shell.pid, signal.SIGKILL)
        assert shell.returncode == 0, f"{line}\n{self.tail(node) if self.commands[node].log.exists() else ''}"


@contextlib.contextmanager
def installed(folder: Path, wheel: Path, settings: str, nodes: int = 3, *, registry: bool) -> Iterator[Installed]:
    """All nodes started; nothing of them is left at the end."""
    cluster = Installed(folder, wheel, settings, nodes, registry=registry)
    try:
        cluster.start(*cluster.nodes)
        yield cluster
        cluster.stop(*reversed(cluster.nodes))
    finally:
        cluster.destroy()
