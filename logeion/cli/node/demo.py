"""``logeion demo``: kills a leader while records are published, and shows that none is lost.

The records are the lines of Python's standard library, with the module as key. They go to a topic of twelve partitions
with three replicas each, on three nodes. Half way a leader is killed: its worker, or a whole node.
Then all records are read back and compared.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import signal
import sys
import sysconfig
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from logeion.cli.kit.common import CliError, as_cli_error
from logeion.wording import format_count

if TYPE_CHECKING:
    from types import FrameType

    from logeion.client.producer.producer import Delivery, Producer

TOPIC = "standard-library"
NODES = 3
READY_S, STOP_S = 30.0, 15.0
PARTITIONS = 12
MODULES_AT_ONCE = 64
LINES_AT_ONCE = 256
KILL_WITHIN_S = 10.0


@click.command()
@click.option("--lines", type=click.IntRange(min=1000), help="Publish about this many lines.  [default: all]")
@click.option(
    "--flush",
    type=click.Choice(["ack", "interval", "os"]),
    default="ack",
    show_default=True,
    help="When to sync to disk: before each acknowledgement, at intervals, or never.",
)
@click.option(
    "--kill",
    type=click.Choice(["leader", "node"]),
    default="leader",
    show_default=True,
    help="Kill one partition's leader, or its whole node.",
)
def demo(lines: int | None, flush: str, kill: str) -> None:
    """Publish Python's standard library to three nodes, kill a leader half way, and count what is lost."""
    signal.signal(signal.SIGTERM, _raise_keyboard_interrupt)
    from logeion import builds
    from logeion.errors import LogeionError

    library = read_stdlib_lines(lines)
    with tempfile.TemporaryDirectory(prefix="logeion-demo-") as folder:
        with run_local_cluster(Path(folder)) as details:
            nodes = {node["node"]: node["pid"] for node in details}
            bootstrap = ",".join(node["listeners"][0] for node in details)
            click.echo(f"{NODES} nodes ready at {bootstrap}, data in {folder}, build: {builds.describe_build()}")
            try:
                report = asyncio.run(Demo(library, bootstrap, flush, nodes if kill == "node" else {}).run())
            except LogeionError as error:
                raise as_cli_error(error) from error
    for line in report.format_lines():
        click.echo(line)
    if report.lost or report.doubled or report.misplaced:
        raise CliError(
            "records were lost, doubled or out of order",
            "please report this with the output above: see 'Report a bug' in CONTRIBUTING.md",
        )


@contextlib.contextmanager
def run_local_cluster(folder: Path) -> Iterator[list[dict[str, Any]]]:
    """Runs ``logeion up`` in a child process. Yields the details of each node. Raises CliError."""
    from logeion.launcher import Launcher, wait_or_kill

    launcher = Launcher(folder, log="up.log")
    # A session of its own keeps Ctrl-C from the nodes: this process receives it and shuts them down.
    launcher.launch(launcher.build_up_command("-n", str(NODES)), start_new_session=True)
    try:
        if not launcher.await_ready(READY_S):
            last = " | ".join(launcher.log_tail(3).splitlines())
            raise CliError(f"the broker did not become ready: {last}", f"see {launcher.log}")
        yield launcher.read_node_details()["nodes"]
    finally:
        wait_or_kill(launcher.process, STOP_S, launcher.terminate())


def _raise_keyboard_interrupt(number: int, frame: FrameType | None) -> None:
    raise KeyboardInterrupt


def read_stdlib_lines(limit: int | None) -> dict[bytes, list[bytes]]:
    """Module path -> its lines, without their newlines. Stops after the module that reaches ``limit`` lines."""
    root = Path(sysconfig.get_path("stdlib"))
    library: dict[bytes, list[bytes]] = {}
    count = 0
    for path in sorted(root.rglob("*.py")):
        module = path.relative_to(root)
        if "site-packages" in module.parts:
            continue
        lines = path.read_bytes().split(b"\n")
        library[str(module).encode()] = lines
        count += len(lines)
        if limit is not None and count >= limit:
            break
    return library


