"""The folder of an export.

    _export.json             what is exported, with which columns, and from which offsets on
    +columns                 Parquet without rows, with all columns. pandas takes the columns of a folder's first file
    P-FIRST-LAST.parquet     the records of partition P with the offsets FIRST to LAST; perhaps none

A file gets its name only when it is whole and on disk. So the names are the whole progress, and a run writes the
offsets that no file has.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import msgspec

from logeion.cli.kit.common import CliError
from logeion.cli.kit.terminal import print_err
from logeion.client.frames.kinds import Kind, find_incompatible_column
from logeion.client.frames.source import Span
from logeion.log.disk.files import Files
from logeion.volumes import list_non_system_entries

# Readers of Parquet leave out the names that begin with "_" or ".".
PLAN, LOCK, UNFINISHED = "_export.json", ".lock", ".unfinished"
# This name sorts before all digits, and the pattern *.parquet leaves it out.
COLUMNS = "+columns"
PLAN_BYTES_MAX = 2**26
NEW_FOLDER = "export into a new folder"
_NAME = re.compile(r"(\d+)-(\d+)-(\d+)\.parquet", re.ASCII)


class Plan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of ``_export.json``. ``options`` are those that choose or change the rows.

    ``skipping`` has the values of ``--subject`` if the run leaves bad records out, and is None otherwise. The folder's
    plan has them only from the first file on that lacks a record.
    """

    topic: str
    topic_id: str
    options: dict[str, Any]
    starts: list[int]
    columns: Kind
    skipping: list[str] | None = None

    def merge_later_run(self, now: Plan) -> Plan:
        """This plan with the columns of a later run. Raises CliError if that run would write other rows."""
        if now.topic != self.topic:
            raise CliError(f"the folder has the export of {self.topic!r}, not of {now.topic!r}", NEW_FOLDER)
        if now.topic_id != self.topic_id:
            reason = "it was deleted and created again, or this is another cluster"
            raise CliError(f"the folder has the export of another topic {self.topic!r}: {reason}", NEW_FOLDER)
        for option, value in now.options.items():
            if value != (before := self.options.get(option)):
                message = (
                    f"the folder's export was begun with {option} {_format_option_value(before)}, "
                    f"not {_format_option_value(value)}"
                )
                # An age means another time in each run.
                again = f", with {option} {before}" if option in ("--since", "--until") and before is not None else ""
                raise CliError(message, f"repeat the options of the first run{again}, or {NEW_FOLDER}")
        if self.skipping not in (None, now.skipping):
            message = "an earlier run with --on-decode-error skip has left out records that this run might have"
            raise CliError(message, f"repeat the options of the last run, or {NEW_FOLDER}")
        if (lost := find_incompatible_column(self.columns, now.columns)) is not None:
            message = f"the column {lost!r} of the folder's files would be missing, or have another type"
            raise CliError(message, f"repeat the options of the last run, or {NEW_FOLDER}")
        return msgspec.structs.replace(self, columns=now.columns)

    def unexported_offset_spans(self, now: Iterable[Span], files: Iterable[Span]) -> list[Span]:
        """The offsets from the plan's starts to the ends of ``now`` that no file has. Raises CliError."""
        ends = {span.partition: span.end for span in now}
        # A partition that was added later begins at 0.
        reached = {number: self.starts[number] if number < len(self.starts) else 0 for number in ends}
        missing = []
        for file in sorted(files):
            if file.end > ends.get(file.partition, -1):
                reason = "the log has lost records, or the file belongs to another export"
                raise CliError(f"{span_file_name(file)} has offsets that {self.topic!r} lacks: {reason}", NEW_FOLDER)
            if file.start < reached[file.partition]:
                hint = f"remove the files that were copied into the folder, or {NEW_FOLDER}"
                raise CliError(f"{span_file_name(file)} overlaps another file, or the export's start", hint)
            missing.append(Span(file.partition, reached[file.partition], file.start))
            reached[file.partition] = file.end
        missing += [Span(number, reached[number], end) for number, end in ends.items()]
        return sorted(span for span in missing if span.start < span.end)


def _format_option_value(value: object) -> str:
    return "unset" if value is None else msgspec.json.encode(value).decode()


def span_file_name(span: Span) -> str:
    """The name of the file with these offsets."""
    return f"{span.partition}-{span.start:012}-{span.end - 1:012}.parquet"


