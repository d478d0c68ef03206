"""``logeion export`` against a real node. DuckDB reads the files."""

from __future__ import annotations

import json
import re
import signal
from collections.abc import Callable
from datetime import datetime
from pathlib import Path
from typing import Any

import msgspec
import pytest

import logeion
from logeion import Topic
from logeion.cli.kit import progress
from logeion.cli.main import main
from logeion.testing.running import Registry
from tests.cli.test_guide import check_examples, examples
from tests.frames.orders import WAIT_S, Later, Order, publish
from tests.harness import exports

Export = Callable[..., tuple[int, str]]
PAGE = exports.ROOT / "docs/use/data-frames.md"
SKIPPING = Topic("another-name", key=str, value=Order, on_decode_error="skip")


@pytest.fixture
def export(
    logeion_registry: Registry,
    name: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    caplog: pytest.LogCaptureFixture,
) -> Export:
    """Exports the test's topic into its folder. Returns the exit code, and all that the command has said."""

    def run(*options: str) -> tuple[int, str]:
        caplog.clear()
        with pytest.raises(SystemExit) as ended:
            main(["export", name, str(tmp_path), "-b", logeion_registry.bootstrap, *options])
        said = capsys.readouterr()
        return int(ended.value.code or 0), caplog.text + said.err + said.out.replace(f" -> {tmp_path}", "")

    return run


def found(folder: Path, column: str = "value") -> list[Any]:
    import duckdb

    query = f"select {column} from read_parquet('{folder}/*.parquet', union_by_name=true) order by _partition, _offset"
    return [cell for (cell,) in duckdb.sql(query).fetchall()]


@pytest.mark.release
def test_duckdb_finds_each_committed_record_once_after_kills(
    logeion_registry: Registry, name: str, tmp_path: Path
) -> None:
    bootstrap, count = logeion_registry.bootstrap, 40_000
    assert exports.publish(bootstrap, name, count, 4000) > 0
    runs = [exports.export(bootstrap, name, tmp_path, "--file-records", "10", kill_at_files=n) for n in (3, 20)]
    assert exports.faults(tmp_path, count), "the killed runs have left work"
    runs.append(exports.export(bootstrap, name, tmp_path))
    assert [run.exit_code for run in runs] == [-signal.SIGKILL, -signal.SIGKILL, 0]
    assert exports.faults(tmp_path, count) == []
    assert 0 < max(run.peak_mib for run in runs) < 300
    assert {path.name for path in tmp_path.iterdir() if path.suffix != ".parquet"} == {
        "_export.json",
        ".lock",
        "+columns",
    }


@pytest.mark.second_tier
def test_a_second_run_adds_new_records_new_partitions_and_lost_files(
    client: logeion.Client, name: str, export: Export, tmp_path: Path
) -> None:
    publish(client, name, b"a", b"b", b"c")
    assert export("--file-records", "2") == (0, "3 records in 2 new files\n")
    assert export() == (0, "0 records in 0 new files\n")
    (tmp_path / "0-000000000000-000000000001.parquet").unlink()
    client.admin.grow_topic(name, 3)
    publish(client, name, b"d")
    publish(client, name, b"e", partition=2)
    code, said = export("-o", "json")
    assert (code, json.loads(said)["records"], json.loads(said)["files"]) == (0, 4, 3)
    assert found(tmp_path) == [b"a", b"b", b"c", b"d", b"e"]


@pytest.mark.second_tier
def test_only_deleted_records_that_no_file_has_stop_a_run(
    client: logeion.Client, name: str, export: Export, tmp_path: Path
) -> None:
    publish(client, name, b"0", b"1")
    client.admin.delete_records(name, 0, 1)
    assert export()[0] == 0
    publish(client, name, b"2")
    client.admin.delete_records(name, 0, 2)
    assert export() == (0, "1 record in 1 new file\n")
    publish(client, name, b"3", b"4", b"5")
    client.admin.delete_records(name, 0, 5)
    code, said = export()
    assert code == 1 and "the offsets 3 to 4 were deleted" in said and "try: --allow-gaps" in said
    code, said = export("--allow-gaps", "-o", "json")
    assert code == 0 and '"gaps": 1' in said and "the offsets 3 to 4 were deleted" in said
    assert export() == (0, "0 records in 0 new files\n")
    assert found(tmp_path) == [b"1", b"2", b"5"]


