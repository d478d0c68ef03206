"""Which offsets a run of ``logeion export`` writes, and which folders it refuses. No broker and no pyarrow."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from logeion.cli.exports.folder import PLAN, Folder, Plan, span_file_name
from logeion.cli.kit.common import CliError
from logeion.client.frames.kinds import FLOAT, INT, Kind
from logeion.client.frames.source import Span

FIRST = Plan("orders", "id-1", {"--since": None}, [10, 0], Kind("struct", {"id": INT}))
SPANS = [Span(0, 10, 100), Span(1, 0, 0)]


def begin(path: Path, plan: Plan = FIRST, spans: list[Span] = SPANS) -> list[Span]:
    folder = Folder(path)
    with folder.hold_lock():
        return folder.begin_export(plan, spans, lambda: "")


def test_a_run_writes_the_offsets_that_no_file_has(tmp_path: Path) -> None:
    assert begin(tmp_path) == [Span(0, 10, 100)]
    for span in (Span(0, 10, 20), Span(0, 50, 100)):
        (tmp_path / span_file_name(span)).touch()
    # Retention has moved all starts. The run must still ask for the older offsets, and find them gone.
    later = [Span(0, 110, 120), Span(1, 3, 5), Span(2, 4, 6)]
    missing = begin(tmp_path, replace(FIRST, starts=[110, 3, 4]), later)
    assert missing == [Span(0, 20, 50), Span(0, 100, 120), Span(1, 0, 5), Span(2, 0, 6)]


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"topic": "refunds"}, "the export of 'orders', not of 'refunds'"),
        ({"topic_id": "id-2"}, "deleted and created again"),
        ({"options": {"--since": 5}}, "begun with --since unset, not 5"),
        ({"columns": Kind("struct", {"id": FLOAT})}, "the column 'id'"),
        ({"columns": Kind("struct", {"value": INT})}, "the column 'id'"),
    ],
)
def test_a_run_that_would_write_other_rows_is_refused(tmp_path: Path, change: dict[str, Any], reason: str) -> None:
    begin(tmp_path, replace(FIRST, **change))
    begin(tmp_path)  # a run without a file binds nothing
    (tmp_path / span_file_name(Span(0, 10, 20))).touch()
    with pytest.raises(CliError, match=reason):
        begin(tmp_path, replace(FIRST, **change))
    assert begin(tmp_path) == [Span(0, 20, 100)]


def test_a_run_without_a_file_keeps_its_starts(tmp_path: Path) -> None:
    begin(tmp_path)
    assert begin(tmp_path, replace(FIRST, starts=[50, 0])) == [Span(0, 10, 100)]


@pytest.mark.parametrize("later", [None, ["a", "b"]])
def test_a_folder_that_lacks_skipped_records_never_looks_whole(tmp_path: Path, later: list[str] | None) -> None:
    for undecoded in (0, 1):
        begin(tmp_path, replace(FIRST, skipping=later))  # so far no record was left out
        folder = Folder(tmp_path)
        with folder.hold_lock():
            (span,) = folder.begin_export(replace(FIRST, skipping=["a"]), SPANS, lambda: "")
            folder.unfinished.touch()
            folder.commit_file(Span(0, span.start, span.start + 1), undecoded)
    with pytest.raises(CliError, match="has left out records"):
        begin(tmp_path, replace(FIRST, skipping=later))


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ([Span(0, 10, 101)], "has offsets that 'orders' lacks"),
        ([Span(2, 0, 1)], "has offsets that 'orders' lacks"),
        ([Span(0, 10, 30), Span(0, 29, 40)], "overlaps"),
    ],
)
def test_files_that_do_not_fit_the_log_are_refused(tmp_path: Path, files: list[Span], reason: str) -> None:
    begin(tmp_path)
    for span in files:
        (tmp_path / span_file_name(span)).touch()
    with pytest.raises(CliError, match=reason):
        begin(tmp_path)


def test_a_foreign_folder_a_damaged_plan_and_a_second_writer_are_refused(tmp_path: Path) -> None:
    (tmp_path / "notes.txt").touch()
    with pytest.raises(CliError, match="is not empty"):
        begin(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["notes.txt"]
    (tmp_path / PLAN).write_text("{")
    with pytest.raises(CliError, match="is damaged"):
        begin(tmp_path)
    writer = Folder(tmp_path)
    with writer.hold_lock():
        writer.unfinished.touch()
        with pytest.raises(CliError, match="another export is writing"):
            begin(tmp_path)
        assert writer.unfinished.exists()
