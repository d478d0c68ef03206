"""What Linux alone has, and its portable twin: both do the same."""

from __future__ import annotations

import contextlib
import importlib
import inspect
import os
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from types import ModuleType
from unittest import mock

import pytest

from logeion import host
from logeion.host import portable
from tests.harness import polling

# On a Mac there is only one of them.
linux = importlib.import_module("logeion.host.linux") if sys.platform == "linux" else None
TWINS = pytest.mark.parametrize(
    "twin", [pytest.param(module, id=module.__name__) for module in (linux, portable) if module]
)
BOTH = pytest.mark.skipif(linux is None, reason="linux.py needs Linux")


until = partial(polling.until, seconds=10)


def functions(module: ModuleType) -> dict[str, inspect.Signature]:
    return {
        name: inspect.signature(thing)
        for name, thing in vars(module).items()
        if inspect.isfunction(inspect.unwrap(thing)) and thing.__module__ == module.__name__ and name[0] != "_"
    }


@BOTH
def test_twins_have_the_same_functions() -> None:
    assert linux is not None
    ours = functions(linux)
    del ours["write_by_splice"]
    assert ours == functions(portable)


# Waking a loop


@TWINS
def test_a_flag_is_up_until_it_is_taken(twin: ModuleType) -> None:
    flag = twin.create_flag_fd()
    assert not twin.test_and_clear_flag(flag)
    twin.set_event_flag(flag)
    twin.set_event_flag(flag)
    assert select.select([flag], [], [], 0)[0] == [flag]
    assert twin.test_and_clear_flag(flag) and not twin.test_and_clear_flag(flag)
    assert not select.select([flag], [], [], 0)[0]


@TWINS
def test_no_end_of_a_wake_pipe_waits(twin: ModuleType) -> None:
    reading, writing = twin.open_wakeup_pipe()
    with pytest.raises(BlockingIOError):
        os.read(reading, 1)
    with pytest.raises(BlockingIOError):
        while True:
            os.write(writing, bytes(65536))
    os.close(reading)
    os.close(writing)


# Sockets


@TWINS
def test_a_socket_is_found_at_a_path_of_any_length(twin: ModuleType, tmp_path: Path) -> None:
    for path in (tmp_path / "a.sock", tmp_path / ("long" * 40) / "a.sock"):
        path.parent.mkdir(exist_ok=True)
        with socket.socket(socket.AF_UNIX) as listener, socket.socket(socket.AF_UNIX) as client:
            with twin.short_socket_path(path) as name:
                listener.bind(name)
            listener.listen()
            assert path.is_socket()
            with twin.short_socket_path(path) as name:
                client.connect(name)
            assert twin.peer_is_same_user(client)
            assert twin.peer_pid(client) in (os.getpid(), 0)


@TWINS
def test_a_descriptor_is_sent_to_another_process(twin: ModuleType) -> None:
    here, there = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    reading, writing = os.pipe()
    with here, there:
        there.setblocking(False)
        twin.enable_descriptor_passing(there)
        with pytest.raises(BlockingIOError):
            twin.receive_descriptors(there, 100, 4)
        twin.send_descriptor(here, writing, b"welcome")
        data, descriptors, valid = twin.receive_descriptors(there, 100, 4)
        assert (data, len(descriptors), valid) == (b"welcome", 1, True)
        assert not os.get_inheritable(descriptors[0])
        os.write(descriptors[0], b"x")
        assert os.read(reading, 10) == b"x"
        here.send(b"more than is taken")
        assert twin.receive_descriptors(there, 4, 4) == (b"more", [], False)
        here.setblocking(False)
        with pytest.raises(BlockingIOError):
            while True:
                twin.send_descriptor(here, writing, b"welcome")
    for descriptor in (reading, writing, *descriptors):
        os.close(descriptor)


