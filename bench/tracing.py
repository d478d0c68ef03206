"""What OpenTelemetry costs a processor: the job "count" of bench/streams.py, which makes two spans for each record.

The job runs plainly, and under `opentelemetry-instrument` with an OTLP receiver on loopback. The SDK drops the spans
that it cannot export in time, which saves CPU, so the run also counts those that have arrived.
"""

from __future__ import annotations

import tempfile
from pathlib import Path

import logeion
from bench.harness import results
from bench.harness.rounds import Figures, finish, in_turn, parser_for
from bench.harness.systems import SYSTEMS
from bench.streams import Bench
from tests.harness import otlp

SAMPLE = "OTEL_TRACES_SAMPLER=parentbased_traceidratio", "OTEL_TRACES_SAMPLER_ARG=0.01"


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
        source, right = bench.fill_events(options.records)

        def measure(case: str, number: int) -> Figures:
            with otlp.receiving() as receiver:
                bench.pythons |= {"sampled": receiver.python(*SAMPLE), "traced": receiver.python()}
                cpu_s = bench.cpu_s("logeion" if case == "untraced" else case, "count", source, right["count"])
            arrived = sum(1 for _ in receiver.spans()) / (2 * options.records)
            return {"rate": options.records / cpu_s, "µs": 1e6 * cpu_s / options.records, "spans %": 100 * arrived}

        rounds = in_turn(["untraced", "sampled", "traced"], options.rounds, measure)
    finish("tracing", origin, options, rounds)


if __name__ == "__main__":
    main()
