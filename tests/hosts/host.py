"""Test hosts. Each boot has new network, process and mount namespaces and a new boot id; disk and clock stay."""

from __future__ import annotations

import contextlib
import itertools
import os
import resource
import shutil
import signal
import subprocess
import threading
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

from logeion.actors.runtime import signals
from logeion.host.linux import child_pids, pids_with_descendants
from tests.harness.hosts.clock import Clock
from tests.harness.hosts.disk import Disk
from tests.harness.hosts.sandbox import COMMAND_S, UNSHARE, run
from tests.harness.polling import until
from tests.harness.tools import ROOT
from tests.harness.type_errors import Logs
from tests.hosts.network import Network, address

# The first process of a host. It waits for its network, and then keeps its service running, as systemd would.
INIT = """
mount -n --bind "$0" /proc/sys/kernel/random/boot_id && mount -n -t tmpfs shm /dev/shm && read connected || exit
while :; do "$@" </dev/null; echo "init: the service ended with $?"; sleep 0.3; done
"""
# Without cached bytecode, each boot would compile the product again.
ENVIRONMENT = {"PYTHONPATH": str(ROOT / "tests/hosts/site"), "PYTHONDONTWRITEBYTECODE": "", "TMPDIR": "/dev/shm"}
# How long a slow host runs before it stands still for a multiple of that time.
SLICE_S = 0.01


class Host:
    """``service`` is the command that runs from each boot on, in the folder ``source``."""

    def __init__(self, number: int, folder: Path, network: Network, seed: int) -> None:
        folder.mkdir()
        self.number = number
        self.address = address(number)
        self.folder = folder
        self.log = folder / "log"
        self.type_errors = Logs()
        self.type_errors.follow(self.log)
        self.disk = Disk(folder, seed + number)
        self.clock = Clock(folder / "clock")
        self.service: list[str] = []
        self.source = ROOT
        # The pid of its first process, as the sandbox sees it; 0 without power.
        self.init = 0
        self._network = network

    def boot(self) -> None:
        boot_id = self.folder / "boot-id"
        boot_id.write_text(f"{uuid.uuid4()}\n")
        variables = self.clock.environment() | ENVIRONMENT
        service = ["env", *(f"{name}={value}" for name, value in variables.items()), *self.service]
        command = [*UNSHARE, "--propagation=slave", "sh", "-c", INIT, str(boot_id), *service]
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=log, stderr=log, cwd=self.source, start_new_session=True
            )
        (self.init,) = until(lambda: child_pids(self._process.pid), COMMAND_S, f"host {self.number} boots")
        self._network.connect(self.number, self.init)
        assert self._process.stdin is not None
        with self._process.stdin as line:
            line.write(b"\n")

    def halt(self) -> None:
        """End all its processes, and with them its namespaces."""
        self._network.disconnect(self.number)
        os.kill(self.init, signal.SIGKILL)
        self._process.wait(COMMAND_S)
        self.init = 0

    def pids(self) -> list[int]:
        """The processes of its service, parents first."""
        return pids_with_descendants([self.init])[1:] if self.init else []

    def memory(self) -> int:
        """The bytes that its service has allocated. Pages that processes share count once, files not at all."""
        return sum(proc_number(pid, "smaps_rollup", "Pss_Anon") for pid in self.pids()) * 1024

    def snapshot(self, folder: Path) -> Path:
        """Copy this folder of its disk, while its processes stand still. Returns the copy."""
        copy = self.folder / "snapshot"
        with self.hung():
            shutil.rmtree(copy, ignore_errors=True)
            run("cp", "-a", folder, copy)
        return copy

    @contextlib.contextmanager
    def hung(self) -> Iterator[None]:
        """All its processes stand still, while its kernel keeps their connections open."""
        signals.freeze_process_tree(self.init)
        try:
            yield
        finally:
            signals.send_signal([self.init, *self.pids()][::-1], signal.SIGCONT)

    @contextlib.contextmanager
    def slowed(self, times: int) -> Iterator[None]:
        """Its processes run for only one part in ``times``. Unlike a quota, this also slows a host with little work."""
        over = threading.Event()

        def brake() -> None:
            resumed = time.monotonic()
            while not over.wait(SLICE_S):
                signals.send_signal(pids := self.pids(), signal.SIGSTOP)
                time.sleep(min(time.monotonic() - resumed, 2 * SLICE_S) * (times - 1))
                resumed = time.monotonic()
                signals.send_signal(pids[::-1], signal.SIGCONT)

        thread = threading.Thread(target=brake, daemon=True)
        thread.start()
        try:
            yield
        finally:
            over.set()
            thread.join()

    @contextlib.contextmanager
    def out_of_files(self) -> Iterator[None]:
        """No process can open one more file or socket."""
        _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        for pid in self.pids():
            with contextlib.suppress(ProcessLookupError, FileNotFoundError):
                used = {int(path.name) for path in Path(f"/proc/{pid}/fd").iterdir()}
                free = next(number for number in itertools.count() if number not in used)
                resource.prlimit(pid, resource.RLIMIT_NOFILE, (free, most))
        try:
            yield
        finally:
            # The second pass finds a process that was forked during the first.
            for pid in (pid for _ in range(2) for pid in self.pids()):
                with contextlib.suppress(ProcessLookupError):
                    resource.prlimit(pid, resource.RLIMIT_NOFILE, (most, most))


def proc_number(pid: int, file: str, field: str) -> int:
    """The last number of a field in /proc/PID/FILE; 0 if the process is gone."""
    with contextlib.suppress(OSError):
        for line in Path(f"/proc/{pid}/{file}").read_text().splitlines():
            if line.startswith(f"{field}:"):
                return int(line.removesuffix("kB").split()[-1])
    return 0


class Rack:
    """Hosts, numbered from 1, with their network and their power. A sandbox has one rack."""

    def __init__(self, folder: Path, count: int, seed: int) -> None:
        self.folder = folder
        self.network = Network()
        self.network.add_relay(seed)
        self.hosts = {n: Host(n, folder / f"host-{n}", self.network, seed) for n in range(1, count + 1)}
        for host in self.hosts.values():
            host.disk.format()

    def power_off(self, *numbers: int) -> None:
        """The cables go first: a host without power closes no connection, and says nothing of later syncs."""
        self.network.unplug(*numbers)
        for number in numbers:
            self.hosts[number].disk.power_off()
        for number in numbers:
            self.hosts[number].halt()

    def power_on(self, *numbers: int) -> int:
        """Boot these hosts. Returns how many of their segments have a torn end."""
        torn = sum(self.hosts[number].disk.power_on() for number in numbers)
        for number in numbers:
            self.hosts[number].boot()
        return torn

    def running(self) -> list[int]:
        return [number for number, host in self.hosts.items() if host.init]

    def close(self) -> None:
        self.power_off(*self.running())
        for host in self.hosts.values():
            host.disk.unmount()
        for host in self.hosts.values():
            host.type_errors.check()
