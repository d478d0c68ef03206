"""A topic's configuration: Kafka's keys, types, defaults and limits, and the struct a log works with.

``TOPIC_CONFIGS`` is the one table: CreateTopics and AlterConfigs validate by it, DescribeConfigs shows it,
``LogConfig`` is read through it. Values travel as strings, as in Kafka.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from logeion.wire.copies import MARK, MIRROR_VERSION, SOURCE_ID
from logeion.wire.errors import ConfigError

LONG_MAX = 2**63 - 1
INT_MAX = 2**31 - 1

# Where nobody has chosen a retention, old records stay until more than this share of the disk is used.
KEEP_DISK_SHARE = 0.5

BOOLEAN, STRING, INT, LONG, DOUBLE, LIST = "boolean", "string", "int", "long", "double", "list"

Value = bool | str | int | float | list[str]


class Level(msgspec.Struct, frozen=True):
    """A feature level below which a node would fail at a setting, or ignore it.

    ``only_for`` selects the parsed values that need the level; None is all values.
    """

    feature: str
    level: int
    only_for: Callable[[Any], bool] | None = None


Needs = tuple[Level, ...]

# These levels are released, so a new key needs a new level. See docs/internals/changes.md.
_SETTINGS, _SHARE, _TIERING = "settings.version", "share.version", "tiering.version"
NO_LEVEL: Needs = ()
SETTINGS_1: Needs = (Level(_SETTINGS, 1),)
SETTINGS_2: Needs = (Level(_SETTINGS, 2),)
SHARE_1: Needs = (*SETTINGS_1, Level(_SHARE, 1))
SHARE_2: Needs = (*SETTINGS_1, Level(_SHARE, 2))
MIRROR_1: Needs = (*SETTINGS_1, Level(MIRROR_VERSION, 1))
TIERING_1: Needs = (*SETTINGS_1, Level(_TIERING, 1))


class TopicConfig(msgspec.Struct, frozen=True):
    """One key: Kafka's type name, default as a string, the check of a parsed value ("" if valid) and a description.

    ``broker`` is the name of the broker config that sets the default for all topics, if there is one.

    ``field`` is the field of ``LogConfig`` that gets the value, or None. ``convert`` makes the field's value from the
    parsed value. For a tuple of fields it returns a tuple.
    """

    name: str
    type: str
    default: str
    check: Callable[[Value], str]
    doc: str
    needs: Needs
    broker: str = ""
    field: str | tuple[str, ...] | None = None
    convert: Callable[[Any], Any] | None = None

    def required_feature_levels(self, text: str) -> dict[str, int]:
        """The level of each feature that this valid value needs."""
        needed = [need for need in self.needs if need.only_for is None or need.only_for(self.parse(text))]
        return {need.feature: need.level for need in sorted(needed, key=lambda need: need.level)}

    def to_log_config_fields(self, text: str) -> dict[str, object]:
        """The fields of ``LogConfig`` that this value sets; raises ``ConfigError``."""
        value: Any = self.parse(text)
        if self.convert is not None:
            value = self.convert(value)
        if isinstance(self.field, tuple):
            return dict(zip(self.field, value, strict=True))
        return {} if self.field is None else {self.field: value}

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

    def parse_new_value(self, text: str) -> Value:
        """``parse`` for a newly set value. It refuses some values that ``parse`` still accepts from older logs."""
        if self.type in (INT, LONG, DOUBLE) and "_" in text:
            raise ConfigError(f"{self.name}={text!r} is not a valid {self.type}: write it without '_'")
        if self.type == LIST and text.strip() and not all(item.strip() for item in text.split(",")):
            raise ConfigError(f"{self.name}={text!r}: the list has an empty item")
        return self.parse(text)

    def format_value(self, text: str) -> str:
        """The value as Kafka writes it."""
        try:
            value = self.parse(text)
        except ConfigError:
            return text
        if isinstance(value, bool):
            return str(value).lower()
        return ",".join(dict.fromkeys(value)) if isinstance(value, list) else str(value)


def _parse_boolean(text: str) -> bool:
    lowered = text.strip().lower()
    if lowered not in ("true", "false"):
        raise ValueError
    return lowered == "true"


def _parse_list(text: str) -> list[str]:
    return [item.strip() for item in text.split(",") if item.strip()]


_PARSERS: dict[str, Callable[[str], Value]] = {
    BOOLEAN: _parse_boolean,
    STRING: str.strip,
    INT: int,
    LONG: int,
    DOUBLE: float,
    LIST: _parse_list,
}


def range_validator(low: float, high: float) -> Callable[[Value], str]:
    def range_error_text(value: Value) -> str:
        # written so that NaN fails
        fine = isinstance(value, (int, float)) and low <= value <= high
        return "" if fine else f"must be between {low} and {high}"

    return range_error_text


def choice_validator(*allowed: str) -> Callable[[Value], str]:
    def choice_error_text(value: Value) -> str:
        return "" if value in allowed else f"must be one of {', '.join(allowed)}"

    return choice_error_text


def _check_cleanup_policy(value: Value) -> str:
    assert isinstance(value, list)
    if any(item not in ("delete", "compact") for item in value):
        return "must be delete, compact or both (delete,compact); empty keeps all records"
    return ""


def _allow_special_value(special: float, check: Callable[[Value], str]) -> Callable[[Value], str]:
    return lambda value: "" if value == special else f"{check(value)}, or {special}" if check(value) else ""


def is_true(text: str | None) -> bool:
    """Whether a valid boolean setting is set, and true."""
    return text is not None and _parse_boolean(text)


def accept_any_value(_value: Value) -> str:
    return ""


_REPLICA = re.compile(r"[0-9]+:[0-9]+")


def _check_throttled_replicas(value: Value) -> str:
    assert isinstance(value, list)
    if value == ["*"] or all(_REPLICA.fullmatch(item) for item in value):
        return ""
    return "must be *, or a list of PARTITION:BROKER, separated by commas"


_CODECS = ("producer", "uncompressed", "gzip", "snappy", "lz4", "zstd")


def _define_config(
    name: str,
    kind: str,
    default: str,
    check: Callable[[Value], str],
    doc: str,
    broker: str = "",
    *,
    field: str | tuple[str, ...] | None,
    needs: Needs,
    convert: Callable[[Any], Any] | None = None,
) -> TopicConfig:
    """A topic's key, which must name its field and its feature levels."""
    return TopicConfig(name, kind, default, check, doc, needs, broker, field, convert)


