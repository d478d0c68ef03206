"""The clients of the test hosts: those of tests/harness/histories.py, with less work for each record."""

from __future__ import annotations

import contextlib
import os
import re
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec

from tests.harness.epochs import Segment, Tail
from tests.harness.histories import Load, Run
from tests.hosts.cluster import HostCluster

OPTIONS = {
    "producers": 1,
    "burst": 16,
    "waits": True,
    "commit_s": 0.5,
    "reaches_ends": False,
    # Those records are refused for their timestamps, which a host with a false clock cannot judge.
    "refused_per_second": 0,
    # By default these clients wait 30 s or more for a silent host. A pause would then measure only their patience.
    "librdkafka": {
        "socket.connection.setup.timeout.ms": 1_000,
        "reconnect.backoff.max.ms": 200,
        "retry.backoff.max.ms": 100,
        "socket.keepalive.enable": True,
        # A leader sends old records from its file unchecked, until the scrubber has found their damage.
        "check.crcs": True,
    },
    "aiokafka": {"request_timeout_ms": 500},
}
OWN_CLIENT = {"request_timeout_ms": 2_000, "socket_connection_setup_timeout_ms": 1_000}
# The longest pause before a transaction and inside it.
PAUSE_S = 0.4
# How much of a history's end is searched for acknowledgements.
RECENT_BYTES = 32 * 1024


class HostTail(Tail):
    """Follows the newest segments, on disks that fail and are unmounted."""

    tick_s = 0.2
    newest = 3

    def __init__(self, cluster: HostCluster, keys: list[str]) -> None:
        super().__init__((node, key, cluster.folder_of(node, key)) for node in cluster.nodes for key in keys)
        self._hosts = cluster.rack.hosts

    def look_at(self, node: int, key: str, folder: Path, segments: dict[str, Segment]) -> None:
        with self._hosts[node].disk.in_use, contextlib.suppress(OSError):
            super().look_at(node, key, folder, segments)


class HostRun(Run):
    """confluent-kafka and the transactions use TLS. aiokafka does not, so its fetches are sent by ``sendfile``."""

    cluster: HostCluster
    transactions: Load | None = None

    def __init__(self, cluster: HostCluster, folder: Path, topic: str, partitions: int) -> None:
        super().__init__(cluster, folder, topic, partitions)
        self.tail = HostTail(cluster, self.keys)

    def _load(self, module: str, options: Mapping[str, Any]) -> Load:
        if module == "confluent":
            tls = {"security.protocol": "SSL", "ssl.ca.location": self.cluster.ca_file}
            options = {**options, "bootstrap": self.cluster.tls_bootstrap, "librdkafka": options["librdkafka"] | tls}
        return super()._load(module, options)

    def start_transactions(self, seed: int, topic: Mapping[str, str]) -> None:
        """The transactions have topics of their own, with these configs, and a history of their own."""
        client = OWN_CLIENT | {"security_protocol": "SSL", "ssl_cafile": self.cluster.ca_file}
        options = {"bootstrap": self.cluster.tls_bootstrap, "client": client, "seed": seed, "topic": topic}
        self.transactions = super()._load("transactions", options | {"prefix": f"{self.topic}.", "pause_s": PAUSE_S})
        self.transactions.until("running")

    def finish(self) -> None:
        assert self.transactions is not None
        with contextlib.suppress(BrokenPipeError):  # ``until`` tells why the load has ended
            self.transactions.tell("stop")
        super().finish()
        self.transactions.until("ended")
        self.transactions.end()

    def end(self) -> None:
        if self.transactions is not None:
            self.transactions.end()
        super().end()

    def readers(self) -> list[int]:
        return self.cluster.nodes[:1]

    def goes_on(self, seconds: float) -> bool:
        """Wait until each partition has acknowledged a record that was sent from now on. Returns whether it has."""
        since, waiting = time.monotonic(), set(self.keys)
        while waiting and time.monotonic() < since + seconds:
            time.sleep(0.05)
            for load in self.loads:
                waiting -= _acknowledging(load.history, since)
        return not waiting

    def read_by_all(self) -> dict[str, int]:
        """For each partition, the offset that the groups of all loads have committed."""
        committed = [dict.fromkeys(self.keys, 0) for _ in self.loads]
        for load, offsets in zip(self.loads, committed, strict=True):
            for line in re.findall(rb'\{"f":"commit","type":"ok".*\n', load.history.read_bytes()):
                offsets.update(msgspec.json.decode(line)["value"])
        return {key: min(offsets[key] for offsets in committed) for key in self.keys}


def _acknowledging(history: Path, since: float) -> set[str]:
    with history.open("rb") as file:
        file.seek(max(0, os.fstat(file.fileno()).st_size - RECENT_BYTES))
        lines = file.read().split(b"\n")[1:-1]
    sends = [msgspec.json.decode(line) for line in lines if line.startswith(b'{"f":"send","type":"ok"')]
    return {send["value"][0][1] for send in sends if send["t_inv"] > since}
