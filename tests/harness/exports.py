"""A topic with aborted transactions, exports of it that may be killed, and what DuckDB finds in their files.

`logeion export --type` imports this module. So the libraries are imported late, and do not count as its memory.
"""

from __future__ import annotations

import re
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import msgspec

ROOT = Path(__file__).parents[2]
WITHIN_S = 600.0
ABORTED_EVERY = 4


class Order(msgspec.Struct):
    """The committed orders have the numbers from 0 on. An aborted order has the number -1."""

    number: int
    customer: str
    amount: float
    note: str


def publish(bootstrap: str, topic: str, count: int, each: int) -> int:
    """Commits ``count`` orders, ``each`` in one transaction. Returns how many more orders it has aborted."""
    from confluent_kafka import Producer

    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": topic, "linger.ms": 20, "log_level": 2})
    producer.init_transactions(WITHIN_S)

    def transaction(numbers: range | list[int], end: Callable[[float], None]) -> None:
        producer.begin_transaction()
        for at, number in enumerate(numbers):
            customer = b"customer-%d" % (at % 1000)
            value = b'{"number":%d,"customer":"%s","amount":%d.5,"note":"%032x"}'
            producer.produce(topic, value % (number, customer, number % 997, hash((number, at)) % 2**64), customer)
        assert not producer.flush(WITHIN_S)  # an abort would drop what is not sent yet
        end(WITHIN_S)

    aborted = 0
    for turn, first in enumerate(range(0, count, each)):
        if turn % ABORTED_EVERY == 1:
            transaction([-1] * (each // 4), producer.abort_transaction)
            aborted += each // 4
        transaction(range(first, min(first + each, count)), producer.commit_transaction)
    return aborted


class Run(NamedTuple):
    """One run of the command."""

    exit_code: int
    cpu_seconds: float
    peak_mib: float
    records: int  # 0 for a run that was killed


def export(bootstrap: str, topic: str, folder: Path, *options: str, kill_at_files: int | None = None) -> Run:
    """Runs the command. It gets SIGKILL once the folder has ``kill_at_files`` files, and it writes the next one."""
    import psutil

    command = [sys.executable, "-m", "logeion", "export", topic, str(folder), "-b", bootstrap, "-o", "json"]
    command += ["--type", f"{__name__}:Order", *options]
    began, peak_kib, cpu_seconds = time.monotonic(), 0, 0.0
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE) as process:
        try:
            while process.poll() is None:
                if time.monotonic() > began + WITHIN_S:
                    raise TimeoutError(f"the export has not ended within {WITHIN_S:g} s")
                if found := re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text()):
                    peak_kib = int(found[1])
                cpu_seconds = sum(psutil.Process(process.pid).cpu_times()[:2])
                enough = kill_at_files is not None and len(list(folder.glob("*.parquet"))) >= kill_at_files
                if enough and (folder / ".unfinished").exists():
                    break
                time.sleep(0.01 if kill_at_files else 0.05)
        finally:
            process.kill()
        said = process.communicate()[0]
    return Run(process.returncode, cpu_seconds, peak_kib / 1024, msgspec.json.decode(said)["records"] if said else 0)


def faults(folder: Path, count: int) -> list[str]:
    """Why the files do not have each of ``count`` committed orders once; empty if they do."""
    import duckdb

    query = """
        select count(*), count(distinct number), count(*) filter (number not between 0 and $last),
            count(*) filter (amount is distinct from number % 997 + 0.5 or customer is distinct from decode(_key))
        from read_parquet($files)
    """
    with duckdb.connect() as database:
        found = database.execute(query, {"last": count - 1, "files": f"{folder}/*.parquet"}).fetchall()[0]
    names = ("rows", "distinct orders", "aborted orders", "changed orders")
    pairs = zip(names, found, (count, count, 0, 0), strict=True)
    return [f"{number} {name}, not {wanted}" for name, number, wanted in pairs if number != wanted]
