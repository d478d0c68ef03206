"""All that only Linux has, or has in this form. ``portable.py`` has the same functions for other systems.

Each function says here what it is for; its twin says only how it does the same without Linux. Where this Python,
C library or kernel lacks a call, only the function that needs the call falls back (tests/portability.md).
"""

from __future__ import annotations

import array
import contextlib
import ctypes
import errno
import functools
import mmap
import os
import resource
import select
import signal
import socket
import stat
import struct
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path

from setproctitle import setproctitle

from . import cgroups, portable

PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36
DESCRIPTORS_MAX = 1 << 20
_libc = ctypes.CDLL(None, use_errno=True)
_libc.sync_file_range.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)
SYNC_FILE_RANGE_WAIT_BEFORE, SYNC_FILE_RANGE_WRITE = 1, 2
EXT4_SUPER_MAGIC, OVERLAYFS_SUPER_MAGIC = 0xEF53, 0x794C7630
TMPFS_MAGIC, RAMFS_MAGIC = 0x01021994, 0x858458F6
# Kernels before 5.8 lose what syncfs should report of files, and some later ones what it should report of the journal.
SYNCFS_SINCE = 6
# What an old kernel, a container's filter or a file system answers to a call that it does not offer.
NOT_OFFERED = frozenset((errno.ENOSYS, errno.EPERM, errno.EOPNOTSUPP, errno.EINVAL, errno.EXDEV))
_LISTS_CHILDREN = os.path.exists("/proc/thread-self/children")


def _prctl(option: int, value: int) -> None:
    if _libc.prctl(option, value, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), f"prctl({option}) failed")


def _call_if_supported(name: str, *arguments: int) -> int | None:
    """The result of this function of ``os``; None if Python was built without it, or the system does not offer it."""
    try:
        return int(getattr(os, name)(*arguments)) if hasattr(os, name) else None
    except OSError as error:
        if error.errno in NOT_OFFERED:
            return None
        raise


# A tree of processes ----------------------------------------------------------------------------------------------


def become_tree_root() -> None:
    """Make this process the head of all that are forked below it from here on: it can end them all, orphans too."""
    _prctl(PR_SET_CHILD_SUBREAPER, 1)


def signal_on_parent_exit(number: int = signal.SIGKILL) -> None:
    """Have this process killed when its parent ends, or sent another signal.

    Only for main threads whose parent's forking thread never ends: the signal comes with the end of that thread.
    """
    _prctl(PR_SET_PDEATHSIG, number)


_setsid = os.setsid


def detach_from_terminal() -> None:
    """Keep the terminal's signals, as Ctrl-C, from this child of a tree's head and from all below it. ``os.setsid`` may
    be this function meanwhile."""
    _setsid()


def close_inherited_fds(kept: Iterable[int]) -> None:
    """Close all descriptors but the standard ones and ``kept``."""
    last = 2
    for descriptor in sorted(descriptor for descriptor in kept if descriptor > 2):
        os.closerange(last + 1, descriptor)
        last = descriptor
    # Not up to the limit, which may be a million: conda-forge's Python makes a system call for each number.
    os.closerange(last + 1, max(last + 1, *map(int, os.listdir("/proc/self/fd"))) + 1)


def set_process_title(title: str) -> None:
    """Name this process for those who list processes."""
    setproctitle(title)


