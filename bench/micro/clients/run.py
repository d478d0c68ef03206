"""One measurement in a client's process, and the loops that several clients share."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from bench.micro.clients.shapes import CPU, LATENCY, STALL, TOTAL, Row, Shape


class Run:
    """A client's function calls ``start`` and ``stop``. If it reads, it returns the checksum of its records."""

    def __init__(self, shape: Shape, bootstrap: str) -> None:
        self.shape, self.bootstrap, self.group = shape, bootstrap, uuid.uuid4().hex
        self.figures: dict[str, float] = {}

    def start(self) -> None:
        gc.collect()
        self._began = time.process_time(), time.perf_counter()

    def stop(self) -> None:
        cpu_s, took_s = time.process_time() - self._began[0], time.perf_counter() - self._began[1]
        records = self.shape.records
        self.figures |= {CPU: 1e6 * cpu_s / records, LATENCY: 1e3 * took_s / records, TOTAL: 1e3 * took_s}

    def shares(self) -> list[list[Row]]:
        """The rows of each thread or task."""
        rows, threads = self.shape.rows(), self.shape.threads
        return [rows[number::threads] for number in range(threads)]

    def measure_threads(self, work: Callable[[list[Row]], None]) -> None:
        shares = self.shares()
        with ThreadPoolExecutor(len(shares)) as pool:
            self.start()
            list(pool.map(work, shares))
            self.stop()

    def checksum(self, records: Iterable[Any]) -> int:
        """For records whose fields are attributes."""
        if self.shape.data.headers:
            return sum(len(record.key) * len(record.value) + len(record.headers) for record in records)
        return sum(len(record.key) * len(record.value) for record in records)

    @contextlib.contextmanager
    def watching_stalls(self) -> Iterator[None]:
        """Notes the longest time between two turns of another task, if the shape has that figure."""

        async def watch() -> None:
            while STALL in self.shape.figures:
                before = time.perf_counter()
                await asyncio.sleep(0.001)
                self.figures[STALL] = max(self.figures.get(STALL, 0.0), 1e3 * (time.perf_counter() - before))

        task = asyncio.create_task(watch())
        try:
            yield
        finally:
            task.cancel()
