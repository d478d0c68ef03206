"""The functions of ``linux.py`` with nothing but what POSIX, macOS and Python's standard library have.

What each function is for stands in ``linux.py``. Here stands how it does that without Linux.

How a tree of processes holds together: each process that forks has two pipes. It alone can write to the first. When
it ends, however it ends, that pipe ends, which tells a thread in each process below. All processes below can write to
the second pipe. When the last of them has ended, that pipe ends, which tells the process above.

A process that is stopped (SIGSTOP) runs no thread. For that reason the tree is a process group in the session of its
head. When such a group loses its last tie to the rest of the session, the kernel lets its stopped processes go on
(POSIX, ``_exit``). While the tie is there, the group's number shows who belongs to it.
"""

from __future__ import annotations

import array
import contextlib
import errno
import functools
import mmap
import os
import resource
import secrets
import select
import signal
import socket
import stat
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path

# macOS refuses a limit that is too high, and its hard limit may be infinite.
DESCRIPTORS_MAX, DESCRIPTORS_MIN = 1 << 20, 1 << 8
# The maximum number of bytes in a socket address of macOS, without the final zero.
SOCKET_NAME_MAX = 103
PIECE = 262_144
BUFFER_MIN = 8_192

# A tree of processes ----------------------------------------------------------------------------------------------


class _Kin:
    """What this process knows of those above and below it."""

    def __init__(self) -> None:
        self.hooked = False
        # This process's own two pipes, each with its reading end first. Empty before the first fork.
        self.alive: tuple[int, ...] = ()
        self.below: tuple[int, ...] = ()
        # What this process inherited of the pipes of those above: the reading ends of their first pipes, of which those
        # from ``head`` on belong to this process's tree, and the writing ends of their second pipes.
        self.above: list[int] = []
        self.head = 0
        self.held: list[int] = []
        self.born = self.parent_born = 0

    def before_fork(self) -> None:
        if not self.alive:
            self.close_descendant_pipe()
            self.alive, self.below = os.pipe(), os.pipe()

    def after_fork_in_child(self) -> None:
        os.close(self.alive[1])
        os.close(self.below[0])
        self.above.append(self.alive[0])
        self.held.append(self.below[1])
        self.alive = self.below = ()
        self.parent_born, self.born = self.born, time.time_ns()

    def signal_descendants_to_exit(self) -> None:
        """Tell all below to end, and be told when they have."""
        for descriptor in (*self.alive, *self.below[1:]):
            os.close(descriptor)
        self.alive, self.below = (), self.below[:1]

    def close_descendant_pipe(self) -> None:
        """No process is below."""
        for descriptor in self.below:
            os.close(descriptor)
        self.below = ()


_kin = _Kin()


def become_tree_root() -> None:
    _kin.head = len(_kin.above)
    _kin.born = _kin.born or time.time_ns()
    if not _kin.hooked:
        _kin.hooked = True
        os.register_at_fork(before=_kin.before_fork, after_in_child=_kin.after_fork_in_child)
    # All processes below inherit the answer.
    boot_id()


def signal_on_parent_exit(number: int = signal.SIGKILL) -> None:
    """A thread waits for the end of the parent, or of another process above in the same tree."""
    ends = _kin.above[_kin.head :]
    if not ends:
        return
    # The thread takes no signals: they must wake the main thread.
    before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    try:
        threading.Thread(target=_signal_on_ancestor_exit, args=(ends, number), name="parent", daemon=True).start()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _signal_on_ancestor_exit(ends: list[int], number: int) -> None:
    poll = select.poll()
    for end in ends:
        poll.register(end, select.POLLIN)
    poll.poll()
    os.kill(os.getpid(), number)


def detach_from_terminal() -> None:
    os.setpgid(0, 0)


def close_inherited_fds(kept: Iterable[int]) -> None:
    """The limit may be infinite, so the open descriptors are listed."""
    spared = {0, 1, 2, *kept, *_kin.above, *_kin.held}
    for name in os.listdir("/dev/fd"):
        if int(name) not in spared:
            # The listing's own descriptor is closed already.
            with contextlib.suppress(OSError):
                os.close(int(name))


def set_process_title(title: str) -> None:
    """On macOS there are no titles: a forked process that sets one crashes in Apple's libraries."""
    if sys.platform != "darwin":
        from setproctitle import setproctitle

        setproctitle(title)


def raise_descriptor_limit() -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = DESCRIPTORS_MAX if hard == resource.RLIM_INFINITY else min(hard, DESCRIPTORS_MAX)
    while wanted > max(soft, DESCRIPTORS_MIN):
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            return
        wanted //= 2