def raise_descriptor_limit() -> None:
    """Let this process, and those that it forks, open as many files as the system allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, DESCRIPTORS_MAX), hard))


def child_pids(pid: int) -> list[int]:
    """The direct children of a process."""
    if not _LISTS_CHILDREN:
        return [int(name) for name in os.listdir("/proc") if name.isdigit() and _is_child(int(name), pid)]
    try:
        return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
    except FileNotFoundError, ProcessLookupError:
        return []


def _is_child(pid: int, parent: int) -> bool:
    return _read_stat_fields(f"/proc/{pid}/stat")[1:2] == [str(parent)]


def pids_with_descendants(pids: Iterable[int], *, of_threads: bool = False) -> list[int]:
    """These processes and all below them. ``of_threads``: also those that another thread than the main one forked."""
    found = list(pids)
    for pid in found:
        threads = [pid]
        if of_threads and _LISTS_CHILDREN:
            with contextlib.suppress(OSError):
                threads = [int(name) for name in os.listdir(f"/proc/{pid}/task")]
        for thread in threads:
            found += child_pids(thread)
    return found


def has_live_descendants() -> bool:
    """Whether a process that was forked below this one still runs. Only for the head of a tree that is being ended."""
    return bool(child_pids(os.getpid()))


def watch_process_exits(pids: Sequence[int], life: Path) -> dict[int, int]:
    """Descriptors that become readable when a process ends, each with the pid of that process.

    The last of ``pids`` listens at the unix socket ``life``, and ends when one of the others does. Raises
    ``ProcessLookupError`` if one has ended already.
    """
    ends = {held: pid for pid in pids if (held := _call_if_supported("pidfd_open", pid)) is not None}
    if ends:
        return ends
    with short_socket_path(life) as name:
        return portable.watch_process_exits(pids, Path(name))


def kill_child(pid: int, parent: int) -> bool:
    """Kill this process if it is a child of ``parent``. Returns whether it was: another process may have the pid."""
    held = None
    try:
        held = _call_if_supported("pidfd_open", pid)
        if not _is_child(pid, parent):
            return False
        if held is None:
            os.kill(pid, signal.SIGKILL)
        else:
            signal.pidfd_send_signal(held, signal.SIGKILL)
        return True
    except OSError:
        return False
    finally:
        if held is not None:
            os.close(held)


def parent_start_time() -> str:
    """When the parent was started: with its pid, this names one process among all that the system ever runs."""
    with open(f"/proc/{os.getppid()}/stat", encoding="utf-8", errors="replace") as source:
        return source.read().rpartition(")")[2].split()[19]


def activity(pid: int) -> tuple[str, int]:
    """The state of each thread, by the kernel's letters, and the CPU time used so far, in ticks. ("", 0) if the process
    is gone."""
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except OSError:
        return "", 0
    states = "".join((_read_stat_fields(f"/proc/{pid}/task/{thread}/stat") or [""])[0] for thread in threads)
    fields = _read_stat_fields(f"/proc/{pid}/stat")
    return states, int(fields[11]) + int(fields[12]) if fields else 0


def run_and_wait_seconds(pid: int) -> dict[int, tuple[float, float]]:
    """How long each thread of a process has run, and how long it has waited for a CPU, by the thread's id.

    A kernel without the scheduler's statistics tells only the CPU time of the whole process.
    """
    times = {}
    with contextlib.suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError, ValueError):
                ran_ns, waited_ns = Path(f"/proc/{pid}/task/{thread}/schedstat").read_text().split()[:2]
                times[int(thread)] = int(ran_ns) / 1e9, int(waited_ns) / 1e9
    return times or {pid: (activity(pid)[1] / 100, 0.0)}


def is_process_suspended(pid: int) -> bool:
    """Whether the process was stopped by a signal or a debugger, and does nothing until it is let go on."""
    return _read_stat_fields(f"/proc/{pid}/stat")[:1] in (["T"], ["t"])


def running_pids(pids: Collection[int]) -> set[int]:
    """Those of these processes that run. One that has ended, and that its parent has not collected, does not."""
    return {pid for pid in pids if _read_stat_fields(f"/proc/{pid}/stat")[:1] not in ([], ["Z"])}


def memory_used_bytes(pids: Iterable[int]) -> int:
    """What these processes hold together, in bytes (PSS: what they share is counted once)."""
    total = 0
    for pid in pids:
        with contextlib.suppress(OSError):
            for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
                if line.startswith("Pss:"):
                    total += int(line.split()[1]) * 1024
    return total


def _read_stat_fields(path: str) -> list[str]:
    """The fields from the state on. The process name before them may itself hold blanks and closing brackets."""
    try:
        return Path(path).read_text(errors="replace").rpartition(")")[2].split()
    except OSError:
        return []


# Waking a loop ----------------------------------------------------------------------------------------------------


def open_wakeup_pipe() -> tuple[int, int]:
    """A pipe whose ends never wait: for ``signal.set_wakeup_fd``."""
    return os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)


def create_flag_fd() -> int:
    """A descriptor that is readable while its flag is up. A signal handler may raise it."""
    return os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)


def set_event_flag(flag: int) -> None:
    """Put the flag up, until ``test_and_clear_flag``."""
    os.eventfd_write(flag, 1)


def test_and_clear_flag(flag: int) -> bool:
    """Take the flag down. Returns whether it was up."""
    try:
        os.eventfd_read(flag)
    except BlockingIOError:
        return False
    return True


# Unix sockets -----------------------------------------------------------------------------------------------------

_CREDENTIALS = struct.Struct("3i")


@contextlib.contextmanager
def short_socket_path(path: Path) -> Iterator[str]:
    """A name for the path that fits a socket address (108 bytes), while the context lasts."""
    directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{directory}/{path.name}"
    finally:
        os.close(directory)


def peer_is_same_user(sock: socket.socket) -> bool:
    """Whether the process at the other end of a unix socket is one of our user's."""
    return _peer_credentials(sock)[1] == os.getuid()


