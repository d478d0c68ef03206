"""Replaces the member processes of a group or a queue one at a time, under load: by this code, and back."""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import signal
import subprocess
import sys
import threading
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import logeion
from tests.harness.polling import until
from tests.harness.tools import ROOT

MEMBERS, PARTITIONS, PER_SECOND, WAIT_S = 3, 6, 60, 120
# How a program ends at SIGTERM: after its own handler, in 0.6.0, and in this code.
CLEAN_ENDS = (0, 128 + signal.SIGTERM, -signal.SIGTERM)


class Plan(NamedTuple):
    """The forms of ``deployed_member.py`` on the old and the new code."""

    old_form: str
    new_form: str
    topics: int = 1


class Figures(NamedTuple):
    records: int
    stops: int
    lost: int
    repeats: int
    split: int  # records whose member had other partitions of one topic than of the other


class Deployment:
    """A group with its load. ``stack`` ends all that it starts."""

    def __init__(self, bootstrap: str, folder: Path, topics: int, stack: contextlib.ExitStack) -> None:
        self._bootstrap, self._folder, self._stack = bootstrap, folder, stack
        self._client = stack.enter_context(logeion.connect(bootstrap))
        self._group = f"deploy-{uuid.uuid4().hex[:8]}"
        self._topics = [f"{self._group}-{number}" for number in range(topics)]
        for topic in self._topics:
            self._client.admin.create_topic(topic, partitions=PARTITIONS)
        self._client.admin.create_topic(f"{self._group}-receipts", partitions=1)
        self._reader = self._client.consume(f"{self._group}-receipts", auto_offset_reset="earliest")
        self._receipts: list[dict[str, Any]] = []
        self._sent: list[tuple[str, int, int]] = []
        self._is_quiet = threading.Event()
        self._numbers = itertools.count()
        self._stops = 0
        self.members: dict[str, subprocess.Popen[bytes]] = {}  # the oldest first

    def start_member(self, code: Path, form: str) -> None:
        name = f"member-{next(self._numbers)}"
        program = [sys.executable, ROOT / "tests/soak/deployed_member.py", self._bootstrap, self._group, name, form]
        with (self._folder / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(
                [*program, *self._topics],
                stdout=subprocess.PIPE,
                stderr=log,
                env=os.environ | {"PYTHONPATH": str(code)},
            )
        self.members[name] = self._stack.enter_context(process)
        self._stack.callback(process.kill)
        assert Path(process.stdout.readline().decode()).is_relative_to(code), self._read_log(name)

    def stop_oldest_member(self) -> None:
        name = next(iter(self.members))
        process = self.members.pop(name)
        process.terminate()
        assert process.wait(WAIT_S) in CLEAN_ENDS and "Traceback" not in self._read_log(name), self._read_log(name)
        self._stops += 1

    def _read_log(self, name: str) -> str:
        return (self._folder / f"{name}.log").read_text()

    def wait_for_start_offsets(self) -> None:
        """Without ``safe=True``, a new group of 0.6.0 skips what was sent before."""
        count = len(self._topics) * PARTITIONS
        until(lambda: len(self._client.admin.group_offsets(self._group)) == count, WAIT_S, "the first commit")

    def start_load(self) -> None:
        self._load = self._stack.enter_context(ThreadPoolExecutor(1)).submit(self._send_records)
        self._stack.callback(self._is_quiet.set)

    def _send_records(self) -> None:
        places = list(itertools.product(self._topics, range(PARTITIONS)))
        with self._client.producer() as producer:
            for number in itertools.count():
                key = b"%d" % (number % 20)
                sends = [producer.send(topic, b"work", key=key, partition=index) for topic, index in places]
                self._sent += [(*place, send.result().offset) for place, send in zip(places, sends, strict=True)]
                if self._is_quiet.wait(len(places) / PER_SECOND):
                    return

    def _read_receipts(self) -> list[dict[str, Any]]:
        for name, process in self.members.items():
            assert process.poll() is None, self._read_log(name)
        while (record := self._reader.poll(0.0)) is not None:
            self._receipts.append(json.loads(record.value))
        return self._receipts

    def wait_until_all_work(self) -> None:
        """Until each member and each partition has had a record that was sent after this call, and for 2 s of load."""
        earlier, count = set(self._sent), len(self._read_receipts())

        def do_all_work() -> bool:
            new = [receipt for receipt in self._read_receipts()[count:] if tuple(receipt["place"]) not in earlier]
            has_all_partitions = len({tuple(receipt["place"][:2]) for receipt in new}) == len(self._topics) * PARTITIONS
            has_all_members = self.members.keys() <= {receipt["member"] for receipt in new}
            return has_all_partitions and has_all_members and len(new) >= 2 * PER_SECOND

        until(do_all_work, WAIT_S, "work in each member and partition", pause_s=0.1)

    def finish(self) -> Figures:
        """Ends the load, lets the members catch up, and stops them."""
        self._is_quiet.set()
        self._load.result(WAIT_S)
        sent, stops = set(self._sent), self._stops

        def has_each_receipt() -> bool:
            return sent <= {tuple(receipt["place"]) for receipt in self._read_receipts()}

        with contextlib.suppress(AssertionError):  # the figures show what is missing
            until(has_each_receipt, WAIT_S, pause_s=0.1)
        while self.members:
            self.stop_oldest_member()
        with self._client.consume(f"{self._group}-receipts", until="end") as records:
            receipts = [json.loads(record.value) for record in records]
        calls = Counter(tuple(receipt["place"]) for receipt in receipts)
        split = sum(receipt.get("is_split", False) for receipt in receipts)
        return Figures(len(sent), stops, len(sent - calls.keys()), len(receipts) - len(calls), split)


def deploy_and_go_back(bootstrap: str, folder: Path, old_code: Path, plan: Plan) -> Figures:
    with contextlib.ExitStack() as stack:
        deployment = Deployment(bootstrap, folder, plan.topics, stack)
        for _ in range(MEMBERS):
            deployment.start_member(old_code, plan.old_form)
        if plan.old_form in ("loop", "run"):
            deployment.wait_for_start_offsets()
        deployment.start_load()
        deployment.wait_until_all_work()
        for step, member in enumerate([(ROOT, plan.new_form)] * MEMBERS + [(old_code, plan.old_form)] * MEMBERS):
            if step % 2:  # as Kubernetes does it
                deployment.start_member(*member)
                deployment.wait_until_all_work()
                deployment.stop_oldest_member()
            else:  # as systemd does it
                deployment.stop_oldest_member()
                deployment.start_member(*member)
            deployment.wait_until_all_work()
        return deployment.finish()
