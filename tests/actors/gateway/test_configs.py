from __future__ import annotations

import asyncio
from typing import Any

import pytest

from logeion.actors.gateway.admin.configs import (
    alter_configs,
    describe_configs,
    incremental_alter_configs,
    list_config_resources,
)
from logeion.actors.metadata.image import ConfigChanged
from logeion.actors.settings.config import Config
from logeion.actors.settings.resources import BROKER_CONFIGS
from logeion.actors.settings.sections import StorageSection
from logeion.log.config import RARE_CONFIGS, TOPIC_CONFIGS
from logeion.wire import apis
from tests.actors.gateway.gateway_world import World
from tests.actors.gateway.test_topics_admin import governed
from tests.harness.error_codes import Code

TOPIC, BROKER, LOGGER, METRICS, GROUP = 2, 4, 8, 16, 32


def describe(world: World, version: int, kind: int, name: str, *keys: str, **more: Any) -> Any:
    resource = apis.DescribeConfigsResource(
        resource_type=kind, resource_name=name, configuration_keys=list(keys) if keys else None
    )
    request = apis.DescribeConfigsRequest(resources=[resource], **more)
    ours, _ = asyncio.run(world.ask(describe_configs, 32, version, request))
    [result] = ours.results
    assert (result.resource_type, result.resource_name) == (kind, name)
    return result


@pytest.mark.parametrize("version", range(1, 5))
def test_a_topic_shows_all_keys_with_their_source(version: int) -> None:
    result = describe(World(), version, TOPIC, "orders")
    rows = {row.name: row for row in result.configs}
    assert rows.keys() == TOPIC_CONFIGS.keys() - RARE_CONFIGS.keys()
    assert (rows["retention.ms"].value, rows["retention.ms"].config_source) == ("1000", 1)
    assert (rows["cleanup.policy"].value, rows["cleanup.policy"].config_source) == ("delete", 5)
    assert not any(row.is_sensitive or row.synonyms for row in rows.values())
    assert [row.name for row in rows.values() if row.read_only] == ["logeion.flush"], "MirrorMaker must not copy it"
    if version >= 3:
        assert (rows["retention.ms"].config_type, rows["cleanup.policy"].config_type) == (5, 7)
        assert rows["retention.ms"].documentation is None


def test_only_the_keys_that_are_named() -> None:
    result = describe(World(), 4, TOPIC, "orders", "retention.ms", "nope")
    assert [row.name for row in result.configs] == ["retention.ms"]


def test_synonyms_tell_what_would_hold_without_the_topics_own_value() -> None:
    world = World(config=Config(storage=StorageSection(flush="os")))
    result = describe(world, 4, TOPIC, "orders", include_synonyms=True, include_documentation=True)
    rows = {row.name: row for row in result.configs}
    retention = [(synonym.name, synonym.value, synonym.source) for synonym in rows["retention.ms"].synonyms]
    assert retention == [("retention.ms", "1000", 1), ("log.retention.ms", "604800000", 5)]
    flush = rows["logeion.flush"]
    assert (flush.value, flush.config_source) == ("os", 4)
    assert [(synonym.value, synonym.source) for synonym in flush.synonyms] == [("os", 4), ("ack", 5)]
    assert all(row.documentation for row in rows.values())


@pytest.mark.parametrize("version", [1, 4])
def test_a_broker_shows_its_settings_and_its_admin_listener(version: int) -> None:
    result = describe(World(), version, BROKER, "1")
    rows = {row.name: row for row in result.configs}
    assert rows["logeion.admin.listener"].value == "127.0.0.1:9644"
    assert rows["advertised.listeners"].value == "PLAINTEXT://127.0.0.1:9092"
    assert (rows["logeion.topics.auto_create"].value, rows["auto.create.topics.enable"].value) == ("true", "true")
    assert rows["log.retention.ms"].value == "604800000"
    assert rows["message.max.bytes"].value == "1048588"
    assert {row.name for row in rows.values() if not row.read_only} == set(BROKER_CONFIGS)
    assert len(rows) == len(result.configs), "no name twice"


