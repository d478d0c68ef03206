"""The sections of a node's settings, with their defaults. Listeners and tiering have their own files."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from .section import INT_MAX, Bytes, Count, Milliseconds, NodeId, Port, Section


class NodeSection(Section, frozen=True, kw_only=True):
    """The node's identity, its data directory and its processes."""

    id: NodeId = 1
    """This node's id, unique in the cluster."""
    data_dir: str = "./logeion-data"
    """The data directory. It belongs to one node of one cluster."""
    rack: str | None = None
    """This node's rack. The replicas of a partition are spread over racks. Empty: no rack."""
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
    hung_ms: Milliseconds = 2_000
    """A node agent or Supervisor that is silent for this long and uses no CPU is killed and restarted. One that
    computes gets ten times as long. 0: never, which suits a debugger. Waiting for a CPU or a disk does not count,
    nor does the time in which the whole machine was suspended."""
    disk_hung_ms: Milliseconds = 4_000
    """If a small sync takes longer than this, the node lets other nodes lead. It tries four syncs in that time. 0:
    never. A single node and the only voter ignore it."""

    def __post_init__(self) -> None:
        # Kubernetes gives an empty variable for a label that a pod does not have.
        msgspec.structs.force_setattr(self, "rack", self.rack or None)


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
    dns_cache_ms: Milliseconds = 60_000
    """How long DNS caches may hold a node's old address. For this long after its start, a node that advertises a host
    name gets no leaders back, and is the last choice for those of a node that stops. 0: no wait."""


class ReplicaSection(Section, frozen=True, kw_only=True):
    """How followers fetch from leaders, and whether they serve consumers."""

    lag_time_max_ms: Annotated[int, Meta(ge=100, le=INT_MAX)] = 1_500
    """How long a follower may delay producers before it leaves the ISR (Kafka's ``replica.lag.time.max.ms``). A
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
    smaller. Stopped nodes count, and so do voters that have not started yet."""
    auto_create: bool = True
    """Whether a missing topic is created when a client asks for it (``auto.create.topics.enable``)."""
    configs: dict[str, str] = {}
    """Defaults of topic settings, by Kafka's names, such as ``retention.ms``."""


class GatewaySection(Section, frozen=True, kw_only=True):
    """The processes that serve Kafka clients."""

    failover_wait_ms: Milliseconds = 3_000
    """How long a produce request waits for a partition's next leader before the client is told to retry; at most a
    third of the request's timeout. 0: the client is told at once."""
    librdkafka_failover: bool = True
    """Whether clients that are built on librdkafka, such as confluent-kafka, are helped past a lost node. Their
    connections are closed once when another host falls silent, and their metadata lists a lost node for 15 s more."""


class LimitsSection(Section, frozen=True, kw_only=True):
    """Limits on what clients may use."""

    frame_bytes: Bytes = 104_857_600
    """The largest request (Kafka's ``socket.request.max.bytes``)."""
    in_flight_bytes: Annotated[int, Meta(ge=0, le=2**40)] = 0
    """A connection is not read while it has more than this many bytes in flight. 0: a quarter of its Gateway's share of
    ``node.memory_bytes`` for requests, at most 128 MiB. A value above that share raises the share. The limit falls
    in proportion as other connections fill the share."""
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

    enabled: bool | None = None
    """Whether a client may do only what an ACL allows. If not, the ACL APIs answer ``SECURITY_DISABLED``. Unset is
    like ``false``, but the node does not start if its cluster or its data directory has ACLs."""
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
    offsets_retention_ms: Annotated[int, Meta(ge=1)] = 400 * 24 * 3600 * 1000
    """How long committed offsets are kept in a group without members, or for a topic that no member subscribes to."""
    idle_max: Annotated[int, Meta(ge=0, le=INT_MAX)] = 0
    """The most groups that were not used for over seven days. Each partition of ``__consumer_offsets`` has an equal
    share. A group counts once for each ten offsets. Above the limit, groups lose their offsets: first those that ran
    only once, the oldest first. Receipts, redrives and queues stay. 0: 50,000, or no limit if ``offsets_retention_ms``
    is not the default."""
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
    share_max_delivery_count_limit: Count = 1_000
    """The highest ``share.delivery.count.limit`` that a queue may set; at most 1,000."""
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
    private: bool | None = None
    """Whether all reading needs a token or a login, also of the metrics. Unset: if ACLs are on, or a listener asks for
    a login."""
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
    def is_enabled(self) -> bool:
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
