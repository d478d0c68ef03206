"""The course of every run with faults: a load starts, the faults come one after another, and a judge decides."""

from __future__ import annotations

import abc
import contextlib
import shutil
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from logeion import builds
from tests.harness import type_errors


class Workload(abc.ABC):
    """Clients that work while the faults come, and the judge of what they saw."""

    @abc.abstractmethod
    def start(self) -> None:
        """Returns when the clients work."""

    @abc.abstractmethod
    def finish(self) -> None:
        """The faults are over: the clients end their work in order."""

    @abc.abstractmethod
    def end(self) -> None:
        """Whatever happened, no process and no thread of the clients is left."""

    @abc.abstractmethod
    def judge(self) -> Any:
        """The verdict."""


def soak(load: Workload, faults: Iterable[Callable[[], object]], **options: Any) -> Any:
    """Runs the load through the faults, and returns its verdict. ``options`` are for the load's ``start``."""
    try:
        load.start(**options)
        for fault in faults:
            fault()
        load.finish()
    finally:
        load.end()
    return load.judge()


@contextlib.contextmanager
def run_folder(keep: Path | None = None) -> Iterator[Path]:
    """The folder for a command's data, logs and histories. It stays if it is ``keep``, or if the command fails."""
    folder = (keep or Path(tempfile.mkdtemp(prefix="logeion-soak-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    print(f"data, logs and histories stay in {folder} if the run fails", file=sys.stderr)
    print(f"build: {builds.choose_build()}", file=sys.stderr)
    with type_errors.watched():
        yield folder
    if keep is None:
        shutil.rmtree(folder)
