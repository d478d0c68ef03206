"""Runs a command on Debian's kernel, as User-mode Linux. That needs neither root nor virtualization.

The guest sees the host's files, has an ext4 disk of its own for temporary files, and no network but its loopback.
It has no IPv6, and its OpenSSL is told to use kernel TLS.
"""

from __future__ import annotations

import contextlib
import os
import shlex
import signal
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

from tests.matrix.pythons import CACHE, SetupError, call

HOME = CACHE / "user-mode-linux"
LIMIT_S = 1200
FAT = ("vfat", "nls_cp437", "nls_ascii", "nls_iso8859-1", "nls_utf8")
MODULES = ("loop", "overlay", "gcm", "ctr", "ghash-generic", "tls", *FAT)
OPENSSL = """\
openssl_conf = all
[all]
ssl_conf = ssl
[ssl]
system_default = defaults
[defaults]
Options = KTLS
"""
# A page fault is slow in the guest, so a forked process needs seconds to start. A node allows its first processes 5 s.
SITE = """\
import sys
if sys.orig_argv[1:4] in (["-m", "logeion", "up"], ["-m", "logeion", "serve"]):
    from logeion import builds; builds.load()
    from logeion.actors.runtime.process.thespian_traps import multiproc
    from logeion.actors.launch import root
    multiproc.MAX_ADMIN_STARTUP_DELAY *= 10
    root.CREATE_S *= 10
"""
INIT = """\
#!/bin/sh
export PATH=/usr/sbin:/usr/bin:/sbin:/bin LANG=C.UTF-8 HOME=/run/disk TMPDIR=/run/disk
export OPENSSL_CONF={scratch}/openssl.cnf PYTHONPATH={scratch} BUSYBOX={busybox}
(
    set -e
    mount -n -t proc proc /proc
    mount -n -t sysfs sysfs /sys
    mount -n -t tmpfs tmpfs /run
    mkdir /run/disk
    mount /dev/ubda /run/disk
    ln -s /proc/self/fd /dev/fd
    for module in {modules}; do {busybox} insmod "$module"; done
    {busybox} ip link set lo up
    {busybox} hostname localhost
    uname -sr
    cd {folder}
    {command}
) </dev/null >{scratch}/output 2>&1
echo $? >{scratch}/status
{busybox} poweroff -f
"""


def fetch() -> None:
    """Unpack Debian's packages into the cache."""
    if HOME.exists():
        return
    with tempfile.TemporaryDirectory(dir=CACHE) as name:
        scratch = Path(name)
        call("apt-get", "download", "user-mode-linux", "busybox-static", cwd=scratch)
        for package in list(scratch.glob("*.deb")):
            call("dpkg", "--extract", package, scratch / "files")
        (scratch / "files").rename(HOME)


def _modules() -> list[str]:
    """The files of ``MODULES``, each after those that it needs."""
    (table,) = HOME.glob("usr/lib/uml/modules/*/modules.dep")
    rows = [line.replace(":", "").split() for line in table.read_text().splitlines()]
    files = [file for row in rows if Path(row[0]).name.partition(".")[0] in MODULES for file in reversed(row)]
    return [str(table.parent / file) for file in dict.fromkeys(files)]


def run(command: Sequence[str], folder: Path) -> int:
    """Print the command's output, and return its exit code."""
    fetch()
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        scratch = Path(name)
        call("/sbin/mkfs.ext4", "-q", scratch / "disk", "2G")
        (scratch / "openssl.cnf").write_text(OPENSSL)
        (scratch / "sitecustomize.py").write_text(SITE)
        (scratch / "output").touch()
        (scratch / "init").touch(0o700)
        (scratch / "init").write_text(
            INIT.format(
                scratch=scratch,
                busybox=shlex.quote(str(next(HOME.glob("**/bin/busybox")))),
                modules=shlex.join(_modules()),
                folder=shlex.quote(str(folder)),
                command=shlex.join(command),
            )
        )
        try:
            _boot(scratch)
        finally:
            print((scratch / "output").read_text(errors="replace"), end="")
        if not (scratch / "status").exists():
            console = (scratch / "console").read_text(errors="replace")[-3000:]
            raise SetupError(f"User-mode Linux crashed or took more than {LIMIT_S} s. Its console:\n{console}")
        return int((scratch / "status").read_text())


def _boot(scratch: Path) -> None:
    options = "mem=2G root=/dev/root rootfstype=hostfs rw con=null con0=null,fd:1"
    options += f" ubd0={scratch}/disk uml_dir={scratch} init={scratch}/init"
    # Each system call of the guest switches between two processes of the host. On one core that is quicker.
    before = f"setpriv --pdeathsig TERM taskset --cpu-list {max(os.sched_getaffinity(0))}"
    environment = dict(os.environ)
    if "amx_tile" in Path("/proc/cpuinfo").read_text():
        environment["LD_PRELOAD"] = str(scratch / "whole_xstate.so")
        source = Path(__file__).with_name("whole_xstate.c")
        call("cc", "-std=c23", "-shared", "-fPIC", "-o", environment["LD_PRELOAD"], source)
    with (scratch / "console").open("w") as console:
        guest = subprocess.Popen(
            [*before.split(), HOME / "usr/bin/linux.uml", *options.split()],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=console,
            stderr=console,
            start_new_session=True,
        )
    try:
        with contextlib.suppress(subprocess.TimeoutExpired):
            guest.wait(LIMIT_S)
    finally:
        # Each process of the guest is a process of the host, too.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(guest.pid, signal.SIGKILL)
        guest.wait()
