"""Runs ``logeion`` in forks of a process that has done its imports. Those are most of the CPU time of a start.

Each command still has its own process, descriptors, environment and exit code. The server ends when its socket closes.
"""

from __future__ import annotations

import atexit
import contextlib
import fcntl
import gc
import importlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Literal, NoReturn

from setproctitle import getproctitle, setproctitle

PROGRAM = (sys.executable, "-m", "logeion")
CLIENT_MODULES = ("logeion.aio", "rich.console", "rich.table", "urllib.request")
READ_BY_IMPORTS = ("LOGEION_BUILD", "LOGEION_POISON_BUFFERS", "LOGEION_PORTABLE")
READ_BY_COMMANDS = ("COLUMNS", "LOGEION_", "NO_COLOR", "PYTEST_CURRENT_TEST", "XDG_CONFIG_HOME")
BRING_CODE = ("LD_PRELOAD", "PYTHONPATH")
DESCRIPTORS_MAX = 16


def read_context(environment: Mapping[str, str]) -> tuple[object, ...]:
    """What a fork cannot change any more, as far as tests change it."""
    fixed = {
        name: value
        for name, value in environment.items()
        if name in READ_BY_IMPORTS or not name.startswith(READ_BY_COMMANDS)
    }
    return os.getpid(), fixed


class Fork:
    """A command's process, with the methods of ``subprocess.Popen``. Its parent sends its pid, then its exit code."""

    def __init__(self, args: Sequence[str], parent: socket.socket) -> None:
        self.args, self._parent, self._lock = args, parent, threading.Lock()
        self.returncode: int | None = None
        self.pid = self._read_number()

    def _read_number(self) -> int:
        if not (data := self._parent.recv(4)):
            raise ChildProcessError(f"the fork server has ended, and cannot run {self.args}")
        return int.from_bytes(data, signed=True)

    def _await_end(self, seconds: float | None) -> int | None:
        if self.returncode is None:
            readable = select.poll()
            readable.register(self._parent, select.POLLIN)
            if readable.poll(None if seconds is None else 1000 * max(seconds, 0)):
                with self._lock:
                    if self.returncode is None:
                        self.returncode = self._read_number()
                        self._parent.close()
        return self.returncode

    def poll(self) -> int | None:
        return self._await_end(0)

    def wait(self, timeout: float | None = None) -> int:
        if (code := self._await_end(timeout)) is None:
            raise subprocess.TimeoutExpired(self.args, timeout or 0)
        return code

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


class ForkServer:
    """Its process begins with the first command, and imports the modules of a client or those of a node."""

    def __init__(self, role: Literal["client", "node"]) -> None:
        self._role, self._environment, self._lock = role, dict(os.environ), threading.Lock()
        self._directory, self._context = os.getcwd(), read_context(self._environment)
        self._process: subprocess.Popen[bytes] | None = None

    def follow_environment(self) -> None:
        """Call this between tests. Libraries leave variables behind, such as ``TZ``, and the next server gets them."""
        brings_code = any(os.environ.get(name) != self._environment.get(name) for name in BRING_CODE)
        if not brings_code and (context := read_context(os.environ)) != self._context:
            self.close()
            self._environment, self._context = dict(os.environ), context

    def can_run(self, environment: Mapping[str, str] = os.environ) -> bool:
        """Whether a fork would behave like a new interpreter that this process starts now."""
        # `python -m` imports from its directory first.
        has_code = any(name == "logeion" or name.endswith(".py") for name in os.listdir())
        return self._context == read_context(environment) and (not has_code or os.getcwd() == self._directory)

    def start(
        self,
        arguments: Sequence[str],
        descriptors: Mapping[int, int],
        environment: Mapping[str, str] = os.environ,
        *,
        new_session: bool = False,
    ) -> Fork:
        """Starts ``logeion``. ``descriptors`` has this process's descriptor for each that the command gets."""
        ours, theirs = socket.socketpair()
        with theirs, self._lock:
            if self._process is None:
                self._start_server()
            socket.send_fds(self._socket, [b" "], [theirs.fileno(), *descriptors.values()])
        request = [list(map(os.fspath, arguments)), list(descriptors), dict(environment), os.getcwd(), new_session]
        ours.sendall(json.dumps(request).encode() + b"\n")
        return Fork([*PROGRAM, *arguments], ours)

    def _start_server(self) -> None:
        self._socket, theirs = socket.socketpair()
        with theirs:
            command = [sys.executable, "-P", __file__, self._role, str(theirs.fileno())]
            streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
            self._process = subprocess.Popen(
                command, pass_fds=[theirs.fileno()], cwd=self._directory, env=self._environment, **streams
            )

    def run(
        self, arguments: Sequence[str], timeout: float, given: str | bytes = ""
    ) -> subprocess.CompletedProcess[Any]:
        """Runs ``logeion`` to its end. ``given`` is its input, and the output has its type. Raises TimeoutExpired."""
        mode = "b" if isinstance(given, bytes) else "t"
        their_in, into = os.pipe() if given else (os.open(os.devnull, os.O_RDONLY), -1)
        (out, their_out), (err, their_err) = os.pipe(), os.pipe()
        with open(out, "r" + mode) as stdout, open(err, "r" + mode) as stderr, ThreadPoolExecutor(3) as threads:
            texts = [threads.submit(stream.read) for stream in (stdout, stderr)]
            with open(their_in), open(their_out, "w"), open(their_err, "w"):
                if given:
                    threads.submit(write_input, into, given.encode() if isinstance(given, str) else given)
                fork = self.start(arguments, {0: their_in, 1: their_out, 2: their_err})
            try:
                code = fork.wait(timeout)
            finally:
                fork.kill()
                fork.wait()
            return subprocess.CompletedProcess(fork.args, code, *(text.result(timeout) for text in texts))

    def close(self) -> None:
        """Ends the server, and prints its errors. Commands that run are not affected."""
        if self._process is not None:
            self._socket.close()
            self._process.kill()
            sys.stderr.write(self._process.communicate()[1].decode())
            self._process = None