def peer_pid(sock: socket.socket) -> int:
    """The process at the other end of a unix socket; 0 if the system does not tell."""
    return _peer_credentials(sock)[0]


def _peer_credentials(sock: socket.socket) -> tuple[int, int]:
    pid, user, _ = _CREDENTIALS.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
    return pid, user


def enable_descriptor_passing(inbox: socket.socket) -> None:
    """Prepare a datagram socket for ``receive_descriptors``."""
    inbox.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)


def receive_descriptors(inbox: socket.socket, size: int, most: int) -> tuple[bytes, list[int], bool]:
    """One datagram of at most ``size`` bytes: its bytes, its descriptors (at most ``most``), and whether it is whole
    and from our own user. The descriptors are the caller's to close. Raises ``OSError``."""
    room = socket.CMSG_SPACE(most * array.array("i").itemsize) + socket.CMSG_SPACE(_CREDENTIALS.size)
    data, ancillary, flags, _ = inbox.recvmsg(size, room, socket.MSG_CMSG_CLOEXEC)
    descriptors = array.array("i")
    user = -1
    for level, kind, content in ancillary:
        if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
            descriptors.frombytes(content[: len(content) - len(content) % descriptors.itemsize])
        elif (level, kind) == (socket.SOL_SOCKET, socket.SCM_CREDENTIALS):
            user = _CREDENTIALS.unpack(content)[1]
    whole = not flags & (socket.MSG_TRUNC | socket.MSG_CTRUNC)
    return data, list(descriptors), whole and user == os.getuid()


def send_descriptor(inbox: socket.socket, descriptor: int, data: bytes) -> None:
    """Send a descriptor with these bytes. Raises ``BlockingIOError`` while the receiver has no room."""
    inbox.sendmsg([data], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", [descriptor]))])


# TCP --------------------------------------------------------------------------------------------------------------

# The flag that says that more follows at once, so that both leave in one segment.
MORE: int = socket.MSG_MORE


def pread_into_buffer(source: int, room: memoryview, position: int) -> int:
    """Fill ``room`` from this position of a file. Returns the bytes read, which are fewer at the end of the file."""
    return os.preadv(source, [room], position)


def send_file(target: int, source: int, position: int, size: int) -> int:
    """Send a part of a file to a socket that does not wait. Returns the bytes sent; 0 at the end of the file."""
    return os.sendfile(target, source, position, size)


def set_tcp_cork(sock: socket.socket, corked: bool) -> None:
    """While a TCP socket is corked, only full segments leave."""
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, corked)


def set_receive_low_watermark(sock: socket.socket, size: int) -> None:
    """Let a TCP socket count as readable only with ``size`` bytes, with a full buffer, or at its end."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, size)


def configure_stream_socket(sock: socket.socket, buffer: int) -> None:
    """Set the socket's buffers to ``buffer`` bytes (0: as they are), and let small frames of TCP leave at once."""
    if buffer:
        for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
            sock.setsockopt(socket.SOL_SOCKET, option, buffer)
    if sock.family in (socket.AF_INET, socket.AF_INET6):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


def enable_dead_peer_detection(
    sock: socket.socket, *, unanswered_ms: int, idle_s: int, interval_s: int, probes: int
) -> None:
    """Have the connection fail if the peer's host is gone: while data waits for it, and while nothing is said."""
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, unanswered_ms)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, idle_s)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, interval_s)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, probes)


def reserve_port(number: int) -> int:
    """Mark a port of this network namespace for the holder of the returned descriptor. Raises ``OSError`` if another
    process has marked it."""
    mark = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    try:
        mark.bind(f"\0logeion-port-{number}")
    except OSError:
        mark.close()
        raise
    return mark.detach()


def first_ephemeral_port() -> int:
    """The lowest port that the kernel gives to outgoing connections."""
    try:
        return int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    except OSError, ValueError:
        return 32_768


# Files ------------------------------------------------------------------------------------------------------------

# Linux reads ahead in windows of this size: if the first byte of one is cached, nearly always all of it is.
WINDOW = 131_072
# What is read into it is never looked at.
_PROBE = ctypes.create_string_buffer(1)
_PROBE_IOVEC = (ctypes.c_size_t * 2)(ctypes.addressof(_PROBE), 1)
RWF_NOWAIT = 8
# From the C library, because conda-forge's Python has no flags for ``os.preadv``.
_preadv2 = getattr(_libc, "preadv64v2", getattr(_libc, "preadv2", None))