class DemoReport:
    """The results of a run; times in seconds."""

    def __init__(self, records: int, size: int) -> None:
        self.records = records
        self.size = size
        self.published_s: float = 0.0
        self.read_s: float = 0.0
        self.pause_s: float = 0.0
        self.killed = ""
        self.lost = self.doubled = self.misplaced = 0

    def format_lines(self) -> Iterator[str]:
        """The report as text."""
        yield (
            f"published {self.records:,} records in {self.published_s:.1f} s: "
            f"{self.records / self.published_s:,.0f} records/s, {self.size / self.published_s / 1e6:.1f} MB/s"
        )
        yield (
            f"read back in {self.read_s:.1f} s: "
            f"{self.records / self.read_s:,.0f} records/s, {self.size / self.read_s / 1e6:.1f} MB/s"
        )
        yield f"killed {self.killed} half way: its acknowledgements paused for {self.pause_s * 1000:.0f} ms at most"
        yield f"lost {self.lost}, doubled {self.doubled}, out of order or changed {self.misplaced}"


class Demo:
    """One run against the cluster at ``bootstrap``.

    If ``nodes`` (node -> pid) is given, a whole node is killed, otherwise the process that has one partition's leader.
    """

    def __init__(self, library: dict[bytes, list[bytes]], bootstrap: str, flush: str, nodes: dict[int, int]) -> None:
        self.library = library
        self.bootstrap = bootstrap
        self.flush = flush
        self.nodes = nodes
        self.total: int = sum(map(len, library.values()))
        size = sum(len(key) * len(lines) + sum(map(len, lines)) for key, lines in library.items())
        self.report: DemoReport = DemoReport(self.total, size)
        self.errors: list[Exception] = []
        self.acks: dict[int, list[float]] = {partition: [] for partition in range(PARTITIONS)}
        self.victims: list[int] = []
        self.killed_at: float = 0.0

    async def run(self) -> DemoReport:
        """Publishes, kills, reads back and compares. Raises LogeionError, CliError."""
        from logeion.client import connect

        async with connect(self.bootstrap, client_id="logeion-demo") as client:
            await client.admin.create_topic(
                TOPIC, partitions=PARTITIONS, replication_factor=NODES, configs={"logeion.flush": self.flush}
            )
            async with client.producer(batch_size=128 * 1024, buffer_memory=16 * 1024 * 1024) as producer:
                await self._publish_and_kill_leader(producer)
            async with client.consumer() as consumer:
                from logeion.client import Start

                await consumer.assign(TOPIC, Start("start"), to_end=True)
                await self._read_back_and_compare(consumer)
        return self.report

    async def _publish_and_kill_leader(self, producer: Producer) -> None:
        from logeion.client.errors import BufferFullError

        await producer.prepare(TOPIC)
        loop = asyncio.get_running_loop()
        # Asked for beforehand: with few records, all could be published before the answer arrives.
        leaders = await self._find_leader_processes()
        started = loop.time()
        sent = 0
        with _progress("publish", self.total) as advance:
            for handful in _interleave_module_lines(self.library):
                for number, (key, line) in enumerate(handful):
                    try:
                        delivery = producer.send_nowait(TOPIC, line, key)
                    except BufferFullError:
                        await producer.room()
                        delivery = producer.send_nowait(TOPIC, line, key)
                    sent += 1
                    if number & 63 == 0:
                        delivery.add_done_callback(self._on_delivery)
                # The records just handed over are not acknowledged yet, because nothing was awaited since.
                if not self.victims and sent >= self.total // 2 and not self._kill_leader(leaders, handful[0][0]):
                    leaders = await self._find_leader_processes()
                advance(len(handful))
                await asyncio.sleep(0)
            await producer.flush()
        if not self.victims:
            raise CliError(
                "no leader could be killed: the leaders changed all the time", "try again when the machine is less busy"
            )
        self.report.published_s = loop.time() - started
        if self.errors:
            raise self.errors[0]
        self.report.pause_s = self._longest_ack_gap()

    def _on_delivery(self, delivery: Delivery) -> None:
        error = delivery.exception()
        if error is not None:
            self.errors.append(error)
        else:
            self.acks[delivery.result().partition].append(asyncio.get_running_loop().time())

    def _longest_ack_gap(self) -> float:
        """The longest time after the kill without an acknowledgement from a partition whose leader was killed."""
        pause = 0.0
        for partition in self.victims:
            times = [self.killed_at, *(when for when in self.acks[partition] if when > self.killed_at)]
            pause = max(pause, *(after - before for before, after in itertools.pairwise(times)), 0.0)
        return pause

    async def _find_leader_processes(self) -> dict[int, dict[str, Any]]:
        """The leader process of each partition. Raises CliError."""
        from logeion.cli.actors.actors import fetch_actors

        deadline = time.monotonic() + KILL_WITHIN_S
        while time.monotonic() < deadline:
            actors = await asyncio.to_thread(fetch_actors, self.bootstrap, KILL_WITHIN_S)
            found = {
                actor["partition"]: actor
                for actor in actors
                if actor["kind"] == "partition" and actor["topic"] == TOPIC and actor["pid"]
            }
            if len(found) == PARTITIONS:
                return found
            await asyncio.sleep(0.05)
        raise CliError("some partitions of the topic have no leader process", "see `logeion actors`")

    def _kill_leader(self, leaders: dict[int, dict[str, Any]], key: bytes) -> bool:
        """Kills the leader of this key's partition, or its node. Returns False if that process has already ended.

        That happens if the leader has moved since ``leaders`` was asked for.
        """
        from logeion.client.partitioner import by_murmur2

        actor = leaders[by_murmur2(key, PARTITIONS)]
        node = actor["node"]
        pid = self.nodes.get(node, actor["pid"])
        killed_at = asyncio.get_running_loop().time()
        try:
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError:
            return False
        # The leaders of a node share a few processes.
        self.victims = [
            partition
            for partition, leader in leaders.items()
            if leader["node"] == node and (self.nodes or leader["pid"] == pid)
        ]
        self.killed_at = killed_at
        what = f"node {node}" if self.nodes else f"a worker process of node {node}"
        what += f", leader of {format_count(len(self.victims), 'partition')}"
        self.report.killed = f"{what} (pid {pid}, kill -9)"
        return True

    async def _read_back_and_compare(self, consumer: Any) -> None:
        report = self.report
        position = dict.fromkeys(self.library, 0)
        read = 0
        started = time.monotonic()
        with _progress("read back", self.total) as advance:
            while some := await consumer.getmany(timeout_s=30.0):
                for records in some.values():
                    read += len(records)
                    advance(len(records))
                    for record in records:
                        key = record.key
                        at = position[key]
                        lines = self.library[key]
                        if at < len(lines) and lines[at] == record.value:
                            position[key] = at + 1
                        else:
                            report.misplaced += 1
        report.read_s = time.monotonic() - started
        matched = sum(position.values())
        report.lost = self.total - matched
        report.doubled = max(0, read - self.total)


