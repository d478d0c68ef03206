"""An operator's restart of ``logeion serve``. The process keeps its pid, so a service manager notices nothing."""

from __future__ import annotations

import logging
import os
import signal
import subprocess
import sys
from collections.abc import Callable

# JSON logs show the logger's name, so it stays as released.
log: logging.Logger = logging.getLogger("logeion.actors.tree.reloading")

CHECK_S = 30.0


def can_reload() -> bool:
    """Whether the release that is installed now passes ``serve --check``. If not, the cause is logged."""
    command = [*_command_line(), "--check"]
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=CHECK_S)
    except (OSError, subprocess.TimeoutExpired) as error:
        cause = str(error)
    else:
        if not done.returncode:
            return True
        cause = " ".join(done.stderr.decode(errors="replace").split())[-500:]
    log.error("the restart is refused, because the node would not start again: %s", cause)
    return False


def reexec_command(stopped: Callable[[], bool]) -> None:
    """Replace this program by the same command line. Returns only if that fails, or if the command is ``stopped``."""
    # The new program would not know of a SIGTERM that the handler has noted. The tree has ended, so SIGTERM may kill.
    handler = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    try:
        if not stopped():
            os.execve(sys.executable, _command_line(), os.environ)
    except OSError as error:
        log.error("%s cannot run, so the node keeps its settings and its release: %s", sys.executable, error)
    signal.signal(signal.SIGTERM, handler)


def _command_line() -> list[str]:
    return [sys.executable, *sys.orig_argv[1:]]