def write_input(pipe: int, data: bytes) -> None:
    with contextlib.suppress(BrokenPipeError), open(pipe, "wb") as file:
        file.write(data)


def import_node_modules() -> None:
    from logeion.cli.kit.common import load_compiled_or_plain_build

    load_compiled_or_plain_build()
    from logeion.actors.launch import command, inspection, several_nodes  # noqa: F401
    from logeion.actors.settings.config import Config

    command.preload_actor_modules(Config())


def take_descriptors(received: Sequence[int], numbers: Sequence[int]) -> None:
    """Gives each descriptor its number, which another of them may have now."""
    moved = [fcntl.fcntl(descriptor, fcntl.F_DUPFD, max(numbers) + 1) for descriptor in received]
    for descriptor in received:
        os.close(descriptor)
    for descriptor, number in zip(moved, numbers, strict=True):
        os.dup2(descriptor, number)
        os.close(descriptor)


def run_command(arguments: Sequence[str], environment: Mapping[str, str]) -> None:
    """Exits without the teardown of the modules, which would copy most pages of the server."""
    for name in [name for name in os.environ if name.startswith(READ_BY_COMMANDS)]:
        del os.environ[name]
    os.environ.update(environment)
    sys.orig_argv[:], sys.argv[1:] = [*PROGRAM, *arguments], arguments
    setproctitle(" ".join(sys.orig_argv))
    try:
        sys.modules["logeion.cli.main"].main()
    except SystemExit as end:
        if threading.active_count() > 1 or not isinstance(end.code, int):
            raise
        atexit._run_exitfuncs()
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(end.code)


def fork_and_report(test: socket.socket, received: Sequence[int]) -> NoReturn:
    """Runs in the command's parent, which holds none of the descriptors of the server or of the command."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    with test.makefile() as lines:
        arguments, numbers, environment, directory, new_session = json.loads(lines.readline())
    awaits_setup, is_set_up = os.pipe()
    if not (pid := os.fork()):
        test.close()
        if new_session:
            os.setsid()
        signal.signal(signal.SIGINT, signal.default_int_handler)
        os.close(awaits_setup)
        os.close(is_set_up)
        take_descriptors(received, numbers)
        os.chdir(directory)
        sys.path[0] = directory
        run_command(arguments, environment)
        sys.exit()
    for descriptor in (0, 1, 2, is_set_up, *received):
        os.close(descriptor)
    os.read(awaits_setup, 1)  # the test may send a signal as soon as it has the pid
    with contextlib.suppress(OSError):  # the test has ended
        test.sendall(pid.to_bytes(4, signed=True))
        test.sendall(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]).to_bytes(4, signed=True))
    os._exit(0)


def serve(role: str, connection: socket.socket) -> None:
    sys.path.insert(0, os.getcwd())  # as `python -m` does
    getproctitle()  # it finds the room for titles only while the environment is unchanged
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    gc.disable()
    importlib.import_module("logeion.cli.main")
    if role == "node":
        import_node_modules()
    else:
        for module in CLIENT_MODULES:
            importlib.import_module(module)
    gc.freeze()
    gc.enable()
    while received := socket.recv_fds(connection, 1, DESCRIPTORS_MAX)[1]:
        if not os.fork():
            connection.close()
            fork_and_report(socket.socket(fileno=received[0]), received[1:])
        for descriptor in received:
            os.close(descriptor)


if __name__ == "__main__":
    serve(sys.argv[1], socket.socket(fileno=int(sys.argv[2])))
