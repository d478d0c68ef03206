"""The cost of a few small syncs in the event loop and in threads: `python -m bench.micro.loop_syncs`.

A few logs without a journal get 200 bytes each, and then wait for their syncs. The ways alternate.
"""

from __future__ import annotations

import asyncio
import math
import statistics
import tempfile
import time
from pathlib import Path
from unittest.mock import patch

from bench.harness import report
from logeion.actors.runtime.system import System
from logeion.actors.storage import shared_syncs, sync_pace
from logeion.actors.storage.syncer import LogSyncer
from logeion.log.config import LogConfig
from logeion.log.log import Log
from logeion.wire.batch import read_header
from logeion.wire.errors import StorageError
from logeion.wire.records import Record, build_batch

ROUNDS = 150
BATCH = build_batch([Record(0, 0, None, bytes(200))])


async def compare(folder: Path, count: int) -> None:
    """Print the median CPU time and wall time of each way, for so many logs."""
    system = System(asyncio.get_running_loop())
    syncs = shared_syncs.SharedSyncs(system, others_busy=lambda: False)
    results: asyncio.Queue[int | StorageError] = asyncio.Queue()
    logs = [Log.open(folder / f"t{count}-{number}", LogConfig(), now_ms=0) for number in range(count)]
    syncers = [LogSyncer(log, system, done=results.put_nowait, fatal=results.put_nowait, syncs=syncs) for log in logs]
    for log in logs:
        log.become_leader(0)
    ways = ("at once", "loop", "threads") if count == 1 else ("loop", "threads")
    times: dict[str, list[tuple[float, float]]] = {way: [] for way in ways}
    for way in ways * ROUNDS:
        shared_syncs.LOOP_LOGS = 0 if way == "threads" else count
        cpu, wall = time.process_time(), time.monotonic()
        for log, syncer in zip(logs, syncers, strict=True):
            log.append(BATCH, read_header(BATCH), epoch=0, now_ms=0)
            syncer.sync(1, len(BATCH), crowded=way != "at once")
        for _ in logs:
            if isinstance(result := await results.get(), StorageError):
                raise result
        times[way].append((time.process_time() - cpu, time.monotonic() - wall))
    syncs.wait()
    for log in logs:
        log.close()
    for way, taken in times.items():
        cpu, wall = map(statistics.median, zip(*taken, strict=True))
        print(f"{count} logs, {way}: CPU {cpu * 1e3:.2f} ms, wall {wall * 1e3:.2f} ms", flush=True)


def main() -> None:
    print(report.build())
    # A slow sync must not move the next ones to threads.
    with (
        patch.object(sync_pace, "LOOP_S", math.inf),
        patch.object(shared_syncs, "LOOP_S", math.inf),
        tempfile.TemporaryDirectory() as folder,
    ):
        for count in (1, 2, 4, 8):
            asyncio.run(compare(Path(folder), count))


if __name__ == "__main__":
    main()