def _index_by_name(*rows: TopicConfig) -> dict[str, TopicConfig]:
    return {row.name: row for row in rows}


# Kafka accepts an index that is too small for two entries. Each segment then gets room for two.
_TWO_INDEX_ENTRIES = 24
_ANY = (0, LONG_MAX)

TIERED, NO_COPIES, COPY_LAG = "remote.storage.enable", "remote.log.copy.disable", "logeion.remote.copy.max.lag.ms"
# The local retention that means the same as the total retention.
SAME_AS_TOTAL = -2

TOPIC_NAME, RECORD_NAME, TOPIC_RECORD_NAME = "TopicNameStrategy", "RecordNameStrategy", "TopicRecordNameStrategy"
_JAVA_PACKAGE = "io.confluent.kafka.serializers.subject."


def _check_subject_strategy(value: Value) -> str:
    return choice_validator(TOPIC_NAME, RECORD_NAME, TOPIC_RECORD_NAME)(str(value).removeprefix(_JAVA_PACKAGE))


def _schema_validation_configs(part: str) -> list[TopicConfig]:
    """These keys share two fields, which ``_parse_schema_validation`` computes from all of them."""
    by_id = f"whether a record's {part} must name a schema of its subject"
    subject = f"which subject must have the schema of a record's {part}"
    rows: list[tuple[str, str, str, Callable[[Value], str], str]] = [
        (f"confluent.{part}.schema.validation", BOOLEAN, "false", accept_any_value, by_id),
        (f"redpanda.{part}.schema.id.validation", BOOLEAN, "false", accept_any_value, by_id),
        (
            f"confluent.{part}.subject.name.strategy",
            STRING,
            _JAVA_PACKAGE + TOPIC_NAME,
            _check_subject_strategy,
            subject,
        ),
        (f"redpanda.{part}.subject.name.strategy", STRING, TOPIC_NAME, _check_subject_strategy, subject),
        (f"logeion.{part}.payload.validation", BOOLEAN, "false", accept_any_value, f"{by_id}, and fit that schema"),
    ]
    return [_define_config(*row, field=None, needs=SETTINGS_2) for row in rows]


