"""All settings of a node, and the values that follow from them. ``loading.py`` reads them."""

from __future__ import annotations

import functools
import os

import msgspec

from logeion import host as this_host

from ..kinds import KINDS
from .addresses import format_address, is_wildcard_host, parse_address, parse_voter
from .listeners import ListenersSection, SaslSection, TlsSection
from .memory import AMPLE, MemoryBudget
from .sections import (
    AclsSection,
    ChaosSection,
    ClusterSection,
    ControllerSection,
    GatewaySection,
    GroupsSection,
    HttpSection,
    LimitsSection,
    LogSection,
    NodeSection,
    RegistrySection,
    ReplicaSection,
    ScrubSection,
    StorageSection,
    TopicsSection,
    TransactionsSection,
)
from .tiering import TieringSection

# ``logeion up -n`` chooses these for each of its nodes.
OF_EACH_NODE = ("node.id", "cluster.voters", "cluster.secret_file", "cluster.bind", "cluster.port", "cluster.advertise")
# Under a limit on memory: the bytes that a node needs for each worker that it starts.
WORKER_BYTES = 256 * 1024 * 1024
# The same for a Gateway, and the most Gateways by default: each one adds messages for every worker.
GATEWAY_BYTES, GATEWAYS_MAX = 1024 * 1024 * 1024, 8


