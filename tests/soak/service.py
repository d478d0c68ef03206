"""``make service-faults``: three copies of the README's service go through bad records, an outage and two deploys.

The outage takes the middle fifth of the run. One rolling deploy comes before it, and one in it. A redrive ends the run.
"""

from __future__ import annotations

import argparse
import json
import random
import re
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import logeion
from tests.checker.service import Call, Order, Span, judge_service
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.command import LOGEION
from tests.harness.jobs import JobRunner, python, running_job
from tests.harness.polling import until
from tests.harness.soak import Workload, run_folder, soak
from tests.harness.tools import ROOT

NODES, COPIES, PARTITIONS, KEYS = 3, 3, 6, 500
TOPIC, GROUP = "orders", "billing"
RATE, BAD_EVERY = 200, 1_000
# A bad record becomes a letter only while others succeed. So the last orders are good.
GOOD_END_S = 10
PATIENCE_S = 120.0


def read_service() -> str:
    """The README's program. Only its ``print`` is another."""
    (source,) = re.findall(r"^# billing\.py\n(.*?)^```", (ROOT / "README.md").read_text(), re.DOTALL | re.MULTILINE)
    return f"from tests.harness.loads.billing import bill as print\n{source}"


class Shop(Workload):
    """Sends the orders, and brings the faults at their share of the run's time."""

    def __init__(self, cluster: Cluster, client: logeion.Client, runner: JobRunner, seconds: float, seed: int) -> None:
        self.cluster, self.client, self.runner, self.seconds = cluster, client, runner, seconds
        self.chance = random.Random(seed)
        self.deploys: list[Span] = []
        self._threads, self._over = ThreadPoolExecutor(1), threading.Event()

    def start(self) -> None:
        until(self._is_settled, PATIENCE_S, self.runner.log_tail, pause_s=0.2)
        self._began = time.monotonic()
        self._feeding = self._threads.submit(self._feed)

    def _is_settled(self) -> bool:
        """Whether each copy has its share of the partitions."""
        try:
            members = self.client.admin.group(GROUP).members
        except logeion.errors.GroupIdNotFoundError:
            return False
        return [len(member.partitions) for member in members] == [PARTITIONS // COPIES] * COPIES

    def _feed(self) -> list[Order]:
        count, first_bad, sent = int(self.seconds * RATE), self.chance.randrange(BAD_EVERY), []
        with self.client.producer(raise_on_failure=True) as producer:
            for number in range(count):
                if self._over.wait(max(self._began + number / RATE - time.monotonic(), 0)):
                    break
                key = b"customer-%d" % self.chance.randrange(KEYS)
                is_bad = number % BAD_EVERY == first_bad and number < count - GOOD_END_S * RATE
                value = b"%s-%d" % (b"bad" if is_bad else b"good", number)
                sent.append((key, is_bad, producer.send(TOPIC, value, key)))
        return [Order(key, done.result().partition, done.result().offset, is_bad) for key, is_bad, done in sent]

    def _wait_for_share(self, share: float) -> None:
        self._over.wait(max(self._began + share * self.seconds - time.monotonic(), 0))

    def _command(self, *words: str) -> None:
        done = subprocess.run([*LOGEION, *words, "-b", self.cluster.bootstrap], capture_output=True, text=True)
        assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"

    def _call_files(self) -> list[Path]:
        return list(self.runner.folder.glob("calls-*"))

    def deploy(self, share: float) -> None:
        self._wait_for_share(share)
        start, wanted = time.monotonic(), len(self._call_files()) + COPIES
        self._command("program", "restart", GROUP, "--timeout", str(PATIENCE_S))
        until(lambda: len(self._call_files()) >= wanted, PATIENCE_S, self.runner.log_tail, pause_s=0.2)
        until(self._is_settled, PATIENCE_S, self.runner.log_tail, pause_s=0.2)
        self.deploys.append(Span(start, time.monotonic()))

    def outage_with_deploy(self) -> None:
        self._wait_for_share(0.4)
        (down := self.runner.folder / "down").touch()
        start = time.monotonic()
        self.deploy(0.45)
        self._wait_for_share(0.6)
        down.unlink()
        self.outage = Span(start, time.monotonic())

    def _wait_until_committed(self) -> None:
        def is_committed() -> bool:
            with self.client.consume(TOPIC, until="end") as records:
                ends = records.end_offsets()
            return ends == self.client.admin.group_offsets(GROUP)

        until(is_committed, PATIENCE_S + self.seconds, self.runner.log_tail, pause_s=1.0)

    def finish(self) -> None:
        self.orders = self._feeding.result()
        self._wait_until_committed()
        with self.client.consume(f"dlq.{GROUP}", until="end") as letters:
            self.letters = [int(letter.value.rpartition(b"-")[2]) for letter in letters]
        (self.runner.folder / "mended").touch()
        self._command("group", "redrive", GROUP, "--yes")
        self._wait_until_committed()

    def end(self) -> None:
        self._over.set()
        self._threads.shutdown()

    def judge(self) -> dict[str, Any]:
        lines = [line.split() for path in self._call_files() for line in path.read_text().splitlines()]
        calls = [Call(float(at), int(number), is_billed == "1") for at, number, is_billed in lines]
        result = judge_service(self.orders, calls, self.letters, self.deploys, self.outage)
        if crashes := len(self._call_files()) - COPIES * (1 + len(self.deploys)):
            result |= {"valid": False, "anomalies": [f"{crashes} processes ended by themselves", *result["anomalies"]]}
        outage_s = self.outage.end - self.outage.start
        return result | {
            "seconds of the outage": round(outage_s),
            "calls a second in the outage": round(
                sum(self.outage.start < call.at < self.outage.end for call in calls) / outage_s
            ),
            "seconds of the deploys": [round(deploy.end - deploy.start) for deploy in self.deploys],
        }


def run(folder: Path, minutes: float, seed: int) -> dict[str, Any]:
    """The figures and the verdict of one run. The folder gets the data, the logs and the calls."""
    with running_cluster(folder / "cluster", NODES) as cluster, logeion.connect(cluster.bootstrap) as client:
        client.admin.create_topic(TOPIC, partitions=PARTITIONS, replication_factor=NODES)
        (folder / "service").mkdir()
        program, path = python(read_service()), {"PYTHONPATH": str(ROOT)}
        with running_job(
            folder / "service", cluster.bootstrap, GROUP, program, "-n", str(COPIES), environment=path
        ) as runner:
            shop = Shop(cluster, client, runner, minutes * 60, seed)
            result: dict[str, Any] = soak(shop, [partial(shop.deploy, 0.15), shop.outage_with_deploy])
    return result | {"seed": seed, "minutes": minutes}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--seed", type=int, default=0)
    wanted = parser.parse_args()
    with run_folder() as folder:
        result = run(folder, wanted.minutes, wanted.seed)
        print(json.dumps(result, indent=1))
        if not result["valid"]:
            sys.exit(1)


if __name__ == "__main__":
    main()