@pytest.mark.parametrize(
    ("kind", "name", "code"),
    [
        (TOPIC, "nope", Code.UNKNOWN_TOPIC_OR_PARTITION),
        (TOPIC, "a b", Code.INVALID_TOPIC_EXCEPTION),
        (BROKER, "2", Code.INVALID_REQUEST),
        (BROKER, "one", Code.INVALID_REQUEST),
        (LOGGER, "2", Code.INVALID_REQUEST),
        (GROUP, "", Code.INVALID_REQUEST),
        (99, "", Code.INVALID_REQUEST),
    ],
)
def test_what_cannot_be_described_says_why(kind: int, name: str, code: int) -> None:
    result = describe(World(), 4, kind, name)
    assert result.error_code == code and result.error_message and not result.configs


def test_what_is_set_while_brokers_run_is_shown_with_where_it_was_set() -> None:
    world, key = World(), "follower.replication.throttled.rate"
    for name, value in (("", "100"), ("1", "50"), ("2", "70")):
        world.image.apply(ConfigChanged(resource="broker", name=name, key=key, value=value))
    [row] = describe(world, 4, BROKER, "1", key, include_synonyms=True).configs
    assert [(synonym.value, synonym.source) for synonym in row.synonyms] == [("50", 2), ("100", 3), (str(2**63 - 1), 5)]
    [row] = describe(world, 4, BROKER, "").configs
    assert (row.name, row.value, row.config_source, row.read_only) == (key, "100", 3, False)


def test_a_throttle_has_a_value_only_while_it_is_set() -> None:
    world, key = World(), "leader.replication.throttled.rate"
    for value in ("5", None):
        world.image.apply(ConfigChanged(resource="broker", name="1", key=key, value=value))
        rows = describe(world, 4, BROKER, "1").configs
        rates = [row.value for row in rows if row.name.endswith(("throttled.rate", "bytes.per.second"))]
        assert rates == [None, value, None]


def test_the_cluster_wide_broker_defaults_are_empty() -> None:
    assert describe(World(), 4, BROKER, "").configs == []


def incremental(world: World, version: int, kind: int, name: str, *changes: tuple[str, int, str | None]) -> Any:
    configs = [
        apis.IncrementalAlterableConfig(name=key, config_operation=op, value=value) for key, op, value in changes
    ]
    resource = apis.IncrementalAlterConfigsResource(resource_type=kind, resource_name=name, configs=configs)
    request = apis.IncrementalAlterConfigsRequest(resources=[resource])
    ours, _ = asyncio.run(world.ask(incremental_alter_configs, 44, version, request))
    return ours.responses[0]


@pytest.mark.parametrize("version", [0, 1])
def test_keys_are_set_deleted_appended_and_subtracted(version: int) -> None:
    world = governed()
    changes = [("retention.ms", 1, None), ("segment.bytes", 0, "1048576"), ("cleanup.policy", 2, "compact")]
    assert incremental(world, version, TOPIC, "orders", *changes).error_code == 0
    assert world.image.config_overrides("topic", "orders") == {
        "segment.bytes": "1048576",
        "cleanup.policy": "delete,compact",
    }
    assert incremental(world, version, TOPIC, "orders", ("cleanup.policy", 3, "delete")).error_code == 0
    assert world.image.config_overrides("topic", "orders")["cleanup.policy"] == "compact"


