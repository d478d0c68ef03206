"""A topic's configuration as strings, checked the way Kafka checks it."""

from __future__ import annotations

import pytest

from logeion.log.config import BROKER_ONLY, TOPIC_CONFIGS, LogConfig, parse_topic_config_value
from logeion.wire.errors import ConfigError


def test_defaults_of_the_table_and_of_the_struct_agree() -> None:
    assert LogConfig.from_topic({}) == LogConfig(retention_is_minimum=True)
    assert LogConfig.from_topic({name: row.default for name, row in TOPIC_CONFIGS.items()}) == LogConfig()


def test_each_row_names_a_field_that_exists_and_each_field_has_one_row() -> None:
    named = [field for row in (TOPIC_CONFIGS | BROKER_ONLY).values() for field in row.to_log_config_fields(row.default)]
    of_several_rows = ["subject_strategies", "checked_payloads", "retention_is_minimum"]
    of_the_node = ["max_decompressed_bytes", "max_decoded_records", "compaction_keys"]
    assert sorted(named + of_several_rows + of_the_node) == sorted(LogConfig.__struct_fields__)


def test_values_arrive_with_their_types() -> None:
    config = LogConfig.from_topic(
        {
            "cleanup.policy": "compact, delete",
            "retention.ms": "-1",
            "min.cleanable.dirty.ratio": "0.1",
            "message.timestamp.type": "LogAppendTime",
            "compression.type": "zstd",
            "logeion.flush": "os",
        }
    )
    assert config.compact and config.delete and config.retention_ms == -1
    assert config.min_cleanable_dirty_ratio == 0.1 and config.log_append_time
    assert (config.compression_type, config.flush) == ("zstd", "os")


@pytest.mark.parametrize(
    "name,value",
    [
        ("cleanup.policy", "shred"),
        ("retention.ms", "-2"),
        ("retention.ms", "a week"),
        ("segment.bytes", "3000000000"),
        ("min.cleanable.dirty.ratio", "nan"),
        ("unclean.leader.election.enable", "perhaps"),
        ("compression.type", "lzma"),
        ("logeion.flush", "never"),
    ],
)
def test_a_bad_value_is_refused_with_its_key(name: str, value: str) -> None:
    with pytest.raises(ConfigError, match=name.replace(".", "[.]")):
        parse_topic_config_value(name, value)


def test_without_a_cleanup_policy_nothing_is_removed_and_nothing_compacted() -> None:
    config = LogConfig.from_topic({"cleanup.policy": ""})
    assert not config.compact and not config.delete


@pytest.mark.parametrize(
    ("key", "text"), [("retention.ms", "1_000"), ("cleanup.policy", "delete,"), ("min.cleanable.dirty.ratio", "0_1.0")]
)
def test_what_is_set_now_is_read_as_kafka_reads_it_and_older_logs_as_before(key: str, text: str) -> None:
    with pytest.raises(ConfigError, match=key.replace(".", "[.]")):
        TOPIC_CONFIGS[key].parse_new_value(text)
    TOPIC_CONFIGS[key].parse(text)


@pytest.mark.parametrize(
    ("key", "text", "shown"),
    [
        ("preallocate", " TRUE ", "true"),
        ("cleanup.policy", " compact , delete ", "compact,delete"),
        ("retention.ms", "+5", "5"),
        ("min.cleanable.dirty.ratio", "1", "1.0"),
        ("compression.type", "zstd", "zstd"),
    ],
)
def test_values_are_shown_as_kafka_writes_them(key: str, text: str, shown: str) -> None:
    assert TOPIC_CONFIGS[key].format_value(text) == shown


def test_each_codec_has_a_level_of_its_own_and_its_default_is_none() -> None:
    levels = {"compression.gzip.level": "9", "compression.lz4.level": "12", "compression.zstd.level": "-5"}
    found = {}
    for codec in ("producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"):
        found[codec] = LogConfig.from_topic({"compression.type": codec, **levels}).compression_level()
        assert LogConfig.from_topic({"compression.type": codec}).compression_level() is None
    assert found == {"producer": None, "uncompressed": None, "gzip": 9, "snappy": None, "lz4": 12, "zstd": -5}


def test_an_index_has_room_for_two_entries_however_small_it_may_be() -> None:
    assert LogConfig.from_topic({"segment.index.bytes": "4"}).segment_index_bytes == 24


def test_what_only_brokers_are_told_comes_with_a_topics_configuration_and_cannot_be_set_on_one() -> None:
    assert LogConfig.from_topic({"producer.id.expiration.ms": "5"}).producer_id_expiration_ms == 5
    with pytest.raises(ConfigError, match="Unknown"):
        parse_topic_config_value("producer.id.expiration.ms", "5")


def test_an_unknown_key_is_refused() -> None:
    with pytest.raises(ConfigError, match="Unknown topic config name"):
        parse_topic_config_value("retention.msec", "1")
