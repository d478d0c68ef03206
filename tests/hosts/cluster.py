"""``logeion serve`` on every host of a rack. It is a ``Cluster``, so the faults of processes work on it too."""

from __future__ import annotations

import json
import os
import time
from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest import mock

from logeion import certificates
from logeion.launcher import PROGRAM
from tests.harness.actors import Processes
from tests.harness.broker import FIXED
from tests.harness.cluster import ASK_S, Cluster
from tests.harness.polling import until
from tests.harness.served import new_secret
from tests.hosts.host import Rack, proc_number

CLUSTER_PORT = 9645
# All time-outs are the defaults. The scrubber comes every few seconds instead of every day.
CONFIG = """
node = {{ id = {host.number}, data_dir = "{host.disk.path}/data", workers = {workers} }}
listeners = {{ bind = ["{host.address}"], more = [{{ protocol = "SSL", bind = ["{host.address}"], port = 9093 }}] }}
tls = {{ cert_file = "{mine.cert_file}", key_file = "{mine.key_file}" }}
http = {{ bind = ["{host.address}"] }}
cluster = {{ voters = {voters}, bind = "{host.address}", secret_file = "{secret}"{between} }}
topics = {{ auto_create = false, configs = {{ "min.insync.replicas" = "{min_isr}" }} }}
storage = {{ flush = "{flush}" }}
scrub = {{ interval_ms = 4_000, bytes_per_s = 200_000_000 }}
chaos = {{ enabled = true }}
"""
# What most files have, and what the odd one has in its place. All nodes must obey the safer values.
USUAL = {"workers": 0, "min_isr": 2, "flush": "ack"}
ODD = {"workers": 1, "min_isr": 1, "flush": "os"}


def _certificates(rack: Rack, name: str) -> tuple[str, dict[int, certificates.Issued]]:
    """An authority's file, and a certificate for each host. They are old enough for a clock that is far behind."""
    with mock.patch.object(certificates, "EARLIER", timedelta(days=2)):
        authority = certificates.Authority(rack.folder / "certificates", name)
        issued = {n: authority.issue_certificate(f"{name}-{n}", hosts=[host.address]) for n, host in rack.hosts.items()}
    return str(authority.cert_file), issued


class HostCluster(Cluster):
    """The first ``voters`` nodes vote. Each node has a second listener with TLS.

    The host ``odd`` has another settings file than the rest. ``plain``: the hosts use no TLS among themselves.
    """

    def __init__(self, rack: Rack, *, voters: int, odd: int, plain: bool) -> None:
        super().__init__(rack.folder, len(rack.hosts))
        self.rack = rack
        secret = new_secret(rack.folder / "secret")
        self.voters = list(rack.hosts)[:voters]
        listed = json.dumps([f"{number}@{rack.hosts[number].address}:{CLUSTER_PORT}" for number in self.voters])
        self.ca_file, for_clients = _certificates(rack, "clients")
        hosts_ca, for_hosts = _certificates(rack, "hosts")
        self.tls_bootstrap = ",".join(f"{host.address}:9093" for host in rack.hosts.values())
        for number, host in rack.hosts.items():
            files = {} if plain else for_hosts[number]._asdict() | {"ca_file": hosts_ca}
            between = "".join(f', {key} = "{file}"' for key, file in files.items())
            config = host.folder / "node.toml"
            own = ODD if number == odd else USUAL
            config.write_text(
                CONFIG.format(host=host, voters=listed, secret=secret, mine=for_clients[number], between=between, **own)
            )
            host.service = [*PROGRAM, "serve", "--config", str(config)]
            self.details[number] = {"listeners": [f"{host.address}:9092"], "admin": [f"{host.address}:9644"]}

    def start(self, seconds: float = 60.0) -> None:
        for host in self.rack.hosts.values():
            host.boot()
        self.wait_healthy(seconds)

    def ask_s(self) -> float:
        """A host without power or network never answers."""
        return ASK_S

    def root(self) -> int:
        return os.getpid()

    def command(self, node: int) -> int:
        return int(until(self.rack.hosts[node].pids, 10.0, f"a process on host {node}")[0])

    def folder_of(self, node: int, key: str = "") -> Path:
        return self.rack.hosts[node].disk.path / "data" / key

    def rows(self, node: int) -> list[dict[str, Any]]:
        """The actors of a node, with their pids as the sandbox sees them."""
        outer = {proc_number(pid, "status", "NSpid"): pid for pid in self.rack.hosts[node].pids()}
        return [row | {"pid": outer.get(row["pid"])} for row in super().rows(node)]

    def log_tail(self, lines: int = 60) -> str:
        return f"the hosts' logs are {self.folder}/host-*/log"

    def healthy(self) -> bool:
        """Whether every node has its processes, and sees all nodes and all replicas in sync."""
        try:
            return all(self.view(node).whole(self.count) for node in self.nodes) and self._complete()
        except OSError:
            return False

    def _complete(self) -> bool:
        processes = Processes()
        running = {(actor.node, actor.kind) for actor in processes.actors(processes.below(self.root()))}
        return all((node, kind) in running for node in self.nodes for kind in FIXED)

    def note(self, text: str) -> None:
        """Write a line into every host's log, whose own times may be false."""
        for host in self.rack.hosts.values():
            with host.log.open("a") as log:
                log.write(f"== {time.strftime('%T')} ({time.monotonic():.3f}) {text}\n")