def child_pids(pid: int) -> list[int]:
    return [int(row[0]) for row in _run_ps("ppid") if int(row[1]) == pid]


def pids_with_descendants(pids: Iterable[int], *, of_threads: bool = False) -> list[int]:
    """An orphan belongs to the process that leads its process group."""
    found = list(pids)
    below: dict[int, list[int]] = {}
    for pid, parent, group in (map(int, row) for row in _run_ps("ppid", "pgid")):
        for above in {parent, group} - {pid}:
            below.setdefault(above, []).append(pid)
    seen = set(found)
    for pid in found:
        fresh = [child for child in below.get(pid, ()) if child not in seen]
        found += fresh
        seen.update(fresh)
    return found


def has_live_descendants() -> bool:
    """Also tells all below to end, so that an orphan that no list shows ends, too."""
    if _kin.alive:
        _kin.signal_descendants_to_exit()
    if _kin.below and not select.select(_kin.below, [], [], 0)[0]:
        return True
    _kin.close_descendant_pipe()
    return False


def watch_process_exits(pids: Sequence[int], life: Path) -> dict[int, int]:
    """A connection to the last process ends with that process."""
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    sock.setblocking(False)
    try:
        with short_socket_path(life) as name:
            sock.connect(name)
    except OSError as error:
        sock.close()
        raise ProcessLookupError(errno.ESRCH, f"nobody listens at {life}") from error
    return {sock.detach(): pids[-1]}


def kill_child(pid: int, parent: int) -> bool:
    """Between the look and the signal the pid could change hands, in theory."""
    if pid not in child_pids(parent):
        return False
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)
    return True


def parent_start_time() -> str:
    """Noted by the parent before it forked this process."""
    return str(_kin.parent_born)


def activity(pid: int) -> tuple[str, int]:
    """One letter for the whole process. macOS calls a long sleep I, and a wait for the disk U."""
    for _, state, used in _run_ps("stat", "time", of=[pid]):
        letter = {"I": "S", "U": "D"}.get(state[0], state[0])
        return letter, _parse_cpu_centiseconds(used)
    return "", 0


def run_and_wait_seconds(pid: int) -> dict[int, tuple[float, float]]:
    """The whole process counts as one thread. Its waits are unknown."""
    return {pid: (activity(pid)[1] / 100, 0.0)}


def _parse_cpu_centiseconds(used: str) -> int:
    """CPU time as ``ps`` writes it, [days-][hours:]minutes:seconds[.hundredths], in hundredths of a second."""
    days, _, clock = used.rpartition("-")
    seconds = 0.0
    for part in clock.split(":"):
        seconds = 60 * seconds + float(part)
    return round(100 * (86_400 * int(days or 0) + seconds))


def is_process_suspended(pid: int) -> bool:
    return activity(pid)[0] in ("T", "t")


def running_pids(pids: Collection[int]) -> set[int]:
    return {int(row[0]) for row in _run_ps("stat", of=pids) if row[1][0] != "Z"}


def memory_used_bytes(pids: Iterable[int]) -> int:
    """RSS: what processes share is counted for each of them."""
    return sum(int(row[1]) * 1024 for row in _run_ps("rss", of=list(pids)))


def _run_ps(*columns: str, of: Collection[int] | None = None) -> list[list[str]]:
    """What ``ps`` says of these processes, or of all: a row for each, with its pid first."""
    if of is not None and not any(of):
        return []
    command = ["ps", "-A"] if of is None else ["ps", "-p", ",".join(str(pid) for pid in of if pid)]
    for column in ("pid", *columns):
        command += ["-o", f"{column}="]
    with subprocess.Popen(
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
        env=os.environ | {"LC_ALL": "C"},
    ) as ps:
        assert ps.stdout is not None
        rows = [line.split() for line in ps.stdout]
    return [row for row in rows if len(row) > len(columns) and int(row[0]) != ps.pid]


# Waking a loop ----------------------------------------------------------------------------------------------------

# The writing end of each flag, by its reading end.
_flags: dict[int, int] = {}


def open_wakeup_pipe() -> tuple[int, int]:
    reading, writing = os.pipe()
    os.set_blocking(reading, False)
    os.set_blocking(writing, False)
    return reading, writing


def create_flag_fd() -> int:
    """A pipe: the flag is up while a byte is in it."""
    reading, writing = open_wakeup_pipe()
    _flags[reading] = writing
    return reading


def set_event_flag(flag: int) -> None:
    with contextlib.suppress(BlockingIOError):
        os.write(_flags[flag], b"!")


