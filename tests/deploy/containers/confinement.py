"""Keeps a kubelet and its containers from changing the machine.

They run in the sandbox's network, which has no route out. Their other namespaces and their cgroup are their own.
The root, /sys and the machine's sysctls are read-only for them, and their own files are in memory.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.harness.hosts.sandbox import FOLDER, run
from tests.harness.polling import until

# The variable with the name of the cgroup. The sandbox's parent sets it, and removes the cgroup after an interruption.
CGROUP = "TEST_KUBELET_CGROUP"
CGROUPS, SYSCTLS = Path("/sys/fs/cgroup"), Path("/proc/sys")
UNSHARE = ("unshare", "--mount", "--pid", "--ipc", "--uts", "--cgroup", "--fork", "--kill-child", "--mount-proc")
# A kubelet does not start unless it can write these. They hold for the whole machine, so it gets ordinary files.
KUBELETS_SYSCTLS = (
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
)


def _own_cgroups() -> dict[str, Path]:
    """This process's cgroups of version 1, by the mount option of their hierarchy."""
    rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {option: CGROUPS / option.removeprefix("name=") / path[1:] for _, option, path in rows if option}


def obstacle() -> str:
    """Why a kubelet cannot be confined here. Empty if it can."""
    if FOLDER not in os.environ or CGROUP not in os.environ:
        return "this is not the sandbox of `make containers`"
    if any(run("ip", family, "route", "show", "default") for family in ("-4", "-6")):
        return "the sandbox has a default route"
    if not {"memory", "cpuset"} <= _own_cgroups().keys():
        return "this machine has no cgroups of version 1"
    if closed := [folder for folder in _own_cgroups().values() if not os.access(folder, os.W_OK)]:
        return f"no cgroup can be made in {closed[0]}"
    try:
        run(*UNSHARE, "true")
    except AssertionError as error:
        return str(error)
    return ""


def remove_cgroups() -> bool:
    """Removes the kubelet's cgroups. False if one is still in use."""
    tops = [parent / os.environ[CGROUP] for parent in _own_cgroups().values()]
    for top in tops:
        for folder, _, _ in os.walk(top, topdown=False):
            with contextlib.suppress(OSError):
                os.rmdir(folder)
    return not any(top.exists() for top in tops)


def _read_machine() -> dict[Path, object]:
    """What a kubelet, kube-proxy and containerd would change."""
    files = [SYSCTLS / name for name in (*KUBELETS_SYSCTLS, "net/netfilter/nf_conntrack_max")]
    files.append(Path("/sys/module/nf_conntrack/parameters/hashsize"))
    folders = [*map(Path, ("/var/lib/kubelet", "/var/log/pods", "/opt/containerd")), *CGROUPS.glob("*/kubepods")]
    return {path: path.is_dir() or path.read_text() for path in (*files, *folders) if path.exists()}


@contextlib.contextmanager
def confined(script: str, folder: Path) -> Iterator[None]:
    """Runs a shell script, which starts daemons in ``folder``. Afterwards, checks that the machine is unchanged."""
    before = _read_machine()
    command = [sys.executable, "-m", __name__, folder, script]
    try:
        # The first process of the namespaces ends when its input closes.
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            assert process.stdout.readline(), "the kubelet's namespaces could not be set up"
            yield
    finally:
        until(remove_cgroups, 60, "the removal of the kubelet's cgroups")
        assert _read_machine() == before


def _enter_cgroups() -> None:
    for option, parent in _own_cgroups().items():
        (folder := parent / os.environ[CGROUP]).mkdir()
        if option == "cpuset":
            for name in ("cpuset.cpus", "cpuset.mems"):
                (folder / name).write_text((parent / name).read_text())
        if "cpu" in option.split(","):
            # On a busy machine, all pods together would otherwise get the CPU time of one process.
            (folder / "cpu.shares").write_text(str(10 * 1024))
        (folder / "cgroup.procs").write_text("0")


def _replace_mounts(folder: Path) -> None:
    # With "bind", a remount changes only this namespace's view.
    run("mount", "--bind", SYSCTLS, SYSCTLS)
    run("mount", "--bind", SYSCTLS / "net", SYSCTLS / "net")
    for target in ("/", "/sys", SYSCTLS):
        run("mount", "-o", "remount,bind,ro", target)
    for name in KUBELETS_SYSCTLS:
        (copy := folder / name.replace("/", ".")).write_text((SYSCTLS / name).read_text())
        run("mount", "--bind", copy, SYSCTLS / name)
    run("umount", "--recursive", CGROUPS)
    for target in ("/var/lib", "/var/log", CGROUPS):
        run("mount", "-t", "tmpfs", "-o", "mode=755", "none", target)
    # In a cgroup namespace, a new mount shows only the namespace's own cgroup.
    for option, target in _own_cgroups().items():
        run("mount", "--mkdir", "-t", "cgroup", "-o", option, "none", target)
    run("mount", "--make-rshared", "/")


def main(folder: str, script: str) -> None:
    if os.getpid() != 1:
        _enter_cgroups()
        os.execvp("unshare", [*UNSHARE, *sys.orig_argv])
    _replace_mounts(Path(folder))
    os.chdir(folder)
    shell = ("sh", "-c", f"{script}\necho started; read line")
    os.execvp("setpriv", ["setpriv", "--bounding-set=-sys_module,-sys_time", "catatonit", "--", *shell])


if __name__ == "__main__":
    main(*sys.argv[1:])
