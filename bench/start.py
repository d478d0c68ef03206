"""Compares the start of one empty node: the time until its first acknowledgement, and its memory 3 s later.

The time runs from the start of the process, and includes the creation of a topic. Formatting Kafka's directory does
not count.
"""

from __future__ import annotations

import tempfile
import time
from pathlib import Path

from bench.harness import results
from bench.harness.processes import pss_bytes
from bench.harness.rounds import Figures, finish, in_turn, parser_for
from bench.harness.systems import SYSTEMS
from tests.harness.raw_client import first_ack

REST_S = 3.0


def measure(system: str, _round: int) -> Figures:
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder,
        SYSTEMS[system](Path(folder), ready=lambda peer, port: None) as peer,
    ):
        seconds = first_ack(peer.bootstrap, "first", create=True) - peer.started
        time.sleep(REST_S)
        return {"first ack s": seconds, "idle MiB": pss_bytes(peer.process.pid) / 2**20}


def main() -> None:
    parser = parser_for(__doc__, "plain-ack", "logeion-ack", "kafka", "kafka-sync")
    options, origin = parser.parse_args(), results.begin()
    finish("start", origin, options, in_turn(options.systems, options.rounds, measure))


if __name__ == "__main__":
    main()
