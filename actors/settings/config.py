"""The settings of a node, one Struct for each section, and how their values are found.

A flag wins over the environment (``LOGEION_SECTION__KEY``), the environment over the file (TOML), and the file over the
default written here. Unknown sections and keys are refused with a guess at what was meant. The origin of each value is
kept for ``logeion config show --origin``.
"""

from __future__ import annotations

import codecs
import difflib
import functools
import ipaddress
import os
import re
import sys
import typing
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta

from logeion import host as this_host
from logeion.addresses import canonical
from logeion.log.config import MIRROR_CONFIGS, TIERED, TOPIC_CONFIGS, is_on, validate
from logeion.wire.errors import ConfigError

from ..kinds import KINDS
from . import as_typed, hints
from .listeners import Listener, ListenersSection, SaslSection, TlsSection
from .memory import AMPLE, MemoryBudget
from .section import INT_MAX, Bytes, Count, Milliseconds, NodeId, Port, Section
from .tiering import TieringSection

PREFIX = "LOGEION_"
VOTERS_MAX = 9
# ``logeion up -n`` chooses these for each of its nodes.
OF_EACH_NODE = ("node.id", "cluster.voters", "cluster.secret_file", "cluster.bind", "cluster.port", "cluster.advertise")
# Under a limit on memory, a node starts one worker for so many bytes.
WORKER_BYTES = 256 * 1024 * 1024
# The same for a Gateway, and the most Gateways by default: each one adds messages for every worker.
GATEWAY_BYTES, GATEWAYS_MAX = 1024 * 1024 * 1024, 8


class NodeSection(Section, frozen=True, kw_only=True):
    """The node's identity, its data directory and its processes."""

    id: NodeId = 1
    """This node's id, unique in the cluster."""
    data_dir: str = "./logeion-data"
    """The data directory. It belongs to one node of one cluster."""
    rack: str | None = None
    """This node's rack. The replicas of a partition are spread over racks."""
    starts: Annotated[int, Meta(ge=0, le=1000)] = 0
    """How many partitions, replicas and group coordinators may be starting at once. 0: 32 for each core, or 2 if there
    are more than four worker processes for each core."""
    gateways: Annotated[int, Meta(ge=0, le=64)] = 0
    """How many processes serve the Kafka ports. 0: one for up to four cores, and one more for every three further
    cores, up to 8. Under a memory limit, at most one for each GiB; on macOS, one."""
    workers: Annotated[int, Meta(ge=0, le=1000)] = 0
    """How many processes the node's partitions, replicas and groups share. 0: one less than there are cores, and at
    least one, within a container's limits. With 1000, each of the first thousand actors has its own process."""
    memory_bytes: Annotated[int, Meta(ge=0, le=2**50)] = 0
    """The node's memory budget. Requests in flight, fetches from the disk, caches and compaction get shares of it. 0:
    the memory limit of the container or service, else the machine's memory. The nodes of ``logeion up -n`` divide
    that."""
    spares: Annotated[int, Meta(ge=-1, le=64)] = -1
    """Accepted for older files; has no effect."""
    hung_ms: Milliseconds = 2_000
    """A node agent or Supervisor that is silent for this long and uses no CPU is killed and restarted. One that
    computes, or waits for a disk, gets ten times as long. 0: never, which suits a debugger. Waiting for a CPU does not
    count, nor does the time in which the whole machine was suspended."""
    disk_hung_ms: Milliseconds = 4_000
    """If a small sync takes longer than this, the node lets other nodes lead. It tries four syncs in that time. 0:
    never. A single node and the only voter ignore it."""


class StorageSection(Section, frozen=True, kw_only=True):
    """Durability and disk space."""

    flush: Literal["ack", "interval", "os"] = "ack"
    """When records are synced to disk, unless the topic sets ``logeion.flush``. ``ack``: before each acknowledgement.
    ``interval``: by ``flush.ms`` and ``flush.messages``. ``os``: left to the operating system."""
    metadata_snapshot_bytes: Bytes = 4_194_304
    """The size of the metadata log at which a snapshot replaces it, at the latest."""
    reserve_bytes: Annotated[int, Meta(ge=0, le=2**40)] = 268_435_456
    """Producers are refused when only this much disk space is free, or a sixteenth of a small disk. 0: no reserve.
    Against other programs that fill the disk, the node also holds the file ``reserve.space``: 2 MiB, 16 KiB for each
    partition and 16 MiB for each worker process's journals, but at most half of the reserve. With a small reserve or
    more than 6 worker processes, the journals are smaller. A copy of the directory does not need that file."""


