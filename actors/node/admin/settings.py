"""Shows the settings of topics and nodes with their sources, and changes those of topics."""

from __future__ import annotations

from typing import Any, cast

from msgspec.structs import replace

from logeion.client.admin.access import result_or_raise
from logeion.client.admin.admin import BROKER_RESOURCE, DESCRIBE_CONFIGS, TOPIC_RESOURCE, Admin, ConfigValue
from logeion.client.admin.deletions import predict_topic_deletions
from logeion.client.admin.retention import resolve_retention
from logeion.client.net.cluster import Cluster
from logeion.console.routes import Call, HttpError, refuse_bad_values
from logeion.units import convert_settings
from logeion.wire import apis

from ...settings.resources import TOPIC, format_setting_change
from ..monitor.routes.queries import Query
from .kafka import Destroying, Kafka, Name, Partition, Value

_SOURCES = {1: "topic", 2: "node (dynamic)", 3: "cluster", 4: "node", 5: "default"}


class OfTopic(Query, frozen=True):
    """One topic."""

    name: Name


class OfNode(Query, frozen=True):
    """One node."""

    node: Partition


class Changes(Destroying, frozen=True, kw_only=True):
    """The settings that get a value, and those that are inherited again."""

    set: dict[Name, Value] = {}
    unset: list[Name] = []


async def get_topic_settings(kafka: Kafka, call: Call) -> object:
    """``/api/topic/settings``."""
    name = call.parse_query(OfTopic).name

    async def describe_topic(cluster: Cluster) -> object:
        rows = await _describe_configs(cluster, TOPIC_RESOURCE, name, None)
        retention = await resolve_retention(
            cluster, (ConfigValue(row["name"], row["value"], row["source"]) for row in rows)
        )
        return {"rows": rows, "retention": retention.to_json_fields()}

    return await kafka.run_query(call, describe_topic)


async def get_node_settings(kafka: Kafka, call: Call) -> object:
    """``/api/node/settings``."""
    node = call.parse_query(OfNode).node
    if node not in kafka.monitor.node_state.image.brokers:
        raise HttpError(404, f"there is no node {node}")
    return {
        "rows": await kafka.run_query(
            call, lambda cluster: _describe_configs(cluster, BROKER_RESOURCE, str(node), node)
        )
    }


async def _describe_configs(cluster: Cluster, kind: int, name: str, node: int | None) -> list[dict[str, Any]]:
    resource = apis.DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=None)
    request = apis.DescribeConfigsRequest(resources=[resource], include_synonyms=True, include_documentation=True)
    answer = cast(apis.DescribeConfigsResponse, await cluster.call(DESCRIBE_CONFIGS, request, node=node))
    return [
        {
            "name": row.name,
            "value": row.value,
            "source": _SOURCES[row.config_source],
            "inherited": next((other.value for other in row.synonyms if other.source != row.config_source), None),
            # The Gateway calls a topic's own keys of Logeion read-only for the sake of tools that copy topics.
            "read_only": row.read_only and kind != TOPIC_RESOURCE,
            "doc": row.documentation or "",
        }
        for row in sorted(result_or_raise(answer.results[0]).configs, key=lambda row: row.name)
    ]


async def alter_topic_settings(kafka: Kafka, call: Call) -> object:
    """``/api/topic/configure``."""
    asked = call.parse_body(Changes)
    with refuse_bad_values():
        asked = replace(asked, set=convert_settings(asked.set))
    keys = sorted({*asked.set, *asked.unset})
    if not keys:
        raise HttpError(400, "no setting is named", "send `set` or `unset`")
    if asked.confirm != asked.name and (
        losses := await kafka.run_query(
            call, lambda cluster: predict_topic_deletions(cluster, asked.name, asked.set, asked.unset)
        )
    ):
        asked.check_confirmed("; ".join(losses))

    async def alter_topic(cluster: Cluster) -> None:
        await Admin(cluster).alter_topic(asked.name, set_values=asked.set, unset=asked.unset)

    before = kafka.monitor.node_state.image.config_overrides(TOPIC, asked.name)
    changes = (f"{key!r} {format_setting_change(before.get(key), asked.set.get(key))}" for key in keys)
    text = f"changed topic {asked.name!r}: {', '.join(changes)}"
    await kafka.run_audited_change(call, alter_topic, "topic_configured", text, topic=asked.name)
    return {}