@pytest.mark.parametrize(
    ("kind", "name", "change", "code"),
    [
        (TOPIC, "orders", ("retention.mss", 0, "1"), Code.INVALID_CONFIG),
        (TOPIC, "orders", ("retention.ms", 0, "soon"), Code.INVALID_CONFIG),
        (TOPIC, "orders", ("retention.ms", 0, None), Code.INVALID_REQUEST),
        (TOPIC, "orders", ("retention.ms", 2, "1"), Code.INVALID_CONFIG),
        (TOPIC, "orders", ("retention.ms", 9, "1"), Code.INVALID_REQUEST),
        (TOPIC, "nope", ("retention.ms", 0, "1"), Code.UNKNOWN_TOPIC_OR_PARTITION),
        (TOPIC, "", ("retention.ms", 0, "1"), Code.INVALID_REQUEST),
        (TOPIC, "a b", ("retention.ms", 0, "1"), Code.INVALID_TOPIC_EXCEPTION),
        (BROKER, "1", ("num.partitions", 0, "1"), Code.INVALID_REQUEST),
        (LOGGER, "1", ("root", 0, "LOUD"), Code.INVALID_CONFIG),
    ],
)
def test_a_change_that_cannot_be_made_says_why(
    kind: int, name: str, change: tuple[str, int, str | None], code: int
) -> None:
    world = governed()
    response = incremental(world, 1, kind, name, ("segment.bytes", 0, "1048576"), change)
    assert response.error_code == code and response.error_message
    assert (response.resource_type, response.resource_name) == (kind, name)
    assert world.image.config_overrides("topic", "orders") == {"retention.ms": "1000"}, "all changes or none"


@pytest.mark.parametrize("version", range(3))
def test_the_old_form_replaces_all_that_was_set(version: int) -> None:
    world = governed()
    configs = [apis.AlterableConfig(name="segment.bytes", value="1048576")]
    resource = apis.AlterConfigsResource(resource_type=TOPIC, resource_name="orders", configs=configs)
    for validate_only in (True, False):
        request = apis.AlterConfigsRequest(resources=[resource], validate_only=validate_only)
        ours, _ = asyncio.run(world.ask(alter_configs, 33, version, request))
        assert [(response.error_code, response.error_message) for response in ours.responses] == [(0, None)]
        now = world.image.config_overrides("topic", "orders")
        assert now == ({"retention.ms": "1000"} if validate_only else {"segment.bytes": "1048576"})


def test_a_resource_that_is_listed_twice_is_refused() -> None:
    resource = apis.AlterConfigsResource(resource_type=TOPIC, resource_name="orders", configs=[])
    ours, _ = asyncio.run(
        governed().ask(alter_configs, 33, 2, apis.AlterConfigsRequest(resources=[resource, resource]))
    )
    assert [response.error_code for response in ours.responses] == [Code.INVALID_REQUEST, Code.INVALID_REQUEST]


@pytest.mark.parametrize(
    ("version", "kinds", "found"),
    [
        (0, [], [(METRICS, "all")]),
        (1, [GROUP, LOGGER, BROKER], [(BROKER, "1"), (BROKER, "2"), (LOGGER, "1"), (LOGGER, "2"), (GROUP, "billing")]),
        (1, [GROUP, GROUP], [(GROUP, "billing")]),
        (1, [GROUP, 3], None),
    ],
)
def test_resources_with_a_configuration_are_listed(
    version: int, kinds: list[int], found: list[tuple[int, str]] | None
) -> None:
    world = World()
    for resource, name, key in (("group", "billing", "x"), ("client-metrics", "all", "y")):
        world.image.apply(ConfigChanged(resource=resource, name=name, key=key, value="1"))
    request = apis.ListConfigResourcesRequest(resource_types=kinds)
    answer, _ = asyncio.run(world.ask(list_config_resources, 74, version, request))
    assert answer.error_code == (Code.UNSUPPORTED_VERSION if found is None else 0)
    rows = [(row.resource_type, row.resource_name) for row in answer.config_resources]
    assert rows == (found or [])


def test_a_reason_that_quotes_the_client_fits_into_the_oldest_versions() -> None:
    long = "\x01" * 32_000  # its repr has four times as many characters
    for name, change in (("orders", ("retention.ms", 0, long)), ("orders", (long, 0, "1")), (long, ("x", 0, "1"))):
        response = incremental(governed(), 0, TOPIC, name, change)
        assert (
            response.error_code in (Code.INVALID_TOPIC_EXCEPTION, Code.INVALID_CONFIG)
            and len(response.error_message) < 1_100
        )
    assert describe(World(), 1, BROKER, long).error_code == Code.INVALID_REQUEST
    assert describe(World(), 1, BROKER, "9" * 32_000).error_code == Code.INVALID_REQUEST