class ClusterSection(Section, frozen=True, kw_only=True):
    """The cluster that the node belongs to, and the port for traffic between nodes."""

    id: Annotated[str, Meta(max_length=64, pattern=r"^[A-Za-z0-9._-]*$")] = ""
    """The cluster id for a new data directory. Empty: a random id."""
    secret_file: str = ""
    """A file of 16 bytes or more, the same on all hosts, that only its owner and the node's group can read. A node with
    voters needs this secret or certificates, also on loopback, because other users of the host can connect."""
    voters: list[str] = []
    """The first voters of the metadata quorum, as ``ID@HOST:PORT`` with their cluster ports: one, three or five, and
    the same on all nodes. Empty: a single node, without a cluster port."""
    bind: str = "127.0.0.1"
    """The address on which the cluster port listens."""
    port: Port = 9645
    """The cluster port. A voter's default is its port in ``voters``."""
    advertise: str = ""
    """The ``HOST[:PORT]`` at which other nodes reach this one. Empty: its entry in ``voters``, else ``bind``."""
    cert_file: str = ""
    """This node's certificate for TLS between nodes, in place of the secret."""
    key_file: str = ""
    """The private key of ``cert_file``."""
    ca_file: str = ""
    """The CA certificates for TLS between nodes. Every certificate that they have signed counts as a node's."""
    tls_optional: bool = False
    """Also accepts nodes that have only the secret, while a running cluster changes to TLS."""
    generation: Annotated[int, Meta(ge=0, le=1000)] = 0
    """Raised for each ``logeion recover``. Nodes of different generations refuse each other's connections."""

    @property
    def tls_only(self) -> bool:
        """Whether only certificates let a host in."""
        return bool(self.cert_file) and not self.tls_optional


class ControllerSection(Section, frozen=True, kw_only=True):
    """Failure detection and elections."""

    heartbeat_ms: Annotated[int, Meta(ge=10, le=60_000)] = 100
    """The interval of a node's heartbeats (Kafka's ``broker.heartbeat.interval.ms``). A single node takes ten times as
    long."""
    session_ms: Annotated[int, Meta(ge=100, le=600_000)] = 1_000
    """A node without a heartbeat for this long is fenced, and its leaders move (``broker.session.timeout.ms``). A
    single node gets ten times as long."""
    election_ms: Annotated[int, Meta(ge=50, le=60_000)] = 500
    """How long a voter waits for the quorum's leader before it asks for votes
    (``controller.quorum.election.timeout.ms``). Each voter adds a random part of it."""
    rebalance_ms: Milliseconds = 30_000
    """How often leaders move back to their preferred replicas. 0: never."""


class ReplicaSection(Section, frozen=True, kw_only=True):
    """How followers fetch from leaders, and whether they serve consumers."""

    lag_time_max_ms: Annotated[int, Meta(ge=100, le=INT_MAX)] = 1_500
    """How long a follower may delay ``acks=all`` before it leaves the ISR (Kafka's ``replica.lag.time.max.ms``). A
    follower that is slow but steady gets longer."""
    fetch_wait_ms: Annotated[int, Meta(ge=10, le=600_000)] = 30_000
    """After this time without new records, the leader tells a follower that its fetch stays open until records arrive
    (``replica.fetch.wait.max.ms``)."""
    fetch_max_bytes: Annotated[int, Meta(ge=1, le=2**30)] = 4_194_304
    """The size limit of one response to a follower."""
    selector: Literal["leader", "rack"] = "leader"
    """Which replica serves a consumer (``replica.selector.class``). With ``"rack"``, a consumer that names its rack
    reads from an in-sync replica with that ``node.rack``. Set it on all nodes."""


class TopicsSection(Section, frozen=True, kw_only=True):
    """The defaults of topics."""

    partitions: Annotated[int, Meta(ge=1, le=100_000)] = 1
    """The number of partitions of a new topic (Kafka's ``num.partitions``)."""
    replication_factor: Annotated[int, Meta(ge=0, le=32_767)] = 0
    """The replicas of a new topic (``default.replication.factor``). 0: three, or the number of nodes if that is
    smaller. Stopped nodes count, and a starting cluster waits up to 5 s for its voters."""
    auto_create: bool = True
    """Whether a missing topic is created when a client asks for it (``auto.create.topics.enable``)."""
    configs: dict[str, str] = {}
    """Defaults of topic settings, by Kafka's names, such as ``retention.ms``."""


