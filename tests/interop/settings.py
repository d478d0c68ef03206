"""Requests about configurations, as they go over the wire: nothing between a test and the broker has an opinion."""

from __future__ import annotations

from functools import partial
from typing import Any

from logeion.wire import apis
from logeion.wire.fields import Struct
from tests.harness import polling
from tests.harness.wire_client import ask

TOPIC, BROKER, LOGGER, METRICS, GROUP = 2, 4, 8, 16, 32
SET, DELETE, APPEND, SUBTRACT = range(4)
INVALID_CONFIG, INVALID_REQUEST, UNKNOWN_TOPIC, BAD_NAME = 40, 42, 3, 17


class Admin:
    """One request a connection, so that nothing between the test and the broker has an opinion."""

    def __init__(self, bootstrap: str) -> None:
        self.bootstrap = bootstrap
        self.broker = next(name for kind, name in self.listed([BROKER]) if kind == BROKER)

    def ask(self, key: int, body: Struct, version: int | None = None) -> Any:
        version = apis.APIS[key].max_version if version is None else version
        return ask(self.bootstrap, key, version, body)

    def create(self, name: str, configs: dict[str, str | None] | None = None) -> int:
        wanted = [apis.CreatableTopicConfig(name=key, value=value) for key, value in (configs or {}).items()]
        topic = apis.CreatableTopic(name=name, num_partitions=1, replication_factor=1, configs=wanted)
        code = self.ask(19, apis.CreateTopicsRequest(topics=[topic], timeout_ms=20_000)).topics[0].error_code
        if not code:
            until(lambda: self.describe(TOPIC, name).error_code == 0)
        return int(code)

    def delete(self, name: str) -> None:
        self.ask(20, apis.DeleteTopicsRequest(topics=[apis.DeleteTopicState(name=name)], timeout_ms=20_000))

    def alter(self, kind: int, name: str, *changes: tuple[str, int, str | None]) -> int:
        configs = [
            apis.IncrementalAlterableConfig(name=key, config_operation=how, value=to) for key, how, to in changes
        ]
        resource = apis.IncrementalAlterConfigsResource(resource_type=kind, resource_name=name, configs=configs)
        return int(self.ask(44, apis.IncrementalAlterConfigsRequest(resources=[resource])).responses[0].error_code)

    def describe(self, kind: int, name: str, *keys: str) -> Any:
        resource = apis.DescribeConfigsResource(
            resource_type=kind, resource_name=name, configuration_keys=[*keys] or None
        )
        request = apis.DescribeConfigsRequest(resources=[resource], include_synonyms=True, include_documentation=True)
        return self.ask(32, request).results[0]

    def value(self, kind: int, name: str, key: str) -> tuple[str | None, int]:
        """The value in force and where it comes from."""
        [row] = self.describe(kind, name, key).configs
        return row.value, row.config_source

    def listed(self, kinds: list[int], version: int = 1) -> list[tuple[int, str]]:
        answer = self.ask(74, apis.ListConfigResourcesRequest(resource_types=kinds), version)
        assert answer.error_code == 0
        return [(resource.resource_type, resource.resource_name) for resource in answer.config_resources]


until = partial(polling.until, seconds=20, pause_s=0.05)