@pytest.mark.second_tier
def test_other_options_and_a_topic_made_again_are_refused(
    client: logeion.Client, name: str, export: Export, tmp_path: Path
) -> None:
    for at in (1, 3, 2):
        publish(client, name, b"%d" % at, timestamp_ms=10**12 + at)
    same = ("--text", "--since", "1000000000002", "--until", "1000000000003")
    assert export(*same)[0] == 0
    for other in (same[1:], same[:3], (*same, "--raw"), (*same, "--type", "builtins:str")):
        code, said = export(*other)
        assert code == 1 and "the folder's export was begun with --" in said
    client.admin.delete_topic(name)
    client.admin.create_topic(name, partitions=2)
    publish(client, name, *[b"new"] * 5, timestamp_ms=10**12 + 2)
    code, said = export(*same)
    assert code == 1 and "deleted and created again" in said
    assert found(tmp_path) == ["2"]


@pytest.mark.second_tier
def test_a_scheduled_export_keeps_the_first_runs_age_but_never_hides_records_that_are_asked_for(
    client: logeion.Client, name: str, export: Export, tmp_path: Path
) -> None:
    hour_ms, now_ms = 3_600_000, int(datetime.now().timestamp() * 1000)
    publish(client, name, b"old", timestamp_ms=now_ms - 30 * hour_ms)
    publish(client, name, b"first")
    assert export("--text", "--since", "1d")[0] == 0
    publish(client, name, b"late", timestamp_ms=now_ms - 2 * hour_ms)
    # The age of 1h stands for a run after a long pause.
    for age in ("1h", "1d"):
        code, said = export("--text", "--since", age)
        assert code == 0 and "continues an earlier export" in said
    for other in (("--since", "2d"), ("--since", str(now_ms)), ("--since", "1d", "--until", "now")):
        code, said = export("--text", *other)
        assert code == 1 and "the folder's export was begun with --" in said
    assert found(tmp_path) == ["first", "late"]


@pytest.mark.second_tier
def test_a_new_version_of_the_schema_adds_its_columns(
    client: logeion.Client, name: str, export: Export, tmp_path: Path
) -> None:
    publish(client, Topic(name, value=Order, codec="avro"), Order(1))
    assert export()[0] == 0
    publish(client, Topic(name, value=Later, codec="avro"), Later(2, note="new"))
    code, said = export()
    assert code == 0 and "union_by_name" in said
    assert found(tmp_path, "(id, note)") == [(1, None), (2, "new")]


class Post(msgspec.Struct):
    id: int
    order: Order


class LaterPost(msgspec.Struct):
    __avro_name__ = "Post"
    id: int
    order: Later
    answers: int = 0


@pytest.mark.second_tier
def test_pandas_reads_exact_integers_and_later_columns(
    client: logeion.Client, name: str, export: Export, tmp_path: Path
) -> None:
    import pandas
    import polars
    import pyarrow

    large = 1_750_000_000_000_000_001
    publish(client, Topic(name, value=Post, codec="avro"), Post(large, Order(1)), None)
    assert export() == (0, "2 records in 1 new file\n")
    assert polars.read_parquet(tmp_path / "*.parquet")["id"].to_list() == [large, None]
    publish(client, Topic(name, value=LaterPost, codec="avro"), LaterPost(large + 1, Later(large), large), None)
    code, said = export()
    assert code == 0 and said.count("the nested column 'order.id'") == 1
    for frame in (pandas.read_parquet(tmp_path), pandas.DataFrame.from_arrow(client.scan(name))):
        assert frame["id"].dropna().tolist() == [large, large + 1]
        assert frame["answers"].dropna().tolist() == [large] and frame["order"][2]["note"] == "none"
    scanned = pyarrow.table(client.scan(name)).to_pandas(types_mapper=pandas.ArrowDtype)
    for frame in (scanned, pandas.read_parquet(tmp_path, dtype_backend="pyarrow")):
        assert frame["order"][2]["id"] == large


@pytest.mark.parametrize(
    ("since", "records", "warning"),
    [("20260702", 1, ""), ("1782950400", 2, "1970-01-21"), ("20260702120000", 0, "after the year"), ("0", 2, "")],
)
def test_a_date_needs_no_hyphens_and_an_unlikely_number_gets_a_warning(
    client: logeion.Client, name: str, export: Export, since: str, records: int, warning: str
) -> None:
    client.admin.alter_topic(name, set_values={"retention.ms": "-1"})
    for day in (1, 3):
        publish(client, name, b"x", timestamp_ms=int(datetime(2026, 7, day).timestamp() * 1000))
    code, said = export("--since", since)
    assert code == 0 and f"{records} record" in said and warning in said and ("warning" in said) == bool(warning)