class GatewaySection(Section, frozen=True, kw_only=True):
    """The processes that serve Kafka clients."""

    failover_wait_ms: Milliseconds = 3_000
    """How long a produce request waits for a partition's next leader before the client is told to retry; at most a
    third of the request's timeout. 0: the client is told at once."""


class LimitsSection(Section, frozen=True, kw_only=True):
    """Limits on what clients may use."""

    frame_bytes: Bytes = 104_857_600
    """The largest request (Kafka's ``socket.request.max.bytes``)."""
    first_frame_bytes: Bytes = 16_384
    """Has no effect, but must not be above ``frame_bytes``."""
    in_flight_bytes: Annotated[int, Meta(ge=0, le=2**40)] = 0
    """A connection is not read while it has more than this many bytes in flight. 0: a quarter of its Gateway's share of
    ``node.memory_bytes`` for requests, at most 128 MiB. A value above that share raises the share."""
    in_flight_requests: Count = 1_000
    """A connection is not read while it has this many unanswered requests."""
    connections: Count = 10_000
    """The most client connections to this node, unless ``max.connections`` is set."""
    connections_per_address: Count = 2_000
    """The most connections from one IP address, unless ``max.connections.per.ip`` is set."""
    idle_ms: Milliseconds = 600_000
    """A connection that is idle for this long is closed (``connections.max.idle.ms``). 0: never."""
    handshakes: Count = 1_500
    """How many connections may be in their TLS and SASL handshakes at once. Each Gateway has an equal share."""
    handshake_ms: Count = 10_000
    """The timeout of a connection's TLS and SASL handshakes."""
    partitions: Count = 20_000
    """The most partitions in the whole cluster."""


class AclsSection(Section, frozen=True, kw_only=True):
    """Authorization."""

    enabled: bool = False
    """Whether a client may do only what an ACL allows. If not, the ACL APIs answer ``SECURITY_DISABLED``."""
    super_users: list[Annotated[str, Meta(pattern=r"^User:.")]] = []
    """The principals that may do everything, such as ``User:admin``."""
    allow_if_no_acl: bool = False
    """Whether a resource without any ACL is open to all clients (Kafka's ``allow.everyone.if.no.acl.found``). The
    cluster is a resource too: until it has an ACL, every client may delete any topic and change ACLs."""


