"""The table from Kafka's broker settings to Logeion's. Hints, warnings, fixtures and the reference read it. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable
from fnmatch import fnmatchcase
from typing import NamedTuple

from logeion.log.config import BROKER_NAMES, TOPIC_CONFIGS

from .resources import BROKER_CONFIGS


class Equivalent(NamedTuple):
    """What takes the place of a setting of Kafka's.

    ``ours`` is a node's setting, or a topic's for ``topics.configs``. If it is empty, ``note`` says what to do instead.
    Otherwise ``note`` says how the value differs, and ``convert`` turns Kafka's value into ours, or raises ValueError.
    """

    ours: str = ""
    note: str = ""
    convert: Callable[[str], str] = str

    @property
    def is_topic_config(self) -> bool:
        return self.ours in TOPIC_CONFIGS


def _equivalent_in_ms(ours: str, unit_ms: int) -> Equivalent:
    # A negative time means no limit.
    return Equivalent(ours, "in milliseconds", lambda text: str(max(-1, int(text) * unit_ms)))


def _validate_node_id(text: str) -> str:
    if int(text) < 0:  # Kafka would generate one
        raise ValueError(text)
    return text


def _translate_replica_selector(text: str) -> str:
    if not text.strip().endswith("RackAwareReplicaSelector"):
        raise ValueError(text)
    return "rack"


def _single_plaintext_port(text: str) -> str:
    """The port of ``listeners``, if clients have one listener, without TLS and SASL."""
    (listener,) = (item for item in map(str.strip, text.upper().split(",")) if not item.startswith("CONTROLLER:"))
    if not listener.startswith("PLAINTEXT://"):
        raise ValueError(text)
    return str(int(listener.rpartition(":")[2]))


_SAME_VALUE = {
    "allow.everyone.if.no.acl.found": "acls.allow_if_no_acl",
    "auto.create.topics.enable": "topics.auto_create",
    "broker.heartbeat.interval.ms": "controller.heartbeat_ms",
    "broker.rack": "node.rack",
    "broker.session.timeout.ms": "controller.session_ms",
    "cluster.id": "cluster.id",
    "connections.max.idle.ms": "limits.idle_ms",
    "connections.max.reauth.ms": "sasl.max_reauth_ms",
    "controller.quorum.election.timeout.ms": "controller.election_ms",
    "default.replication.factor": "topics.replication_factor",
    "group.consumer.heartbeat.interval.ms": "groups.consumer_heartbeat_interval_ms",
    "group.consumer.max.size": "groups.consumer_max_size",
    "group.consumer.session.timeout.ms": "groups.consumer_session_timeout_ms",
    "group.initial.rebalance.delay.ms": "groups.initial_rebalance_delay_ms",
    "group.max.session.timeout.ms": "groups.max_session_timeout_ms",
    "group.max.size": "groups.max_size",
    "group.min.session.timeout.ms": "groups.min_session_timeout_ms",
    "group.share.heartbeat.interval.ms": "groups.share_heartbeat_interval_ms",
    "group.share.max.delivery.count.limit": "groups.share_max_delivery_count_limit",
    "group.share.max.partition.max.record.locks": "groups.share_max_partition_max_record_locks",
    "group.share.max.record.lock.duration.ms": "groups.share_max_record_lock_duration_ms",
    "group.share.max.share.sessions": "groups.share_max_sessions",
    "group.share.max.size": "groups.share_max_size",
    "group.share.min.delivery.count.limit": "groups.share_min_delivery_count_limit",
    "group.share.min.partition.max.record.locks": "groups.share_min_partition_max_record_locks",
    "group.share.min.record.lock.duration.ms": "groups.share_min_record_lock_duration_ms",
    "group.share.session.timeout.ms": "groups.share_session_timeout_ms",
    "log.dir": "node.data_dir",
    "log.dirs": "node.data_dir",
    "max.connections": "limits.connections",
    "max.connections.per.ip": "limits.connections_per_address",
    "node.id": "node.id",
    "num.partitions": "topics.partitions",
    "offset.metadata.max.bytes": "groups.offset_metadata_max_bytes",
    "offsets.topic.num.partitions": "groups.offsets_partitions",
    "offsets.topic.replication.factor": "groups.offsets_replication_factor",
    "replica.fetch.response.max.bytes": "replica.fetch_max_bytes",
    "replica.fetch.wait.max.ms": "replica.fetch_wait_ms",
    "replica.lag.time.max.ms": "replica.lag_time_max_ms",
    "sasl.enabled.mechanisms": "sasl.mechanisms",
    "sasl.oauthbearer.expected.audience": "sasl.audience",
    "sasl.oauthbearer.expected.issuer": "sasl.issuer",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms": "sasl.jwks_refresh_ms",
    "sasl.oauthbearer.jwks.endpoint.url": "sasl.jwks_url",
    "sasl.oauthbearer.sub.claim.name": "sasl.user_claim",
    "socket.request.max.bytes": "limits.frame_bytes",
    "ssl.client.auth": "listeners.client_auth",
    "ssl.principal.mapping.rules": "tls.principal_rules",
    "super.users": "acls.super_users",
    "transaction.max.timeout.ms": "transactions.max_timeout_ms",
    "transaction.state.log.min.isr": "transactions.state_min_isr",
    "transaction.state.log.num.partitions": "transactions.state_partitions",
    "transaction.state.log.replication.factor": "transactions.state_replication_factor",
    "transactional.id.expiration.ms": "transactions.id_expiration_ms",
    **{name: key for name, key in BROKER_NAMES.items() if key in TOPIC_CONFIGS},
}

_INSTEAD = {
    **dict.fromkeys(BROKER_CONFIGS, "set it with `logeion cluster config`"),
    "advertised.host.name": "set `listeners.advertise`",
    "advertised.listeners": "set `listeners.advertise` to one address; further listeners go into `listeners.more`",
    "advertised.port": "set `listeners.advertise` to host:port",
    "auto.leader.rebalance.enable": "`controller.rebalance_ms=0` turns it off",
    "controller.quorum.bootstrap.servers": "set `cluster.voters`, unless there is only one node",
    "controller.quorum.voters": "set `cluster.voters`, unless there is only one node",
    "create.topics": "run `logeion topic create` after the start",
    "delete.topic.enable": "topics can always be deleted, unless ACLs forbid it",
    "group.share.delivery.count.limit": "set `share.delivery.count.limit` on each queue",
    "group.share.partition.max.record.locks": "set `share.partition.max.record.locks` on each queue",
    "group.share.record.lock.duration.ms": "set `share.record.lock.duration.ms` on each queue",
    "listener.name.*": "set the listener's keys in `listeners`, and its users in `sasl.users_file`",
    "listener.security.protocol.map": "set `listeners.name` and `listeners.protocol`",
    "log.cleaner.backoff.ms": "it is fixed at 15 seconds",
    "log.retention.check.interval.ms": "it is fixed at 5 minutes; a change of a topic's settings starts a check",
    "remote.log.*": "see the section `[tiering]`",
    "ssl.key.password": "set `tls.key_password_file`",
    "ssl.keystore.*": "set `tls.cert_file` and `tls.key_file` to PEM files",
    "ssl.truststore.*": "set `tls.ca_file` to a PEM file",
}

ABSENT: Equivalent = Equivalent(note="Logeion has no such setting")
_ABSENT = """
    background.threads confluent.* controlled.shutdown.* controller.listener.names controller.quorum.*
    group.consumer.* group.coordinator.* group.share.* group.streams.* inter.broker.* log.cleaner.* log.flush.*
    log.message.* metadata.log.* num.*.threads* num.replica.fetchers offsets.commit.* offsets.retention.check.*
    offsets.topic.* process.roles queued.max.requests replica.fetch.*.bytes replica.socket.* sasl.mechanism.*.protocol
    security.inter.broker.protocol share.coordinator.* socket.*.buffer.bytes transaction.abort.* transaction.remove.*
    transaction.state.log.* unstable.* zookeeper.* *.policy.class.name *.purgatory.* broker.id.generation.enable
    delegation.token.* fetch.max.bytes leader.imbalance.* max.incremental.fetch.* metric.reporters
    principal.builder.class reserved.broker.max.id transaction.partition.verification.enable
