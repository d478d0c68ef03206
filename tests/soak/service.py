"""``make service-faults``: three copies of the README's service go through bad records, outages and rolling deploys.

Each customer has one of three providers. First all of them are down. Then one is, and the handler only fails. Then
another one is, and the handler raises RetryLaterError. One deploy comes before the outages, and one in each of them.
A redrive ends the run. If KAFKA_BOOTSTRAP names a broker, the service runs there.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import math
import os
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
from tests.checker.service import Call, Order, Outage, judge_service
from tests.harness.cluster import running_cluster
from tests.harness.command import LOGEION
from tests.harness.jobs import JobRunner, python, running_job
from tests.harness.polling import until
from tests.harness.soak import Workload, run_folder, soak
from tests.harness.tools import ROOT

NODES, COPIES, PARTITIONS, KEYS, PROVIDERS = 3, 3, 6, 500, 3
TOPIC, GROUP = "orders", "billing"
RATE, BAD_EVERY = 200, 1_000
# A bad record becomes a letter only while others succeed. So the last orders are good.
GOOD_END_S = 10
PATIENCE_S = 120.0
# The shares of the run's time: of an outage, of its part before the deploy, and of the calm before it.
OUTAGE, BEFORE_DEPLOY, CALM = 0.18, 0.08, 0.1


def read_service() -> str:
    """The README's program. Only its ``print`` is another."""
    (source,) = re.findall(r"^# billing\.py\n(.*?)^```", (ROOT / "README.md").read_text(), re.DOTALL | re.MULTILINE)
    return f"from tests.harness.loads.billing import bill as print\n{source}"


class Shop(Workload):
    """Sends the orders, and brings the faults at their share of the run's time."""

    def __init__(self, bootstrap: str, client: logeion.Client, runner: JobRunner, seconds: float, seed: int) -> None:
        self.bootstrap, self.client, self.runner, self.seconds = bootstrap, client, runner, seconds
        self.chance = random.Random(seed)
        self.deploys_s: list[float] = []
        self.outages: list[Outage] = []
        self._threads, self._over = ThreadPoolExecutor(1), threading.Event()
        self._last_bad_at = math.inf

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
        first_bad, sent = self.chance.randrange(BAD_EVERY), []
        with self.client.producer(raise_on_failure=True) as producer:
            for number in itertools.count():
                due = self._began + number / RATE
                if due > self._last_bad_at + GOOD_END_S or self._over.wait(max(due - time.monotonic(), 0)):
                    break
                customer = self.chance.randrange(KEYS)
                key, provider = b"customer-%d" % customer, customer % PROVIDERS
                is_bad = number % BAD_EVERY == first_bad and due < self._last_bad_at
                done = producer.send(TOPIC, b"%s-%d-%d" % (b"bad" if is_bad else b"good", provider, number), key)
                sent.append((key, provider, done, time.monotonic(), is_bad))
        return [Order(key, provider, done.result().partition, *rest) for key, provider, done, *rest in sent]

    def _let_pass(self, share: float, since: float | None = None) -> None:
        self._over.wait(max((since or time.monotonic()) + share * self.seconds - time.monotonic(), 0))

    def _command(self, *words: str) -> None:
        done = subprocess.run([*LOGEION, *words, "-b", self.bootstrap], capture_output=True, text=True)
        assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"

    def _call_files(self) -> list[Path]:
        return list(self.runner.folder.glob("calls-*"))

    def deploy(self) -> None:
        self._let_pass(BEFORE_DEPLOY)
        start, wanted = time.monotonic(), len(self._call_files()) + COPIES
        self._command("program", "restart", GROUP, "--timeout", str(PATIENCE_S))
        until(lambda: len(self._call_files()) >= wanted, PATIENCE_S, self.runner.log_tail, pause_s=0.2)
        until(self._is_settled, PATIENCE_S, self.runner.log_tail, pause_s=0.2)
        self.deploys_s.append(time.monotonic() - start)

    def _has_noticed_outage(self) -> bool:
        return all(instance.waits_for_outage for instance in self.runner.status().instances)

    def outage_with_deploy(self, name: str, how: str, providers: range) -> None:
        """``how`` is "down" or "later". A slow deploy makes the outage, and so the run, longer."""
        self._let_pass(CALM)
        start, files = time.monotonic(), [self.runner.folder / f"{how}-{provider}" for provider in providers]
        for file in files:
            file.touch()
        if len(providers) == PROVIDERS:  # else `program restart` would blame the release
            until(self._has_noticed_outage, PATIENCE_S, self.runner.log_tail, pause_s=0.5)
        self.deploy()
        self._let_pass(OUTAGE, start)
        for file in files:
            file.unlink()
        may_make_letters = how == "down" and len(providers) < PROVIDERS
        self.outages.append(Outage(name, providers, start, time.monotonic(), may_make_letters))
        self._wait_until_committed()

    def _wait_until_committed(self) -> None:
        """Waits for the orders that are stored now."""

        def is_committed() -> bool:
            offsets = self.client.admin.group_offsets(GROUP)
            return all(offsets.get(tp, 0) >= end for tp, end in ends.items())

        with self.client.consume(TOPIC, until="end") as records:
            ends = records.end_offsets()
        until(is_committed, PATIENCE_S + self.seconds, self.runner.log_tail, pause_s=1.0)

    def finish(self) -> None:
        self._last_bad_at = time.monotonic()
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
        lines = [(*line.split(), path.name) for path in self._call_files() for line in path.read_text().splitlines()]
        calls = [Call(float(at), int(number), is_billed == "1", member) for at, number, is_billed, member in lines]
        result = judge_service(self.orders, calls, self.letters, self.outages)
        if crashes := len(self._call_files()) - COPIES * (1 + len(self.deploys_s)):
            result |= {"valid": False, "anomalies": [f"{crashes} processes ended by themselves", *result["anomalies"]]}
        for outage in self.outages:
            failures = sum(outage.start < call.at < outage.end and not call.is_billed for call in calls)
            result["outages"][outage.name]["failed calls a second"] = round(failures / (outage.end - outage.start))
        return result | {"seconds of the deploys": [round(seconds) for seconds in self.deploys_s]}


def run(folder: Path, minutes: float, seed: int) -> dict[str, Any]:
    """The figures and the verdict of one run. The folder gets the data, the logs and the calls."""
    with contextlib.ExitStack() as stack:
        peer = os.environ.get("KAFKA_BOOTSTRAP")
        bootstrap = peer or stack.enter_context(running_cluster(folder / "cluster", NODES)).bootstrap
        client = stack.enter_context(logeion.connect(bootstrap))
        client.admin.create_topic(TOPIC, partitions=PARTITIONS, replication_factor=1 if peer else NODES)
        (folder / "service").mkdir()
        program, path = python(read_service()), {"PYTHONPATH": str(ROOT)}
        with running_job(folder / "service", bootstrap, GROUP, program, "-n", str(COPIES), environment=path) as runner:
            shop = Shop(bootstrap, client, runner, minutes * 60, seed)
            faults = [
                shop.deploy,
                partial(shop.outage_with_deploy, "all providers fail", "down", range(PROVIDERS)),
                partial(shop.outage_with_deploy, "one provider fails", "down", range(1)),
                partial(shop.outage_with_deploy, "one provider is postponed", "later", range(1, 2)),
            ]
            result: dict[str, Any] = soak(shop, faults)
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
