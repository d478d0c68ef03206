"""Measures a search and a copy of a topic, and of one with ten times its records.

`python -m bench.search` takes 200,000 and 2 million JSON orders in four partitions. The run fails if the larger topic
takes over a tenth more memory, or over twelve times the CPU. It also times `kcat -C -e | grep`, if kcat is installed.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

import logeion
from bench.harness import commands, report, systems

# One order in so many has the text that is searched.
RARE = 1000


def fill(bootstrap: str, topic: str, count: int) -> None:
    with logeion.connect(bootstrap) as client:
        client.admin.create_topic(topic, partitions=4)
        with client.producer() as producer:
            for n in range(count):
                city = b"Bonn" if n % RARE else b"Kiel"
                value = b'{"order": %d, "city": "%b", "note": "%b"}' % (n, city, b"%012d" % n * 4)
                producer.send(topic, value, b"customer-%d" % (n % 997))


def run_tasks(bootstrap: str, count: int) -> dict[str, tuple[float, float, float]]:
    topic, ours = f"orders-{count}", [sys.executable, "-m", "logeion"]
    fill(bootstrap, topic, count)
    tasks = {
        "search": [*ours, "consume", topic, "--contains", "Kiel", "-b", bootstrap],
        "field": [*ours, "consume", topic, "--field", "city", "--equals", "Kiel", "-b", bootstrap],
        "copy": [*ours, "topic", "copy", topic, f"{topic}-copy", "-b", bootstrap],
    }
    if shutil.which("kcat"):
        tasks["kcat and grep"] = ["sh", "-c", f"kcat -C -e -q -b {bootstrap} -t {topic} | grep Kiel"]
    figures = {}
    for name, command in tasks.items():
        _, said, seconds, cpu_s, mib = commands.measure(command)
        if not (said.startswith(b"%d records" % count) if name == "copy" else said.count(b"\n") == -(-count // RARE)):
            sys.exit(f"{name} has a wrong result for {count} records")
        figures[name] = seconds, cpu_s, mib
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--records", type=int, default=2_000_000, help="of the larger topic")
    count = parser.parse_args().records
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder,
        systems.logeion(Path(folder, "node"), flush="os") as node,
    ):
        small, large = (run_tasks(node.bootstrap, size) for size in (count // 10, count))
    rows = [
        [name, size, *figures[name][:2], "-" if "kcat" in name else figures[name][2]]
        for name in small
        for size, figures in ((count // 10, small), (count, large))
    ]
    print(report.heading("Search and copy"))
    print(report.table(["task", "records", "seconds", "CPU seconds", "peak MiB"], rows))
    grown = [
        name
        for name in ("search", "field", "copy")
        if large[name][2] > 1.1 * small[name][2] or large[name][1] > 12 * small[name][1]
    ]
    sys.exit(f"the larger topic takes too much for: {', '.join(grown)}" if grown else None)


if __name__ == "__main__":
    main()