def write_buffers(fd: int, pieces: Sequence[bytes | bytearray | memoryview], at: int) -> int:
    """Write the pieces at position ``at``; returns the bytes written, which may be fewer than asked."""
    return os.pwrite(fd, pieces[0], at) if len(pieces) == 1 else os.pwritev(fd, pieces, at)


def is_in_page_cache(fd: int, position: int, size: int) -> bool:
    """Whether these bytes are in the page cache; True where that cannot be told.

    Reads one byte in each readahead window, and never waits for the disk. A byte that is missing makes the kernel begin
    to read ahead, though. So a quick disk can turn the answer into True during the call, or soon after a False.
    """
    if _preadv2 is None:
        return True
    last = position + size - 1
    for at in (*range(position, last, WINDOW), last):
        if _preadv2(fd, _PROBE_IOVEC, 1, ctypes.c_int64(at), RWF_NOWAIT) < 0:
            return ctypes.get_errno() != errno.EAGAIN
    return True


def load_into_page_cache(fd: int, position: int, size: int) -> None:
    """Bring these bytes into the page cache. Raises ``OSError``."""
    os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_RANDOM)
    os.posix_fadvise(fd, position, size, os.POSIX_FADV_WILLNEED)
    buffer = bytearray(WINDOW)
    for at in range(position, position + size, WINDOW):
        os.preadv(fd, (buffer,), at)


def sync_data(fd: int) -> None:
    """Wait until the file's bytes and its size are on the device."""
    os.fdatasync(fd)
    _check_ext4_journal(fd)


def _check_ext4_journal(fd: int) -> None:
    """Raise ``OSError`` if this file is on an ext4 whose journal has failed, also through a container's overlay.

    Only a sync that waits for a failing commit gets its error. A later sync succeeds, although its file's new size was
    in that commit. Removing an attribute that does not exist needs a working journal, and changes nothing.
    """
    # From the C library, because an older Python on musl has no ``os.removexattr``.
    number = ctypes.get_errno() if _libc.fremovexattr(fd, b"user.logeion.absent") else 0
    if number not in (errno.EROFS, errno.EIO):
        return
    if _file_system_type(f"/proc/self/fd/{fd}") not in (EXT4_SUPER_MAGIC, OVERLAYFS_SUPER_MAGIC):
        return
    if not os.fstatvfs(fd).f_flag & os.ST_RDONLY:
        raise OSError(number, os.strerror(number))
    # This fails if an error has made the file system read-only, but not if it was mounted so.
    os.fsync(fd)


def allocate_blocks(fd: int, at: int, size: int) -> bool:
    """Give this part of a file blocks, without writing them. Returns False if the file has got no new blocks."""
    before = os.fstat(fd).st_blocks
    # Not ``os.posix_fallocate``, which falls back to zeros that a file system may compress.
    failed = _libc.fallocate(fd, 0, ctypes.c_long(at), ctypes.c_long(size))
    return not failed and os.fstat(fd).st_blocks > before


def begin_writing(fd: int) -> None:
    """Let the kernel begin to write the file's bytes. This makes nothing durable and reports no error."""
    _libc.sync_file_range(fd, 0, 0, SYNC_FILE_RANGE_WRITE)


def can_sync_all(path: str) -> bool:
    """Whether ``sync_all`` makes this directory's file system durable and reports every error: ext4 on a recent
    kernel."""
    return int(os.uname().release.partition(".")[0]) >= SYNCFS_SINCE and _file_system_type(path) == EXT4_SUPER_MAGIC


def is_in_memory(path: str) -> bool:
    """Whether this directory's files take memory instead of a disk."""
    return _file_system_type(path) in (TMPFS_MAGIC, RAMFS_MAGIC)


def _file_system_type(path: str) -> int:
    found = (ctypes.c_long * 64)()  # a struct statfs, which begins with the type of the file system
    return int(found[0]) if _libc.statfs(os.fsencode(path), found) == 0 else 0


def sync_all(path: str) -> None:
    """Wait until all files and names of the file system that has this directory are on the device."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        _raise_errno_if(_libc.syncfs(fd))
        # On Linux 6.1 syncfs succeeds without writing, once an error has stopped the file system.
        sync_directory(fd)
    finally:
        os.close(fd)


def check_writeback_error(fd: int) -> None:
    """Raise the error with which the kernel could not write this file's bytes, if this open file has not had it yet."""
    _raise_errno_if(_libc.sync_file_range(fd, 0, 0, SYNC_FILE_RANGE_WAIT_BEFORE))


def _raise_errno_if(failed: int) -> None:
    if failed:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