@TWINS
def test_a_part_of_a_file_is_sent(twin: ModuleType, tmp_path: Path) -> None:
    data = os.urandom(3_000_000)
    (tmp_path / "file").write_bytes(data)
    with socket.create_server(("127.0.0.1", 0)) as server, (tmp_path / "file").open("rb") as file:
        with socket.create_connection(server.getsockname()) as client, server.accept()[0] as accepted:
            for sock in (client, accepted):
                twin.configure_stream_socket(sock, 100_000)
                twin.enable_dead_peer_detection(sock, unanswered_ms=2000, idle_s=5, interval_s=1, probes=3)
                assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
                assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
            accepted.setblocking(False)
            received, position, waits = b"", 1_000, 0
            while position < len(data):
                try:
                    position += twin.send_file(accepted.fileno(), file.fileno(), position, len(data) - position)
                except BlockingIOError:
                    waits += 1
                    received += client.recv(1 << 20)
            assert twin.send_file(accepted.fileno(), file.fileno(), position, 10) == 0, "the file has ended"
            accepted.close()
            while more := client.recv(1 << 20):
                received += more
            assert received == data[1_000:] and waits


@TWINS
def test_a_port_is_marked_for_one_at_a_time(twin: ModuleType) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as free:
        free.bind(("127.0.0.1", 0))
        number = free.getsockname()[1]
    mark = twin.reserve_port(number)
    with pytest.raises(OSError):
        twin.reserve_port(number)
    os.close(mark)
    os.close(twin.reserve_port(number))
    assert 1_024 < twin.first_ephemeral_port() < 65_536 or twin is linux


# Files


@TWINS
def test_files_are_written_copied_and_synced(twin: ModuleType, tmp_path: Path) -> None:
    with (tmp_path / "a").open("w+b") as source, (tmp_path / "b").open("w+b") as target:
        pieces = [b"one ", bytearray(b"two "), memoryview(b"three")]
        assert twin.write_buffers(source.fileno(), pieces, 3) == 13
        assert twin.write_buffers(source.fileno(), [b"0: "], 0) == 3
        assert twin.copy_file_range(source.fileno(), target.fileno(), 9, 0) == 9
        assert twin.copy_file_range(source.fileno(), target.fileno(), 100, 9) == 7
        assert twin.copy_file_range(source.fileno(), target.fileno(), 100, 16) == 0
        twin.sync_data(target.fileno())
        twin.load_into_page_cache(target.fileno(), 0, 16)
        assert twin.is_in_page_cache(target.fileno(), 0, 16)
        assert (tmp_path / "b").read_bytes() == b"0: one two three"
    directory = os.open(tmp_path, os.O_RDONLY)
    twin.sync_directory(directory)
    os.close(directory)


@BOTH
def test_both_know_this_boot_by_the_same_id() -> None:
    assert linux is not None
    assert linux.boot_id() == portable.boot_id()


def test_a_disk_that_ignores_case_is_known_by_its_directory(tmp_path: Path) -> None:
    data = tmp_path / "Data"
    data.mkdir()
    assert not portable.is_case_insensitive(data) and not portable.is_case_insensitive(tmp_path / "absent")
    (tmp_path / "dATA").symlink_to(data)
    assert portable.is_case_insensitive(data) and portable.is_case_insensitive(tmp_path / "Data" / "1")


# Processes


@pytest.mark.parametrize("error", [FileNotFoundError, ProcessLookupError])
def test_a_process_that_ends_while_its_threads_are_listed_counts_as_gone(error: type[OSError]) -> None:
    with mock.patch("os.listdir", side_effect=error):
        assert linux.activity(os.getpid()) == ("", 0)


@pytest.mark.second_tier
@TWINS
def test_the_system_tells_what_a_process_does(twin: ModuleType) -> None:
    program = "import subprocess, sys; subprocess.Popen(['sleep', '60']); input(); exec('while True: pass')"
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, start_new_session=True) as process:
        assert process.stdin is not None
        pid = process.pid
        try:
            until(lambda: twin.child_pids(pid))
            (child,) = twin.child_pids(pid)
            assert pid in twin.child_pids(os.getpid())
            assert set(twin.pids_with_descendants([pid])) == {pid, child}
            assert twin.memory_used_bytes([pid, child]) > 1_000_000
            until(lambda: set(twin.activity(pid)[0]) == {"S"})
            process.stdin.write(b"\n")
            process.stdin.flush()
            before = twin.activity(pid)[1]
            until(lambda: twin.activity(pid)[1] > before)
            assert not twin.is_process_suspended(pid)
            process.send_signal(signal.SIGSTOP)
            until(lambda: twin.is_process_suspended(pid))
            assert twin.running_pids([pid, child]) == {pid, child}
            assert not twin.kill_child(child, os.getpid()), "it is the child of another process"
            assert twin.kill_child(child, pid)
            until(lambda: twin.running_pids([pid, child]) == {pid})
        finally:
            assert twin.kill_child(pid, os.getpid())
        until(lambda: not twin.running_pids([pid]))
    assert twin.activity(pid) == ("", 0) and not twin.is_process_suspended(pid) and not twin.child_pids(pid)