@pytest.mark.second_tier
def test_a_run_that_a_bad_record_has_stopped_goes_on(
    client: logeion.Client, name: str, export: Export, tmp_path: Path
) -> None:
    publish(client, name, b'{"id":0}', b"no", b'{"id":2}')
    publish(client, name, b'{"id":3}', partition=1)
    typed = ("--type", "tests.frames.orders:Order", "--file-records", "1")
    code, said = export(*typed)
    assert code == 1 and f"{name}[0] offset 1: the value cannot be decoded" in said and "--on-decode-error" in said
    assert found(tmp_path, "id") == [0, 3]
    code, said = export(*typed, "--on-decode-error", "keep")
    assert code == 0 and "1 record cannot be decoded; the column _error says why" in said
    assert found(tmp_path, "(id, _raw_value)") == [(0, None), (None, b"no"), (2, None), (3, None)]


@pytest.mark.second_tier
def test_a_topic_object_gives_its_types_and_its_policy(
    client: logeion.Client, name: str, export: Export, tmp_path: Path
) -> None:
    publish(client, name, b"no", b'{"id":1}', key=b"ada")
    code, said = export("--type", "tests.frames.test_export:SKIPPING")
    assert code == 0 and "1 record cannot be decoded; no file has them" in said
    assert found(tmp_path, "(_key, id)") == [("ada", 1)]
    code, said = export("--type", "tests.frames.test_export:SKIPPING", "--on-decode-error", "keep")
    assert code == 1 and "has left out records" in said


@pytest.mark.second_tier
def test_an_open_transaction_is_waited_for_or_left_to_the_next_run(
    client: logeion.Client, name: str, export: Export, tmp_path: Path
) -> None:
    publish(client, name, b"before")
    with client.producer(transactional_id=name) as older, older.transaction():
        older.send(name, b"open", partition=0).result(WAIT_S)
        publish(client, name, b"behind")
        code, said = export("--timeout", "3")
        assert code == 4 and "open transaction at offset 1" in said and "--no-wait" in said
        assert export("--no-wait") == (0, "1 record in 1 new file\n")
    assert export() == (0, "2 records in 1 new file\n")
    assert found(tmp_path) == [b"before", b"open", b"behind"]


@pytest.mark.second_tier
def test_a_person_sees_the_progress(
    client: logeion.Client, name: str, export: Export, monkeypatch: pytest.MonkeyPatch
) -> None:
    publish(client, name, b"a", b"b")
    monkeypatch.setattr(progress, "stderr_is_terminal", lambda: True)
    monkeypatch.setattr(progress, "SHOWN_AFTER_S", 0)
    monkeypatch.setenv("FORCE_COLOR", "1")
    monkeypatch.setenv("TERM", "xterm")
    assert re.search(r"50%.*1 record", export("--file-records", "1")[1])


@pytest.mark.second_tier
@pytest.mark.parametrize(
    "options",
    [("--since", "soon"), ("--since", "2", "--until", "1"), ("--raw", "--subject", "s"), ("--type", "Order")],
)
def test_wrong_options_are_usage_errors(export: Export, tmp_path: Path, options: tuple[str, ...]) -> None:
    assert export(*options)[0] == 2
    assert list(tmp_path.iterdir()) == []


@pytest.mark.second_tier
def test_the_examples_of_the_page_run(logeion_registry: Registry, client: logeion.Client, tmp_path: Path) -> None:
    page = PAGE.read_text(encoding="utf-8")
    programs, commands = re.findall(r"^```python\n(.*?)^```", page, re.DOTALL | re.MULTILINE), examples(page)
    assert programs and commands
    # At a terminal, a slow export would also show its progress bar.
    commands = [(f"{line} 2>&1 | cat" if "logeion export" in line else line, said) for line, said in commands]
    try:
        for program in programs:
            exec(compile(program, PAGE.name, "exec"), {"bootstrap": logeion_registry.bootstrap, "__name__": "guide"})
        check_examples(commands, tmp_path, {"LOGEION_BOOTSTRAP": logeion_registry.bootstrap})
    finally:
        client.admin.delete_topic("sales")
