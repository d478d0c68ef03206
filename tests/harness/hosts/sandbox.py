"""Private network, mount and process namespaces around a whole run.

Test hosts are made only inside a sandbox. So the machine's own network and mounts never change, and the kernel removes
everything when the sandbox's first process ends, also after ``kill -9``.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

from tests.harness.hosts.clock import library
from tests.harness.tools import ROOT

UNSHARE = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
PACKAGES = {"ip": "iproute2", "unshare": "util-linux", "nsenter": "util-linux", "setpriv": "util-linux"}
DEVICES = ("/dev/fuse", "/dev/net/tun", "/dev/loop-control")
# The variable that names the sandbox's folder. Every process of the sandbox inherits it.
FOLDER = "TEST_HOSTS_FOLDER"
COMMAND_S, GONE_S = 60.0, 60.0


def run(*command: str | Path, text: str = "", keep: tuple[int, ...] = ()) -> str:
    """The output of a command that must succeed. ``text`` is its input, and it inherits the descriptors ``keep``."""
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=COMMAND_S, pass_fds=keep)
    assert done.returncode == 0, f"{' '.join(map(str, command))} {text}: {done.stderr}"
    return done.stdout


def obstacle(*, only_network: bool = False) -> str:
    """Why this machine cannot make test hosts, or hosts that have only a network of their own. Empty if it can."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "test hosts need root on Linux"
    for command, package in (PACKAGES if only_network else PACKAGES | {"mkfs.ext4": "e2fsprogs"}).items():
        if not shutil.which(command):
            return f"test hosts need {command}; try: apt-get install {package}"
    if not only_network and library() is None:
        return "test hosts need libfaketime; try: apt-get install libfaketime"
    try:
        run(*UNSHARE, "ip", "link", "add", "one", "type", "veth", "peer", "name", "two")
        if not only_network:
            for device in DEVICES:
                os.close(os.open(device, os.O_RDWR))
            Path(run("losetup", "--find").strip()).stat()
            run(*UNSHARE, "ip", "rule", "add", "iif", "lo", "blackhole")
    except (OSError, AssertionError) as error:
        needed = (
            "namespaces and veth" if only_network else "namespaces, veth, routing rules, TUN, FUSE and loop devices"
        )
        return f"test hosts need {needed}: {error}"
    return ""


def inside() -> bool:
    """Whether this is the first process of a sandbox."""
    return FOLDER in os.environ and os.getpid() == 1


def prepare() -> Path:
    """Set up the sandbox from inside. Returns its folder."""
    assert inside(), "test hosts are made only inside a sandbox"
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # The mounts are cut off from the machine's already. Sharing lets an unmount here reach the hosts.
    run("mount", "--make-rshared", "/")
    return Path(os.environ[FOLDER])


def enter(folder: Path, module: str, *arguments: str) -> int:
    """Run a module in a new sandbox. Returns its exit code."""
    command = ["setpriv", "--pdeathsig", "KILL", *UNSHARE, sys.executable, "-u", "-m", module, *arguments]
    process = subprocess.Popen(command, cwd=ROOT, env=os.environ | {FOLDER: str(folder)}, stdin=subprocess.DEVNULL)
    try:
        return process.wait()
    except KeyboardInterrupt:
        # The sandbox has had the same Ctrl-C, and saves its results.
        return process.wait(COMMAND_S)
    finally:
        process.kill()
        process.wait()


def loop_devices(below: Path) -> list[str]:
    """The loop devices of the disks below this folder."""
    found = []
    for path in Path("/sys/block").glob("loop*"):
        with contextlib.suppress(OSError):
            if str(below) in (path / "loop/backing_file").read_text():
                found.append(path.name)
    return found


def left_behind(folder: Path) -> list[str]:
    """The processes, mounts and loop devices that remain of a sandbox.

    Its namespaces have no names, so they end with their last process, and their ports with them.
    """
    deadline = time.monotonic() + GONE_S
    while (found := remains(folder)) and time.monotonic() < deadline:
        time.sleep(0.1)
    return found


def remains(folder: Path) -> list[str]:
    found = loop_devices(folder)
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if str(folder) in (process / "mounts").read_text():
                found.append(f"process {process.name} and its mounts")
    return found
