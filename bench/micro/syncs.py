"""Measures ways to make the appends of many logs durable together: `python -m bench.micro.syncs`.

Four tables, each with the ways in alternation and medians over the rounds:

- *together*: N files get 200 bytes each, then all are made durable. Beside the wall and CPU time stands what a
  neighbour waits, who appends 200 bytes to a file of its own and syncs it, every 5 ms.
- *producers*: 20 producers send one record each to one of N files, and the next when it is durable.
- *fresh*: N new directories with a new file each are made durable.
- *logs*: the product itself, without its lanes: one process creates N logs and syncs one record in each, then serves
  the 20 producers, with syncs that the logs share and with one thread for each log.

`--busy 200` adds a process that writes 200 MB a second to the same file system without a sync. The journal is the
cheapest that one can be: a file full of zeros, overwritten in order. It says nothing of the work of a recovery from it.
"""

from __future__ import annotations

import argparse
import asyncio
import multiprocessing
import os
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from bench.harness import report
from logeion.actors.runtime.actor_process import SWITCH_INTERVAL_S
from logeion.actors.runtime.system import System
from logeion.actors.storage.shared_syncs import SharedSyncs
from logeion.actors.storage.syncer import LogSyncer
from logeion.log.config import LogConfig
from logeion.log.disk.files import Files
from logeion.log.log import Log
from logeion.wire.batch import check_produced
from logeion.wire.errors import StorageError
from tests.harness.raw_client import batch

RECORD = b"r" * 200
BATCH = memoryview(batch(1, RECORD))
HEADER = check_produced(BATCH, 1 << 20)
NOW_MS = int(time.time() * 1000)
PRODUCERS = 20
JOURNAL_BYTES = 64 << 20
FILES = Files()

Way = Callable[[Sequence[int]], None]