"""

# If several names have one equivalent, the first one here wins, as in Kafka. * stands for any text.
KAFKA_SETTINGS: dict[str, Equivalent] = {
    **{name: Equivalent(note=note) for name, note in _INSTEAD.items()},
    **{name: Equivalent(ours) for name, ours in _SAME_VALUE.items()},
    "authorizer.class.name": Equivalent("acls.enabled", "as true or false", lambda text: "true" if text else "false"),
    "broker.id": Equivalent("node.id", "as a number from 0 on", _validate_node_id),
    "leader.imbalance.check.interval.seconds": _equivalent_in_ms("controller.rebalance_ms", 1_000),
    "listeners": Equivalent("listeners.port", "with `listeners.bind` and `listeners.more`", _single_plaintext_port),
    "log.retention.minutes": _equivalent_in_ms("retention.ms", 60_000),
    "log.retention.hours": _equivalent_in_ms("retention.ms", 3_600_000),
    "log.roll.hours": _equivalent_in_ms("segment.ms", 3_600_000),
    "log.roll.jitter.hours": _equivalent_in_ms("segment.jitter.ms", 3_600_000),
    "max.message.bytes": Equivalent("max.message.bytes"),  # Bitnami's KAFKA_MAX_MESSAGE_BYTES
    "offsets.retention.minutes": _equivalent_in_ms("groups.offsets_retention_ms", 60_000),
    "replica.selector.class": Equivalent("replica.selector", "as rack or leader", _translate_replica_selector),
    "sasl.oauthbearer.clock.skew.seconds": _equivalent_in_ms("sasl.clock_skew_ms", 1_000),
    **dict.fromkeys(_ABSENT.split(), ABSENT),
}


def to_dotted_name(name: str) -> str:
    """Kafka's spelling of a name, also of a container's variable such as KAFKA_NUM_PARTITIONS."""
    return re.sub(r"^(kafka\.cfg|kafka|logeion)\.", "", re.sub(r"[._-]+", ".", name[:200].lower()))


def find_equivalent_setting(name: str) -> Equivalent | None:
    """None if this is no broker setting of Kafka's that the table knows."""
    name = to_dotted_name(name)
    matching = (row for pattern, row in KAFKA_SETTINGS.items() if "*" in pattern and fnmatchcase(name, pattern))
    return KAFKA_SETTINGS.get(name) or next(matching, None)