class GroupsSection(Section, frozen=True, kw_only=True):
    """Consumer groups and queues (share groups)."""

    offsets_partitions: Annotated[int, Meta(ge=1, le=1000)] = 1
    """The partitions of ``__consumer_offsets``. It applies only when the first group creates that topic."""
    offsets_replication_factor: Annotated[int, Meta(ge=0, le=32_767)] = 0
    """The replicas of ``__consumer_offsets``. 0: three, or the number of nodes at its creation if that is smaller."""
    min_session_timeout_ms: Milliseconds = 6_000
    """The shortest session timeout that a member of a classic group may ask for."""
    max_session_timeout_ms: Milliseconds = 1_800_000
    """The longest session timeout that a member of a classic group may ask for."""
    initial_rebalance_delay_ms: Milliseconds = 0
    """How long an empty classic group waits for more members before its first rebalance."""
    max_size: Count = INT_MAX
    """The most members of a classic group."""
    offset_metadata_max_bytes: Annotated[int, Meta(ge=0, le=INT_MAX)] = 4_096
    """The size limit of the metadata text of a committed offset."""
    offsets_retention_ms: Annotated[int, Meta(ge=1)] = 7 * 24 * 3600 * 1000
    """How long committed offsets are kept in a group without members, or for a topic that no member subscribes to."""
    consumer_session_timeout_ms: Milliseconds = 45_000
    """The default session timeout of groups with the consumer protocol (KIP-848)."""
    consumer_heartbeat_interval_ms: Milliseconds = 5_000
    """The default heartbeat interval of groups with the consumer protocol."""
    consumer_max_size: Count = INT_MAX
    """The most members of a group with the consumer protocol."""
    share_session_timeout_ms: Milliseconds = 45_000
    """The default session timeout of a queue's workers."""
    share_heartbeat_interval_ms: Milliseconds = 5_000
    """The default heartbeat interval of a queue's workers."""
    share_max_size: Count = 200
    """The most workers of a queue."""
    share_max_sessions: Count = 2_000
    """The most share sessions on this node."""
    share_min_record_lock_duration_ms: Count = 1_000
    """The lowest ``share.record.lock.duration.ms`` that a queue may set."""
    share_max_record_lock_duration_ms: Count = 12 * 3600 * 1000
    """The highest ``share.record.lock.duration.ms`` that a queue may set; at most 12 hours."""
    share_min_delivery_count_limit: Count = 2
    """The lowest ``share.delivery.count.limit`` that a queue may set."""
    share_max_delivery_count_limit: Count = 10
    """The highest ``share.delivery.count.limit`` that a queue may set; at most 25."""
    share_min_partition_max_record_locks: Count = 100
    """The lowest ``share.partition.max.record.locks`` that a queue may set."""
    share_max_partition_max_record_locks: Count = 4_000
    """The highest ``share.partition.max.record.locks`` that a queue may set; at most 10,000."""
    coordinators_max: Annotated[int, Meta(ge=0, le=INT_MAX)] = 0
    """How many groups can be in use on this node at once. As many pairs of a queue and a partition can be in use
    besides. 0: 1,000 such pairs, and 4 groups for each MiB of ``node.memory_bytes``, from 1,000 to 10,000. An idle
    group costs only its committed offsets."""
    idle_exit_ms: Milliseconds = 60_000
    """The actor of an unused group or queue ends after this time. The next request starts it again."""


class TransactionsSection(Section, frozen=True, kw_only=True):
    """Transactions. The first three settings apply only when ``__transaction_state`` is created."""

    state_partitions: Annotated[int, Meta(ge=1, le=1000)] = 1
    """The partitions of that topic (Kafka's ``transaction.state.log.num.partitions``)."""
    state_replication_factor: Annotated[int, Meta(ge=0, le=32_767)] = 0
    """Its replicas (``transaction.state.log.replication.factor``). 0: three, or all nodes of a smaller cluster."""
    state_min_isr: Count = 2
    """Its ``min.insync.replicas`` (``transaction.state.log.min.isr``); at most all of its replicas."""
    max_timeout_ms: Count = 900_000
    """The longest transaction timeout that a producer may ask for (``transaction.max.timeout.ms``)."""
    id_expiration_ms: Count = 7 * 24 * 3600 * 1000
    """How long an unused transactional id is kept (``transactional.id.expiration.ms``)."""
    ids_max: Count = 1_000_000
    """The most transactional ids in one partition of ``__transaction_state``."""


class HttpSection(Section, frozen=True, kw_only=True):
    """The admin HTTP port, which serves the console, the metrics and the health checks."""

    bind: list[str] = msgspec.field(default_factory=lambda: ["127.0.0.1"])
    """The addresses to listen on."""
    port: Port = 9644
    """The port. 0: any free port."""
    cert_file: str = ""
    """A certificate in PEM format. With it, the port speaks HTTPS."""
    key_file: str = ""
    """The private key of ``cert_file``."""
    token_file: str = ""
    """A file with the admin token. Empty: a cluster derives it from its secret, and a single node generates one."""
    private: bool = False
    """Whether all reading needs a token, also of the metrics."""
    hosts: list[str] = []
    """Further DNS names under which the console can be read without a token."""
    login_ms: Milliseconds = 28_800_000
    """How long a user's login to the console lasts. 0: users cannot log in."""
    prefix: Annotated[str, Meta(max_length=200, pattern=r"^[A-Za-z0-9._~/-]*$")] = ""
    """The path under which a proxy forwards requests, such as ``/kafka``. All routes answer with and without it."""