class Journal:
    """A file full of zeros, overwritten from its beginning to its end, one block or more for each sync."""

    def __init__(self, folder: Path) -> None:
        self._fd = os.open(folder / "journal", os.O_RDWR | os.O_CREAT)
        os.pwrite(self._fd, bytes(JOURNAL_BYTES), 0)
        os.fsync(self._fd)
        self._at = 0

    def __call__(self, files: Sequence[int]) -> None:
        data = RECORD * len(files)
        if self._at + len(data) > JOURNAL_BYTES:
            self._at = 0
        os.pwrite(self._fd, data, self._at)
        self._at += -(-len(data) // 4096) * 4096
        os.fdatasync(self._fd)


def one_by_one(files: Sequence[int]) -> None:
    """One fdatasync after the other."""
    for fd in files:
        os.fdatasync(fd)


def begun(files: Sequence[int]) -> None:
    """The kernel begins to write all files, then one fdatasync follows the other."""
    for fd in files:
        FILES.begin_writing(fd)
    one_by_one(files)


def in_threads(number: int) -> Way:
    """``number`` threads, each with its share of the files."""
    threads = ThreadPoolExecutor(number)

    def sync(files: Sequence[int]) -> None:
        shares = [files[first::number] for first in range(min(number, len(files)))]
        list(threads.map(one_by_one, shares))

    return sync


def whole(files: Sequence[int]) -> None:
    """One syncfs, then each file is asked for its own errors."""
    FILES.sync_all(os.path.dirname(os.readlink(f"/proc/self/fd/{files[0]}")))
    for fd in files:
        FILES.check_writeback_error(fd)


def neighbour(folder: Path, orders: Connection) -> None:
    """Append and sync every 5 ms until told to end; then send (begin, seconds) of each sync."""
    fd = os.open(folder / "neighbour", os.O_RDWR | os.O_CREAT)
    found = []
    while not orders.poll(0.005):
        os.write(fd, RECORD)
        began = time.monotonic()
        os.fdatasync(fd)
        found.append((began, time.monotonic() - began))
    orders.send(found)


def busy(folder: Path, megabytes: int) -> None:
    """Write ``megabytes`` MB a second to a file of 2 GB, without a sync."""
    fd = os.open(folder / "busy", os.O_RDWR | os.O_CREAT)
    began, written, piece = time.monotonic(), 0, bytes(1 << 20)
    while True:
        os.pwrite(fd, piece, written % 2000 << 20)
        written += 1
        time.sleep(max(0.0, began + written / megabytes - time.monotonic()))


@contextmanager
def beside(work: Callable[..., None], *arguments: object) -> Iterator[None]:
    """Another process that does this meanwhile."""
    process = multiprocessing.Process(target=work, args=arguments, daemon=True)
    process.start()
    try:
        yield
    finally:
        process.kill()
        process.join()


def new_files(folder: Path, name: str, number: int) -> list[int]:
    """``number`` directories with an open file in each, as logs have them; nothing is synced."""
    found = []
    for which in range(number):
        (folder / f"{name}-{which}").mkdir()
        found.append(os.open(folder / f"{name}-{which}" / "log", os.O_RDWR | os.O_CREAT))
        os.write(found[-1], RECORD)
    return found


def together(folder: Path, ways: dict[str, Way], files: list[int], rounds: int) -> list[list[object]]:
    """A row for each way: wall and CPU time in milliseconds, and the neighbour's median and worst sync."""
    took: dict[str, list[tuple[float, float]]] = {name: [] for name in ways}
    spans: dict[str, list[tuple[float, float]]] = {name: [] for name in ways}
    here, there = multiprocessing.Pipe()
    with beside(neighbour, folder, there):
        for _ in range(rounds):
            for name, way in random.sample(list(ways.items()), len(ways)):
                began, until = time.monotonic(), time.monotonic() + 0.05
                while time.monotonic() < until:
                    for fd in files:
                        os.write(fd, RECORD)
                    wall, cpu = time.perf_counter(), time.process_time()
                    way(files)
                    took[name].append(((time.perf_counter() - wall) * 1e3, (time.process_time() - cpu) * 1e3))
                spans[name].append((began, time.monotonic()))
                if name == "journal":
                    whole(files)  # the next way shall not write what the journal has left
        here.send("end")
        waits = here.recv()
    rows: list[list[object]] = []
    for name in ways:
        wall, cpu = (statistics.median(column) for column in zip(*took[name], strict=True))
        theirs = [1e3 * wait for at, wait in waits if any(begin <= at <= end for begin, end in spans[name])]
        rows.append([len(files), name, wall, cpu, report.median(theirs), max(theirs, default=None)])
    return rows


def producers(ways: dict[str, Way], files: list[int], seconds: float, rounds: int) -> list[list[object]]:
    """A row for each way: what a producer waits for its record, p50 and p99 in milliseconds, medians of the rounds."""
    found: dict[str, list[tuple[float, float]]] = {name: [] for name in ways}
    for _ in range(rounds):
        for name, way in random.sample(list(ways.items()), len(ways)):
            waits, until = [], time.monotonic() + seconds
            while time.monotonic() < until:
                began = time.perf_counter()
                written = list({random.choice(files) for _ in range(PRODUCERS)})
                for fd in written:
                    os.write(fd, RECORD)
                way(written)
                waits.append((time.perf_counter() - began) * 1e3)
            waits.sort()
            found[name].append((waits[len(waits) // 2], waits[len(waits) * 99 // 100]))
            whole(files)
    return [[len(files), name, *map(statistics.median, zip(*found[name], strict=True))] for name in ways]


def fresh(folder: Path, number: int, rounds: int) -> list[list[object]]:
    """A row for each way: how many seconds it takes until ``number`` new logs are durable."""

    def each(name: str, files: Sequence[int]) -> None:
        for which, fd in enumerate(files):
            os.fdatasync(fd)
            FILES.sync_dir(str(folder / f"{name}-{which}"))
        FILES.sync_dir(str(folder))

    def all_at_once(name: str, files: Sequence[int]) -> None:
        whole(files)

    found: dict[str, list[float]] = {"fdatasync, directory": [], "syncfs": []}
    for turn in range(rounds):
        for way, sync in (("fdatasync, directory", each), ("syncfs", all_at_once)):
            name = f"fresh-{turn}-{way[0]}"
            began = time.perf_counter()
            files = new_files(folder, name, number)
            sync(name, files)
            found[way].append(time.perf_counter() - began)
            for fd in files:
                os.close(fd)
    return [[number, way, statistics.median(seconds)] for way, seconds in found.items()]


class Served:
    """A log that answers when a record is durable."""

    def __init__(self, folder: Path, number: int, system: System, syncs: SharedSyncs) -> None:
        self.log = Log.open(folder / f"t-{number}", LogConfig(), now_ms=NOW_MS, topic_id="0" * 32)
        self.log.become_leader(1)
        self.syncer = LogSyncer(self.log, system, done=self._synced, fatal=self._failed, syncs=syncs)
        self._waiting: list[tuple[int, asyncio.Future[None]]] = []

    def produce(self) -> asyncio.Future[None]:
        """Append a record; the future ends when it is durable."""
        durable = asyncio.get_running_loop().create_future()
        end = self.log.append(BATCH, HEADER, epoch=1, now_ms=NOW_MS).last_offset + 1
        self._waiting.append((end, durable))
        self.syncer.sync(1, len(BATCH))
        return durable

    def _synced(self, end: int) -> None:
        while self._waiting and self._waiting[0][0] <= end:
            self._waiting.pop(0)[1].set_result(None)

    def _failed(self, error: StorageError) -> None:
        raise error


async def logs(folder: Path, number: int, seconds: float, *, shared: bool) -> list[object]:
    """A row: seconds until each log has its first record, p50 and p99 of the producers in milliseconds, and the
    microseconds of CPU time a record."""
    system = System(asyncio.get_running_loop())
    system.waits_for_disk = False
    syncs = SharedSyncs(system, others_busy=lambda: True)
    began = time.perf_counter()
    served, first = [], []
    for which in range(number):
        served.append(Served(folder, which, system, syncs if shared else SharedSyncs(system, others_busy=lambda: True)))
        first.append(served[-1].produce())
        await asyncio.sleep(0)
    await asyncio.gather(*first)
    created = time.perf_counter() - began
    waits: list[float] = []
    cpu, until = time.process_time(), time.monotonic() + seconds

    async def producer() -> None:
        while time.monotonic() < until:
            sent = time.perf_counter()
            await random.choice(served).produce()
            waits.append((time.perf_counter() - sent) * 1e3)

    await asyncio.gather(*(producer() for _ in range(PRODUCERS)))
    cpu = (time.process_time() - cpu) / len(waits) * 1e6
    for served_log in served:
        served_log.syncer.close()
        served_log.log.close(clean=False)
    waits.sort()
    way = "shared" if shared else "a thread each"
    return [number, way, created, waits[len(waits) // 2], waits[len(waits) * 99 // 100], cpu]


def served_logs(folder: Path, number: int, rounds: int) -> list[list[object]]:
    """The medians of ``logs`` over the rounds."""
    found: dict[str, list[list[Any]]] = {}
    for turn in range(rounds):
        for shared in (True, False):
            row = asyncio.run(logs(folder / f"logs-{number}-{turn}-{shared}", number, 2.0, shared=shared))
            found.setdefault(str(row[1]), []).append(row)
    return [[number, way, *map(statistics.median, list(zip(*rows, strict=True))[2:])] for way, rows in found.items()]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--folder", help="on the file system to measure; by default the temporary one")
    parser.add_argument("--files", type=int, nargs="+", default=[1, 12, 100, 1000])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--busy", type=int, default=0, metavar="MB", help="MB a second that another process writes")
    parser.add_argument("--only", choices=["together", "producers", "fresh", "logs"])
    options = parser.parse_args()
    print(report.build())
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    with tempfile.TemporaryDirectory(prefix="syncs-", dir=options.folder) as scratch:
        folder = Path(scratch)
        few: dict[str, Way] = {"one by one": one_by_one, "begun": begun, "syncfs": whole, "journal": Journal(folder)}
        many = few | {f"{number} threads": in_threads(number) for number in (4, 16, 64)}
        sets = {number: new_files(folder, f"set{number}", number) for number in options.files}
        os.sync()
        with beside(busy, folder, options.busy) if options.busy else beside(time.sleep, 0):
            time.sleep(3 if options.busy else 0)
            if options.only in (None, "together"):
                rows = [row for files in sets.values() for row in together(folder, many, files, options.rounds)]
                print(report.table(["files", "way", "ms", "CPU ms", "neighbour p50", "worst"], rows), flush=True)
            if options.only in (None, "producers"):
                rows = [row for files in sets.values() for row in producers(many, files, 0.5, options.rounds)]
                print("\n" + report.table(["files", "way", "p50 ms", "p99 ms"], rows), flush=True)
            if options.only in (None, "fresh"):
                rows = fresh(folder, max(options.files), min(options.rounds, 3))
                print("\n" + report.table(["new logs", "way", "s"], rows), flush=True)
            if options.only in (None, "logs"):
                rows = [row for number in options.files for row in served_logs(folder, number, options.rounds)]
                print("\n" + report.table(["logs", "syncs", "created s", "p50 ms", "p99 ms", "CPU us"], rows))


if __name__ == "__main__":
    main()