class Folder:
    """An export's folder. Its methods raise CliError and OSError."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._files = Files()
        self._plan_with_skips: Plan | None = None  # until it is stored
        self.unfinished: Path = path / UNFINISHED

    @contextlib.contextmanager
    def hold_lock(self) -> Iterator[None]:
        """Makes the folder if need be, and keeps other exports out."""
        self._path.mkdir(parents=True, exist_ok=True)
        names = {entry.name for entry in list_non_system_entries(self._path)}
        if PLAN not in names and names - {LOCK, f"{PLAN}.tmp"}:
            raise CliError(f"{self._path} is not empty, and has no {PLAN}", NEW_FOLDER)
        try:
            lock = self._files.acquire_file_lock(str(self._path / LOCK))
        except BlockingIOError:
            raise CliError(f"another export is writing into {self._path}", "wait for its end") from None
        try:
            yield
        finally:
            self.unfinished.unlink(missing_ok=True)
            os.close(lock)

    def _read_plan(self) -> Plan | None:
        if not (path := self._path / PLAN).exists():
            return None
        try:
            return msgspec.json.decode(self._files.read_file(str(path), PLAN_BYTES_MAX), type=Plan)
        except ValueError as error:
            raise CliError(f"{path} is damaged, or of a newer release: {error}", NEW_FOLDER) from error

    def resolve_moving_since(self, topic: str, since: int) -> int:
        """The --since for a run with an age: that of the first run, unless this run asks for older records."""
        plan = self._read_plan()
        first = plan.options.get("--since") if plan is not None and plan.topic == topic else None
        if not isinstance(first, int) or first > since:
            return since
        print_err("note: this continues an earlier export, with its --since")
        return first

    def begin_export(self, now: Plan, spans: list[Span], source_id: Callable[[], str | None]) -> list[Span]:
        """Compares this run with the earlier ones, and stores its plan. Returns the offsets to be written.

        ``source_id`` gives the id of the topic from which a mirror has copied this one.
        """
        stored = before = self._read_plan()
        if before is not None and before.topic_id != now.topic_id and before.topic_id == source_id():
            before = msgspec.structs.replace(before, topic_id=now.topic_id)
        names = filter(None, (_NAME.fullmatch(entry.name) for entry in self._path.iterdir()))
        files = [Span(int(name[1]), int(name[2]), int(name[3]) + 1) for name in names]
        plan = msgspec.structs.replace(now, skipping=None)
        if before is not None and files:
            plan = before.merge_later_run(now)
        elif before is not None and (before.topic_id, before.options) == (now.topic_id, now.options):
            plan = msgspec.structs.replace(plan, starts=before.starts)  # no file binds the columns yet
        missing = plan.unexported_offset_spans(spans, files)
        if plan != stored:
            if before is not None and files and plan.columns != before.columns:
                print_err(
                    "note: the new files have more columns; DuckDB reads old and new files with union_by_name=true"
                )
            self._save_plan(plan)
        if now.skipping != plan.skipping:
            self._plan_with_skips = msgspec.structs.replace(plan, skipping=now.skipping)
        return missing

    def _save_plan(self, plan: Plan) -> None:
        content = msgspec.json.format(msgspec.json.encode(plan)) + b"\n"
        self._files.replace_file(str(self._path / PLAN), content, durable=True)
        self._files.sync_dir(str(self._path))

    def commit_file(self, span: Span, undecoded: int = 0) -> None:
        """Gives the unfinished file the name of these offsets, durably. ``undecoded`` counts their bad records."""
        if undecoded and self._plan_with_skips is not None:
            self._save_plan(self._plan_with_skips)
            self._plan_with_skips = None
        self._sync_and_rename(span_file_name(span))

    def write_schema_file(self, content: bytes) -> None:
        """Makes this Parquet file without rows the folder's first file."""
        path = self._path / COLUMNS
        if not path.exists() or path.stat().st_size != len(content) or path.read_bytes() != content:
            self.unfinished.write_bytes(content)
            self._sync_and_rename(COLUMNS)

    def _sync_and_rename(self, name: str) -> None:
        with self.unfinished.open("rb+") as file:
            self._files.fdatasync(file.fileno())
        self.unfinished.rename(self._path / name)
        self._files.sync_dir(str(self._path))