class RegistrySection(Section, frozen=True, kw_only=True):
    """The schema registry."""

    port: Port | None = None
    """Turns the registry on; set it on all nodes of a cluster. 0: any free port."""
    bind: list[str] = []
    """The addresses to listen on. Empty: those of the first listener."""
    advertise: str = ""
    """The ``HOST[:PORT]`` that Logeion's client and commands are told. Empty: the host of their broker."""
    cert_file: str = ""
    """The certificate for HTTPS. Empty: that of ``[tls]``, else that of the first listener."""
    key_file: str = ""
    """The private key of ``cert_file``."""
    tls: bool = True
    """With ``false`` the port speaks plain HTTP although the node has a certificate, for a proxy in front."""
    anonymous: bool = False
    """Lets clients in without a login, as ``User:ANONYMOUS``, although a listener asks for one."""
    max_size: Count = 268_435_456
    """The most bytes of schemas in each node's memory. A version counts with its text and 1,000 more. After a failover
    a node briefly holds two copies."""

    @property
    def on(self) -> bool:
        return self.port is not None


class ScrubSection(Section, frozen=True, kw_only=True):
    """The scrubber, which reads all logs of the node in the background to find damage."""

    bytes_per_s: Bytes = 8 * 1024 * 1024
    """The rate at which the scrubber reads. It reads less where batches or logs are small."""
    interval_ms: Milliseconds = 86_400_000
    """The pause between two passes. 0 turns the scrubber off."""


class ChaosSection(Section, frozen=True, kw_only=True):
    """Fault injection."""

    enabled: bool = False
    """Whether ``logeion chaos`` may inject faults into this node. ``logeion up`` turns it on by default."""


