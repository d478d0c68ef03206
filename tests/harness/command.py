"""``logeion up`` or ``logeion serve`` under a test, with the proof that nothing of it is left in the end."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import psutil

from logeion.actors.runtime import signals
from logeion.launcher import Launcher
from tests.harness.actors import Processes, lives
from tests.harness.fork_server import ForkServer
from tests.harness.polling import until

# These deadlines only end a test that hangs. They say nothing about speed.
READY_S = STOP_S = 60.0
ANSWER_S = 20.0
LOGEION = (sys.executable, "-m", "logeion")
# These commands start no process and run no code of the user, so a fork can run them. tests/forks.py sets the server.
CLIENT_COMMANDS = {
    *("acl", "actor", "actors", "backup", "chaos", "cluster", "consume", "group", "log", "mirror", "mute"),
    *("produce", "program", "queue", "quota", "tiering", "topic", "transaction", "tree", "user"),
}
fork_server: ForkServer | None = None


class Command(Launcher):
    """``flags`` are appended to ``logeion up``, and ``environment`` to what it inherits from this process."""

    def __init__(self, folder: Path, *flags: str, environment: dict[str, str] | None = None, **names: str) -> None:
        super().__init__(folder, **names)
        folder.mkdir(parents=True, exist_ok=True)
        self.flags = flags
        self.environment = environment or {}
        # How long the last start took.
        self.took = 0.0
        # All processes that were ever seen below the command: pid and when it started.
        self._seen: dict[int, int] = {}

    def start(self, seconds: float = READY_S, **options: Any) -> None:
        """Starts ``logeion up``, and returns when it is ready. ``options`` are those of ``subprocess.Popen``."""
        began = time.monotonic()
        self.launch(self.build_up_command(*self.flags), env=os.environ | self.environment, **options)
        self.must_get_ready(seconds)
        self.took = time.monotonic() - began
        self._look()

    def must_get_ready(self, seconds: float = READY_S) -> None:
        assert self.process is not None
        ready = self.await_ready(seconds)
        assert self.process.poll() is None, f"the command ended with {self.process.returncode}:\n{self.log_tail()}"
        assert ready, f"not ready within {seconds} s:\n{self.log_tail()}"

    def must_have_no_traceback(self) -> None:
        """Fails if the log has a traceback. The message begins with the exception, and has the lines before it."""
        before, found, after = self.log.read_text(errors="replace").partition("Traceback")
        if found:
            lines = (found + after).splitlines()
            end = next((at for at, line in enumerate(lines) if at and not line.startswith(" ")), len(lines) - 1)
            shown = [line[-300:] for line in (*before.splitlines()[-20:], *lines[: end + 40])]
            where = next((line.strip() for line in reversed(lines[:end]) if line.startswith("  File ")), "")
            raise AssertionError("\n".join([f"{lines[end]} ({where}) is in {self.log}:", *shown]))

    @property
    def pid(self) -> int:
        """The command's."""
        assert self.process is not None
        return self.process.pid

    def processes(self) -> dict[int, str]:
        """All processes below the command, and itself: pid and title."""
        return {pid: title for pid in self._look() if (title := title_of(pid)) is not None}

    def below(self, root: int, processes: Processes) -> dict[int, int]:
        """This process and all below it: pid and when it started. They all must end with the command."""
        found = {pid: processes.started(pid) for pid in processes.below(root)}
        self._seen |= found
        return found

    def _runs(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def _look(self) -> dict[int, int]:
        """Once the command has ended, its pid may belong to a stranger."""
        return self.below(self.pid, Processes()) if self._runs() else {}

    def stop(self, number: int = signal.SIGTERM) -> int:
        """Sends the signal, and returns the command's exit code. Fails if anything is left."""
        self.send_signal(number)
        return self.wait()

    def send_signal(self, number: int) -> None:
        assert self.process is not None
        self._look()
        self.process.send_signal(number)

    def wait(self) -> int:
        """The command's exit code, once it has ended. Fails if anything is left."""
        assert self.process is not None
        code = self.process.wait(STOP_S)
        self.must_be_gone()
        return code

    def must_be_gone(self, seconds: float = ANSWER_S) -> None:
        """Fails unless all that ever ran here has ended."""
        until(lambda: not self.remains(), seconds, lambda: f"nothing left, but there is {self.remains()}")

    def remains(self) -> dict[int, str | None]:
        """The processes that still live: pid and title."""
        return {pid: title_of(pid) for pid, started in self._seen.items() if lives(pid, started)}

    def destroy(self) -> None:
        """kill -9 of all that is left. Returns when all has ended."""
        if self._runs():
            # Else the Supervisor could fork a process that is not in the list, and that writes on.
            signals.freeze_process_tree(self.pid)
            self._look()
        signals.send_signal(self.remains(), signal.SIGKILL)
        if self.process is not None:
            self.process.wait(STOP_S)
        until(lambda: not self.remains(), STOP_S, "the end of the killed processes")


def title_of(pid: int) -> str | None:
    """None if the process has ended."""
    with contextlib.suppress(psutil.NoSuchProcess):
        process = psutil.Process(pid)
        if process.status() != psutil.STATUS_ZOMBIE:
            return " ".join(process.cmdline()).strip()
    return None


def gone(before: dict[int, str], seconds: float = ANSWER_S) -> None:
    """Fails unless these processes end in time. A pid with another title belongs to a later process."""
    until(lambda: all(title_of(pid) != title for pid, title in before.items()), seconds, f"no process left: {before}")


def run_logeion(*arguments: str, given: str | bytes = "", timeout: float = 60.0) -> subprocess.CompletedProcess[Any]:
    """Runs a command to its end, as a shell does. ``given`` is its standard input, and the output has its type."""
    if CLIENT_COMMANDS.intersection(arguments[:1]) and fork_server and fork_server.can_run():
        return fork_server.run(arguments, timeout, given)
    stdin: dict[str, Any] = {"input": given} if given else {"stdin": subprocess.DEVNULL}
    return subprocess.run(
        [*LOGEION, *arguments], capture_output=True, text=isinstance(given, str), timeout=timeout, **stdin
    )
