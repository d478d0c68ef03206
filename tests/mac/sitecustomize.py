"""Take from Python what a Mac does not have, so that Linux shows what would fail there.

Python imports a module of this name when it starts. ``tests/conftest.py`` puts this folder on the path of all processes
that tests start with LOGEION_PORTABLE=1. It changes only those that run ``logeion``.
"""

from __future__ import annotations

import mmap
import os
import signal
import socket
import sys

# What this code base could use of Linux, by module. macOS has a ``sendfile``, but it counts and fails in another way.
MISSING = {
    os: (
        "eventfd eventfd_read eventfd_write EFD_CLOEXEC EFD_NONBLOCK EFD_SEMAPHORE pidfd_open PIDFD_NONBLOCK "
        "pipe2 splice SPLICE_F_MOVE SPLICE_F_NONBLOCK SPLICE_F_MORE sendfile copy_file_range fdatasync "
        "posix_fadvise posix_fallocate POSIX_FADV_NORMAL POSIX_FADV_RANDOM POSIX_FADV_SEQUENTIAL "
        "POSIX_FADV_WILLNEED POSIX_FADV_DONTNEED preadv pwritev RWF_NOWAIT RWF_DSYNC RWF_SYNC RWF_APPEND "
        "RWF_HIPRI memfd_create MFD_CLOEXEC O_TMPFILE O_PATH O_DIRECT O_NOATIME waitid sched_getaffinity "
        "sched_setaffinity sched_setscheduler getrandom getresuid setresuid getxattr setxattr listxattr setns "
        "unshare"
    ),
    mmap: "MADV_HUGEPAGE MADV_NOHUGEPAGE MADV_DONTFORK MADV_DONTDUMP MADV_REMOVE MAP_POPULATE MAP_STACK",
    signal: "pidfd_send_signal sigtimedwait sigwaitinfo SIGRTMIN SIGRTMAX SIGPWR SIGPOLL SIGSTKFLT SIGCLD",
    socket: (
        "SO_PEERCRED SO_PASSCRED SCM_CREDENTIALS SO_PEERSEC SO_PRIORITY SO_MARK SO_BINDTODEVICE SO_DOMAIN SO_PROTOCOL "
        "SO_INCOMING_CPU MSG_MORE MSG_CMSG_CLOEXEC MSG_CONFIRM MSG_FASTOPEN MSG_ERRQUEUE SOCK_CLOEXEC SOCK_NONBLOCK "
        "TCP_USER_TIMEOUT TCP_KEEPIDLE TCP_CORK TCP_QUICKACK TCP_DEFER_ACCEPT TCP_INFO TCP_LINGER2 TCP_SYNCNT "
        "TCP_WINDOW_CLAMP TCP_CONGESTION AF_NETLINK AF_PACKET AF_VSOCK AF_ALG"
    ),
}
# The maximum number of bytes in a socket address of macOS, without the final zero.
SOCKET_NAME_MAX = 103
FILE_EVENTS = ("open", "os.listdir", "os.scandir")
SOCKET_EVENTS = ("socket.bind", "socket.connect")


def refuse(event: str, arguments: tuple[object, ...]) -> None:
    """Let no file of /proc be opened, and no unix socket have a name that macOS refuses."""
    if event in FILE_EVENTS and str(arguments[0]).startswith("/proc/"):
        raise FileNotFoundError(2, "a Mac has no /proc", arguments[0])
    if event in SOCKET_EVENTS and isinstance(name := arguments[1], str | bytes):
        length = len(os.fsencode(name))
        if length > SOCKET_NAME_MAX or os.fsencode(name).startswith(b"\0"):
            raise OSError(f"a Mac refuses {name!r} as the name of a socket")


def become_a_mac() -> None:
    """Do all that in this process."""
    for module, names in MISSING.items():
        for name in names.split():
            if hasattr(module, name):
                delattr(module, name)
    os.process_cpu_count = os.cpu_count  # as ``os`` defines it where it finds no ``sched_getaffinity``
    sys.addaudithook(refuse)


if __name__ == "sitecustomize" and any(word == "logeion" or word.endswith("/logeion") for word in sys.orig_argv[1:4]):
    become_a_mac()
