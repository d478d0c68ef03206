"""What a program tells ``logeion run``, which runs it as an instance. See docs/use/programs.md.

The runner passes an id and a state folder in the environment. The program answers in two ways: by lines on the progress
pipe, which show that it does not hang, and by files in the state folder, which name its groups. Without a runner,
``Progress`` and ``keep_partitions`` do nothing.
"""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import logging
import os
import re
import time
from pathlib import Path
from typing import BinaryIO

from logeion.profile_files import MISTAKEN_VARIABLES
from logeion.wire.errors import ConfigError

# The other names are for Logeion's own code.
__all__ = ["Progress", "keep_partitions"]

log: logging.Logger = logging.getLogger("logeion.client")

JOB, INSTANCE, BOOTSTRAP = "LOGEION_JOB", "LOGEION_INSTANCE", "LOGEION_BOOTSTRAP"
STATE_DIR, PROGRESS = "LOGEION_STATE_DIR", "LOGEION_PROGRESS"
EXIT_FAILED = 78
"""The exit code by which an instance says that another start cannot help."""
# A folder in the state folder. Each of its files holds the name of a group; see ``keep_partitions`` for the suffix.
GROUPS, KEEP = ".groups", ".keep"
# The other members learn by a heartbeat that the runner has removed a dead one.
HEARTBEAT_MS = 500
REPORT_S = 0.5


def name() -> str | None:
    """This instance's id, such as ``billing.web1.0``. It is the same after a restart."""
    return os.environ.get(INSTANCE) or None


def state_dir() -> Path | None:
    """A folder of this instance alone, which stays from one start to the next."""
    found = os.environ.get(STATE_DIR)
    return Path(found) if found and name() else None


def has_bootstrap_variable() -> bool:
    """Whether the environment has the brokers' address."""
    return bool(os.environ.get(BOOTSTRAP))


def bootstrap() -> str:
    """The brokers of a client that is given none: those in the environment, as for the commands, or localhost:9092."""
    if found := os.environ.get(BOOTSTRAP):
        return found
    for mistaken in filter(os.environ.get, MISTAKEN_VARIABLES):
        log.warning(
            "%s in the environment is not read, so the client uses localhost:9092: call it %s", mistaken, BOOTSTRAP
        )
    return "localhost:9092"


def is_id_of_instance(given: str | None, instance: str) -> bool:
    """Whether a group instance id or a transactional id was made from the id of this instance.

    >>> ids = ("pay.a.1", "tx.pay.a.1", "pay.a.1-2", "pay.a.10", "re-pay.a.1")
    >>> [is_id_of_instance(given, "pay.a.1") for given in ids]
    [True, True, True, False, False]
    """
    return re.search(rf"(?:^|\.){re.escape(instance)}(?:$|-)", given or "") is not None


class SharedId(str):
    """A transactional id that gets no instance's id behind it, so that the instances fence each other."""


def own_id(given: str) -> str:
    """``given`` with this instance's id behind it, so that the instances of one program do not fence each other."""
    if isinstance(given, SharedId):
        return str(given)
    instance = name()
    return given if instance is None or is_id_of_instance(given, instance) else f"{given}.{instance}"


def keep_partitions(group: str) -> None:
    """Asks the runner to leave this instance's partitions unread during a restart: their state is costly to move.

    It concerns the instance's members of ``group``. Raises OSError if the state folder cannot be written.
    """
    if (path := _group_state_file(group, KEEP)) is not None:
        path.write_text(group, encoding="utf-8")


class Progress:
    """The signs of life of one loop.

    ``loop`` names it among the loops of the program. After the first ``alive``, the runner ends an instance whose loop
    is silent for ``limit_s`` seconds.
    """

    def __init__(self, loop: str, limit_s: float = 300.0) -> None:
        self._pipe = os.environ.get(PROGRESS) if name() else None
        self._loop = ascii(loop)[1:-1][-200:]
        self._limit_s = limit_s
        self._due = 0.0

    def alive(self) -> None:
        """Says that the loop turns. Never waits, and writes at most twice a second."""
        if self._pipe and (now := time.monotonic()) >= self._due:
            self._due = now + min(REPORT_S, self._limit_s / 4)
            write_progress_line(self._pipe, f"alive {self._limit_s:.3f} {self._loop}\n")

    def close(self) -> None:
        """Says that the loop has ended, and owes no more signs of life."""
        self._due = 0.0
        write_progress_line(self._pipe, f"done {self._loop}\n")


def write_progress_line(pipe: str | None, line: str) -> None:
    """Internal: writes a line to the progress pipe, if there is one and it has room."""
    if pipe:
        with contextlib.suppress(OSError):
            # Opened for reading too, so that a runner that has just ended causes no SIGPIPE.
            opened = os.open(pipe, os.O_RDWR | os.O_NONBLOCK)
            try:
                os.write(opened, line.encode())
            finally:
                os.close(opened)


class Seat:
    """The place of one member of ``group`` in this instance: its group instance id, and its signs of life.

    A member without a ``given`` id takes the first number that no other member of the group has, in any process of the
    instance. Raises ConfigError.
    """

    def __init__(self, instance: str, group: str, given: str | None, limit_s: float) -> None:
        self._held: BinaryIO | None = None
        number = 1
        try:
            if given is None:
                number = self._lock_free_member_number(group)
            elif (path := _group_state_file(group, "")) is not None:
                path.write_text(group, encoding="utf-8")
        except OSError as error:
            raise ConfigError(f"{STATE_DIR}: cannot write {error.filename}: {error.strerror}") from error
        # The program did not ask for a static member, so its member leaves the group when it is closed.
        self.leaves: bool = given is None
        self.instance_id: str = own_id(given or (instance if number == 1 else f"{instance}-{number}"))
        self.progress: Progress = Progress(f"{self.instance_id} in group {group}", limit_s)

    def _lock_free_member_number(self, group: str) -> int:
        import fcntl

        for number in itertools.count(1):
            if (path := _group_state_file(group, f".{number}")) is None:
                break
            file = path.open("ab", buffering=0)
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                # The previous holder may have removed the file between the two calls.
                if os.fstat(file.fileno()).st_nlink:
                    file.truncate(0)
                    file.write(group.encode())
                    self._held = file
                    break
            file.close()
        return number

    def close(self) -> None:
        """Gives the number back."""
        self.progress.close()
        if self._held is not None:
            with contextlib.suppress(OSError), self._held:
                os.unlink(self._held.name)
            self._held = None


def _group_state_file(group: str, suffix: str) -> Path | None:
    if (folder := state_dir()) is None:
        return None
    (folder / GROUPS).mkdir(parents=True, exist_ok=True)
    return folder / GROUPS / (hashlib.sha256(group.encode()).hexdigest()[:32] + suffix)