# The keys by which a topic refuses records, under Confluent's and Redpanda's names.
VALIDATION_CONFIGS: dict[str, TopicConfig] = _index_by_name(
    *_schema_validation_configs("key"), *_schema_validation_configs("value")
)

# The keys of a topic that is a copy. Only a cluster's administrator may change them, and no node has a default.
MIRROR_CONFIGS: dict[str, TopicConfig] = _index_by_name(
    _define_config(
        MARK,
        STRING,
        "",
        accept_any_value,
        "the mirror that writes this topic; clients can only read it",
        field="mirror",
        needs=MIRROR_1,
    ),
    _define_config(
        SOURCE_ID,
        STRING,
        "",
        accept_any_value,
        "the id of the topic from which a mirror has copied this one",
        field=None,
        needs=MIRROR_1,
    ),
)

_COPY_LAG_DOC = "in a tiered topic, the age at which a segment is closed so that it can be uploaded"
_TIERING_CONFIGS = _index_by_name(
    _define_config(
        COPY_LAG,
        LONG,
        "3600000",
        range_validator(1, LONG_MAX),
        _COPY_LAG_DOC,
        field="remote_copy_max_lag_ms",
        needs=TIERING_1,
    )
)

# A topic's description has these keys only where they are set.
RARE_CONFIGS: dict[str, TopicConfig] = VALIDATION_CONFIGS | MIRROR_CONFIGS | _TIERING_CONFIGS

