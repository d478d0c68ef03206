"""Counts how often healthy nodes are taken for dead on an overloaded machine.

`python -m bench.overload` starts 50 processes that only compute, and then three nodes. A producer writes to 12
partitions with three replicas for ten minutes. In the end the topic must have every record once, in order.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from bench.harness import report
from bench.loads.load import quantile
from bench.loads.numbered import Numbered
from tests.harness.cluster import Cluster
from tests.harness.histories import create_topic

TOPIC = "overload"
PARTITIONS = 12
RATE = 20
START_S = 300.0
# Computes until its parent has ended.
SPIN = "import os\nparent = os.getppid()\nwhile os.getppid() == parent: sum(range(100_000))"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--load", type=int, default=50)
    parser.add_argument("--minutes", type=float, default=10.0)
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        cluster = Cluster(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="logeion-bench-"))), 3)
        stack.callback(cluster.destroy)
        for _ in range(options.load):
            stack.callback(stack.enter_context(subprocess.Popen([sys.executable, "-S", "-c", SPIN])).kill)
        began = time.monotonic()
        cluster.start(START_S)
        ready_s = time.monotonic() - began
        create_topic(cluster.bootstrap, TOPIC, PARTITIONS, 3)
        with Numbered(cluster.bootstrap, TOPIC, PARTITIONS, RATE) as load:
            time.sleep(options.minutes * 60)
        fenced = re.findall(r".*node \d+ is fenced", cluster.log.read_text())
        result = {
            "load average": os.getloadavg()[0],
            "ready s": ready_s,
            "fencings logged": len(fenced),
            "restarts": sum(row["restarts"] for node in cluster.nodes for row in cluster.rows(node)),
            "records": load.check(),
            "ack p99 ms": quantile([ms for _, ms in load.waits], 0.99),
        }
    print(*fenced, report.heading(f"Three nodes beside {options.load} busy processes"), sep="\n")
    print(report.table(["minutes", *result], [[options.minutes, *result.values()]]))
    sys.exit(bool(fenced))


if __name__ == "__main__":
    main()