class Config(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """All sections; ``encode`` and ``decode`` carry it to the actors."""

    node: NodeSection = NodeSection()
    listeners: ListenersSection = ListenersSection()
    tls: TlsSection = TlsSection()
    sasl: SaslSection = SaslSection()
    storage: StorageSection = StorageSection()
    tiering: TieringSection = TieringSection()
    scrub: ScrubSection = ScrubSection()
    cluster: ClusterSection = ClusterSection()
    controller: ControllerSection = ControllerSection()
    replica: ReplicaSection = ReplicaSection()
    topics: TopicsSection = TopicsSection()
    gateway: GatewaySection = GatewaySection()
    limits: LimitsSection = LimitsSection()
    acls: AclsSection = AclsSection()
    groups: GroupsSection = GroupsSection()
    transactions: TransactionsSection = TransactionsSection()
    http: HttpSection = HttpSection()
    registry: RegistrySection = RegistrySection()
    chaos: ChaosSection = ChaosSection()
    log: LogSection = LogSection()

    def encode(self) -> bytes:
        """The configuration as msgpack."""
        return msgspec.msgpack.encode(self)

    @classmethod
    @functools.lru_cache(maxsize=4)
    def decode(cls, data: bytes) -> Config:
        """The configuration from what ``encode`` returned; raises ``msgspec.DecodeError`` on anything else."""
        # All actors of a worker share the cached result.
        return msgspec.msgpack.decode(data, type=cls)

    def topic_defaults(self) -> dict[str, str]:
        """This node's defaults of topic configs, where they differ from Kafka's."""
        defaults = dict(self.topics.configs)
        if self.storage.flush != "ack":
            defaults.setdefault("logeion.flush", self.storage.flush)
        return defaults

    def max_workers(self, cores: int, memory: int | None = None) -> int:
        """The limit of workers for a node that may use the given cores and bytes. One core is left to the Gateway."""
        return self.node.workers or max(1, min(cores - 1, cores if memory is None else memory // WORKER_BYTES))

    def with_gateway_count(self, nodes: int = 1) -> Config:
        """The same settings with a number of Gateways, if this host runs the given number of nodes.

        Gateways take a good third of a node's CPU time. macOS would give all connections to one of them.
        """
        cores, memory = this_host.cpu_and_memory_limits()
        most = GATEWAYS_MAX if memory is None else min(GATEWAYS_MAX, memory // nodes // GATEWAY_BYTES)
        default = 1 if this_host.PORTABLE else max(1, min(most, (cores // nodes + 1) // 3))
        node = msgspec.structs.replace(self.node, gateways=self.node.gateways or default)
        return msgspec.structs.replace(self, node=node)

    def with_memory_budget(self, nodes: int = 1) -> Config:
        """The same settings with a memory budget, if this host runs the given number of nodes."""
        machine = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
        default = min(this_host.cpu_and_memory_limits()[1] or machine, machine) // nodes
        node = msgspec.structs.replace(self.node, memory_bytes=self.node.memory_bytes or default)
        return msgspec.structs.replace(self, node=node)

    def memory_budget(self) -> MemoryBudget:
        """The node's memory budget."""
        return MemoryBudget(self.node.memory_bytes or AMPLE, self.node.gateways or 1, self.limits.in_flight_bytes)

    def max_concurrent_starts(self, cores: int) -> int:
        """How many actors may be starting at the same time."""
        return self.node.starts or (32 if self.max_workers(cores) <= 4 * cores else 2) * cores

    def heartbeat_and_session_s(self) -> tuple[float, float]:
        """The seconds between a node's heartbeats, and the seconds without a heartbeat after which it is fenced.

        Both are ten times as long for a single node: no other node could take over, and it uses less CPU when idle.
        """
        scale = 1000 if self.cluster.voters else 100
        return self.controller.heartbeat_ms / scale, self.controller.session_ms / scale

    def cert_files(self) -> list[str]:
        """The files of all certificates that this node shows."""
        files = [self.tls.cert_file, self.cluster.cert_file, self.http.cert_file, self.registry.cert_file]
        return [
            file for file in files + [listener.cert_file for listener in (self.listeners, *self.listeners.more)] if file
        ]

    def runs_actor_kind(self, kind: str) -> bool:
        """Whether this node may have actors of this kind."""
        return not KINDS[kind].optional or bool(getattr(self, kind).is_enabled)

    def has_private_http(self) -> bool:
        """Whether the admin port shows nothing to a visitor without a token or a login."""
        if self.http.private is not None:
            return self.http.private
        return bool(self.acls.enabled) or self.listeners.any_needs_login

    def registry_bind_addresses(self) -> list[str]:
        """The addresses at which the registry listens."""
        return self.registry.bind or self.listeners.bind

    def registry_cert_file(self) -> str:
        """The file of the registry's certificate; empty if the registry speaks plain HTTP."""
        registry = self.registry
        return (registry.cert_file or self.tls.cert_file or self.listeners.cert_file) if registry.tls else ""

    def registry_needs_login(self) -> bool:
        """Whether the registry asks its clients who they are. It does if any listener does."""
        return self.listeners.any_needs_login and not self.registry.anonymous

    def registry_url(self, host: str = "") -> str:
        """The registry's address for a client that reaches this node at ``host``; empty while the registry is off."""
        if self.registry.port is None:
            return ""
        bound = self.registry_bind_addresses()
        if not host or (self.registry.bind and not any(map(is_wildcard_host, bound))):
            host = "localhost" if is_wildcard_host(bound[0]) else bound[0]
        address = parse_address(self.registry.advertise or host, self.registry.port)
        return f"{'https' if self.registry_cert_file() else 'http'}://{format_address(*address)}"

    def voter_addresses(self) -> dict[int, tuple[str, int]]:
        """The voters of the metadata quorum: node id to host and cluster port; empty for a single node."""
        return dict(map(parse_voter, self.cluster.voters))

    def cluster_address(self) -> tuple[str, int]:
        """The address at which other hosts reach this node's cluster port; ("", 0) for a single node.

        That is ``cluster.advertise``, else the node's own entry in ``cluster.voters``, else ``cluster.bind``.
        """
        cluster = self.cluster
        if not cluster.voters:
            return "", 0
        if cluster.advertise:
            return parse_address(cluster.advertise, cluster.port)
        return self.voter_addresses().get(self.node.id, (cluster.bind, cluster.port))
