"""The names of all topics, for a command that must know whether its user sees each of them."""

from __future__ import annotations

from typing import cast

from logeion.wire.apis import ListConfigResourcesRequest, ListConfigResourcesResponse
from logeion.wire.errors import UnsupportedVersionError, for_code

from ..net.cluster import Cluster
from ..permissions import add_missing_permission
from .admin import TOPIC_RESOURCE

LIST_CONFIG_RESOURCES = 74


async def list_all_topics(cluster: Cluster, node: int | None) -> set[str]:
    """The topics, also those that ACLs hide from Metadata."""
    request = ListConfigResourcesRequest(resource_types=[TOPIC_RESOURCE])
    try:
        if node is None or not (await cluster.connection(node)).negotiated_version(LIST_CONFIG_RESOURCES):
            return set()
    except UnsupportedVersionError:
        return set()
    answer = cast(ListConfigResourcesResponse, await cluster.call(LIST_CONFIG_RESOURCES, request, node=node))
    if answer.error_code:
        raise add_missing_permission(
            for_code(answer.error_code)("the cluster refuses to list all topics"), "DESCRIBE_CONFIGS"
        )
    return {resource.resource_name for resource in answer.config_resources}
