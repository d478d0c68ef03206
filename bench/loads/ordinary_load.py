"""The ordinary load: many producers send keyed records, so batches are small, and groups read at the tail.

Two programs make it, with the same options: bench/loads/ordinary_go (franz-go) and ordinary_rdkafka.py beside it
(librdkafka). Producers are idempotent, with acks=all. They send at random moments, the same in each run, and do not
wait for answers. A latency runs from the moment at which a record was due until a consumer has it; the first quarter is
left out. At the rate 0 each producer waits for its acknowledgement instead, and that is the latency.

A program prints `ready` when each group has read an empty record from each partition. It begins when it gets a line,
prints its figures as JSON, and leaves its groups when its input ends. So its caller can measure the load alone.
"""

from __future__ import annotations

import contextlib
import functools
import json
import select
import shutil
import subprocess
import sys
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from tests.harness.tools import ROOT, TOOLS

GO_SOURCE = Path(__file__).with_name("ordinary_go")
VARIANTS: dict[str, dict[str, Any]] = {
    "librdkafka": {"librdkafka": True},
    "tls": {"tls": True},
    "acls": {"acls": True},
    "480": {"partitions": 480},
    "1000": {"partitions": 1000},
    "aged": {"aged": True},
}
# How much longer than its load a client may take before it counts as hung.
PATIENCE_S = 120.0


@dataclass(frozen=True)
class Load:
    """What the clients do. Each group has four consumers."""

    name: str
    rate: int
    partitions: int = 48
    producers: int = 16
    groups: int = 2
    size: int = 1000
    linger: int = 5
    tls: bool = False
    librdkafka: bool = False
    acls: bool = False
    # Whether the logs have a closed segment and a recovery point.
    aged: bool = False
    # Whether each producer commits one transaction after the other. Each counts as one record.
    transactions: bool = False
    # Whether a search chooses the rate of each round.
    searched: bool = False

    @property
    def topic(self) -> str:
        return f"ordinary-{self.partitions}{'-aged' * self.aged}"


NAMED = {
    "waiting": Load("waiting", 0, producers=64, groups=0, size=200, linger=0),
    "transactions": Load(
        "transactions", 0, producers=8, groups=0, size=200, linger=0, librdkafka=True, transactions=True
    ),
    "highest": Load("highest", 2000, searched=True),
}


def load_named(name: str) -> Load:
    """`2000` (records a second) or a name of ``NAMED``, and any variants: `2000+tls+480`. Raises ValueError."""
    first, *variants = name.split("+")
    if first not in NAMED and not (first.isdecimal() and int(first)):
        raise ValueError(f"{name}: a load begins with a rate above 0, or with {' or '.join(NAMED)}")
    load = replace(NAMED[first], name=name) if first in NAMED else Load(name, int(first))
    for variant in variants:
        if variant not in VARIANTS:
            raise ValueError(f"{name}: the variants are {', '.join(VARIANTS)}")
        load = replace(load, **VARIANTS[variant])
    return load


@functools.cache
def go_program(folder: Path = GO_SOURCE) -> Path:
    """A program with franz-go. Each version of its source is built once."""
    source = b"".join((folder / name).read_bytes() for name in ("main.go", "go.mod"))
    program = TOOLS / "ordinary" / f"load-{zlib.crc32(source):08x}"
    if not program.exists():
        if shutil.which("go") is None:
            sys.exit("this load needs Go, which is not installed; see https://go.dev/doc/install")
        subprocess.run(["go", "build", "-buildvcs=false", "-o", str(program), "."], cwd=folder, check=True)
    return program


class ClientError(Exception):
    """The program that makes the load has ended or hangs. It has said why on standard error."""


@dataclass(frozen=True)
class Clients:
    """The process of all producers and consumers."""

    process: subprocess.Popen[bytes]
    seconds: float

    def line(self) -> bytes:
        assert self.process.stdout is not None
        if not select.select([self.process.stdout], [], [], self.seconds + PATIENCE_S)[0]:
            raise ClientError("the clients hang")
        if not (line := self.process.stdout.readline()):
            raise ClientError(f"the clients have ended with status {self.process.wait()}")
        return line

    def run(self) -> dict[str, Any]:
        """Makes the load. Returns seconds, acked, failed, unread, and if there are any, latencies and an error."""
        assert self.process.stdin is not None
        self.process.stdin.write(b"\n")
        result: dict[str, Any] = json.loads(self.line())
        return result


@contextlib.contextmanager
def ready_clients(load: Load, bootstrap: str, seconds: float, authority: Path | None = None) -> Iterator[Clients]:
    """Clients that are connected and read at the tail. They use TLS if there is an authority to trust."""
    command = [sys.executable, "-m", "bench.loads.ordinary_rdkafka"] if load.librdkafka else [str(go_program())]
    command += [f"--bootstrap={bootstrap}", f"--seconds={seconds}", f"--authority={authority or ''}"]
    for name in ("topic", "partitions", "producers", "groups", "rate", "size", "linger"):
        command.append(f"--{name}={getattr(load, name)}")
    command += ["--transactions"] * load.transactions
    with subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=ROOT) as process:
        try:
            clients = Clients(process, seconds)
            clients.line()
            yield clients
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.communicate(timeout=20)
        finally:
            process.kill()


def flaw(load: Load, result: dict[str, Any]) -> str | None:
    """Why a round does not count; None if it does."""
    if result["failed"] or result["unread"] or not result["acked"]:
        counts = f"{result['acked']} records acknowledged, {result['failed']} failed, {result['unread']} unread"
        return counts + (f" ({result['error']})" if "error" in result else "")
    if load.rate and (share := result["acked"] / result["seconds"] / load.rate) < 0.95:
        return f"only {share:.1%} of the offered rate"
    return None
