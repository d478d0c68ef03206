"""What all processes of a runner know from the start, and the files by which they tell each other the rest."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

import msgspec

from logeion.client.instance import EXIT_FAILED
from logeion.client.net.cluster import Cluster

from .machine import Limits

AGENT, KEEPER = "agent", "keeper"
# A Keeper that cannot write its note tells the program's final exit codes by these of its own.
UNNOTED = {0: 100, EXIT_FAILED: 101}


@dataclass(frozen=True)
class Plan:
    """One ``logeion run``. The actors inherit ``Plan.current`` by the fork, so no message holds a password.

    ``output`` is a copy of the command's standard output. ``connect`` makes a client of the cluster. ``directory``
    is the working directory. Without ``stops_group``, the program's children get SIGTERM only after its end.
    """

    current: ClassVar[Plan]
    output: ClassVar[int]

    name: str
    host: str
    run: str
    command: Sequence[str]
    directory: Path
    stops_group: bool
    environment: Mapping[str, str]
    folder: Path
    limits: Limits
    bootstrap: str
    connect: Callable[[], Cluster]

    def instance_id(self, number: int) -> str:
        """The id of this instance among all of the cluster."""
        return f"{self.name}.{self.host}.{number}"

    def state_dir(self, number: int) -> Path:
        """The instance's own folder."""
        return self.folder / str(number)

    def progress_pipe_path(self, number: int) -> Path:
        """The instance's progress pipe."""
        return self.run_dir / f"progress-{number}"

    def keeper_note_path(self, number: int) -> Path:
        """The file with the instance's ``Note``."""
        return self.run_dir / f"note-{number}"

    @property
    def run_dir(self) -> Path:
        """The folder of sockets, pipes and notes. Each tree begins with an empty one."""
        return self.folder / "run"

    @property
    def status_file(self) -> Path:
        """The Agent's last report, for the next Agent and for the command."""
        return self.folder / "status.json"

    @property
    def finished_marker_file(self) -> Path:
        """Exists once all instances have finished or failed. It is empty, so that a full disk has room for it."""
        return self.run_dir / "over"

    def process_title(self, what: str) -> str:
        """The title of one of the runner's processes."""
        return f"logeion[{self.name}] {what}"


class Note(msgspec.Struct, frozen=True):
    """What a Keeper knows of its instance: the pid, and after the end the exit code or minus the signal."""

    incarnation: int
    pid: int
    status: int | None = None


def try_write_json(path: Path, value: msgspec.Struct) -> bool:
    """Replace the file as a whole, and return whether that has worked. A full disk must not end the instances."""
    with contextlib.suppress(OSError):
        fresh = path.with_name(f".{path.name}")
        fresh.write_bytes(msgspec.json.encode(value))
        os.replace(fresh, path)
        return True
    return False


def try_read_json[Shape](path: Path, shape: type[Shape]) -> Shape | None:
    """What ``try_write_json`` has written; None if that is missing or damaged."""
    with contextlib.suppress(OSError, msgspec.DecodeError, UnicodeError):
        return msgspec.json.decode(path.read_bytes(), type=shape)
    return None
