"""Compares the CPU time to produce lz4 batches to a compacted topic, and to compact it. The survivors are checked.

Each system starts once, and they take turns. Kafka is warmed by unmeasured rounds. For a short run:
`--rounds 1 --records 100000 --warm-rounds 0`.

To compare with another state of the code: `--trees /tmp/old`. bench.ordinary says how to keep it.
`--tenth` also compacts a tenth of the keys, and fails if all keys take Logeion more than twelve times that CPU time.
"""

from __future__ import annotations

import contextlib
import random
import statistics
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from bench.harness import results
from bench.harness.processes import Meter, cpu_seconds, jit_seconds
from bench.harness.rounds import Figures, finish, in_turn, parser_for
from bench.harness.systems import SYSTEMS, source_tree
from bench.loads.keyed import build_batches, create_compacted, send_batches
from logeion.wire.batch import iter_headers
from logeion.wire.records import read_records
from tests.harness.peers import Peer
from tests.harness.polling import until
from tests.harness.raw_client import RawClient

# More than the default segment.ms, so that one record of today closes the segment.
AGE_MS = 8 * 86_400_000
WITHIN_S = 600.0
TENFOLD_MAX = 12.0
TENFOLD = "CPU for ten times the keys"


class Load:
    """Records with random keys, of which 63 % are distinct."""

    def __init__(self, records: int) -> None:
        keys = random.Random(1).choices(range(records), k=records)
        self.records = records
        self.batches = build_batches(keys, time.time_ns() // 10**6 - AGE_MS)
        self.survivors = sorted({key: offset for offset, key in enumerate(keys)}.values())

    def check(self, segment: bytes) -> None:
        """Counts all records, and compares the offsets of every twentieth batch."""
        seen = 0
        for number, (at, header) in enumerate(iter_headers(segment)):
            if number % 20 == 0:
                records = read_records(segment[at : at + header.size], max_bytes=2**24)
                assert [record.offset for record in records] == self.survivors[seen : seen + header.count]
            seen += header.count
        assert seen == len(self.survivors), f"{seen} records are left instead of {len(self.survivors)}"


def has_shrunk(segment: Path, size: int) -> bool:
    try:
        return segment.stat().st_size < size
    except FileNotFoundError:  # Kafka swaps it by two renames
        return False


def read_cpu(peer: Peer) -> float:
    """The seconds so far, without those of a JIT compiler."""
    return cpu_seconds(peer.process.pid) - jit_seconds(peer.process.pid)


def measure(peer: Peer, topic: str, load: Load) -> Figures:
    with RawClient(peer.bootstrap, timeout_s=WITHIN_S) as client:
        create_compacted(client, topic, load.batches[0])
        whole, before = Meter(peer.process.pid), read_cpu(peer)
        send_batches(client, topic, load.batches[1:])
        filled = read_cpu(peer)
        (segment,) = peer.log.parent.glob(f"**/{topic}-0/*.log")
        size = segment.stat().st_size
        send_batches(client, topic, build_batches([load.records], time.time_ns() // 10**6))
    until(partial(has_shrunk, segment, size), WITHIN_S, f"the compaction of {segment}", pause_s=0.1)
    figures = {
        "produce µs": (filled - before) / load.records * 1e6,
        "compaction µs": (read_cpu(peer) - filled) / load.records * 1e6,
        "JIT %": whole.jit_percent(),
    }
    load.check(segment.read_bytes())
    return figures


def main() -> None:
    parser = parser_for(__doc__, "logeion-ack", "kafka")
    parser.add_argument("--records", type=int, default=2_000_000, help="in a round (default %(default)s)")
    parser.add_argument("--warm-rounds", type=int, default=3, help="for Kafka (default %(default)s)")
    parser.add_argument("--tenth", action="store_true", help="also compact a tenth of the keys")
    parser.add_argument(
        "--trees", type=source_tree, nargs="+", default=[], metavar="FOLDER", help="Logeion also runs from there"
    )
    options, origin = parser.parse_args(), results.begin()
    systems = {key: SYSTEMS[key] for key in options.systems}
    systems |= {f"{code.name}-ack": partial(SYSTEMS["logeion-ack"], code=code) for code in options.trees}
    options.trees = [code.name for code in options.trees]
    load, tenth = Load(options.records), Load(options.records // 10) if options.tenth else None

    def run_round(system: str, number: int) -> Figures:
        figures = measure(peers[system], f"keys-{number}", load)
        if tenth is not None:
            small = measure(peers[system], f"tenth-{number}", tenth)
            figures[TENFOLD] = 10 * figures["compaction µs"] / small["compaction µs"]
        return figures

    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch, contextlib.ExitStack() as stack:
        peers = {system: stack.enter_context(start(Path(scratch, system))) for system, start in systems.items()}
        for system, peer in peers.items():
            for number in range(options.warm_rounds if system.startswith("kafka") else 0):
                measure(peer, f"warm-{number}", load)
        rounds = in_turn(peers, options.rounds, run_round)
        finish("compaction", origin, options, rounds)
    for system, found in rounds.items():
        if tenth and system.startswith("logeion") and statistics.median(row[TENFOLD] for row in found) > TENFOLD_MAX:
            sys.exit(f"{system}: ten times the keys take more than {TENFOLD_MAX:g} times the CPU time")


if __name__ == "__main__":
    main()
