"""``produce --input csv`` publishes the rows that it has checked, with room for its spool or without."""

from __future__ import annotations

import csv
import json
import os
import random
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from logeion.cli.records.publishing import Publishing
from logeion.csv import Reader
from tests.cli.test_schema import Shell
from tests.cli.test_schema import shell as shell

pytestmark = pytest.mark.second_tier

PRODUCE = "produce NAME a.csv b.csv --input csv --key-column id --type n=integer --null NA"


def write_files(rows: int) -> list[tuple[str, dict]]:
    """Writes a.csv and b.csv, and returns the keys and values of their rows."""
    chance, records = random.Random(1), []
    for name in "ab":
        with open(f"{name}.csv", "w", newline="", encoding="utf-8") as file:
            file.write("Report\n\nid,n,text\n")
            for number in range(rows):
                n = chance.choice([None, chance.randrange(-(10**9), 10**9)])
                text = "two\nlines" if number == 5 else chance.choice([None, "", "é" * 50, "a,b", 'a"b', "日本"])
                cells = [
                    f"{name}{number}",
                    chance.choice(["", "NA"]) if n is None else n,
                    "NA" if text is None else text,
                ]
                csv.writer(file).writerow(cells)
                records.append((cells[0], {"id": cells[0], "n": n, "text": text}))
    return records


def published(shell: Shell) -> list[tuple[str, dict]]:
    lines = shell.ok("consume NAME --format", "%k %v\n").splitlines()
    return [(key, json.loads(value)) for key, value in (line.split(" ", 1) for line in lines)]


@pytest.mark.parametrize("room", ["enough", "no directory", "little free space", "memory"])
def test_files_are_parsed_once_or_without_room_twice(shell: Shell, monkeypatch, room: str) -> None:
    records, ends, feed = write_files(1500), [], Reader.feed
    monkeypatch.setattr(Reader, "feed", lambda reader, data: ends.append(not data) or feed(reader, data))
    monkeypatch.setattr("logeion.cli.records.feed.CHUNK_BYTES", 10_000)
    monkeypatch.setenv("TMPDIR", {"no directory": os.devnull, "memory": "/dev/shm"}.get(room, str(Path.cwd())))
    if room == "memory":
        monkeypatch.setattr("logeion.cli.records.spool.IN_MEMORY_MAX", 150_000)
    elif room == "little free space":
        monkeypatch.setattr(os, "fstatvfs", lambda _: os.statvfs_result([1000, 1000, 10**6, 600, 600, 0, 0, 0, 0, 255]))
    done = shell.run(PRODUCE)
    notes = [line for line in done.err.splitlines() if line.startswith("note")]
    assert notes == [f"note: {name}.csv: left out above the header: row 1 ('Report')" for name in "ab"]
    assert published(shell) == records
    assert sum(ends) == (2 if room == "enough" else 4)


def test_a_spool_whose_write_fails_does_not_stop_the_import(shell: Shell) -> None:
    records = write_files(1500)
    limited = "import resource as r, sys, logeion.cli.main as m; r.setrlimit(r.RLIMIT_FSIZE, (150_000,) * 2); "
    line = PRODUCE.replace("NAME", shell.name).split()
    subprocess.run([sys.executable, "-Bc", limited + "m.main(sys.argv[1:])", *line], check=True, capture_output=True)
    assert published(shell) == records


def test_a_row_that_comes_after_the_check_is_not_published(shell: Shell, monkeypatch) -> None:
    records, run = write_files(10), Publishing.run

    async def after_a_change(self, *given):
        Path("a.csv").write_text("id,n,text\n" + "late,no number,x\n" * 100)
        Path("b.csv").write_text("")
        await run(self, *given)

    monkeypatch.setattr(Publishing, "run", after_a_change)
    shell.ok(PRODUCE)
    assert published(shell) == records


def test_an_error_after_the_check_names_the_file_and_the_line(shell: Shell) -> None:
    write_files(300)
    with open("b.csv", "a") as file:
        file.write(f"large,1,{'x' * 2000}\nlast,1,x\n")
    shell.ok("topic create NAME -c max.message.bytes=1000")
    shell.fails(PRODUCE, 1, "b.csv: row 304 (line 305): the record has", "nothing is published")


# The command, which prints the sizes of its open temporary files, and kills itself when it would begin to publish.
KILLED = """
import os, pathlib, sys
from logeion.cli.main import main
from logeion.cli.records.publishing import Publishing

async def killed(*arguments):
    for file in pathlib.Path("/proc/self/fd").iterdir():
        if file.resolve().is_relative_to(os.environ["TMPDIR"]):
            print(file.stat().st_size, flush=True)
    os.kill(os.getpid(), 9)

Publishing.run = killed
main(sys.argv[1:])
"""


def test_a_kill_leaves_no_spool(shell: Shell) -> None:
    write_files(100)
    (directory := Path("spools").resolve()).mkdir()
    command = [sys.executable, "-c", KILLED, *PRODUCE.replace("NAME", shell.name).split()]
    killed = subprocess.run(command, env=os.environ | {"TMPDIR": str(directory)}, capture_output=True)
    assert killed.returncode == -signal.SIGKILL and int(killed.stdout) > Path("a.csv").stat().st_size
    assert list(directory.iterdir()) == []
