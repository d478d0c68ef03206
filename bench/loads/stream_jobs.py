"""The processor of bench/streams.py and bench/tracing.py: `stream_jobs.py KIND BOOTSTRAP INPUT NAME FOLDER`.

NAME is the group and the output topic. "count" writes a key's new count for each record. "keys" writes only counts
above one, and ends with the input.
"""

import json
import sys
import time
from pathlib import Path

import msgspec

from logeion import Topic, streams


class Event(msgspec.Struct):
    id: int
    user: str
    page: str
    amount: float
    at: int


def main(kind: str, bootstrap: str, source: str, name: str, folder: str) -> None:
    """The first line has the CPU time of the imports, which does not count."""
    print(time.process_time(), flush=True)
    events = Topic(source, key=str, value=bytes if kind == "keys" else Event)
    results, processor = Topic(name, key=str, value=int), streams.Processor(name, idle=None)
    counts, least = processor.table("counts", key=str, value=int), 2 if kind == "keys" else 1

    @processor.on(events)
    def count(record: streams.Record[str, object], task: streams.Task) -> None:
        counts[record.key] = total = counts.get(record.key, 0) + 1
        if total >= least:
            task.send(results, total, record.key)

    done = streams.run(processor, bootstrap, state_dir=folder, until="end" if kind == "keys" else None)
    peak_kib = int(Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0])
    print(json.dumps({"records": done.records, "restored": done.restored, "peak MiB": peak_kib / 1024}))


if __name__ == "__main__":
    main(*sys.argv[1:])