def dirty_page_cache_bytes() -> int:
    """How much the page cache has to write to devices."""
    with open("/proc/meminfo", "rb") as source:
        return int(source.read().partition(b"\nDirty:")[2].split(None, 1)[0]) * 1024


@functools.cache
def cpu_and_memory_limits() -> tuple[int, int | None]:
    """The cores that this process may use, and its limit on memory in bytes, if it has one."""
    cores = min(os.cpu_count() or 1, len(os.sched_getaffinity(0)))
    with contextlib.suppress(OSError):
        texts = (os.fsdecode(Path("/proc/self", name).read_bytes()) for name in ("cgroup", "mountinfo"))
        quota, most_bytes = cgroups.read_cpu_memory_limits(*texts)
        return min(cores, quota or cores), most_bytes
    return cores, None


def avoid_huge_pages(pages: mmap.mmap) -> None:
    """Let this mapping take memory in small pages. A kernel without huge pages refuses the advice."""
    with contextlib.suppress(OSError):
        pages.madvise(mmap.MADV_NOHUGEPAGE)


def release_free_heap_memory() -> None:
    """Return the heap's free pages to the system. glibc keeps those that lie between used ones; musl does not."""
    if hasattr(_libc, "malloc_trim"):
        _libc.malloc_trim(ctypes.c_size_t(0))


def sync_directory(fd: int) -> None:
    """Wait until the names in this open directory are on the device."""
    os.fsync(fd)
    _check_ext4_journal(fd)


def copy_file_range(source: int, target: int, size: int, at: int) -> int:
    """Copy up to ``size`` bytes at position ``at`` of one file to the same position of the other. Returns the bytes
    copied; 0 at the source's end."""
    copied = _call_if_supported("copy_file_range", source, target, size, at, at)
    return portable.copy_file_range(source, target, size, at) if copied is None else copied


@functools.cache
def boot_id() -> str:
    """The id of this boot of the host. If it has changed, the page cache was lost."""
    with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as source:
        return source.read().strip()


def read_mount_points() -> set[str]:
    """The mount points that this process sees, with bind mounts; empty if unknown."""
    try:
        lines = os.fsdecode(Path("/proc/self/mounts").read_bytes()).split("\n")
    except OSError:
        return set()
    return {str(cgroups.unescape_path(line.split(" ")[1])) for line in lines if line}


def mount_id(path: str) -> str:
    """An id that changes, within a boot, whenever this path's file system is mounted anew; empty if unknown.

    ext4 and XFS have a directory in sysfs for as long as they are mounted, and sysfs numbers its inodes in sequence.
    The kernel's own mount ids would also change with each start of a container, which loses no page.
    """
    with contextlib.suppress(OSError):
        number = os.stat(path).st_dev
        device = os.path.basename(os.readlink(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}"))
        for kind in ("ext4", "xfs"):
            with contextlib.suppress(FileNotFoundError):
                return str(os.stat(f"/sys/fs/{kind}/{device}").st_ino)
    return ""


def is_case_insensitive(directory: Path) -> bool:
    """Whether the disk takes two names in this directory for one if they differ only in case.

    A Mac's folder in a container does. That folder is a mount point, so only the names inside it can tell.
    """
    try:
        names = set(os.listdir(directory))
    except OSError:
        return False
    other = min({name.swapcase() for name in names if name.isascii()} - names, default="")
    return bool(other) and os.path.lexists(directory / other)


# Standard output --------------------------------------------------------------------------------------------------


def write_nonblocking(descriptor: int, data: bytes, piece: int) -> int:
    """Write to a pipe or a terminal that others use too, without waiting. Returns the bytes taken; a pipe takes
    ``piece`` bytes in one piece, even beside other writers. Raises ``OSError``."""
    try:
        # The same pipe or terminal, opened once more: only this description is told not to wait.
        own = os.open(f"/proc/self/fd/{descriptor}", os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY | os.O_CLOEXEC)
    except PermissionError:
        # It is another user's, after sudo or su.
        if stat.S_ISFIFO(os.fstat(descriptor).st_mode):
            return write_by_splice(descriptor, data[:piece])
        return os.write(descriptor, data) if select.select([], [descriptor], [], 0)[1] else 0
    try:
        return os.write(own, data)
    finally:
        os.close(own)


def write_by_splice(descriptor: int, data: bytes) -> int:
    """From pipe to pipe, a single call can be asked not to wait."""
    source, target = os.pipe2(os.O_CLOEXEC)
    try:
        return os.splice(source, descriptor, os.write(target, data), flags=os.SPLICE_F_NONBLOCK)
    finally:
        os.close(source)
        os.close(target)