@pytest.mark.second_tier
@TWINS
def test_the_cpu_time_of_a_second_thread_counts(twin: ModuleType) -> None:
    """An actor's event loop runs in such a thread."""
    program = "import threading; threading.Thread(target=exec, args=['while True: pass', {}]).start()"
    with subprocess.Popen([sys.executable, "-S", "-c", program]) as process:
        try:
            until(lambda: max(twin.run_and_wait_seconds(process.pid).values())[0] >= 0.3, seconds=120)
        finally:
            process.kill()
    assert twin.run_and_wait_seconds(process.pid) == {process.pid: (0, 0)}


@pytest.mark.parametrize(
    ("used", "hundredths"), [("0:00.12", 12), ("12:34.50", 75_450), ("01:02:03", 372_300), ("1-00:00:01", 8_640_100)]
)
def test_cpu_time_is_read_as_each_system_writes_it(used: str, hundredths: int) -> None:
    assert portable._parse_cpu_centiseconds(used) == hundredths


TREE = """
import os, sys, time
from logeion import host
from logeion.actors.runtime.process.processes import kill_descendants

def fork(depth):
    if child := os.fork():
        if depth == 3 and os.WIFSTOPPED(os.waitpid(child, os.WUNTRACED)[1]):
            print("stopped", flush=True)
        return
    host.signal_on_parent_exit()
    if depth == 1:
        host.detach_from_terminal()
    host.close_inherited_fds([])
    print(os.getpid(), flush=True)
    if depth < 3:
        fork(depth + 1)
    while True:
        time.sleep(60)

host.become_tree_root()
for _ in range(2):
    fork(1)
    input()
    kill_descendants()
    print("ended", flush=True)
"""


@contextlib.contextmanager
def tree(twin: ModuleType) -> Iterator[tuple[subprocess.Popen[str], list[int]]]:
    """A process and three below it, each the parent of the next. The last one is stopped."""
    environment = os.environ | {"LOGEION_PORTABLE": "1" if twin is portable else ""}
    with subprocess.Popen(
        [sys.executable, "-c", TREE], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment
    ) as head:
        assert head.stdout is not None
        pids = [head.pid, *(int(head.stdout.readline()) for _ in range(3))]
        os.kill(pids[-1], signal.SIGSTOP)
        try:
            # Only the parent learns when all threads have stopped. Before that, the kernel wakes no orphaned group.
            assert head.stdout.readline() == "stopped\n"
            yield head, pids
        finally:
            for pid in host.running_pids(pids):
                os.kill(pid, signal.SIGKILL)


@TWINS
@pytest.mark.parametrize("victim", [0, 1])
def test_whoever_is_killed_takes_along_all_below_even_one_that_is_stopped(twin: ModuleType, victim: int) -> None:
    with tree(twin) as (_, pids):
        os.kill(pids[victim], signal.SIGKILL)
        until(lambda: not host.running_pids(pids[victim:]))
        assert host.running_pids(pids) == set(pids[:victim])


@TWINS
def test_the_head_ends_all_below_also_orphans_and_again(twin: ModuleType) -> None:
    with tree(twin) as (head, pids):
        assert head.stdin is not None and head.stdout is not None
        os.kill(pids[2], signal.SIGKILL)
        until(lambda: not host.running_pids(pids[2:3]))
        head.stdin.write("\n")
        head.stdin.flush()
        assert head.stdout.readline() == "ended\n"
        assert host.running_pids(pids) == {head.pid}
        again = [int(head.stdout.readline()) for _ in range(3)]
        head.stdin.write("\n")
        head.stdin.flush()
        assert head.stdout.readline() == "ended\n"
        assert not host.running_pids(again)
        assert head.wait(5) == 0