def test_and_clear_flag(flag: int) -> bool:
    try:
        while len(os.read(flag, 4096)) == 4096:
            pass
    except BlockingIOError:
        return False
    return True


# Unix sockets -----------------------------------------------------------------------------------------------------


@contextlib.contextmanager
def short_socket_path(path: Path) -> Iterator[str]:
    """A link in /tmp leads to the directory of a path that is too long."""
    if len(os.fsencode(path)) <= SOCKET_NAME_MAX:
        yield str(path)
        return
    link = f"/tmp/logeion-{secrets.token_hex(8)}"
    os.symlink(path.parent.absolute(), link)
    try:
        yield f"{link}/{path.name}"
    finally:
        os.unlink(link)


def peer_is_same_user(sock: socket.socket) -> bool:
    """No other user gets this far: the sockets are in ``run/``, a directory of mode 0700."""
    return True


def peer_pid(sock: socket.socket) -> int:
    return 0


def enable_descriptor_passing(inbox: socket.socket) -> None:
    pass


def receive_descriptors(inbox: socket.socket, size: int, most: int) -> tuple[bytes, list[int], bool]:
    """As for ``peer_is_same_user``, the directory's mode keeps other users out."""
    data, ancillary, flags, _ = inbox.recvmsg(size, socket.CMSG_SPACE(most * array.array("i").itemsize))
    descriptors = array.array("i")
    for level, kind, content in ancillary:
        if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
            descriptors.frombytes(content[: len(content) - len(content) % descriptors.itemsize])
    for descriptor in descriptors:
        os.set_inheritable(descriptor, False)
    return data, list(descriptors), not flags & (socket.MSG_TRUNC | socket.MSG_CTRUNC)


