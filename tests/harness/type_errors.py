"""Finds TypeErrors in the logs of nodes. Compiled code checks annotations, and a restart hides such an error.

A sync in the event loop of a worker or a Gateway counts too, and so does the use of a log beside its disk job.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import IO, Any
from unittest import mock

from logeion.launcher import Launcher
from logeion.log.disk import loop_guard

# Also the texts of mypyc's errors, which may be logged without their class, and the signals of faults in C code.
SIGN = re.compile(
    r"\bTypeError\b| object expected; got |attribute '\w+' of '\w+' undefined|allegedly unreachable"
    r"|actor exited .* signal=(4|6|7|8|11)\b"
    f"|{loop_guard.WARNING}|{loop_guard.RACE_WARNING}"
)


def refuse_race(directory: str) -> None:
    """Takes the place of ``loop_guard.report_concurrent_log_use`` in the tests' own process."""
    raise AssertionError(f"{loop_guard.RACE_WARNING}: {directory}")


class Logs:
    """The files stay open, so that their folder may be removed before they are read."""

    def __init__(self) -> None:
        self._files: dict[IO[str], Callable[[], bool]] = {}

    def follow(self, path: Path, ended: Callable[[], bool] = lambda: False) -> None:
        """From the file's present end on, until its writer has ``ended``."""
        self._files[path.open("a+", errors="replace")] = ended

    def news(self) -> list[str]:
        """Each error since the last call, with the lines before it."""
        found = []
        for file, ended in list(self._files.items()):
            last, lines = ended(), file.readlines()
            hits = [number for number, line in enumerate(lines) if SIGN.search(line)]
            found += ["".join([f"{file.name}:\n", *lines[max(0, number - 12) : number + 1]]) for number in hits]
            if last:
                del self._files[file]
                file.close()
        return found

    def check(self) -> None:
        found = self.news()
        if found:
            first = found[0].splitlines()[-1]
            raise AssertionError(f"{len(found)} TypeErrors or the like in the logs of nodes: {first}\nin {found[0]}")


@contextlib.contextmanager
def watched() -> Iterator[Logs]:
    """Follows the log of each node that is launched meanwhile, and checks all in the end."""
    logs, launch = Logs(), Launcher.launch

    def launch_watched(launcher: Launcher, command: Sequence[str], **options: Any) -> None:
        launcher.folder.mkdir(parents=True, exist_ok=True)
        logs.follow(launcher.log, lambda: launcher.process is None or launcher.process.returncode is not None)
        launch(launcher, command, **options)

    with (
        mock.patch.object(Launcher, "launch", launch_watched),
        mock.patch.object(loop_guard, "report_concurrent_log_use", refuse_race),
    ):
        try:
            yield logs
        finally:
            logs.check()
