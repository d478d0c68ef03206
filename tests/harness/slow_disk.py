"""``logeion`` on a disk that is busy: ``python -m tests.harness.slow_disk GATE up …``.

While GATE, a pipe with a name, exists and nobody holds it open for writing, no sync returns. The thread that waits is
in the state of one that waits for a disk (D): it is the parent of a vfork whose child waits at the gate.
"""

from __future__ import annotations

import contextlib
import os
import sys

from logeion.cli.main import main


def slow(gate: str) -> None:
    """Have all syncs of this process, and of those that it forks, pass the gate."""
    sync = os.fdatasync

    def fdatasync(fd: int) -> None:
        if os.path.exists(gate):
            waits = [(os.POSIX_SPAWN_OPEN, 0, gate, os.O_RDONLY, 0)]
            child = os.posix_spawn("/bin/true", ["true"], {}, file_actions=waits)
            with contextlib.suppress(ChildProcessError):
                os.waitpid(child, 0)
        sync(fd)

    os.fdatasync = fdatasync


if __name__ == "__main__":
    slow(sys.argv[1])
    main(sys.argv[2:])
