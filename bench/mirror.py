"""Copies backlogs from Apache Kafka to Logeion, with a mirror and with MirrorMaker 2.

Both copy the same backlogs to the same node, in turn. A backlog is written while the mirror is paused, and while
MirrorMaker's process is stopped, so its JVM stays warm. A run needs about 25 GB of disk. For a short one:
`--rounds 1 --mb 10 --warm-seconds 1`.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

import logeion
from bench.harness import results
from bench.harness.processes import Meter, tree
from bench.harness.rounds import Figures, Rounds, finish, parser_for
from bench.harness.systems import SYSTEMS, warm_volume
from logeion.launcher import spawn_logged_process
from logeion.wire.mirrors import MirrorDefinition, Source
from tests.harness import peers
from tests.harness.polling import until
from tests.harness.raw_client import RawClient, batch
from tests.harness.wire_client import WireClient

TOPIC, PARTITIONS, WITHIN_S = "load", 4, 300.0
# The most by which the mirror's memory may grow with ten times the backlog. The peaks differ by a few fetches.
GROWTH_MIB = 20
INTERNAL = ("checkpoints.topic", "heartbeats.topic", "offset-syncs.topic", "config.storage", "offset.storage")
MIRROR_MAKER = {
    "clusters": "old,new",
    "old->new.enabled": "true",
    "old->new.topics": TOPIC,
    "emit.heartbeats.enabled": "false",
    "emit.checkpoints.enabled": "false",
    "sync.topic.acls.enabled": "false",
    "plugin.discovery": "service_load",
    "replication.factor": "1",
    **{f"{name}.replication.factor": "1" for name in (*INTERNAL, "status.storage")},
    # The stopped process must stay in its group.
    "new.session.timeout.ms": "600000",
    "new.rebalance.timeout.ms": "600000",
    # Its default batches of 16 KB would measure the target's syncs.
    "tasks.max": "2",
    "new.producer.batch.size": "900000",
    "new.producer.linger.ms": "20",
    "new.producer.max.request.size": "4194304",
    "new.producer.send.buffer.bytes": "1048576",
    "old.consumer.receive.buffer.bytes": "1048576",
    "old.consumer.max.poll.records": "5000",
}


class Load(NamedTuple):
    record_bytes: int
    batch_records: int
    times: int = 1


LOADS = {"small": Load(100, 150), "short": Load(1000, 500), "long": Load(1000, 500, times=10)}


class Tool(NamedTuple):
    """What copies, and the name of its copy."""

    pid: int
    topic: str
    pause: Callable[[], object]
    resume: Callable[[], object]


@contextlib.contextmanager
def mirror_maker(folder: Path, source: str, target: str) -> Iterator[Tool]:
    settings = MIRROR_MAKER | {"old.bootstrap.servers": source, "new.bootstrap.servers": target}
    properties = folder / "mirror.properties"
    properties.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    # The heap of connect-mirror-maker.sh.
    jvm, libs = [*peers.KAFKA_JVM, "-Xms256M", "-Xmx2G"], (peers.KAFKA_LIBS, peers.MIRROR_LIBS)
    command = peers.java("org.apache.kafka.connect.mirror.MirrorMaker", str(properties), jvm=jvm, libs=libs)
    process = spawn_logged_process(command, folder / "mirror.log", start_new_session=True)
    try:
        send = process.send_signal
        yield Tool(process.pid, f"old.{TOPIC}", partial(send, signal.SIGSTOP), partial(send, signal.SIGCONT))
    except Exception as error:
        error.add_note((folder / "mirror.log").read_text()[-3000:])
        raise
    finally:
        process.kill()
        process.wait()


def mirror(admin: logeion.Admin, source: str, target: peers.Peer) -> Tool:
    def process() -> int | None:
        with contextlib.suppress(OSError):
            titles = {pid: Path(f"/proc/{pid}/cmdline").read_text() for pid in tree(target.process.pid)}
            return next((pid for pid, title in titles.items() if "] mirror" in title), None)
        return None

    def pause() -> None:
        admin.pause_mirror("old")
        admin.describe_mirror("old")  # the mirror's process answers once it knows of the pause

    admin.create_mirror(MirrorDefinition(name="old", source=Source(source), topics=(TOPIC,)))
    return Tool(until(process, WITHIN_S, "the mirror's process"), TOPIC, pause, partial(admin.resume_mirror, "old"))


def records_in(client: WireClient, topic: str) -> int:
    return sum(client.latest(topic, partition) for partition in range(PARTITIONS))


def total(peer: peers.Peer, topic: str) -> int:
    with WireClient(peer.bootstrap) as client:
        return records_in(client, topic)


def copy(tool: Tool, target: peers.Peer, end: int, records: int, load: Load) -> Figures:
    """The time counts from the order to resume. The CPU time is that of the tool and the target together."""
    megabytes = records * load.record_bytes / 1e6
    os.sync()
    warm_volume(target.log.parent, int(megabytes * 1_100_000))
    with WireClient(target.bootstrap) as client:
        assert records_in(client, tool.topic) == end - records, f"{tool.topic} was not paused"
        meter, own = Meter(target.process.pid, *({tool.pid} - tree(target.process.pid))), Meter(tool.pid)
        Path(f"/proc/{tool.pid}/clear_refs").write_text("5")  # resets the peak of its memory
        began = time.monotonic()
        tool.resume()
        until(lambda: records_in(client, tool.topic) == end, WITHIN_S, f"the copy in {tool.topic}", pause_s=0.03)
        seconds = time.monotonic() - began
    figures = {"MB/s": megabytes / seconds, "CPU-s/GB": meter.seconds() / megabytes * 1000, "JIT %": own.jit_percent()}
    tool.pause()
    (peak_kib,) = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{tool.pid}/status").read_text())
    return figures | {"MiB": int(peak_kib) / 1024}


def measure(source: peers.Peer, target: peers.Peer, tools: dict[str, Tool], load: Load, mb: int) -> dict[str, Figures]:
    """Writes one backlog, which each tool then copies."""
    batches = mb * load.times * 10**6 // (load.record_bytes * load.batch_records)
    with RawClient(source.bootstrap) as client:
        client.produce_many(TOPIC, PARTITIONS, batch(load.batch_records, os.urandom(load.record_bytes)), batches)
    end = total(source, TOPIC)
    return {name: copy(tool, target, end, batches * load.batch_records, load) for name, tool in tools.items()}


def broken_promises(rounds: Rounds) -> Iterator[str]:
    def median(tool: str, name: str) -> float:
        return statistics.median(figures[name] for figures in rounds[tool])

    for name in ("small MB/s", "long MB/s"):
        if median("mirror", name) < median("mirrormaker", name):
            yield f"MirrorMaker 2 has more {name}"
    if median("mirror", "long MiB") > median("mirror", "short MiB") + GROWTH_MIB:
        yield "the mirror's memory grows with the backlog"


def main() -> str | None:
    parser = parser_for(__doc__)
    parser.add_argument("--mb", type=int, default=100, help="megabytes of the short backlogs (default %(default)s)")
    parser.add_argument("--warm-seconds", type=float, default=120.0, help="for the JVMs (default %(default)s)")
    parser.set_defaults(kafka=peers.kafka_version())
    options, origin = parser.parse_args(), results.begin()
    peers.fetch_kafka()
    peers.fetch_mirror()
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch,
        SYSTEMS["kafka"](Path(scratch, "source")) as source,
        SYSTEMS["logeion-ack"](Path(scratch, "target")) as target,
        logeion.Admin(bootstrap_servers=target.bootstrap) as admin,
        contextlib.ExitStack() as stack,
    ):
        with RawClient(source.bootstrap) as client:
            client.create_topic(TOPIC, PARTITIONS)
            client.settle(TOPIC, PARTITIONS)
        tools = {
            "mirrormaker": stack.enter_context(mirror_maker(Path(scratch), source.bootstrap, target.bootstrap)),
            "mirror": mirror(admin, source.bootstrap, target),
        }
        first = total(source, TOPIC)

        def behind() -> list[str]:
            return [name for name, tool in tools.items() if total(target, tool.topic) != first]

        until(lambda: not behind(), WITHIN_S, lambda: f"the first copy by {' and '.join(behind())}", pause_s=0.2)
        for tool in tools.values():
            tool.pause()
        warm_at = time.monotonic() + options.warm_seconds
        while time.monotonic() < warm_at:
            measure(source, target, tools, LOADS["small"], options.mb)
        measure(source, target, tools, LOADS["short"], options.mb)
        rounds: Rounds = {name: [{} for _ in range(options.rounds)] for name in tools}
        for number in range(options.rounds):
            for kind, load in LOADS.items():
                for name, figures in measure(source, target, tools, load, options.mb).items():
                    rounds[name][number] |= {f"{kind} {unit}": value for unit, value in figures.items()}
                    print(f"round {number + 1}, {kind}, {name}: {figures['MB/s']:.0f} MB/s", file=sys.stderr)
    finish("mirror", origin, options, rounds)
    return "; ".join(broken_promises(rounds)) or None


if __name__ == "__main__":
    sys.exit(main())
