"""The rows that DescribeConfigs shows of this broker: Logeion's settings, also under Kafka's names where one matches.

Settings from the node's file, environment and flags are read-only. Those in ``BROKER_CONFIGS`` can be set while brokers
run, for one broker or for all. No setting is a secret: the cluster's secret is in a file, and only that file's name is
a setting.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from logeion.log.config import BROKER_NAMES, TOPIC_CONFIGS

from ...metadata.image import MetadataImage
from ...metadata.safety import format_settings
from ...rules.topic_names import REPLICAS
from ...runtime.cluster.cluster_view import ClusterView
from ...settings.addresses import advertised_host_port, format_address
from ...settings.config import Config
from ...settings.group_settings import group_defaults, group_setting_ranges
from ...settings.resources import BROKER_CONFIGS, GROUP_CONFIGS, THROTTLES
from ...settings.sections import GroupsSection
from ..core.brokers import own_endpoint
from .config_rows import TYPES, ConfigSource, Layer, Row, broker_config_synonyms, topic_default_synonyms

ADMIN_LISTENER = "logeion.admin.listener"
REGISTRY_URL = "logeion.registry.url"
BROKER_EPOCH = "logeion.broker.epoch"
SAFETY = "logeion.safety"


def broker_config_rows(cluster: ClusterView, local: tuple[str, int]) -> list[Row]:
    """All rows, by name. ``local`` is the address that the client connected to; by default it is the advertised one."""
    mine = cluster.image.brokers.get(cluster.node)
    url = cluster.config.registry_url(own_endpoint(cluster, local).host)
    epoch, safety = str(mine.broker_epoch if mine else -1), format_settings(cluster.image.shared_settings())
    facts = [
        (ADMIN_LISTENER, "string", mine.admin if mine else "", "where this node's admin HTTP listens, host:port"),
        (REGISTRY_URL, "string", url, "the address of this node's schema registry; empty while the registry is off"),
        (BROKER_EPOCH, "long", epoch, "the epoch of this node's registration, which grows with each start"),
        (SAFETY, "string", safety, "the safety settings that all nodes use; empty until safety.version is finalised"),
    ]
    rows = [
        Row(name, [Layer(name, value, ConfigSource.STATIC_BROKER)], TYPES[kind], doc, True)
        for name, kind, value, doc in facts
    ]
    rows += _logeion_config_rows(cluster.config)
    rows += _kafka_config_rows(cluster, local)
    rows += _dynamic_config_rows(cluster)
    return sorted(rows, key=lambda row: row.name)


def cluster_default_rows(image: MetadataImage) -> list[Row]:
    """Only the settings that were set for all brokers while they ran."""
    return [
        Row(key, [Layer(key, known.format_value(value), ConfigSource.BROKERS)], TYPES[known.type], known.doc)
        for key, value in sorted(image.config_overrides("broker", "").items())
        if (known := BROKER_CONFIGS.get(key)) is not None
    ]


def _dynamic_config_rows(cluster: ClusterView) -> list[Row]:
    """The settings that can be set while brokers run, with the values that they fall back on."""
    image, limits = cluster.image, cluster.config.limits
    own = {"max.connections": limits.connections, "max.connections.per.ip": limits.connections_per_address}
    rows = []
    for name, known in BROKER_CONFIGS.items():
        if BROKER_NAMES.get(name) in TOPIC_CONFIGS:
            layers = topic_default_synonyms(image, BROKER_NAMES[name])
        else:
            layers = broker_config_synonyms(image, name, known)
        if name in THROTTLES and len(layers) == 1:
            # Kafka lists no value for an unset throttle. Scripts wait until a removed one has none.
            layers = [Layer(name, None, ConfigSource.DEFAULT)]
        if name in own:
            layers.insert(-1, Layer(name, str(own[name]), ConfigSource.STATIC_BROKER))
        rows.append(Row(name, layers, TYPES[known.type], known.doc))
    return rows


def _logeion_config_rows(config: Config) -> list[Row]:
    """Every setting as ``logeion.<section>.<key>``."""
    rows = []
    defaults = msgspec.to_builtins(Config())
    for section, settings in msgspec.to_builtins(config).items():
        for key, value in settings.items():
            default = defaults[section][key]
            layers = [Layer(f"logeion.{section}.{key}", _format_value(default), ConfigSource.DEFAULT)]
            if value != default:
                layers.insert(0, Layer(f"logeion.{section}.{key}", _format_value(value), ConfigSource.STATIC_BROKER))
            doc = f"[{section}] {key} in the node's file, LOGEION_{section.upper()}__{key.upper()} in its environment"
            rows.append(Row(layers[0].name, layers, _config_type_code(default), doc, True))
    return rows


def _kafka_config_rows(cluster: ClusterView, local: tuple[str, int]) -> list[Row]:
    """Kafka's settings that have an equivalent here: name, type, value, Kafka's default and description."""
    config = cluster.config
    groups, controller, replica, limits = config.groups, config.controller, config.replica, config.limits
    own = own_endpoint(cluster, local)
    listeners, used = config.listeners.all_listeners(), config.listeners.listener_at_port(local[1])
    # The factor that a setting of 0 stands for at present: programs may read it here and create topics with it.
    nodes = {cluster.node, *cluster.image.brokers, *(cluster.image.voters or config.voter_addresses())}
    automatic = min(REPLICAS, len(nodes))
    settings: list[tuple[str, str, object, object, str]] = [
        ("node.id", "int", config.node.id, None, "this broker's number"),
        ("broker.id", "int", config.node.id, -1, "this broker's number"),
        ("broker.rack", "string", config.node.rack, None, "the rack of this broker"),
        (
            "replica.selector.class",
            "string",
            "org.apache.kafka.common.replica.RackAwareReplicaSelector" if replica.selector == "rack" else None,
            None,
            "which replica serves a consumer; by default the leader",
        ),
        ("log.dirs", "list", str(cluster.data_dir), None, "the directory of the partitions' files"),
        ("log.dir", "list", str(cluster.data_dir), None, "the directory of the partitions' files"),
        (
            "advertised.listeners",
            "list",
            [
                f"{listener.effective_name}://"
                f"{format_address(own.host, own.port) if listener is used else advertised_host_port(listener)}"
                for listener in listeners
            ],
            None,
            "the address at which clients reach this broker",
        ),
        ("controller.quorum.voters", "list", config.cluster.voters, [], "the first voters of the metadata quorum"),
        ("num.partitions", "int", config.topics.partitions, 1, "partitions of a new topic, by default"),
        (
            "default.replication.factor",
            "int",
            config.topics.replication_factor or automatic,
            1,
            "replicas of each partition of a new topic, by default",
        ),
        (
            "auto.create.topics.enable",
            "boolean",
            config.topics.auto_create,
            True,
            "whether a client's request for a missing topic creates it",
        ),
        ("delete.topic.enable", "boolean", True, True, "whether topics can be deleted"),
        ("socket.request.max.bytes", "int", limits.frame_bytes, 104_857_600, "the largest request"),
        ("connections.max.idle.ms", "long", limits.idle_ms, 600_000, "time after which an idle connection is closed"),
        (
            "group.min.session.timeout.ms",
            "int",
            groups.min_session_timeout_ms,
            6_000,
            "the shortest session timeout of a member",
        ),
        (
            "group.max.session.timeout.ms",
            "int",
            groups.max_session_timeout_ms,
            1_800_000,
            "the longest session timeout of a member",
        ),
        ("group.max.size", "int", groups.max_size, 2**31 - 1, "the most members of a group"),
        (
            "group.initial.rebalance.delay.ms",
            "int",
            groups.initial_rebalance_delay_ms,
            3_000,
            "how long a new group waits for more members",
        ),
        *_group_config_defaults_and_limits(groups),
        ("group.share.max.size", "int", groups.share_max_size, 200, "the most members of a share group"),
        ("group.share.max.share.sessions", "int", groups.share_max_sessions, 2_000, "the share sessions of a gateway"),
        (
            "group.consumer.max.size",
            "int",
            groups.consumer_max_size,
            2**31 - 1,
            "the most members of a group (KIP-848)",
        ),
        (
            "offset.metadata.max.bytes",
            "int",
            groups.offset_metadata_max_bytes,
            4_096,
            "the largest metadata text of a committed offset",
        ),
        (
            "offsets.retention.minutes",
            "int",
            groups.offsets_retention_ms // 60_000,
            576_000,
            "how long the offsets of a group without members are kept",
        ),
        (
            "offsets.topic.replication.factor",
            "short",
            groups.offsets_replication_factor or automatic,
            3,
            "replicas of each partition of __consumer_offsets, if the topic is created now",
        ),
        ("offsets.topic.num.partitions", "int", groups.offsets_partitions, 50, "partitions of __consumer_offsets"),
        (
            "transaction.state.log.replication.factor",
            "short",
            config.transactions.state_replication_factor or automatic,
            3,
            "replicas of each partition of __transaction_state, if the topic is created now",
        ),
        (
            "transaction.state.log.num.partitions",
            "int",
            config.transactions.state_partitions,
            50,
            "partitions of __transaction_state",
        ),
        (
            "transaction.state.log.min.isr",
            "int",
            config.transactions.state_min_isr,
            2,
            "min.insync.replicas of __transaction_state, if the topic is created now",
        ),
        (
            "transaction.max.timeout.ms",
            "int",
            config.transactions.max_timeout_ms,
            900_000,
            "the longest time-out that a producer may give its transactions",
        ),
        (
            "transactional.id.expiration.ms",
            "int",
            config.transactions.id_expiration_ms,
            604_800_000,
            "how long an unused transactional id is kept",
        ),
        (
            "replica.lag.time.max.ms",
            "long",
            replica.lag_time_max_ms,
            30_000,
            "how long a follower may lag before it is removed from the ISR",
        ),
        (
            "replica.fetch.wait.max.ms",
            "int",
            replica.fetch_wait_ms,
            500,
            "how long a follower's fetch may wait for new records",
        ),
        (
            "replica.fetch.response.max.bytes",
            "int",
            replica.fetch_max_bytes,
            10_485_760,
            "the largest answer to a follower's fetch",
        ),
        (
            "broker.heartbeat.interval.ms",
            "int",
            controller.heartbeat_ms,
            2_000,
            "time between two heartbeats of a node",
        ),
        (
            "broker.session.timeout.ms",
            "int",
            controller.session_ms,
            9_000,
            "time without a heartbeat after which a node is fenced",
        ),
        (
            "controller.quorum.election.timeout.ms",
            "int",
            controller.election_ms,
            1_000,
            "time without a controller after which the voters elect another",
        ),
        (
            "auto.leader.rebalance.enable",
            "boolean",
            controller.rebalance_ms > 0,
            True,
            "whether leaders are moved back to the preferred replicas",
        ),
    ]
    rows = []
    for name, kind, value, default, doc in settings:
        source = ConfigSource.DEFAULT if value == default else ConfigSource.STATIC_BROKER
        rows.append(Row(name, [Layer(name, _format_value(value), source)], TYPES[kind], doc, True))
    return rows


def _format_value(value: object) -> str | None:
    """A value as Kafka writes it."""
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, list) and value and isinstance(value[0], dict):
        return msgspec.json.encode(value).decode()
    if isinstance(value, list):
        return ",".join(map(str, value))
    if isinstance(value, dict):
        return ",".join(f"{key}={item}" for key, item in value.items())
    return str(value)


def _config_type_code(value: object) -> int:
    if isinstance(value, bool):
        return TYPES["boolean"]
    if isinstance(value, int):
        return TYPES["long" if value > 2**31 - 1 else "int"]
    return TYPES["list" if isinstance(value, (list, dict)) else "string"]


def _group_config_defaults_and_limits(groups: GroupsSection) -> Iterator[tuple[str, str, object, object, str]]:
    """The defaults and the ranges of what a single group may set."""
    for key, value in group_defaults(groups).items():
        yield f"group.{key}", "int", value, int(GROUP_CONFIGS[key].default), GROUP_CONFIGS[key].doc
    usual = group_setting_ranges(GroupsSection())
    for key, (lowest, highest) in group_setting_ranges(groups).items():
        protocol, _, name = key.partition(".")
        yield f"group.{protocol}.min.{name}", "int", lowest, usual[key][0], f"the lowest {key} that a group may set"
        yield f"group.{protocol}.max.{name}", "int", highest, usual[key][1], f"the highest {key} that a group may set"
