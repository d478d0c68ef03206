"""Kafka's names of broker settings: the table, its hints, and the warnings of ignored variables."""

from __future__ import annotations

import json
import re

import pytest
import yaml
from click.testing import CliRunner
from hypothesis import given
from hypothesis import strategies as st

from logeion.actors.launch import command, options
from logeion.actors.settings import hints
from logeion.actors.settings.addresses import advertised_host_port
from logeion.actors.settings.kafka_names import KAFKA_SETTINGS, find_equivalent_setting
from logeion.actors.settings.loading import all_setting_keys, load_config
from logeion.actors.storage import compaction, upkeep
from logeion.cli.main import cli
from logeion.cli.node.up import up
from logeion.log.config import BROKER_NAMES, TOPIC_CONFIGS
from logeion.wire.errors import ConfigError
from tests.harness.tools import ROOT


def test_the_table_names_only_settings_that_exist():
    own = {f"{section}.{key}" for section, key in all_setting_keys()}
    assert {row.ours for row in KAFKA_SETTINGS.values()} <= {"", *own, *TOPIC_CONFIGS}
    assert f"{compaction.CHECK_S:g} seconds" in find_equivalent_setting("log.cleaner.backoff.ms").note
    assert (
        f"{upkeep.RETENTION_CHECK_S / 60:g} minutes" in find_equivalent_setting("log.retention.check.interval.ms").note
    )


def test_a_brokers_name_on_a_topic_leads_to_its_own_topic_setting():
    for name, key in BROKER_NAMES.items():
        assert key not in TOPIC_CONFIGS or hints.topic_setting_hint(name, "1") == f"; did you mean {key}?"


@pytest.mark.parametrize(
    ("given", "hint"),
    [
        ("log.retention.ms=-1", "did you mean retention.ms?"),
        ("log.retension.ms=-1", "did you mean retention.ms?"),
        ("retention.msec=1", "did you mean retention.ms?"),
        ("local.retension.ms=1", "did you mean local.retention.ms?"),
        ("log.retention.hours=168", "set `retention.ms=604800000`"),
        ("log.retention.minutes=-1", "set `retention.ms=-1`"),
        ("retention.days=7", "is retention.ms, in milliseconds"),
        ("log.retention.huors=7", "is retention.ms, in milliseconds"),
        ("log.retention.check.interval.ms=5", "fixed at 5 minutes"),
        ("retention.check.interval.ms=5", "fixed at 5 minutes"),
        ("log.retention.check.ms=5", "fixed at 5 minutes"),
        ("offsets.retention.ms=5", "set `groups.offsets_retention_ms`"),
        ("retention.gb=5", "is retention.bytes, in bytes"),
        ("log.retention.megabytes=5", "is retention.bytes, in bytes"),
        ("offsets.retention.minutes=1", "set `groups.offsets_retention_ms=60000`"),
    ],
)
def test_no_hint_leads_to_another_retention(given, hint):
    with pytest.raises(ConfigError, match=re.escape(hint)):
        load_config(environment={"LOGEION_TOPICS__CONFIGS": given})


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("num.partitions = 3", "`topics.partitions`"),
        ("[topics]\nnum_partitions = 3", "`topics.partitions`"),
        ('"log.retention.ms" = -1', "`retention.ms` in `topics.configs`"),
        ("[log]\nretention.hours = 1", "`retention.ms=3600000` in `topics.configs`"),
        ('listeners = "PLAINTEXT://:9094,CONTROLLER://:9093"', "`listeners.port=9094`"),
    ],
)
def test_kafkas_name_in_a_nodes_file_is_refused_with_ours(tmp_path, text, hint):
    (tmp_path / "node.toml").write_text(text)
    with pytest.raises(ConfigError, match=re.escape(hint)):
        load_config(tmp_path / "node.toml")


@given(st.sampled_from(list(KAFKA_SETTINGS)) | st.text(), st.none() | st.text())
def test_any_name_and_value_get_an_answer(name, value):
    assert hints.format_unknown_topic_config(name, value).startswith("Unknown topic config name: ")
    said = hints.dynamic_broker_config_hint(name, value, of_node=False)
    assert "LOGEION_" not in said or find_equivalent_setting(name).ours


def test_one_warning_names_the_variables_of_brokers_and_shows_no_password():
    of_clients = {"KAFKA_BOOTSTRAP": "k:1", "KAFKA_GROUP_ID": "g", "KAFKA_SSL_KEYSTORE_PASSWORD": "sesame"}
    assert load_config(environment=of_clients | {"KAFKA_ZOOKEEPER_PORT": "tcp://z:1"}).warnings == []
    names = ["KAFKA_NUM_PARTITIONS", "KAFKA_CFG_LOG_RETENTION_HOURS", "KAFKA_NUM_IO_THREADS", "LOGEION_BROKER_RACK"]
    loaded = load_config(environment=of_clients | dict.fromkeys(names, "2"))
    (warning,) = loaded.warnings
    assert all(word in warning for word in (*names, "topics.partitions", "retention.ms=7200000", "node.rack"))
    assert "sesame" not in warning and "BOOTSTRAP" not in warning and loaded.config == load_config().config


@pytest.mark.parametrize("name", ["KAFKA_CREATE_TOPICS", "KAFKA_ADVERTISED_PORT", "KAFKA_PRINCIPAL_BUILDER_CLASS"])
def test_the_variables_of_common_images_are_named(name):
    (warning,) = load_config(environment={name: "1"}).warnings
    assert name in warning


def test_a_variable_that_a_flag_overrides_is_named():
    variables = {"LOGEION_LISTENERS__PORT": "1", "LOGEION_HTTP__PORT": "2"}
    (warning,) = load_config(None, variables, {"listeners.port": 3, "http.port": 2}).warnings
    assert "LOGEION_LISTENERS__PORT has no effect" in warning


def test_the_images_command_advertises_what_the_manuals_compose_file_says(monkeypatch):
    (words,) = re.findall(r"^CMD (.*)", (ROOT / "Dockerfile").read_text(), re.MULTILINE)
    (compose,) = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/recipes/replace-kafka.md").read_text(), re.DOTALL)
    loaded = []
    monkeypatch.setenv("LOGEION_IMAGE_VOLUME", "/var/lib/logeion")
    monkeypatch.setattr(command, "run", lambda flags: loaded.append(options.load_settings(flags)))
    for variables in ({"LOGEION_LISTENERS__PORT": "1"}, yaml.safe_load(compose)["services"]["kafka"]["environment"]):
        texts = {name: str(value) for name, value in variables.items()}
        assert CliRunner().invoke(up, json.loads(words)[1:], env=texts, **cli.context_settings).exit_code == 0
    told = [list(map(advertised_host_port, each.config.listeners.all_listeners())) for each in loaded]
    assert told == [["127.0.0.1:1"], ["localhost:9092", "kafka:19092"]]
