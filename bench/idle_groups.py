"""Measures a node with many idle groups of eight offsets, and one with the markers of a day of one processor.

`python -m bench.idle_groups` fails if memory or the start grow faster than the groups, if the markers add a second to
the start, or if a live group, a scrape or a list gets no answer. The logs are written directly.
The node's memory is limited by cgroup v1, which needs root. `--limit-mib 0` runs without a limit.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
import time
import urllib.request
import uuid
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import repeat
from pathlib import Path
from typing import NamedTuple

import psutil

import logeion
from bench.group_memory import join
from bench.harness import report
from bench.harness.processes import pss_bytes
from logeion.actors.coordinator.stored import Stored
from logeion.log.cleaner.compacted_batch import rebuild_batch
from logeion.log.steps import finish
from logeion.wire import apis
from logeion.wire.batch import HEADER_SIZE, read_header
from logeion.wire.markers import build_txn_marker_batch
from tests.harness.broker import Broker
from tests.harness.group_offsets import commit
from tests.harness.hosts.memory_limit import memory_limit
from tests.harness.polling import until
from tests.harness.stored_groups import append_batches, batch_of, days_ago, group_records
from tests.harness.wire_client import WireClient

MIB = 2**20
WITHIN_S = 200.0
# Prometheus's default timeout.
SCRAPE_S = 10.0
# Each further group may cost this much more than the first ones, because measurements vary.
SPREAD = 1.5
COLUMNS = ["stored", "groups served, s", "CPU until then, s", "live group shown, s", "first whole list, s", "MiB"]
COLUMNS += ["scrape, s", "lines of the scrape", "console's list, s", "ListGroups, s", "slowest heartbeat, s"]


class Figures(NamedTuple):
    start_s: float
    start_cpu_s: float
    shown_s: float
    listed_s: float
    mib: float
    scrape_s: float
    lines: int
    console_s: float
    list_groups_s: float
    heartbeat_s: float


def group_batches(number: int, topic_id: str, days: float) -> Iterator[bytes]:
    model = str(uuid.uuid4())
    records = group_records(model, "orders", topic_id, days_ago(days))
    for _ in range(number):
        name = str(uuid.uuid4()).encode()
        own = [Stored(record.key.replace(model.encode(), name), record.value, record.extra) for record in records]
        yield batch_of(own[:-1])
        yield batch_of(own[-1:])


def marker_batches(number: int) -> Iterable[bytes]:
    """Markers as compaction leaves them: without their records, and with a delete horizon."""
    marker = build_txn_marker_batch(7, 0, commit=True, coordinator_epoch=0, timestamp=days_ago(0))
    return repeat(
        finish(rebuild_batch(b"\1", days_ago(-1), read_header(marker), memoryview(marker)[HEADER_SIZE:])), number
    )


def time_call(call: Callable[[], object]) -> float:
    began = time.monotonic()
    call()
    return time.monotonic() - began


def measure_start(broker: Broker, groups: int) -> Figures:
    def get(path: str) -> bytes:
        with urllib.request.urlopen(f"http://{broker.admin}{path}", timeout=WITHIN_S) as answer:
            return bytes(answer.read())

    def read_lists() -> tuple[float, float, float, float, int, float, float]:
        paths = "/metrics/cluster", "/api/groups?match=live"
        until(lambda: all(b'"live"' in get(path) for path in paths), WITHIN_S, "the live group")
        shown_s = time.monotonic() - began
        until(lambda: json.loads(get("/api/groups"))["complete"], WITHIN_S, "a whole list", pause_s=1)
        listed_s, scrape = time.monotonic() - began, bytearray()
        scrape_s = time_call(lambda: scrape.extend(get("/metrics/cluster")))
        assert b'consumergroup="live"' in scrape
        console_s, listed = time_call(lambda: get("/api/groups")), list[object]()
        with logeion.connect(broker.bootstrap) as client:
            list_s = time_call(lambda: listed.extend(client.admin.groups()))
        assert len(listed) == groups + 1
        return shown_s, listed_s, pss_bytes(broker.pid) / MIB, scrape_s, scrape.count(b"\n"), console_s, list_s

    began = time.monotonic()
    broker.start(WITHIN_S)
    with WireClient(broker.bootstrap) as wire, ThreadPoolExecutor(1) as thread:
        wire.ask(10, 4, apis.FindCoordinatorRequest(coordinator_keys=["live"]))
        beat = join(wire, "live", "orders")
        start_s, processes = time.monotonic() - began, broker.processes()
        cpu_s = sum(sum(psutil.Process(pid).cpu_times()[:2]) for pid in processes)
        lists, slowest_s = thread.submit(read_lists), 0.0
        while not lists.done():
            asked = time.monotonic()
            assert not wire.ask(68, 1, beat).error_code
            slowest_s = max(slowest_s, time.monotonic() - asked)
            time.sleep(0.05)
    assert processes.keys() <= broker.processes().keys(), "a process has ended"
    broker.must_have_no_traceback()
    return Figures(start_s, cpu_s, *lists.result(), slowest_s)


def measure_node(options: argparse.Namespace, groups: int = 0, markers: int = 0) -> Figures:
    with ExitStack() as stack:
        broker = Broker(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="logeion-bench-"))))
        if options.limit_mib:
            broker.program = [*stack.enter_context(memory_limit(options.limit_mib * MIB)).prefix, *broker.program]
        stack.callback(broker.destroy)
        broker.start()
        with WireClient(broker.bootstrap) as wire:
            topic_id = wire.create("orders", 8)
        commit(broker.bootstrap, [("live", "orders", 0)])
        broker.stop()
        append_batches(
            broker.data, group_batches(groups, topic_id, options.days) if groups else marker_batches(markers)
        )
        return measure_start(broker, groups)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--groups", type=int, default=100_000, help="a tenth of them is measured too")
    parser.add_argument("--days", type=float, default=30, help="since the groups' last use")
    parser.add_argument("--markers", type=int, default=864_000)
    parser.add_argument("--limit-mib", type=int, default=512)
    options = parser.parse_args()
    found = {"nothing": measure_node(options)}
    found |= {f"{groups:,} groups": measure_node(options, groups) for groups in (options.groups // 10, options.groups)}
    found[f"{options.markers:,} markers"] = measure_node(options, markers=options.markers)
    print(report.heading("A node's start with idle groups, or with markers"))
    print(report.table(COLUMNS, [[name, *figures] for name, figures in found.items()]))
    empty, few, many, markers = found.values()
    for figure, noise in (("mib", 2.0), ("start_cpu_s", 0.2)):
        base = getattr(empty, figure)
        if getattr(many, figure) - base > 10 * SPREAD * max(getattr(few, figure) - base, noise):
            sys.exit(f"{figure} grows faster than the number of groups")
    if many.shown_s > many.start_s + SCRAPE_S:
        sys.exit("the idle groups delay the metrics of the live group")
    if markers.start_cpu_s > empty.start_cpu_s + 1:
        sys.exit("the markers add more than a second to the start")


if __name__ == "__main__":
    main()
