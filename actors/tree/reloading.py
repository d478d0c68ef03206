"""An operator's restart of ``logeion serve``. The process keeps its pid, so a service manager notices nothing."""

from __future__ import annotations

import logging
import os
import subprocess
import sys
from pathlib import Path

log: logging.Logger = logging.getLogger(__name__)

CHECK_S = 30.0


def can_reload(config_file: Path) -> bool:
    """Whether the release that is installed now can read the file. If not, the cause is logged."""
    command = [sys.executable, "-m", "logeion", "config", "show", f"--config={config_file}"]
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


def reload() -> None:
    """Replace this program by the same command line. Returns only if that fails."""
    try:
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], os.environ)
    except OSError as error:
        log.error("%s cannot run, so the node keeps its settings and its release: %s", sys.executable, error)