def _interleave_module_lines(library: dict[bytes, list[bytes]]) -> Iterator[list[tuple[bytes, bytes]]]:
    """Lists of (module, line), from many modules in turn, so that every partition is busy all the time."""
    waiting = iter(library.items())
    open_modules: list[tuple[bytes, list[bytes], int]] = []
    while True:
        while len(open_modules) < MODULES_AT_ONCE:
            entry = next(waiting, None)
            if entry is None:
                break
            open_modules.append((*entry, 0))
        if not open_modules:
            return
        again = []
        for key, lines, at in open_modules:
            yield [(key, line) for line in lines[at : at + LINES_AT_ONCE]]
            if at + LINES_AT_ONCE < len(lines):
                again.append((key, lines, at + LINES_AT_ONCE))
        open_modules = again


class _progress:
    """A progress bar, shown only on a terminal. As a context manager it returns the function that advances it."""

    def __init__(self, label: str, total: int) -> None:
        self._label = label
        self._total = total
        self._bar: Any = None

    def __enter__(self) -> Any:
        if not sys.stdout.isatty():
            return lambda count: None
        from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

        self._bar = Progress(
            TextColumn("{task.description}"),
            BarColumn(),
            MofNCompleteColumn(),
            TimeElapsedColumn(),
            refresh_per_second=5,
        )
        self._bar.start()
        task = self._bar.add_task(self._label, total=self._total)
        return lambda count: self._bar.advance(task, count)

    def __exit__(self, *raised: object) -> None:
        if self._bar is not None:
            self._bar.stop()
