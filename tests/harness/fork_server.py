"""Runs commands in forks of a process that has imported the client. Those imports are most of a command's CPU time.

Each command still has its own process, pipes and exit code. The server ends when its socket closes.
"""

from __future__ import annotations

import atexit
import contextlib
import gc
import importlib
import json
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

PRELOADED = ("logeion.cli.main", "logeion.aio", "rich.console", "rich.table", "urllib.request")


def read_context() -> tuple[object, ...]:
    """What a command inherits, as far as tests change it."""
    return os.getpid(), os.getcwd(), os.environ | {"PYTEST_CURRENT_TEST": ""}


class ForkServer:
    def __init__(self) -> None:
        self._context = read_context()
        self._process: subprocess.Popen[bytes] | None = None

    def can_run(self) -> bool:
        """It runs one command at a time, and only in the context in which it was made."""
        return threading.current_thread() is threading.main_thread() and self._context == read_context()

    def run(self, arguments: Sequence[str], timeout: float) -> subprocess.CompletedProcess[str]:
        """Runs ``logeion`` without input. Raises TimeoutExpired."""
        if self._process is None:
            self._socket, theirs = socket.socketpair()
            with theirs:
                command = [sys.executable, "-m", __name__, str(theirs.fileno())]
                streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
                self._process = subprocess.Popen(command, pass_fds=[theirs.fileno()], process_group=0, **streams)
        (out, their_out), (err, their_err) = os.pipe(), os.pipe()
        with open(out) as stdout, open(err) as stderr, ThreadPoolExecutor(2) as readers:
            texts = [readers.submit(stream.read) for stream in (stdout, stderr)]
            try:
                with open(their_out, "wb"), open(their_err, "wb"):
                    self._socket.settimeout(timeout)
                    socket.send_fds(self._socket, [b" "], [their_out, their_err])
                self._socket.sendall(json.dumps(arguments, default=os.fspath).encode() + b"\n")
                code = int(self._socket.recv(16))
                return subprocess.CompletedProcess(arguments, code, *(text.result(timeout) for text in texts))
            except BaseException as error:
                self.close()
                if isinstance(error, TimeoutError):
                    raise subprocess.TimeoutExpired(arguments, timeout) from None
                raise

    def close(self) -> None:
        """Kills the server and its command, and prints the server's errors. The next command starts a new server."""
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            sys.stderr.write(self._process.communicate()[1].decode())
            self._socket.close()
            self._process = None


def run_command() -> None:
    """Exits without the teardown of the modules, which would copy most pages of the server."""
    try:
        sys.modules["logeion.cli.main"].main()
    except SystemExit as end:
        if threading.active_count() > 1 or not isinstance(end.code, int):
            raise
        atexit._run_exitfuncs()
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(end.code)


def serve(connection: socket.socket) -> None:
    for module in PRELOADED:
        importlib.import_module(module)
    gc.freeze()
    while pipes := socket.recv_fds(connection, 1, 2)[1]:
        with connection.makefile() as lines:
            sys.argv[1:] = json.loads(lines.readline())
        pid = os.fork()
        for stream, pipe in enumerate(pipes, 1):
            if not pid:
                os.dup2(pipe, stream)
            os.close(pipe)
        if not pid:
            connection.close()
            run_command()
        connection.sendall(b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))


if __name__ == "__main__":
    serve(socket.socket(fileno=int(sys.argv[1])))
