"""The jobs of bench/streams.py for each engine: `stream_jobs.py ENGINE KIND BOOTSTRAP INPUT NAME FOLDER`.

NAME is the group and the output topic. "count" writes a key's new count for each record, and "window" the final count
of each key and minute. Each engine has its own Python, so this file imports an engine only when it runs.
"""

import json
import sys
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

WINDOW_MS = 60_000
# The default of quixstreams. Our library commits fifty times as often.
RIVALS_COMMIT_S = 5.0


class Job(NamedTuple):
    kind: str
    bootstrap: str
    source: str
    name: str
    folder: str


def note_imports() -> None:
    """Prints the CPU time of the imports, which does not count."""
    print(time.process_time(), flush=True)


def logeion(job: Job) -> None:
    """Exactly once. The kind "keys" counts too, but writes only counts above one, and ends with the input."""
    import msgspec

    from logeion import Topic, streams

    note_imports()
    event = msgspec.defstruct("Event", [("id", int), ("user", str), ("page", str), ("amount", float), ("at", int)])
    events = Topic(job.source, key=str, value=bytes if job.kind == "keys" else event)
    results, processor = Topic(job.name, key=str, value=int), streams.Processor(job.name, idle=None)
    if job.kind == "window":
        processor.window("minutes", events, streams.Tumbling(WINDOW_MS, grace=0), start=0, to=results)(
            lambda n, _: n + 1
        )
    else:
        counts, least = processor.table("counts", key=str, value=int), 2 if job.kind == "keys" else 1

        @processor.on(events)
        def count(record: streams.Record[str, object], task: streams.Task) -> None:
            counts[record.key] = total = counts.get(record.key, 0) + 1
            if total >= least:
                task.send(results, total, record.key)

    done = streams.run(processor, job.bootstrap, state_dir=job.folder, until="end" if job.kind == "keys" else None)
    peak_kib = int(Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0])
    print(json.dumps({"records": done.records, "restored": done.restored, "peak MiB": peak_kib / 1024}))


def quixstreams(job: Job) -> None:
    """Exactly once, with RocksDB and a changelog."""
    from quixstreams import Application, State
    from quixstreams.dataframe.windows import Count

    def count(_: object, state: State) -> int:
        state.set("n", total := state.get("n", 0) + 1)
        return total

    note_imports()
    app = Application(
        job.bootstrap,
        consumer_group=job.name,
        auto_offset_reset="earliest",
        state_dir=job.folder,
        processing_guarantee="exactly-once",
        commit_interval=RIVALS_COMMIT_S,
        loglevel="ERROR",
    )
    frame = app.dataframe(app.topic(job.source))
    if job.kind == "count":
        frame = frame.apply(count, stateful=True)
    else:
        frame = frame.tumbling_window(WINDOW_MS).agg(n=Count()).final("partition").apply(lambda window: window["n"])
    frame.to_topic(app.topic(job.name))
    app.run()


def bytewax(job: Job) -> None:
    """At least once, with snapshots in a local SQLite file and no changelog."""
    import bytewax.operators as op
    from bytewax.connectors.kafka import KafkaSink, KafkaSinkMessage, KafkaSource
    from bytewax.dataflow import Dataflow
    from bytewax.operators import windowing
    from bytewax.recovery import RecoveryConfig, init_db_dir
    from bytewax.testing import run_main
    from msgspec.json import decode

    note_imports()
    flow, zero = Dataflow("job"), datetime.fromtimestamp(0, UTC)
    records = op.input("in", flow, KafkaSource([job.bootstrap], [job.source]))
    events = op.map("decode", records, lambda record: (record.key.decode(), decode(record.value)))
    if job.kind == "count":
        counts = op.stateful_map("count", events, lambda total, _: ((total or 0) + 1,) * 2)
    else:
        # The system clock stands still. Otherwise it would move the watermark, and a replay would have late records.
        clock = windowing.EventClock(
            lambda event: datetime.fromtimestamp(event["at"] / 1000, UTC), timedelta(0), lambda: zero, lambda _: None
        )
        minutes = windowing.TumblingWindower(timedelta(milliseconds=WINDOW_MS), zero)
        closed = windowing.fold_window("window", events, clock, minutes, int, lambda n, _: n + 1, int.__add__, False)
        counts = op.map_value("total", closed.down, lambda result: result[1])
    results = op.map("encode", counts, lambda pair: KafkaSinkMessage(pair[0], b"%d" % pair[1]))
    op.output("out", results, KafkaSink([job.bootstrap], job.name))
    init_db_dir(Path(job.folder), 1)
    run_main(flow, epoch_interval=timedelta(seconds=RIVALS_COMMIT_S), recovery_config=RecoveryConfig(Path(job.folder)))


ENGINES = {engine.__name__: engine for engine in (logeion, quixstreams, bytewax)}

if __name__ == "__main__":
    ENGINES[sys.argv[1]](Job(*sys.argv[2:]))
