"""A node with its default settings, and the CPU time of the processes that use it."""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import logeion
from bench.harness import commands
from bench.harness.processes import Meter
from bench.width.programs.confluent import new_producer
from logeion import builds
from tests.harness.broker import Broker, running_broker
from tests.harness.command import LOGEION
from tests.harness.registry import Rest
from tests.harness.tools import ROOT

PARTITIONS = 4
PATIENCE_S = 300.0


class Cost(NamedTuple):
    client_s: float
    servers_s: float


# By the name of a side: a function that does the work once, and checks it.
Runs = dict[str, Callable[[], Cost]]


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise RuntimeError(f"{what}: {found}, but the whole work gives {wanted}")


def calling(function: Callable[..., object], *arguments: object, python: Path | str = sys.executable) -> list[str]:
    """The command of a process that only calls this function of ``programs``. The arguments must be literals."""
    name = function.__name__
    return [str(python), "-c", f"from {function.__module__} import {name}; {name}(*{arguments!r})"]


class Stage:
    """``servers`` are the roots of the process trees that count as servers. ``stack`` ends with the stage."""

    def __init__(self, node: Broker, folder: Path, stack: contextlib.ExitStack) -> None:
        self.node, self.folder, self.stack = node, folder, stack
        self.bootstrap, self.servers = node.bootstrap, [node.pid]
        self._numbers = itertools.count()
        # The caller's profiles and settings would change the work. PYTHONUNBUFFERED makes a script write row by row.
        inherited = {name: value for name, value in os.environ.items() if name in ("PATH", "LANG", "TMPDIR")}
        self._environment = inherited | {"HOME": str(folder), "PYTHONPATH": str(ROOT), builds.VARIABLE: "plain"}

    def new_name(self) -> str:
        return f"name-{next(self._numbers):05}"

    def new_topic(self, partitions: int = PARTITIONS) -> str:
        with logeion.connect(self.bootstrap) as client:
            client.admin.create_topic(topic := self.new_name(), partitions=partitions)
        return topic

    def fill(self, records: Iterable[dict[str, Any]], topic: str = "") -> str:
        """Writes to the topic, or to a new one. A record is the keywords of confluent-kafka's ``produce``."""
        topic = topic or self.new_topic()
        settings = {"partitioner": "murmur2_random", "linger.ms": 50, "enable.idempotence": False}
        producer = new_producer(self.bootstrap, settings)
        producer.list_topics(topic)
        for record in records:
            producer.produce(topic, **record)
        expect("unsent records", producer.flush(PATIENCE_S), 0)
        return topic

    def register(self, subject: str, schema: dict[str, Any]) -> bytes:
        """The bytes that precede each value of this Avro schema."""
        registry = Rest(self.node.details["nodes"][0]["registry"])
        return b"\0" + registry.register(subject, json.dumps(schema))["id"].to_bytes(4)

    def count(self, topic: str) -> int:
        """The committed records."""
        with (
            logeion.connect(self.bootstrap) as client,
            client.consume(topic, until="end", isolation_level="read_committed") as consumer,
        ):
            return sum(map(len, consumer.batches()))

    def cli(self, *arguments: str) -> list[str]:
        return [*LOGEION, *arguments, "-b", self.bootstrap]

    def kcat(self, topic: str) -> list[str]:
        """Prints the whole topic. By default kcat would wait half a second at its end."""
        return ["kcat", "-C", "-e", "-q", "-b", self.bootstrap, "-t", topic, "-X", "fetch.wait.max.ms=20"]

    def run(self, command: list[str], stdin: Path = Path(os.devnull)) -> tuple[Cost, bytes]:
        """The cost of the whole process with its start, and its output."""
        errors, meter = self.folder / "errors", Meter(*self.servers)
        with stdin.open("rb") as given, errors.open("wb") as written:
            options = {"stdin": given, "stderr": written, "env": self._environment, "cwd": self.folder}
            done = commands.measure(command, patience_s=PATIENCE_S, **options)
        if done.exit_code:
            raise RuntimeError(f"{command} has ended with {done.exit_code}:\n{errors.read_text()[-3000:]}")
        return Cost(done.cpu_s, meter.seconds()), done.output

    def run_printing(self, command: list[str], lines: int) -> Cost:
        cost, output = self.run(command)
        expect(f"the lines of {command}", output.count(b"\n"), lines)
        return cost

    def run_timed(self, command: list[str]) -> Cost:
        """The client's cost is only that of the program's block ``timed``."""
        cost, output = self.run(command)
        return cost._replace(client_s=float(output.splitlines()[-1]))


@contextlib.contextmanager
def new_stage() -> Iterator[Stage]:
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="logeion-bench-")))
        (settings := folder / "node.toml").write_text("[registry]\nport = 0\n")
        yield Stage(stack.enter_context(running_broker(folder / "node", "--config", str(settings))), folder, stack)