def send_descriptor(inbox: socket.socket, descriptor: int, data: bytes) -> None:
    """macOS says ENOBUFS where Linux says EAGAIN."""
    try:
        inbox.sendmsg([data], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", [descriptor]))])
    except OSError as error:
        if error.errno == errno.ENOBUFS:
            raise BlockingIOError(errno.EAGAIN, "the receiver has no room") from error
        raise


# TCP --------------------------------------------------------------------------------------------------------------

MORE: int = 0


def pread_into_buffer(source: int, room: memoryview, position: int) -> int:
    """With one more copy."""
    data = os.pread(source, len(room), position)
    room[: len(data)] = data
    return len(data)


def send_file(target: int, source: int, position: int, size: int) -> int:
    """Through this process's memory: the ``sendfile`` of each system counts and fails in its own way."""
    data = os.pread(source, min(size, PIECE), position)
    return os.write(target, data) if data else 0


def set_tcp_cork(sock: socket.socket, corked: bool) -> None:
    """Nothing: the TCP_NOPUSH of macOS does not send the rest when it is taken back."""


def set_receive_low_watermark(sock: socket.socket, size: int) -> None:
    """Nothing: the socket is readable with every byte, which only costs more turns."""


def configure_stream_socket(sock: socket.socket, buffer: int) -> None:
    """macOS refuses large buffers, and any option once the peer has gone. The next read tells of that."""
    for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
        size = buffer
        while size >= BUFFER_MIN and not _try_set_socket_option(sock, socket.SOL_SOCKET, option, size):
            size //= 2
    if sock.family in (socket.AF_INET, socket.AF_INET6):
        _try_set_socket_option(sock, socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


def enable_dead_peer_detection(
    sock: socket.socket, *, unanswered_ms: int, idle_s: int, interval_s: int, probes: int
) -> None:
    """Options that this system lacks are left out. There is none for unanswered data: TCP itself gives up later."""
    _try_set_socket_option(sock, socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    _try_set_socket_option(sock, socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    # TCP_KEEPALIVE is what macOS calls TCP_KEEPIDLE.
    idle = {"TCP_KEEPIDLE": idle_s, "TCP_KEEPALIVE": idle_s}
    for name, value in (idle | {"TCP_KEEPINTVL": interval_s, "TCP_KEEPCNT": probes}).items():
        if (option := getattr(socket, name, None)) is not None:
            _try_set_socket_option(sock, socket.IPPROTO_TCP, option, value)


def _try_set_socket_option(sock: socket.socket, level: int, option: int, value: int) -> bool:
    try:
        sock.setsockopt(level, option, value)
    except OSError:
        return False
    return True


def reserve_port(number: int) -> int:
    """The mark of a TCP port is the UDP port of the same number on loopback."""
    mark = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    try:
        mark.bind(("127.0.0.1", number))
    except OSError:
        mark.close()
        raise
    return mark.detach()


def first_ephemeral_port() -> int:
    """macOS begins at 49152, other systems lower."""
    return 32_768


# Files ------------------------------------------------------------------------------------------------------------


def write_buffers(fd: int, pieces: Sequence[bytes | bytearray | memoryview], at: int) -> int:
    """Older versions of macOS lack ``pwritev``."""
    return os.pwrite(fd, pieces[0] if len(pieces) == 1 else b"".join(pieces), at)


def is_in_page_cache(fd: int, position: int, size: int) -> bool:
    return True


def load_into_page_cache(fd: int, position: int, size: int) -> None:
    for at in range(position, position + size, PIECE):
        os.pread(fd, PIECE, at)


def sync_data(fd: int) -> None:
    """On macOS ``fsync`` only brings the bytes to the device's own cache, which a power failure empties."""
    import fcntl

    full = getattr(fcntl, "F_FULLFSYNC", None)
    if full is not None:
        try:
            fcntl.fcntl(fd, full)
            return
        except OSError as error:
            # Some file systems, those of a network for example, have only fsync.
            if error.errno not in (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY):
                raise
    os.fsync(fd)


def allocate_blocks(fd: int, at: int, size: int) -> bool:
    """Only a write gives a file blocks."""
    return False


def begin_writing(fd: int) -> None:
    """It begins with the sync."""


def can_sync_all(path: str) -> bool:
    """``sync`` may return before the bytes are written."""
    return False


def is_in_memory(path: str) -> bool:
    """macOS keeps its temporary files on a disk."""
    return False


def sync_all(path: str) -> None:
    raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def check_writeback_error(fd: int) -> None:
    sync_data(fd)


def dirty_page_cache_bytes() -> int:
    return 0


@functools.cache
def cpu_and_memory_limits() -> tuple[int, int | None]:
    """All cores, and no limit on memory: a Mac has no control groups."""
    return os.cpu_count() or 1, None


def avoid_huge_pages(pages: mmap.mmap) -> None:
    """Nothing: macOS uses huge pages only on request."""


def release_free_heap_memory() -> None:
    """POSIX has no call for that."""


def sync_directory(fd: int) -> None:
    sync_data(fd)


def copy_file_range(source: int, target: int, size: int, at: int) -> int:
    data = os.pread(source, min(size, PIECE), at)
    return os.pwrite(target, data, at) if data else 0


# A user without root may lack these folders in PATH.
_SYSTEM_PATH = ("/usr/sbin", "/sbin")


def boot_id() -> str:
    return _read_boot_id()


@functools.cache
def _read_boot_id() -> str:
    """``sysctl`` knows it, under a name that depends on the system. An unknown id stands for a crash."""
    environment = os.environ | {"PATH": os.pathsep.join([*os.get_exec_path(), *_SYSTEM_PATH])}
    for name in ("kern.bootsessionuuid", "kernel.random.boot_id"):
        with contextlib.suppress(OSError):
            done = subprocess.run(["sysctl", "-n", name], capture_output=True, text=True, env=environment)
            if done.returncode == 0 and done.stdout.strip():
                return done.stdout.strip()
    return str(uuid.uuid4())


def read_mount_points() -> set[str]:
    """No portable call lists the mount points."""
    return set()


def mount_id(path: str) -> str:
    """No portable call tells two mounts of a volume apart."""
    return ""


def is_case_insensitive(directory: Path) -> bool:
    """Looks for the directory itself by a name in other letters."""
    for folder in (directory, *directory.parents):
        other = folder.with_name(folder.name.swapcase()) if folder.name else folder
        if other != folder:
            with contextlib.suppress(OSError):
                return other.samefile(folder)
            return False
    return False


# Standard output --------------------------------------------------------------------------------------------------


def write_nonblocking(descriptor: int, data: bytes, piece: int) -> int:
    """A terminal is opened once more by its name. A pipe has none: it is asked first whether it takes one piece."""
    found = os.fstat(descriptor)
    if not stat.S_ISFIFO(found.st_mode):
        with contextlib.suppress(PermissionError, FileNotFoundError):
            own = os.open(_terminal_name(descriptor, found.st_rdev), os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY)
            try:
                return os.write(own, data)
            finally:
                os.close(own)
    return os.write(descriptor, data[:piece]) if select.select([], [descriptor], [], 0)[1] else 0


@functools.lru_cache(maxsize=4)
def _terminal_name(descriptor: int, device: int) -> str:
    """Its name, which takes long to find."""
    return os.ttyname(descriptor)