class LogSection(Section, frozen=True, kw_only=True):
    """The node's own log lines, on standard error."""

    level: Literal["debug", "info", "warning", "error"] = "info"
    """The lowest level that is logged."""
    format: Literal["text", "json"] = "text"
    """Plain lines, or one JSON object a line."""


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

    def workers(self, cores: int, memory: int | None = None) -> int:
        """The limit of workers for a node that may use so many cores and bytes. One core is left to the Gateway."""
        return self.node.workers or max(1, min(cores - 1, cores if memory is None else memory // WORKER_BYTES))

    def with_gateways(self, nodes: int = 1) -> Config:
        """The same settings with a number of Gateways, for one of so many nodes on this host.

        Gateways take a good third of a node's CPU time. macOS would give all connections to one of them.
        """
        cores, memory = this_host.allowance()
        most = GATEWAYS_MAX if memory is None else min(GATEWAYS_MAX, memory // nodes // GATEWAY_BYTES)
        default = 1 if this_host.PORTABLE else max(1, min(most, (cores // nodes + 1) // 3))
        node = msgspec.structs.replace(self.node, gateways=self.node.gateways or default)
        return msgspec.structs.replace(self, node=node)

    def with_memory(self, nodes: int = 1) -> Config:
        """The same settings with a memory budget, for one of so many nodes on this host."""
        machine = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
        default = min(this_host.allowance()[1] or machine, machine) // nodes
        node = msgspec.structs.replace(self.node, memory_bytes=self.node.memory_bytes or default)
        return msgspec.structs.replace(self, node=node)

    def memory(self) -> MemoryBudget:
        """The node's memory budget."""
        return MemoryBudget(self.node.memory_bytes or AMPLE, self.node.gateways or 1, self.limits.in_flight_bytes)

    def starts(self, cores: int) -> int:
        """How many actors may be starting at the same time."""
        return self.node.starts or (32 if self.workers(cores) <= 4 * cores else 2) * cores

    def rhythm(self) -> tuple[float, float]:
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

    def runs(self, kind: str) -> bool:
        """Whether this node may have actors of this kind."""
        return not KINDS[kind].optional or bool(getattr(self, kind).on)

    def registry_bind(self) -> list[str]:
        """The addresses at which the registry listens."""
        return self.registry.bind or self.listeners.bind

    def registry_cert_file(self) -> str:
        """The file of the registry's certificate; empty if the registry speaks plain HTTP."""
        registry = self.registry
        return (registry.cert_file or self.tls.cert_file or self.listeners.cert_file) if registry.tls else ""

    def registry_needs_login(self) -> bool:
        """Whether the registry asks its clients who they are. It does if any listener does."""
        asks = any(listener.uses_sasl or listener.client_auth == "required" for listener in self.listeners.all())
        return asks and not self.registry.anonymous

    def registry_url(self, host: str = "") -> str:
        """The registry's address for a client that reaches this node at ``host``; empty while the registry is off."""
        if self.registry.port is None:
            return ""
        bound = self.registry_bind()
        if not host or (self.registry.bind and not any(map(is_any, bound))):
            host = "localhost" if is_any(bound[0]) else bound[0]
        address = parse_address(self.registry.advertise or host, self.registry.port)
        return f"{'https' if self.registry_cert_file() else 'http'}://{show_address(*address)}"

    def voters(self) -> dict[int, tuple[str, int]]:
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
        return self.voters().get(self.node.id, (cluster.bind, cluster.port))


class Loaded(msgspec.Struct, frozen=True):
    """A configuration, and for each ``section.key`` the origin of its value. ``warnings`` name ignored variables."""

    config: Config
    origins: dict[str, str]
    warnings: list[str] = []


def load(
    file: Path | None = None,
    environment: Mapping[str, str] | None = None,
    flags: Mapping[str, object] | None = None,
    defaults: Mapping[str, object] | None = None,
) -> Loaded:
    """The settings in force.

    ``flags`` maps ``section.key`` to a value, or to None where the flag was not given. ``defaults`` are a command's own
    defaults; they win over those written here. Raises ``ConfigError`` that names the origin, the setting and the
    remedy.
    """
    config = Config()
    origins = {f"{section}.{key}": "default" for section, key in keys()}
    for name, given in (defaults or {}).items():
        section, _, key = name.partition(".")
        config = _overlaid(config, origins, {section: {key: given}}, "default")
    if file is not None:
        config = _overlaid(config, origins, _read(file), f"file {file}")
    for name, text in sorted((environment or {}).items()):
        section, _, key = name.removeprefix(PREFIX).lower().partition("__")
        _check_underscores(name, text)
        if name.startswith(PREFIX) and key:
            config = _overlaid(config, origins, {section: {key: text}}, f"environment {name}", texts=True)
    warnings = hints.ignored_variables(environment or {})
    for flag, given in (flags or {}).items():
        if given is not None:
            section, _, key = flag.partition(".")
            before, origin = config, origins.get(flag, "")
            config = _overlaid(config, origins, {section: {key: given}}, "flag")
            if config != before and origin.startswith("environment"):
                warnings.append(f"{origin} has no effect: a flag of the command sets {flag} to {given}")
    config = _without_schemes(config, origins)
    _check_meaning(config, origins)
    own = config.voters().get(config.node.id)
    if own is not None and origins["cluster.port"] == "default":
        config = _overlaid(config, origins, {"cluster": {"port": own[1]}}, origins["cluster.voters"])
    return Loaded(config, origins, warnings)


def keys() -> list[tuple[str, str]]:
    """All settings as (section, key), in the order of the sections."""
    return [(section, key) for section in Config.__struct_fields__ for key in _field_types(section)]


def _check_underscores(name: str, text: str) -> None:
    """Refuse a variable that names a setting with the wrong underscores: it would be ignored without a word.

    Values like tcp://ADDRESS:PORT are let through: for a service ``logeion-http``, Kubernetes itself sets
    ``LOGEION_HTTP_PORT`` to one.
    """
    if not name.startswith(PREFIX) or text.startswith(("tcp://", "udp://")):
        return
    meant = _by_letters().get(name.removeprefix(PREFIX).lower().replace("_", ""))
    if meant is None:
        return
    section, key = meant
    right = f"{PREFIX}{section}__{key}".upper()
    if name.upper() != right:
        raise ConfigError(f"environment {name}: the setting {section}.{key} is {right}; correct the underscores")


@functools.cache
def _by_letters() -> dict[str, tuple[str, str]]:
    """Each setting by its section and key, written together without underscores."""
    return {(section + key).replace("_", ""): (section, key) for section, key in keys()}


def _read(file: Path) -> dict[str, Any]:
    try:
        parsed = msgspec.toml.decode(_text(file.read_bytes()))
    except OSError as error:
        raise ConfigError(f"{file}: the file cannot be read: {error.strerror}") from error
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise ConfigError(f"{file}: line {line} is not UTF-8: save the file as UTF-8") from error
    except msgspec.DecodeError as error:
        raise ConfigError(f"{file}: {error}") from error
    assert isinstance(parsed, dict)
    return parsed


def _text(data: bytes) -> str:
    """The text of a file as editors save it: UTF-8, with or without a byte-order mark, or UTF-16 with one. Raises
    ``UnicodeDecodeError``."""
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return data.decode("utf-16")
    return data.decode("utf-8-sig")


def _overlaid(
    config: Config, origins: dict[str, str], layer: Mapping[str, Any], where: str, *, texts: bool = False
) -> Config:
    """``config`` with the values of one layer put over it. ``texts``: the layer has numbers and booleans as text."""
    _check_known(layer, where)
    whole = msgspec.to_builtins(config)
    for section, values in layer.items():
        for key, value in values.items():
            kind = _field_types(section)[key]
            try:
                whole[section][key] = as_typed.plain(key, kind, as_typed.from_text(kind, value) if texts else value)
            except ValueError as error:
                raise ConfigError(f"{where}: {section}.{key}: {error}") from error
            origins[f"{section}.{key}"] = where
    try:
        return msgspec.convert(whole, Config, strict=not texts)
    except msgspec.ValidationError as error:
        message = str(error).replace("`$.", "`").replace("Object contains", "contains")
        raise ConfigError(f"{where}: {message}") from error


def _check_known(layer: Mapping[str, Any], where: str) -> None:
    for section, values in layer.items():
        if section not in Config.__struct_fields__:
            hint = hints.for_node(section, values) or _guess(section, Config.__struct_fields__)
            raise ConfigError(f"{where}: unknown section [{section}]{hint}")
        if not isinstance(values, Mapping):
            raise ConfigError(f"{where}: [{section}] must be a table of settings{hints.for_node(section, values)}")
        known = _field_types(section)
        for key in values:
            if key not in known:
                hint = hints.for_node(f"{section}.{key}", values[key]) or _guess(key, known)
                raise ConfigError(f"{where}: unknown setting {section}.{key}{hint}")


def _guess(name: str, known: typing.Iterable[str]) -> str:
    close = difflib.get_close_matches(name, list(known), n=1)
    return f", did you mean {close[0]}?" if close else f"; known names: {', '.join(sorted(known))}"


@functools.cache
def _field_types(section: str) -> dict[str, Any]:
    return typing.get_type_hints(type(getattr(Config(), section)))


def _without_schemes(config: Config, origins: Mapping[str, str]) -> Config:
    """``config`` with HOST[:PORT] as each listener's ``advertise``. The protocol may come from another layer."""
    whole = msgspec.to_builtins(config)
    first = whole["listeners"]
    for values, listener in zip([first, *first["more"]], config.listeners.all(), strict=True):
        try:
            if listener.advertise:
                values["advertise"] = as_typed.advertised_address(listener)
                parse_address(values["advertise"], 0)
        except (ValueError, ConfigError) as error:
            setting = "listeners.advertise" if values is first else "listeners.more"
            raise ConfigError(f"{origins[setting]}: {setting}: {error}") from error
    return msgspec.convert(whole, Config)


def _check_text(config: Config, origins: Mapping[str, str]) -> None:
    """Refuse text that is not valid Unicode, such as a path of arbitrary bytes: messages and logs cannot carry it."""
    for section, settings in msgspec.to_builtins(config).items():
        for key, value in settings.items():
            try:
                msgspec.json.encode(value)
            except UnicodeEncodeError as error:
                raise ConfigError(
                    f"{origins[f'{section}.{key}']}: {section}.{key} is {value!a}, which is not UTF-8 here "
                    f"({sys.getfilesystemencoding()}): choose another name, or set PYTHONUTF8=1"
                ) from error


def _check_meaning(config: Config, origins: Mapping[str, str]) -> None:
    """Check what the types of the settings cannot express."""
    _check_text(config, origins)
    for key, value in config.topics.configs.items():
        try:
            if key not in TOPIC_CONFIGS:
                raise ConfigError(hints.unknown_topic_config(key, value))
            validate(key, value)
            if key in MIRROR_CONFIGS or (key == TIERED and is_on(value)):
                raise ConfigError(f"{key} belongs to one topic, and cannot be a default: remove it")
        except ConfigError as error:
            raise ConfigError(f"{origins['topics.configs']}: topics.configs: {error}") from error
    for setting, addresses in (("listeners.bind", config.listeners.bind), ("http.bind", config.http.bind)):
        if not addresses:
            raise ConfigError(
                f"{origins[setting]}: {setting} is empty; to listen for clients of this host only, write 127.0.0.1"
            )
    if set(config.sasl.jwks_url) & set("?@#"):
        raise ConfigError(
            f"{origins['sasl.jwks_url']}: sasl.jwks_url may have neither a query nor a password, because settings are "
            "shown and logged; download such an address into sasl.jwks_file"
        )
    for key, remedy in config.tiering.faults():
        raise ConfigError(f"{origins[f'tiering.{key}']}: tiering.{key}: {remedy}")
    if config.limits.first_frame_bytes > config.limits.frame_bytes:
        raise ConfigError(
            f"{origins['limits.first_frame_bytes']}: limits.first_frame_bytes is above limits.frame_bytes"
        )
    if config.groups.min_session_timeout_ms > config.groups.max_session_timeout_ms:
        raise ConfigError(
            f"{origins['groups.min_session_timeout_ms']}: groups.min_session_timeout_ms is above "
            "groups.max_session_timeout_ms"
        )
    try:
        parse_address(config.registry.advertise or "localhost", 0)
    except ConfigError as error:
        raise ConfigError(f"{origins['registry.advertise']}: registry.advertise: {error}") from error
    _check_cluster(config, origins)


def _check_cluster(config: Config, origins: Mapping[str, str]) -> None:
    cluster = config.cluster

    def fault(setting: str, cause: object) -> ConfigError:
        return ConfigError(f"{origins[f'cluster.{setting}']}: cluster.{setting}: {cause}")

    seen: dict[int, str] = {}
    places: dict[tuple[str, int], str] = {}
    for entry in cluster.voters:
        try:
            node, place = parse_voter(entry)
        except ConfigError as error:
            raise fault("voters", error) from error
        twin = seen.get(node) or places.get(place)
        if twin is not None:
            raise fault("voters", f"{twin!r} and {entry!r} have the same {'id' if node in seen else 'address'}")
        seen[node] = places[place] = entry
    if len(seen) > VOTERS_MAX:
        raise fault(
            "voters", f"there are {len(seen)} voters; choose 1, 3 or 5, because more voters only make the quorum slower"
        )
    if cluster.advertise:
        try:
            parse_address(cluster.advertise, 0)
        except ConfigError as error:
            raise fault("advertise", error) from error


def parse_voter(text: str) -> tuple[int, tuple[str, int]]:
    """``ID@HOST:PORT``; raises ``ConfigError``."""
    number, at, address = text.partition("@")
    if not at or not (number.isascii() and number.isdigit() and int(number) <= INT_MAX):
        raise ConfigError(f"{text!r} is not ID@HOST:PORT, for example 1@10.0.0.1:9645")
    host, port = parse_address(address, 0)
    if not port:
        raise ConfigError(f"{text!r} has no port; the default cluster port is 9645")
    return int(number), (host, port)


def parse_address(text: str, default_port: int) -> tuple[str, int]:
    """``HOST[:PORT]``, an IPv6 address in brackets if a port follows; raises ``ConfigError``."""
    if "://" in text:
        raise ConfigError(f"{text!r}: write HOST:PORT without {text.partition('://')[0]}://")
    host, port = text, ""
    if text.startswith("["):
        host, bracket, rest = text[1:].partition("]")
        if not bracket or (rest and not rest.startswith(":")):
            raise ConfigError(f"{text!r} is not [HOST]:PORT")
        port = rest[1:]
    elif text.count(":") == 1:
        host, _, port = text.partition(":")
    if not host:
        raise ConfigError(f"{text!r} has no host")
    if not re.fullmatch(r"""[^\s:/,;@$"'{}\[\]]+""", host):
        try:
            ipaddress.IPv6Address(host)
        except ValueError:
            raise ConfigError(f"{host!r} is no host name and no IP address: write HOST:PORT") from None
    if not port:
        return host, default_port
    if not (port.isascii() and port.isdigit() and int(port) <= 65_535):
        raise ConfigError(f"{port!r} is not a port (0 to 65535)")
    return host, int(port)


def show_address(host: str, port: int) -> str:
    """``host:port``, an IPv6 host in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def advertised(listener: Listener) -> str:
    """The address that other nodes tell their clients for this listener, whose port is settled."""
    return show_address(*parse_address(listener.advertise or listener.bind[0] or "0.0.0.0", listener.port))


def is_any(host: str) -> bool:
    """Whether this host stands for every address of a machine: one can listen on it, but never connect to it."""
    return canonical(host) in ("", "*", "0.0.0.0", "::")