TOPIC_CONFIGS: dict[str, TopicConfig] = RARE_CONFIGS | _index_by_name(
    _define_config(
        "cleanup.policy",
        LIST,
        "delete",
        _check_cleanup_policy,
        "delete old segments, compact by key, or both (KIP-71)",
        "log.cleanup.policy",
        field=("compact", "delete"),
        convert=lambda policies: ("compact" in policies, "delete" in policies),
        needs=(Level(_SETTINGS, 1, lambda policies: not policies),),
    ),
    _define_config(
        "compression.gzip.level",
        INT,
        "-1",
        _allow_special_value(-1, range_validator(1, 9)),
        "compression level for compression.type=gzip; -1 is level 6",
        "compression.gzip.level",
        field="compression_gzip_level",
        needs=SETTINGS_1,
    ),
    _define_config(
        "compression.lz4.level",
        INT,
        "9",
        range_validator(1, 17),
        "compression level for compression.type=lz4; up to 9 is fast",
        "compression.lz4.level",
        field="compression_lz4_level",
        needs=SETTINGS_1,
    ),
    _define_config(
        "compression.type",
        STRING,
        "producer",
        choice_validator(*_CODECS),
        "the codec of stored batches; producer keeps each batch's own codec",
        "compression.type",
        field="compression_type",
        needs=NO_LEVEL,
    ),
    _define_config(
        "compression.zstd.level",
        INT,
        "3",
        range_validator(-131_072, 22),
        "compression level for compression.type=zstd",
        "compression.zstd.level",
        field="compression_zstd_level",
        needs=SETTINGS_1,
    ),
    _define_config(
        "delete.retention.ms",
        LONG,
        "86400000",
        range_validator(*_ANY),
        "how long a compacted topic keeps tombstones; longer while a replica is out of sync",
        "log.cleaner.delete.retention.ms",
        field="delete_retention_ms",
        needs=NO_LEVEL,
    ),
    _define_config(
        "errors.deadletterqueue.group.enable",
        BOOLEAN,
        "false",
        accept_any_value,
        "whether share groups may write their dead letters to this topic (KIP-1191)",
        field=None,
        needs=SHARE_2,
    ),
    _define_config(
        "file.delete.delay.ms",
        LONG,
        "60000",
        range_validator(*_ANY),
        "how long a deleted segment's files stay, renamed to .deleted",
        "log.segment.delete.delay.ms",
        field="file_delete_delay_ms",
        needs=NO_LEVEL,
    ),
    _define_config(
        "flush.messages",
        LONG,
        str(LONG_MAX),
        range_validator(1, LONG_MAX),
        "with logeion.flush=interval: records between two syncs",
        "log.flush.interval.messages",
        field="flush_messages",
        needs=NO_LEVEL,
    ),
    _define_config(
        "flush.ms",
        LONG,
        str(LONG_MAX),
        range_validator(*_ANY),
        "with logeion.flush=interval: time between two syncs (1000 if not set)",
        "log.flush.interval.ms",
        field="flush_ms",
        convert=lambda ms: 1_000 if ms == LONG_MAX else ms,
        needs=NO_LEVEL,
    ),
    _define_config(
        "follower.replication.throttled.replicas",
        LIST,
        "",
        _check_throttled_replicas,
        "replicas that are throttled as followers (KIP-73)",
        field=None,
        needs=NO_LEVEL,
    ),
    _define_config(
        "index.interval.bytes",
        INT,
        "4096",
        range_validator(0, INT_MAX),
        "log bytes between two entries of the offset index",
        "log.index.interval.bytes",
        field="index_interval_bytes",
        needs=NO_LEVEL,
    ),
    _define_config(
        "leader.replication.throttled.replicas",
        LIST,
        "",
        _check_throttled_replicas,
        "replicas that are throttled on the leader's side (KIP-73)",
        field=None,
        needs=NO_LEVEL,
    ),
    _define_config(
        "local.retention.bytes",
        LONG,
        "-2",
        range_validator(-2, LONG_MAX),
        "the size of a tiered partition on disk; -1 is no limit, -2 is retention.bytes",
        "log.local.retention.bytes",
        field="local_retention_bytes",
        needs=SETTINGS_1,
    ),
    _define_config(
        "local.retention.ms",
        LONG,
        "-2",
        range_validator(-2, LONG_MAX),
        "the age at which an uploaded segment leaves the disk; -1 is never, -2 is retention.ms",
        "log.local.retention.ms",
        field="local_retention_ms",
        needs=SETTINGS_1,
    ),
    _define_config(
        "max.compaction.lag.ms",
        LONG,
        str(LONG_MAX),
        range_validator(1, LONG_MAX),
        "the longest time until a record is compacted (KIP-354)",
        "log.cleaner.max.compaction.lag.ms",
        field="max_compaction_lag_ms",
        needs=NO_LEVEL,
    ),
    _define_config(
        "max.message.bytes",
        INT,
        "1048588",
        range_validator(0, INT_MAX),
        "the largest record batch: its size after compression, with its header",
        "message.max.bytes",
        field="max_message_bytes",
        needs=NO_LEVEL,
    ),
    _define_config(
        "message.timestamp.after.max.ms",
        LONG,
        "3600000",
        range_validator(*_ANY),
        "how far a record's timestamp may be ahead of the broker's clock (KIP-937)",
        "log.message.timestamp.after.max.ms",
        field="timestamp_after_max_ms",
        needs=NO_LEVEL,
    ),
    _define_config(
        "message.timestamp.before.max.ms",
        LONG,
        str(LONG_MAX),
        range_validator(*_ANY),
        "how far a record's timestamp may be behind the broker's clock (KIP-937)",
        "log.message.timestamp.before.max.ms",
        field="timestamp_before_max_ms",
        needs=NO_LEVEL,
    ),
    _define_config(
        "message.timestamp.type",
        STRING,
        "CreateTime",
        choice_validator("CreateTime", "LogAppendTime"),
        "a record's timestamp is set by the producer or by the broker (KIP-32)",
        "log.message.timestamp.type",
        field="log_append_time",
        convert=lambda kind: kind == "LogAppendTime",
        needs=NO_LEVEL,
    ),
    _define_config(
        "min.cleanable.dirty.ratio",
        DOUBLE,
        "0.5",
        range_validator(0, 1),
        "the uncompacted share of the log at which compaction begins",
        "log.cleaner.min.cleanable.ratio",
        field="min_cleanable_dirty_ratio",
        needs=NO_LEVEL,
    ),
    _define_config(
        "min.compaction.lag.ms",
        LONG,
        "0",
        range_validator(*_ANY),
        "the shortest time until a record is compacted",
        "log.cleaner.min.compaction.lag.ms",
        field="min_compaction_lag_ms",
        needs=NO_LEVEL,
    ),
    _define_config(
        "min.insync.replicas",
        INT,
        "1",
        range_validator(1, INT_MAX),
        "the number of in-sync replicas that a record needs to be acknowledged",
        "min.insync.replicas",
        field="min_insync_replicas",
        needs=NO_LEVEL,
    ),
    _define_config(
        "preallocate",
        BOOLEAN,
        "false",
        accept_any_value,
        "kept for Kafka's tools: a segment's file grows as it is written",
        "log.preallocate",
        field=None,
        needs=SETTINGS_1,
    ),
    _define_config(
        NO_COPIES,
        BOOLEAN,
        "false",
        accept_any_value,
        "stops the uploads of a tiered topic; its remote records stay readable",
        field="remote_log_copy_disable",
        needs=SETTINGS_1,
    ),
    _define_config(
        "remote.log.delete.on.disable",
        BOOLEAN,
        "false",
        accept_any_value,
        "allows switching remote.storage.enable off, which deletes the remote records",
        field=None,
        needs=SETTINGS_1,
    ),
    _define_config(
        TIERED,
        BOOLEAN,
        "false",
        accept_any_value,
        "whether closed segments are uploaded to the store (KIP-405)",
        field=None,
        needs=(*SETTINGS_1, Level(_TIERING, 1, bool)),
    ),
    _define_config(
        "retention.bytes",
        LONG,
        "-1",
        range_validator(-LONG_MAX - 1, LONG_MAX),
        "the largest size of a partition; -1 is no limit",
        "log.retention.bytes",
        field="retention_bytes",
        needs=(Level(_SETTINGS, 1, lambda size: size < -1),),
    ),
    _define_config(
        "retention.ms",
        LONG,
        "604800000",
        range_validator(-1, LONG_MAX),
        "the age at which a segment is deleted; -1 is never. If unset, only while the disk is over half full",
        "log.retention.ms",
        field="retention_ms",
        needs=NO_LEVEL,
    ),
    _define_config(
        "segment.bytes",
        INT,
        "1073741824",
        range_validator(1024, INT_MAX),
        "the size at which a new segment begins; with exactly the default, sooner as the disk fills up",
        "log.segment.bytes",
        field="segment_bytes",
        needs=NO_LEVEL,
    ),
    _define_config(
        "segment.index.bytes",
        INT,
        "10485760",
        range_validator(4, INT_MAX),
        "the size of an index at which a new segment begins",
        "log.index.size.max.bytes",
        field="segment_index_bytes",
        convert=lambda size: max(size, _TWO_INDEX_ENTRIES),
        needs=(Level(_SETTINGS, 1, lambda size: size < _TWO_INDEX_ENTRIES),),
    ),
    _define_config(
        "segment.jitter.ms",
        LONG,
        "0",
        range_validator(*_ANY),
        "the most that is subtracted from segment.ms, at random",
        "log.roll.jitter.ms",
        field="segment_jitter_ms",
        needs=NO_LEVEL,
    ),
    _define_config(
        "segment.ms",
        LONG,
        "604800000",
        range_validator(1, LONG_MAX),
        "the age at which a new segment begins",
        "log.roll.ms",
        field="segment_ms",
        needs=NO_LEVEL,
    ),
    _define_config(
        "unclean.leader.election.enable",
        BOOLEAN,
        "false",
        accept_any_value,
        "whether a replica outside the ISR may become leader; records may then be lost",
        "unclean.leader.election.enable",
        field=None,
        needs=NO_LEVEL,
    ),
    _define_config(
        "logeion.flush",
        STRING,
        "ack",
        choice_validator("ack", "interval", "os"),
        "when to sync: ack is before each acknowledgement, interval is now and then, os is never",
        field="flush",
        needs=NO_LEVEL,
    ),
)


