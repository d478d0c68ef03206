"""A topic's configuration: Kafka's keys, types, defaults and limits, and the struct a log works with.

``TOPIC_CONFIGS`` is the one table: CreateTopics and AlterConfigs validate by it, DescribeConfigs shows it,
``LogConfig`` is read through it. Values travel as strings, as in Kafka.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from logeion.wire.copies import MARK, SOURCE_ID
from logeion.wire.errors import ConfigError

LONG_MAX = 2**63 - 1
INT_MAX = 2**31 - 1

BOOLEAN, STRING, INT, LONG, DOUBLE, LIST = "boolean", "string", "int", "long", "double", "list"

Value = bool | str | int | float | list[str]


class TopicConfig(msgspec.Struct, frozen=True):
    """One key: Kafka's type name, default as a string, the check of a parsed value ("" if valid) and a description.

    ``broker`` is the name of the broker config that sets the default for all topics, if there is one. ``first`` tells
    whether Logeion 0.1.0 can read this value.
    """

    name: str
    type: str
    default: str
    check: Callable[[Value], str]
    doc: str
    broker: str = ""
    first: Callable[[Value], bool] = lambda _value: True

    def parse(self, text: str) -> Value:
        """The value of the right type; raises ``ConfigError`` that names the key, the value and what is allowed."""
        try:
            value = _PARSERS[self.type](text)
        except ValueError:
            raise ConfigError(f"{self.name}={text!r} is not a valid {self.type}") from None
        fault = self.check(value)
        if fault:
            raise ConfigError(f"{self.name}={text!r}: {fault}")
        return value

    def change(self, text: str) -> Value:
        """``parse`` for a newly set value. It refuses some values that ``parse`` still accepts from older logs."""
        if self.type in (INT, LONG, DOUBLE) and "_" in text:
            raise ConfigError(f"{self.name}={text!r} is not a valid {self.type}: write it without '_'")
        if self.type == LIST and text.strip() and not all(item.strip() for item in text.split(",")):
            raise ConfigError(f"{self.name}={text!r}: the list has an empty item")
        return self.parse(text)

    def show(self, text: str) -> str:
        """The value as Kafka writes it."""
        try:
            value = self.parse(text)
        except ConfigError:
            return text
        if isinstance(value, bool):
            return str(value).lower()
        return ",".join(dict.fromkeys(value)) if isinstance(value, list) else str(value)


def _boolean(text: str) -> bool:
    lowered = text.strip().lower()
    if lowered not in ("true", "false"):
        raise ValueError
    return lowered == "true"


def _list(text: str) -> list[str]:
    return [item.strip() for item in text.split(",") if item.strip()]


_PARSERS: dict[str, Callable[[str], Value]] = {
    BOOLEAN: _boolean,
    STRING: str.strip,
    INT: int,
    LONG: int,
    DOUBLE: float,
    LIST: _list,
}


def between(low: float, high: float) -> Callable[[Value], str]:
    def check(value: Value) -> str:
        # written so that NaN fails
        fine = isinstance(value, (int, float)) and low <= value <= high
        return "" if fine else f"must be between {low} and {high}"

    return check


def one_of(*allowed: str) -> Callable[[Value], str]:
    def check(value: Value) -> str:
        return "" if value in allowed else f"must be one of {', '.join(allowed)}"

    return check


def _policies(value: Value) -> str:
    assert isinstance(value, list)
    if any(item not in ("delete", "compact") for item in value):
        return "must be delete, compact or both (delete,compact); empty keeps all records"
    return ""


def _or(special: float, check: Callable[[Value], str]) -> Callable[[Value], str]:
    return lambda value: "" if value == special else f"{check(value)}, or {special}" if check(value) else ""


def is_on(text: str | None) -> bool:
    """Whether a valid boolean setting is set, and true."""
    return text is not None and _boolean(text)


def _never(_value: Value) -> bool:
    """A key that 0.1.0 does not know."""
    return False


def anything(_value: Value) -> str:
    return ""


_REPLICA = re.compile(r"[0-9]+:[0-9]+")


def _replicas(value: Value) -> str:
    assert isinstance(value, list)
    if value == ["*"] or all(_REPLICA.fullmatch(item) for item in value):
        return ""
    return "must be *, or a list of PARTITION:BROKER, separated by commas"


_CODECS = ("producer", "uncompressed", "gzip", "snappy", "lz4", "zstd")


def _table(*rows: tuple[Any, ...]) -> dict[str, TopicConfig]:
    return {row[0]: TopicConfig(*row) for row in rows}


def _at_least(low: int) -> Callable[[Value], bool]:
    return lambda value: isinstance(value, (int, float)) and value >= low


_ANY = (0, LONG_MAX)

TIERED, NO_COPIES, COPY_LAG = "remote.storage.enable", "remote.log.copy.disable", "logeion.remote.copy.max.lag.ms"
# The local retention that means the same as the total retention.
SAME_AS_TOTAL = -2

TOPIC_NAME, RECORD_NAME, TOPIC_RECORD_NAME = "TopicNameStrategy", "RecordNameStrategy", "TopicRecordNameStrategy"
_JAVA_PACKAGE = "io.confluent.kafka.serializers.subject."


def _strategy(value: Value) -> str:
    return one_of(TOPIC_NAME, RECORD_NAME, TOPIC_RECORD_NAME)(str(value).removeprefix(_JAVA_PACKAGE))


def _validation_rows(part: str) -> list[tuple[Any, ...]]:
    by_id = f"whether a record's {part} must name a schema of its subject"
    subject = f"which subject must have the schema of a record's {part}"
    rows = [
        (f"confluent.{part}.schema.validation", BOOLEAN, "false", anything, by_id),
        (f"redpanda.{part}.schema.id.validation", BOOLEAN, "false", anything, by_id),
        (f"confluent.{part}.subject.name.strategy", STRING, _JAVA_PACKAGE + TOPIC_NAME, _strategy, subject),
        (f"redpanda.{part}.subject.name.strategy", STRING, TOPIC_NAME, _strategy, subject),
        (f"logeion.{part}.payload.validation", BOOLEAN, "false", anything, f"{by_id}, and fit that schema"),
    ]
    return [(*row, "", _never) for row in rows]


# The keys by which a topic refuses records, under Confluent's and Redpanda's names.
VALIDATION_CONFIGS: dict[str, TopicConfig] = _table(*_validation_rows("key"), *_validation_rows("value"))

# The keys of a topic that is a copy. Only a cluster's administrator may change them, and no node has a default.
MIRROR_CONFIGS: dict[str, TopicConfig] = _table(
    (MARK, STRING, "", anything, "the mirror that writes this topic; clients can only read it", "", _never),
    (SOURCE_ID, STRING, "", anything, "the id of the topic from which a mirror has copied this one", "", _never),
)

_COPY_LAG_DOC = "in a tiered topic, the age at which a segment is closed so that it can be uploaded"
_TIERING_CONFIGS = _table((COPY_LAG, LONG, "3600000", between(1, LONG_MAX), _COPY_LAG_DOC, "", _never))

# A topic's description has these keys only where they are set.
RARE_CONFIGS: dict[str, TopicConfig] = VALIDATION_CONFIGS | MIRROR_CONFIGS | _TIERING_CONFIGS

TOPIC_CONFIGS: dict[str, TopicConfig] = RARE_CONFIGS | _table(
    (
        "cleanup.policy",
        LIST,
        "delete",
        _policies,
        "delete old segments, compact by key, or both (KIP-71)",
        "log.cleanup.policy",
        bool,
    ),
    (
        "compression.gzip.level",
        INT,
        "-1",
        _or(-1, between(1, 9)),
        "compression level for compression.type=gzip; -1 is level 6",
        "compression.gzip.level",
        _never,
    ),
    (
        "compression.lz4.level",
        INT,
        "9",
        between(1, 17),
        "compression level for compression.type=lz4; up to 9 is fast",
        "compression.lz4.level",
        _never,
    ),
    (
        "compression.type",
        STRING,
        "producer",
        one_of(*_CODECS),
        "the codec of stored batches; producer keeps each batch's own codec",
        "compression.type",
    ),
    (
        "compression.zstd.level",
        INT,
        "3",
        between(-131_072, 22),
        "compression level for compression.type=zstd",
        "compression.zstd.level",
        _never,
    ),
    (
        "delete.retention.ms",
        LONG,
        "86400000",
        between(*_ANY),
        "how long a compacted topic keeps tombstones; longer while a replica is out of sync",
        "log.cleaner.delete.retention.ms",
    ),
    (
        "errors.deadletterqueue.group.enable",
        BOOLEAN,
        "false",
        anything,
        "whether share groups may write their dead letters to this topic (KIP-1191)",
        "",
        _never,
    ),
    (
        "file.delete.delay.ms",
        LONG,
        "60000",
        between(*_ANY),
        "how long a deleted segment's files stay, renamed to .deleted",
        "log.segment.delete.delay.ms",
    ),
    (
        "flush.messages",
        LONG,
        str(LONG_MAX),
        between(1, LONG_MAX),
        "with logeion.flush=interval: records between two syncs",
        "log.flush.interval.messages",
    ),
    (
        "flush.ms",
        LONG,
        str(LONG_MAX),
        between(*_ANY),
        "with logeion.flush=interval: time between two syncs (1000 if not set)",
        "log.flush.interval.ms",
    ),
    (
        "follower.replication.throttled.replicas",
        LIST,
        "",
        _replicas,
        "replicas that are throttled as followers (KIP-73)",
    ),
    (
        "index.interval.bytes",
        INT,
        "4096",
        between(0, INT_MAX),
        "log bytes between two entries of the offset index",
        "log.index.interval.bytes",
    ),
    (
        "leader.replication.throttled.replicas",
        LIST,
        "",
        _replicas,
        "replicas that are throttled on the leader's side (KIP-73)",
    ),
    (
        "local.retention.bytes",
        LONG,
        "-2",
        between(-2, LONG_MAX),
        "the size of a tiered partition on disk; -1 is no limit, -2 is retention.bytes",
        "log.local.retention.bytes",
        _never,
    ),
    (
        "local.retention.ms",
        LONG,
        "-2",
        between(-2, LONG_MAX),
        "the age at which an uploaded segment leaves the disk; -1 is never, -2 is retention.ms",
        "log.local.retention.ms",
        _never,
    ),
    (
        "max.compaction.lag.ms",
        LONG,
        str(LONG_MAX),
        between(1, LONG_MAX),
        "the longest time until a record is compacted (KIP-354)",
        "log.cleaner.max.compaction.lag.ms",
    ),
    (
        "max.message.bytes",
        INT,
        "1048588",
        between(0, INT_MAX),
        "the largest record batch: its size after compression, with its header",
        "message.max.bytes",
    ),
    (
        "message.timestamp.after.max.ms",
        LONG,
        "3600000",
        between(*_ANY),
        "how far a record's timestamp may be ahead of the broker's clock (KIP-937)",
        "log.message.timestamp.after.max.ms",
    ),
    (
        "message.timestamp.before.max.ms",
        LONG,
        str(LONG_MAX),
        between(*_ANY),
        "how far a record's timestamp may be behind the broker's clock (KIP-937)",
        "log.message.timestamp.before.max.ms",
    ),
    (
        "message.timestamp.type",
        STRING,
        "CreateTime",
        one_of("CreateTime", "LogAppendTime"),
        "a record's timestamp is set by the producer or by the broker (KIP-32)",
        "log.message.timestamp.type",
    ),
    (
        "min.cleanable.dirty.ratio",
        DOUBLE,
        "0.5",
        between(0, 1),
        "the uncompacted share of the log at which compaction begins",
        "log.cleaner.min.cleanable.ratio",
    ),
    (
        "min.compaction.lag.ms",
        LONG,
        "0",
        between(*_ANY),
        "the shortest time until a record is compacted",
        "log.cleaner.min.compaction.lag.ms",
    ),
    (
        "min.insync.replicas",
        INT,
        "1",
        between(1, INT_MAX),
        "the number of in-sync replicas that acks=all needs",
        "min.insync.replicas",
    ),
    (
        "preallocate",
        BOOLEAN,
        "false",
        anything,
        "kept for Kafka's tools: a segment's file grows as it is written",
        "log.preallocate",
        _never,
    ),
    (
        NO_COPIES,
        BOOLEAN,
        "false",
        anything,
        "stops the uploads of a tiered topic; its remote records stay readable",
        "",
        _never,
    ),
    (
        "remote.log.delete.on.disable",
        BOOLEAN,
        "false",
        anything,
        "allows switching remote.storage.enable off, which deletes the remote records",
        "",
        _never,
    ),
    (TIERED, BOOLEAN, "false", anything, "whether closed segments are uploaded to the store (KIP-405)", "", _never),
    (
        "retention.bytes",
        LONG,
        "-1",
        between(-LONG_MAX - 1, LONG_MAX),
        "the largest size of a partition; -1 is no limit",
        "log.retention.bytes",
        _at_least(-1),
    ),
    (
        "retention.ms",
        LONG,
        "604800000",
        between(-1, LONG_MAX),
        "the age at which a segment is deleted, by its newest record; -1 is never",
        "log.retention.ms",
    ),
    (
        "segment.bytes",
        INT,
        "1073741824",
        between(1024, INT_MAX),
        "the size at which a new segment begins",
        "log.segment.bytes",
    ),
    (
        "segment.index.bytes",
        INT,
        "10485760",
        between(4, INT_MAX),
        "the size of an index at which a new segment begins",
        "log.index.size.max.bytes",
        _at_least(24),
    ),
    (
        "segment.jitter.ms",
        LONG,
        "0",
        between(*_ANY),
        "the most that is subtracted from segment.ms, at random",
        "log.roll.jitter.ms",
    ),
    ("segment.ms", LONG, "604800000", between(1, LONG_MAX), "the age at which a new segment begins", "log.roll.ms"),
    (
        "unclean.leader.election.enable",
        BOOLEAN,
        "false",
        anything,
        "whether a replica outside the ISR may become leader; records may then be lost",
        "unclean.leader.election.enable",
    ),
    (
        "logeion.flush",
        STRING,
        "ack",
        one_of("ack", "interval", "os"),
        "when to sync: ack is before each acknowledgement, interval is now and then, os is never",
    ),
)


# Settings of a log that no topic can override; the broker's value comes with the topic's configuration.
BROKER_ONLY: dict[str, TopicConfig] = _table(
    (
        "producer.id.expiration.ms",
        INT,
        "86400000",
        between(1, INT_MAX),
        "how long the broker remembers an idempotent producer after its last record",
        "producer.id.expiration.ms",
        _never,
    )
)

# For each topic config, the broker config that sets its default.
BROKER_NAMES: dict[str, str] = {row.broker: key for key, row in (TOPIC_CONFIGS | BROKER_ONLY).items() if row.broker}


def validate(name: str, value: str) -> Value:
    """The parsed value of a topic config; raises ``ConfigError``, also for an unknown key."""
    known = TOPIC_CONFIGS.get(name)
    if known is None:
        raise ConfigError(f"Unknown topic config name: {name}")
    return known.parse(value)


class LogConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The configuration of one log. Times in milliseconds, sizes in bytes; -1 is "no limit" for the two retentions."""

    compact: bool = False
    delete: bool = True
    compression_type: str = "producer"
    compression_gzip_level: int = -1
    compression_lz4_level: int = 9
    compression_zstd_level: int = 3
    delete_retention_ms: int = 86_400_000
    file_delete_delay_ms: int = 60_000
    flush: str = "ack"
    flush_messages: int = LONG_MAX
    flush_ms: int = 1_000
    index_interval_bytes: int = 4_096
    local_retention_bytes: int = SAME_AS_TOTAL
    local_retention_ms: int = SAME_AS_TOTAL
    max_compaction_lag_ms: int = LONG_MAX
    max_message_bytes: int = 1_048_588
    timestamp_after_max_ms: int = 3_600_000
    timestamp_before_max_ms: int = LONG_MAX
    log_append_time: bool = False
    min_cleanable_dirty_ratio: float = 0.5
    min_compaction_lag_ms: int = 0
    min_insync_replicas: int = 1
    mirror: str = ""
    remote_copy_max_lag_ms: int = 3_600_000
    remote_log_copy_disable: bool = False
    retention_bytes: int = -1
    retention_ms: int = 604_800_000
    segment_bytes: int = 1_073_741_824
    segment_index_bytes: int = 10_485_760
    segment_jitter_ms: int = 0
    segment_ms: int = 604_800_000
    # Each part, "key" or "value", that must name a schema, with its strategy; and the parts that must fit it, too.
    subject_strategies: tuple[tuple[str, str], ...] = ()
    checked_payloads: tuple[str, ...] = ()
    # These are no topic configs: the broker sets them for all of its logs.
    producer_id_expiration_ms: int = 86_400_000
    max_decompressed_bytes: int = 64 * 1_048_576
    # Compaction takes memory for each record of a batch, so a batch is limited in records and in bytes.
    max_decoded_records: int = 500_000
    # The keys of one round of a compaction. Their map takes 122 MiB.
    compaction_keys: int = 6_000_000

    def compression_level(self) -> int | None:
        """The level for the codec that ``compression.type`` names; None for the codec's default."""
        levels = {
            "gzip": (self.compression_gzip_level, -1),
            "lz4": (self.compression_lz4_level, 9),
            "zstd": (self.compression_zstd_level, 3),
        }
        level, default = levels.get(self.compression_type, (0, 0))
        return None if level == default else level

    def local_retention(self) -> tuple[int, int]:
        """The milliseconds and the bytes that a tiered log keeps on disk; a negative value is no limit."""
        return (
            self.retention_ms if self.local_retention_ms == SAME_AS_TOTAL else self.local_retention_ms,
            self.retention_bytes if self.local_retention_bytes == SAME_AS_TOTAL else self.local_retention_bytes,
        )

    @classmethod
    def from_topic(cls, configs: Mapping[str, str]) -> LogConfig:
        """From a topic's effective configuration (absent keys have Kafka's default); raises ``ConfigError``."""
        fields: dict[str, object] = {}
        if not VALIDATION_CONFIGS.keys().isdisjoint(configs):
            fields["subject_strategies"], fields["checked_payloads"] = _validation(configs)
        for name, text in configs.items():
            value = BROKER_ONLY[name].parse(text) if name in BROKER_ONLY else validate(name, text)
            if name == "cleanup.policy":
                assert isinstance(value, list)
                fields["compact"], fields["delete"] = "compact" in value, "delete" in value
            elif name == "message.timestamp.type":
                fields["log_append_time"] = value == "LogAppendTime"
            elif name in ("logeion.flush", MARK, COPY_LAG):
                fields[name.removeprefix("logeion.").replace(".", "_")] = value
            elif name == "segment.index.bytes":
                # Kafka accepts a value too small for two entries; each segment then gets room for two.
                assert isinstance(value, int)
                fields["segment_index_bytes"] = max(value, 24)
            elif name == "flush.ms":
                fields["flush_ms"] = value if value != LONG_MAX else 1_000
            elif name.startswith("message.timestamp."):
                fields[name.removeprefix("message.").replace(".", "_")] = value
            else:
                field = name.replace(".", "_")
                if field in cls.__struct_fields__:
                    fields[field] = value
        if is_on(configs.get(TIERED)):
            # The Controller refuses both together, but it does not see the defaults in another node's file.
            fields["compact"] = False
        return msgspec.convert(fields, cls)


def _validation(configs: Mapping[str, str]) -> tuple[list[tuple[str, str]], list[str]]:
    """Any of the keys turns the check on. Of two strategies that are not the default, Confluent's counts."""
    values = {name: row.parse(configs.get(name, row.default)) for name, row in VALIDATION_CONFIGS.items()}
    strategies, payloads = [], []
    for part in ("key", "value"):
        own = [value for name, value in values.items() if f".{part}." in name]
        if True in own:
            named = [value.removeprefix(_JAVA_PACKAGE) for value in own if isinstance(value, str)]
            strategies.append((part, next((name for name in named if name != TOPIC_NAME), TOPIC_NAME)))
        if values[f"logeion.{part}.payload.validation"]:
            payloads.append(part)
    return strategies, payloads
