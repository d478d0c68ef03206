"""DescribeConfigs (32), AlterConfigs (33), IncrementalAlterConfigs (44) and ListConfigResources (74).

The keys of topics, brokers, groups and client metrics are those of ``resources.TABLES``. A broker also shows these
read-only rows:

- the settings it was started with, under Logeion's names (``logeion.storage.flush``), and also under Kafka's names
  where Kafka has a setting that means the same;
- the address of its admin listener (``logeion.admin.listener``), where Logeion's command line finds it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from logeion.wire import apis, errors

from ... import messages as m
from ...metadata.image import Topic
from ...rules.topic_names import validate_topic_name
from ...runtime.cluster.cluster_view import ClusterView
from ...settings import resources
from ..core.pace import count_in_steps, iter_yielding
from ..core.requests import (
    Deadline,
    check_request_item_limit,
    commit_and_wait_applied,
    max_items_per_request,
    truncated_error_message,
)
from ..port.connection import Connection, Exchange
from .authors import report_changed_settings
from .broker_configs import broker_config_rows, cluster_default_rows
from .config_rows import (
    VALUE_MAX,
    Row,
    client_metrics_rows,
    group_config_rows,
    log_level_rows,
    topic_config_rows,
    unacknowledged_loss_rows,
)

AlterRequest = apis.AlterConfigsRequest | apis.IncrementalAlterConfigsRequest

# Kafka's numbers for kinds of resources, and the controller's names for them.
TOPIC, BROKER, LOGGER, CLIENT_METRICS, GROUP = 2, 4, 8, 16, 32
KINDS = {
    TOPIC: resources.TOPIC,
    BROKER: resources.BROKER,
    LOGGER: resources.LOGGER,
    CLIENT_METRICS: resources.CLIENT_METRICS,
    GROUP: resources.GROUP,
}

# Kafka's numbers for the operations of IncrementalAlterConfigs, and the controller's names for them.
SET, DELETE = 0, 1
OPERATIONS = {SET: "set", DELETE: "delete", 2: "append", 3: "subtract"}

# Requests for configuration carry no timeout; their clients wait 30 s or more.
TIMEOUT_S = 15.0


def _resource_config_rows(
    cluster: ClusterView, connection: Connection, resource: apis.DescribeConfigsResource
) -> list[Row]:
    image, name = cluster.image, resource.resource_name
    match resource.resource_type:
        case 2:
            return topic_config_rows(image, image.config_overrides(resources.TOPIC, _require_topic(cluster, name).name))
        case 4 if not name:
            return cluster_default_rows(image)
        case 4 if name == resources.LOSSES:
            return unacknowledged_loss_rows(image)
        case 4:
            _check_is_this_broker(cluster, name)
            return broker_config_rows(cluster, connection.local)
        case 8:
            _check_is_this_broker(cluster, name)
            return log_level_rows(image, cluster.config.log.level)
        case 16 | 32 if not name:
            raise errors.InvalidRequestError("the resource's name is empty")
        case 16:
            return client_metrics_rows(image, name)
        case 32:
            return group_config_rows(image, name, cluster.config.groups, has_acls=bool(cluster.config.acls.enabled))
    raise _unsupported_resource_error(resource.resource_type)


def _unsupported_resource_error(kind: int) -> errors.KafkaError:
    return errors.InvalidRequestError(f"resources of the kind number {kind} have no configuration")


def _require_topic(cluster: ClusterView, name: str) -> Topic:
    validate_topic_name(name)
    topic = cluster.image.topic(name)
    if topic is None:
        raise errors.UnknownTopicOrPartitionError(f"there is no topic {name!r}")
    return topic


def _check_is_this_broker(cluster: ClusterView, name: str) -> None:
    if not name.isascii() or not name.isdigit():
        raise errors.InvalidRequestError(f"the name of a broker must be its number, not {name!r}")
    if name != str(cluster.node):
        raise errors.InvalidRequestError(f"ask broker {name} itself: this is broker {cluster.node}")


def _row_to_result(row: Row, synonyms: bool, documentation: bool) -> apis.DescribeConfigsResourceResult:
    return apis.DescribeConfigsResourceResult(
        name=row.name,
        value=row.layers[0].value,
        read_only=row.read_only,
        config_source=row.layers[0].source,
        synonyms=[
            apis.DescribeConfigsSynonym(name=layer.name, value=layer.value, source=layer.source)
            for layer in row.layers
            if layer.name and layer.value is not None
        ]
        if synonyms
        else [],
        config_type=row.type,
        documentation=row.doc if documentation else None,
    )


async def describe_configs(
    cluster: ClusterView, exchange: Exchange, request: apis.DescribeConfigsRequest
) -> apis.DescribeConfigsResponse:
    """Handler of DescribeConfigs: the named keys of each resource, or all keys (null or an empty list)."""
    known: dict[tuple[object, ...], apis.DescribeConfigsResourceResult] = {}

    def cached_row_result(row: Row) -> apis.DescribeConfigsResourceResult:
        # Most rows are the same for all topics. A million objects would hold up the garbage collector.
        key = (row.name, row.type, row.doc, row.read_only, *row.layers)
        if key not in known:
            known[key] = _row_to_result(row, request.include_synonyms, request.include_documentation)
        return known[key]

    results = []
    async for resource in iter_yielding(request.resources):
        result = apis.DescribeConfigsResult(
            error_message=None, resource_type=resource.resource_type, resource_name=resource.resource_name
        )
        try:
            check_request_item_limit(
                cluster, len(request.resources), "resources", max_items_per_request(cluster.config)
            )
            keys = {key async for key in iter_yielding(resource.configuration_keys or ())}
            result.configs = [
                cached_row_result(row)
                for row in _resource_config_rows(cluster, exchange.connection, resource)
                if not keys or row.name in keys
            ]
        except errors.KafkaError as error:
            result.error_code, result.error_message = error.code, truncated_error_message(error)
        results.append(result)
    return apis.DescribeConfigsResponse(results=results)


def _parse_config_change(key: str, operation: int, value: str | None) -> m.ConfigChange:
    """One change for the controller, which checks key and value."""
    if operation not in OPERATIONS:
        raise errors.InvalidRequestError(f"{operation} is not an operation on a configuration")
    if operation == DELETE:
        return m.ConfigChange(key=key, operation="delete")
    if value is None:
        raise errors.InvalidRequestError(f"{key}: the operation {OPERATIONS[operation]} needs a value")
    if len(value) > VALUE_MAX:
        raise errors.InvalidConfigError(f"{key}: a value of {len(value)} characters; at most {VALUE_MAX} are allowed")
    return m.ConfigChange(key=key, operation=OPERATIONS[operation], value=value)


async def _alter_resource(connection: Connection, request: AlterRequest, resource: Any, deadline: Deadline) -> None:
    """Alter one resource of the request: all of the changes or none. Raises KafkaError."""
    kind, name = resource.resource_type, resource.resource_name
    if kind not in KINDS:
        raise _unsupported_resource_error(kind)
    if kind == TOPIC:
        if not name:
            raise errors.InvalidRequestError("the topic's name is empty; set the defaults of all topics on the brokers")
        validate_topic_name(name)
    replace = isinstance(request, apis.AlterConfigsRequest)
    changes = []
    async for config in iter_yielding(resource.configs):
        operation = (DELETE if config.value is None else SET) if replace else config.config_operation
        changes.append(_parse_config_change(config.name, operation, config.value))
    message = m.AlterConfigs(
        resource=KINDS[kind], name=name, changes=changes, validate_only=request.validate_only, replace=replace
    )
    cluster, keys = connection.cluster, {change.key async for change in iter_yielding(changes)}

    def read_values() -> dict[str, str]:
        values = cluster.image.config_overrides(KINDS[kind], name)
        return {key: value for key, value in values.items() if replace or key in keys}

    before = read_values()
    await commit_and_wait_applied(cluster, message, m.ConfigsAltered, deadline)
    if not request.validate_only:
        report_changed_settings(connection, KINDS[kind], name, before, read_values())


async def _alter_all_resources(
    cluster: ClusterView, exchange: Exchange, request: AlterRequest
) -> list[apis.AlterConfigsResourceResponse]:
    """One response for each resource; a resource listed twice is refused, as in Kafka."""
    deadline = Deadline(TIMEOUT_S)
    count = await count_in_steps((resource.resource_type, resource.resource_name) for resource in request.resources)
    asked: Sequence[Any] = request.resources
    responses = []
    async for resource in iter_yielding(asked):
        kind, name = resource.resource_type, resource.resource_name
        response = apis.AlterConfigsResourceResponse(error_message=None, resource_type=kind, resource_name=name)
        responses.append(response)
        try:
            check_request_item_limit(cluster, len(asked), "resources", max_items_per_request(cluster.config))
            if count[kind, name] > 1:
                raise errors.InvalidRequestError("this resource is listed more than once in this request")
            await _alter_resource(exchange.connection, request, resource, deadline)
        except errors.KafkaError as error:
            response.error_code, response.error_message = error.code, truncated_error_message(error)
    return responses


async def alter_configs(
    cluster: ClusterView, exchange: Exchange, request: apis.AlterConfigsRequest
) -> apis.AlterConfigsResponse:
    """Handler of AlterConfigs, the old form: named keys are set, all others go back to their defaults."""
    return apis.AlterConfigsResponse(responses=await _alter_all_resources(cluster, exchange, request))


async def incremental_alter_configs(
    cluster: ClusterView, exchange: Exchange, request: apis.IncrementalAlterConfigsRequest
) -> apis.IncrementalAlterConfigsResponse:
    """Handler of IncrementalAlterConfigs (KIP-339): set, delete, append and subtract; other keys stay as they are."""
    return apis.IncrementalAlterConfigsResponse(responses=await _alter_all_resources(cluster, exchange, request))


async def list_config_resources(
    cluster: ClusterView, exchange: Exchange, request: apis.ListConfigResourcesRequest
) -> apis.ListConfigResourcesResponse:
    """Handler of ListConfigResources: all topics and brokers, and the groups and client metrics that have settings.

    Version 0 lists only client metrics. From version 1 on, an empty list of kinds means every kind.
    """
    image = cluster.image
    named: dict[int, list[str]] = {TOPIC: sorted(topic.name for topic in image.topics.values())}
    named[BROKER] = named[LOGGER] = [str(node) for node in sorted(image.brokers)]
    for kind in (CLIENT_METRICS, GROUP):
        named[kind] = sorted(image.configured_resource_names(KINDS[kind]))
    wanted = ([CLIENT_METRICS] if exchange.header.api_version == 0 else request.resource_types) or list(named)
    if not named.keys() >= set(wanted):
        return apis.ListConfigResourcesResponse(error_code=errors.UnsupportedVersionError.code)
    found = [(kind, name) for kind in sorted(set(wanted)) for name in named[kind]]
    return apis.ListConfigResourcesResponse(
        config_resources=[
            apis.ConfigResource(resource_name=name, resource_type=kind) async for kind, name in iter_yielding(found)
        ]
    )