# Settings of a log that no topic can override; the broker's value comes with the topic's configuration.
BROKER_ONLY: dict[str, TopicConfig] = _index_by_name(
    _define_config(
        "producer.id.expiration.ms",
        INT,
        "86400000",
        range_validator(1, INT_MAX),
        "how long the broker remembers an idempotent producer after its last record",
        "producer.id.expiration.ms",
        field="producer_id_expiration_ms",
        needs=SETTINGS_1,
    )
)

# For each topic config, the broker config that sets its default.
BROKER_NAMES: dict[str, str] = {row.broker: key for key, row in (TOPIC_CONFIGS | BROKER_ONLY).items() if row.broker}


def parse_topic_config_value(name: str, value: str) -> Value:
    """The parsed value of a topic config; raises ``ConfigError``, also for an unknown key."""
    return _get_config_definition(name).parse(value)


def is_retention_unchosen(configs: Mapping[str, str]) -> bool:
    """Whether a topic's effective configuration lacks ``retention.ms``. Seven days that are set count as chosen."""
    return "retention.ms" not in configs


def _get_config_definition(name: str) -> TopicConfig:
    known = TOPIC_CONFIGS.get(name)
    if known is None:
        raise ConfigError(f"Unknown topic config name: {name}")
    return known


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
    # Whether nobody has set ``retention.ms``. Older records then go only while the disk is over ``KEEP_DISK_SHARE``.
    retention_is_minimum: bool = False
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
    # The keys of one round of a compaction. Their map takes up to 134 MiB.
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

    def chosen_retention_ms(self) -> int:
        """The age at which records go whatever the disk has free; -1 if there is none."""
        return -1 if self.retention_is_minimum else self.retention_ms

    def local_retention_ms_and_bytes(self) -> tuple[int, int]:
        """The milliseconds and the bytes that a tiered log keeps on disk; a negative value is no limit."""
        return (
            self.retention_ms if self.local_retention_ms == SAME_AS_TOTAL else self.local_retention_ms,
            self.retention_bytes if self.local_retention_bytes == SAME_AS_TOTAL else self.local_retention_bytes,
        )

    @classmethod
    def from_topic(cls, configs: Mapping[str, str]) -> LogConfig:
        """From a topic's effective configuration (absent keys have Kafka's default); raises ``ConfigError``."""
        fields: dict[str, object] = {"retention_is_minimum": is_retention_unchosen(configs)}
        if not VALIDATION_CONFIGS.keys().isdisjoint(configs):
            fields["subject_strategies"], fields["checked_payloads"] = _parse_schema_validation(configs)
        for name, text in configs.items():
            fields |= (BROKER_ONLY.get(name) or _get_config_definition(name)).to_log_config_fields(text)
        if is_true(configs.get(TIERED)):
            # The Controller refuses both together, but it does not see the defaults in another node's file.
            fields["compact"] = False
        return msgspec.convert(fields, cls)


def _parse_schema_validation(configs: Mapping[str, str]) -> tuple[list[tuple[str, str]], list[str]]:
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
