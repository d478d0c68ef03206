"""``run``: finds the process its id and its folder, and turns signals into a clean stop."""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import secrets
import sqlite3
import threading
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, Unpack

from logeion.client import crashes, instance, troubles
from logeion.client.aio.connecting import build_cluster
from logeion.client.arguments import with_argument_checks
from logeion.client.settings import ClientSettings
from logeion.wire.errors import ConfigError

from .cluster.copies import log
from .cluster.runtime import Runtime, Settings
from .cluster.stop_signals import capture_stop_signals
from .errors import StoreError, StreamsError
from .machine import Counts
from .processor import Processor

STATE_DIR = "logeion-state"


@with_argument_checks
def run(
    processor: Processor,
    bootstrap: str | Sequence[str] | None = None,
    *,
    until: Literal["end"] | None = None,
    state_dir: str | os.PathLike[str] | None = None,
    instance_id: str | None = None,
    stop: threading.Event | None = None,
    session_timeout_ms: int = 6000,
    transaction_timeout_ms: int = 10_000,
    config: Mapping[str, Any] | None = None,
    **settings: Unpack[ClientSettings],
) -> Counts:
    """Runs this process's share of the processor's tasks, until ``stop`` is set, or SIGTERM or SIGINT comes.

    With ``until="end"`` it also ends when the records that are there now are processed. ``state_dir`` is a cache, which
    processes may share. A process with an ``instance_id`` keeps its tasks for ``session_timeout_ms`` after its end.
    ``logeion run`` gives both, and the brokers. The other settings are those of ``logeion.connect``.

    Raises ProcessingError and StreamsError; under ``logeion run`` these end the process as failed. After other errors,
    such as StoreError and TransactionError, another start may succeed.

    A process commits when its inputs are drained, at least every 100 ms, and before it ends. With ``until="end"``, open
    windows and timers wait for the next run, and a warning names these windows. Overdue timers fire if they have
    ``clock="wall"``; others get a warning.

    Unless the program has a handler for SIGTERM, that signal also ends the process. A handler call then gets 20
    seconds. The code after ``run`` still runs, and the process dies of the signal, after 28 seconds at the latest.

    ``state_dir`` defaults to ``./logeion-state``. A lost, corrupt or stale file is rebuilt from the compacted topics
    ``<name>-checkpoints`` and ``<name>-<table>-changelog``, one for each table, timer and window. A restart reads only
    the changelogs' tail, and a task that moves to a new host reads them in full. Memory does not grow with the number
    of keys, but by a few MiB with each task.

    Without ``instance_id``, the process keeps an id in ``state_dir``. A process with the id of a dead one takes its
    tasks over at once. A lost host holds its tasks for ``session_timeout_ms``, and its open transaction for
    ``transaction_timeout_ms``.

    A handler call may take up to five minutes, and may use ``multiprocessing``. A single call into C that holds the GIL
    stops the heartbeats, so it must end within ``session_timeout_ms``.
    """
    if until not in (None, "end"):
        raise ConfigError(f"until={until!r}: must be 'end' or None")
    if instance_id is not None and not re.fullmatch(r"\w[\w.-]*", instance_id, re.ASCII):
        raise ConfigError(f"instance_id={instance_id!r}: use letters, digits, '.', '_' and '-'")
    cluster = build_cluster(bootstrap, config, settings)
    given_id = instance.name() if instance_id is None else instance.own_id(instance_id)
    root = Path(state_dir or instance.state_dir() or STATE_DIR, processor.name)
    signals: list[int] = []
    with _lock_state_directory(root, given_id) as (folder, own_id), capture_stop_signals(signals):
        instance.keep_partitions(processor.name)
        timeouts = session_timeout_ms, transaction_timeout_ms
        chosen = Settings(folder, given_id or own_id, given_id is None, until == "end", *timeouts)
        runtime = Runtime(processor, cluster, chosen)
        crashes.register_reader(processor.name)
        if until == "end":
            troubles.note_run_to_end()
        try:
            runtime.run(lambda: bool(signals) or (stop is not None and stop.is_set()))
        except StreamsError as error:
            if instance.name() is None:
                raise
            log.exception("%r has stopped", processor)
            crashes.on_exception_raised(error)
            troubles.report_crash(error, processor.name)
            raise SystemExit(instance.EXIT_FAILED) from error
    if signals and instance.name() is not None:
        # The runner takes the exit code 0 for finished work, and would not start this instance again.
        raise SystemExit(128 + signals[0])
    return runtime.counts


@contextlib.contextmanager
def _lock_state_directory(root: Path, name: str | None) -> Iterator[tuple[Path, str]]:
    """Locks the folder of this name, or else the first free one of 0, 1, 2 and so on. Yields it, with an id kept there.

    By that id a process that is started again takes the place of its killed predecessor at once.
    """
    for candidate in map(str, itertools.count()) if name is None else [name]:
        folder = root / candidate
        with contextlib.ExitStack() as ends:
            try:
                folder.mkdir(parents=True, exist_ok=True)
                # An empty database, whose lock works on every platform and between threads.
                lock = ends.enter_context(contextlib.closing(sqlite3.connect(folder / "lock", timeout=0)))
                lock.execute("begin exclusive")
                file = folder / "id"
                if not (file.exists() and re.fullmatch(rb"[0-9a-f]{16}", file.read_bytes())):
                    file.write_text(secrets.token_hex(8))
                own_id = file.read_text()
            except (OSError, sqlite3.Error) as cause:
                if getattr(cause, "sqlite_errorcode", None) == sqlite3.SQLITE_BUSY:
                    continue
                raise StoreError(f"cannot keep state in {folder}: {cause}", "choose another state_dir") from cause
            yield folder, own_id
            return
    raise StoreError(f"another process uses {root / str(name)}", "give each process its own instance_id")
