"""What OpenTelemetry costs a processor that counts records by key, and so makes two spans for each record.

The job runs plainly, and under `opentelemetry-instrument` with an OTLP receiver on loopback. The SDK drops the spans
that it cannot export in time, which saves CPU, so the run also counts those that have arrived.
"""

from __future__ import annotations

import random
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

import logeion
from bench.harness import results
from bench.harness.processes import cpu_seconds
from bench.harness.rounds import Figures, finish, in_turn, parser_for
from bench.harness.systems import SYSTEMS
from bench.streams import KEYS, Bench, Results
from tests.harness import otlp


def fill_events(bench: Bench, records: int) -> tuple[str, Results]:
    """The input, and the right output."""
    chance, source, now = random.Random(1), bench.new_topic("events"), int(time.time() * 1000)
    keys = [b"user-%d" % chance.randrange(KEYS) for _ in range(records)]
    with bench.client.producer() as producer:
        for n, key in enumerate(keys):
            value = b'{"id":%d,"user":"%s","page":"/shop/item/%d","amount":9.5,"at":%d}' % (n, key, n % 977, now)
            producer.send(source, value, key)
    return source, Counter((key, count + 1) for key, total in Counter(keys).items() for count in range(total))


def run_job(bench: Bench, python: list[str], source: str, right: Results) -> float:
    """The job's CPU time without that of its imports."""
    name = bench.new_topic("counts")
    with bench.job("count", source, name, python) as process:
        bench.check_output(name, right, process)
        assert process.stdout is not None
        return cpu_seconds(process.pid) - float(process.stdout.readline())


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("--records", type=int, default=50_000)
    options, origin = parser.parse_args(), results.begin()
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder,
        SYSTEMS["logeion-ack"](Path(folder)) as peer,
        logeion.connect(peer.bootstrap) as client,
    ):
        bench = Bench(client, peer.bootstrap)
        source, right = fill_events(bench, options.records)

        def measure(case: str, number: int) -> Figures:
            with otlp.receiving() as receiver:
                cpu_s = run_job(bench, receiver.python() if case == "traced" else [sys.executable], source, right)
            arrived = sum(1 for _ in receiver.spans()) / (2 * options.records)
            return {"rate": options.records / cpu_s, "µs": 1e6 * cpu_s / options.records, "spans %": 100 * arrived}

        rounds = in_turn(["untraced", "traced"], options.rounds, measure)
    finish("tracing", origin, options, rounds)


if __name__ == "__main__":
    main()
