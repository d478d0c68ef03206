"""Stops a follower again and again, and prints the longest waits: `python -m tests.soak.hung_follower --count 20`."""

from __future__ import annotations

import argparse
import sys

from tests.harness.cluster import running_cluster
from tests.harness.histories import create_replicated
from tests.harness.hung_follower import HELD_MAX_S, Waits, hang
from tests.harness.soak import run_folder

TOPIC = "hung"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=20)
    wanted = parser.parse_args()
    found = []
    with run_folder() as folder, running_cluster(folder) as cluster:
        create_replicated(cluster, TOPIC, 1)
        for _ in range(wanted.count):
            cluster.wait_healthy()
            found.append(hang(cluster, f"{TOPIC}-0"))
            print(found[-1], flush=True)
        worst = Waits(*(max(column) for column in zip(*found, strict=True)))
        worst = worst._replace(answered_meanwhile=min(result.answered_meanwhile for result in found))
        print(f"the worst of {len(found)}: {worst}")
        if worst.acks_all_ms >= HELD_MAX_S * 1000:
            sys.exit(1)


if __name__ == "__main__":
    main()
