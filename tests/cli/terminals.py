"""The command at a terminal of its own."""

from __future__ import annotations

import contextlib
import os
import pty
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from tests.harness.polling import until


class Session:
    """A command whose stdin, stdout and stderr are a terminal (or pipes, where said); ``shown`` is its screen."""

    def __init__(
        self,
        *arguments: str,
        command: Sequence[str] = (sys.executable, "-m", "logeion"),
        stdout: int | None = None,
        env: Mapping[str, str] | None = None,
        cwd: Path | None = None,
    ) -> None:
        self._ours, theirs = pty.openpty()
        os.set_blocking(self._ours, False)
        self.process = subprocess.Popen(
            [*command, *arguments],
            stdin=theirs,
            stdout=theirs if stdout is None else stdout,
            stderr=theirs,
            env={**os.environ, "TERM": "xterm", "COLUMNS": "120", **(env or {})},
            cwd=cwd,
            start_new_session=True,
            preexec_fn=hears_ctrl_c,
        )
        os.close(theirs)
        self._shown = b""

    @property
    def shown(self) -> str:
        """Everything that was written to the terminal until now."""
        with contextlib.suppress(BlockingIOError, OSError):
            while data := os.read(self._ours, 65536):
                self._shown += data
        return self._shown.decode(errors="replace").replace("\r\n", "\n")

    def type(self, text: str) -> None:
        """As at the keyboard."""
        os.write(self._ours, text.encode())

    def sees(self, text: str, seconds: float = 20.0) -> None:
        """Waits until it is on the screen."""
        until(lambda: text in self.shown, seconds, f"{text!r} on the screen: {self.shown!r}")

    def ends(self, seconds: float = 20.0) -> int:
        """Waits for the end; the exit code."""
        until(lambda: (self.shown, self.process.poll() is not None)[1], seconds, f"the end after {self.shown!r}")
        return self.process.returncode

    def close(self) -> None:
        """Ends the command if it still runs."""
        if self.process.poll() is None:
            self.process.kill()
        self.process.wait()
        os.close(self._ours)


def hears_ctrl_c() -> None:
    """As from a terminal: a suite that a shell runs in the background is started with SIGINT ignored."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)


@contextlib.contextmanager
def at_terminal(*arguments: str, stdout: int | None = None, env: Mapping[str, str] | None = None) -> Iterator[Session]:
    """The command at a terminal; it is gone at the end."""
    session = Session(*arguments, stdout=stdout, env=env)
    try:
        yield session
    finally:
        session.close()
