"""What can be set on brokers, groups and client metrics while they run: Kafka's keys, types, defaults and limits.

A broker's keys are the defaults of topic configs (under Kafka's broker names), the throttles of KIP-73, and the limits
on connections. All other settings of a broker are read when it starts. Keys that tune Kafka's own threads and buffers
are unknown here, and so are keys for kinds of groups that are not served.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable
from functools import lru_cache

import msgspec

from logeion.log.config import (
    BOOLEAN,
    BROKER_NAMES,
    BROKER_ONLY,
    INT,
    INT_MAX,
    LIST,
    LONG,
    LONG_MAX,
    NO_LEVEL,
    SETTINGS_1,
    SHARE_1,
    SHARE_2,
    STRING,
    TOPIC_CONFIGS,
    Needs,
    TopicConfig,
    Value,
    accept_any_value,
    choice_validator,
    range_validator,
)
from logeion.wire.errors import KafkaError
from logeion.wire.letter_topics import DEAD_LETTER_PREFIX

from ..metadata.image import CORDONED
from ..rules.queue_settings import EARLIEST, KEYS, LATEST, QueueSettings, parse_reset_duration_ms
from ..rules.topic_names import validate_topic_name
from ..rules.topic_patterns import compile_pattern
from .log_levels import LEVELS, LOGGERS

TOPIC, BROKER, LOGGER, GROUP, CLIENT_METRICS = "topic", "broker", "broker-logger", "group", "client-metrics"
# The name of the "broker" whose keys are the unacknowledged losses of the cluster.
LOSSES = "losses"

_HOUR_MS = 3_600_000


def _build_config_table(
    needs: Needs, *rows: tuple[str, str, str, Callable[[Value], str], str]
) -> dict[str, TopicConfig]:
    return {row[0]: TopicConfig(*row, needs) for row in rows}


THROTTLES: dict[str, TopicConfig] = _build_config_table(
    NO_LEVEL,
    (
        "follower.replication.throttled.rate",
        LONG,
        str(LONG_MAX),
        range_validator(0, LONG_MAX),
        "bytes per second that throttled followers on this broker may fetch (KIP-73)",
    ),
    (
        "leader.replication.throttled.rate",
        LONG,
        str(LONG_MAX),
        range_validator(0, LONG_MAX),
        "bytes per second that leaders on this broker may send to throttled followers (KIP-73)",
    ),
    (
        "replica.alter.log.dirs.io.max.bytes.per.second",
        LONG,
        str(LONG_MAX),
        range_validator(0, LONG_MAX),
        "has no effect: a broker has one log directory, so no replica moves between directories",
    ),
)


def normalize_ip(text: str) -> str:
    """The one spelling of an IP address; "" if the text is no IP address."""
    try:
        return str(ipaddress.ip_address(text.strip("[] ").removeprefix("::ffff:")))
    except ValueError:
        return ""


@lru_cache(maxsize=4)
def parse_per_ip_limits(text: str) -> dict[str, int]:
    """The value of max.connections.per.ip.overrides as a table. Raises ValueError."""
    found = {}
    for item in filter(str.strip, text.split(",")):
        address, _, count = item.strip().rpartition(":")
        if not normalize_ip(address) or not re.fullmatch("[0-9]{1,10}", count):
            raise ValueError(f"{item[:200]!r} is not ADDRESS:COUNT, for example 10.0.0.7:200")
        found[normalize_ip(address)] = int(count)
    return found


def _check_per_ip_overrides(value: Value) -> str:
    try:
        parse_per_ip_limits(str(value))
    except ValueError as error:
        return str(error)
    return ""


CONNECTIONS: dict[str, TopicConfig] = _build_config_table(
    SETTINGS_1,
    (
        "max.connections",
        INT,
        str(INT_MAX),
        range_validator(1, INT_MAX),
        "the most open connections of all clients together",
    ),
    (
        "max.connections.per.ip",
        INT,
        str(INT_MAX),
        range_validator(1, INT_MAX),
        "the most open connections from one IP address",
    ),
    (
        "max.connections.per.ip.overrides",
        STRING,
        "",
        _check_per_ip_overrides,
        "the limits of single addresses, as ADDRESS:COUNT,…",
    ),
)


def _check_wildcard_or_empty(value: Value) -> str:
    return "" if value in ([], ["*"]) else "a broker has one log directory: write * for it"


PLACEMENT: dict[str, TopicConfig] = _build_config_table(
    SETTINGS_1, (CORDONED, LIST, "", _check_wildcard_or_empty, "* keeps new replicas off this broker (KIP-1066)")
)

_DEFAULTS = TOPIC_CONFIGS | BROKER_ONLY
BROKER_CONFIGS: dict[str, TopicConfig] = {
    **{
        name: msgspec.structs.replace(_DEFAULTS[key], name=name, needs=SETTINGS_1 + _DEFAULTS[key].needs)
        for name, key in BROKER_NAMES.items()
    },
    **CONNECTIONS,
    **PLACEMENT,
    **THROTTLES,
}


def _check_offset_reset(value: Value) -> str:
    known = value in (EARLIEST, LATEST) or parse_reset_duration_ms(str(value)) is not None
    return "" if known else "must be earliest, latest, or a duration such as by_duration:PT1H"


def _check_dead_letter_topic(value: Value) -> str:
    if not value:
        return ""
    try:
        validate_topic_name(str(value))
    except KafkaError as error:
        return str(error)
    return "" if str(value).startswith(DEAD_LETTER_PREFIX) else f"the name must begin with {DEAD_LETTER_PREFIX}"


def _queue_setting_row(
    field: str, check: Callable[[Value], str], doc: str
) -> tuple[str, str, str, Callable[[Value], str], str]:
    """The row for a field of ``QueueSettings``, which has its key, type and default."""
    default = getattr(QueueSettings(), field)
    return KEYS[field], {bool: BOOLEAN, int: INT, str: STRING}[type(default)], str(default).lower(), check, doc


DEAD_LETTER_TOPIC = KEYS["dead_letter_topic"]

_HEARTBEAT = (INT, "5000", range_validator(1, 15_000), "time between two heartbeats of a member")
_SESSION = (
    INT,
    "45000",
    range_validator(1, 60_000),
    "time without a heartbeat after which a member is removed from the group",
)
_HALF_A_DAY = range_validator(0, 12 * _HOUR_MS)

# The nodes' settings narrow some of these ranges (``group_settings``).
GROUP_CONFIGS: dict[str, TopicConfig] = _build_config_table(
    SETTINGS_1,
    ("consumer.heartbeat.interval.ms", *_HEARTBEAT),
    ("consumer.session.timeout.ms", *_SESSION),
)
GROUP_CONFIGS |= _build_config_table(
    SHARE_1,
    ("share.heartbeat.interval.ms", *_HEARTBEAT),
    ("share.session.timeout.ms", *_SESSION),
    _queue_setting_row(
        "offset_reset", _check_offset_reset, "where a share group begins in a partition that is new to it"
    ),
    _queue_setting_row(
        "isolation_level",
        choice_validator("read_uncommitted", "read_committed"),
        "read_committed leaves out the records of open and aborted transactions",
    ),
    _queue_setting_row("lock_ms", _HALF_A_DAY, "how long a member may hold a record without renewing its lock"),
    _queue_setting_row(
        "delivery_limit",
        range_validator(1, 1_000),
        "how often a record is delivered before it is dead; if you set this, the delays double",
    ),
    _queue_setting_row("locks_max", range_validator(1, 10_000), "the most records in flight in one partition"),
    _queue_setting_row("may_renew", accept_any_value, "whether members may renew their locks (KIP-1222)"),
)
GROUP_CONFIGS |= _build_config_table(
    SHARE_2,
    _queue_setting_row(
        "dead_letter_topic",
        _check_dead_letter_topic,
        "the topic for rejected and exhausted records (KIP-1191); an empty value drops them",
    ),
    _queue_setting_row(
        "copies_records", accept_any_value, "whether a dead letter has its record's key, value and headers"
    ),
)
GROUP_CONFIGS |= _build_config_table(
    SHARE_1,
    _queue_setting_row(
        "retry_delay_ms",
        _HALF_A_DAY,
        "the first delay of a failed record; unless you set this, one retry comes before it at once",
    ),
    _queue_setting_row("retry_delay_max_ms", _HALF_A_DAY, "the longest delay before a further delivery"),
    _queue_setting_row(
        "overtake", accept_any_value, "whether any number of later records may pass an unfinished record"
    ),
)

_MATCHES = re.compile(
    r"client_(instance_id|id|software_name|software_version|source_address|source_port)\s*=\s*(?P<pattern>[^=]+)"
)


def _check_match_patterns(value: Value) -> str:
    assert isinstance(value, list)
    for item in value:
        found = _MATCHES.fullmatch(item)
        try:
            # RE2, because Python's ``re`` may take minutes, or all of the stack, only to compile a pattern.
            compile_pattern(found["pattern"] if found is not None else "(")
        except ValueError:
            return f"{item[:200]!r} is not PROPERTY=PATTERN, for example client_id=billing.*"
    return ""


CLIENT_METRICS_CONFIGS: dict[str, TopicConfig] = _build_config_table(
    SETTINGS_1,
    (
        "interval.ms",
        INT,
        "300000",
        range_validator(100, _HOUR_MS),
        "time between two pushes of metrics (KIP-714); no effect yet: no client is asked to push",
    ),
    (
        "match",
        LIST,
        "",
        _check_match_patterns,
        "the clients that push metrics, as PROPERTY=PATTERN; empty is all clients",
    ),
    ("metrics", LIST, "", accept_any_value, "the metrics to push, by prefixes of their names; * is all metrics"),
)

# Kafka's words, as they are written; the default is the setting log.level of the node's configuration.
LOGGER_CONFIGS: dict[str, TopicConfig] = _build_config_table(
    SETTINGS_1,
    *(
        (name, STRING, "INFO", choice_validator(*LEVELS), "the log level of this logger and the loggers below it")
        for name in LOGGERS
    ),
)

TABLES: dict[str, dict[str, TopicConfig]] = {
    TOPIC: TOPIC_CONFIGS,
    BROKER: BROKER_CONFIGS,
    LOGGER: LOGGER_CONFIGS,
    GROUP: GROUP_CONFIGS,
    CLIENT_METRICS: CLIENT_METRICS_CONFIGS,
}


def format_setting_change(before: str | None, after: str | None) -> str:
    """The words of an event. No setting that clients can change is a secret."""
    old, new = ("its default" if value is None else repr(value) for value in (before, after))
    return f"from {old} to {new}"
