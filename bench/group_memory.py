"""Measures the memory of many consumer-protocol groups on one node with many partitions.

`python -m bench.group_memory` fails if 1,000 groups of one member cost more than 150 MiB beside 3,000 partitions.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import time
from pathlib import Path

from bench.harness import report
from bench.harness.processes import pss_bytes
from bench.harness.systems import SYSTEMS
from bench.partitions import ADMIN_TOPICS, REST_S, WITHIN_S, requests, topics, write_to_each
from logeion.wire import apis
from tests.harness.peers import Peer
from tests.harness.polling import until
from tests.harness.raw_client import RawClient
from tests.harness.wire_client import WireClient

MORE_MIB = 150


def join(client: WireClient, group: str, topic: str) -> apis.ConsumerGroupHeartbeatRequest:
    """Join as the only member. Returns the member's next heartbeat."""
    request = apis.ConsumerGroupHeartbeatRequest(group, "member", 0, None, None, 60_000, [topic], topic_partitions=[])

    def assigned() -> apis.ConsumerGroupHeartbeatRequest | None:
        answer = client.ask(68, 1, request)
        if answer.error_code or not answer.assignment or not answer.assignment.topic_partitions:
            return None
        return apis.ConsumerGroupHeartbeatRequest(group, "member", answer.member_epoch)

    return until(assigned, WITHIN_S, f"an assignment in {group}")


def rested_mib(peer: Peer) -> float:
    time.sleep(REST_S)
    return pss_bytes(peer.process.pid) / 2**20


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--groups", type=int, default=1_000)
    parser.add_argument("--partitions", type=int, default=3_000)
    options = parser.parse_args()
    names = list(topics(options.partitions))
    # No member may expire before the measurement.
    os.environ["LOGEION_GROUPS__CONSUMER_SESSION_TIMEOUT_MS"] = "600000"
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch, SYSTEMS["logeion-os"](Path(scratch)) as peer:
        with RawClient(peer.bootstrap, timeout_s=WITHIN_S) as raw:
            for some in requests(options.partitions, ADMIN_TOPICS):
                raw.create_topics(some)
            write_to_each(raw, options.partitions)
        before = rested_mib(peer)
        with WireClient(peer.bootstrap) as client:
            client.ask(10, 4, apis.FindCoordinatorRequest(coordinator_keys=["group-0"]))
            beats = [join(client, f"group-{number}", names[number % len(names)]) for number in range(options.groups)]
            after = rested_mib(peer)
            members = sum(not client.ask(68, 1, beat).error_code for beat in beats)
    print(report.heading(f"Consumer-protocol groups beside {options.partitions:,} partitions"))
    print(report.table(["groups", "MiB without", "MiB with", "more MiB"], [[members, before, after, after - before]]))
    if members < options.groups or after - before > MORE_MIB:
        sys.exit(f"the limit is {MORE_MIB} MiB more for {options.groups} groups")


if __name__ == "__main__":
    main()
