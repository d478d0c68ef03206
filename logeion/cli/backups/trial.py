"""Asks a cluster what a new topic would get."""

from __future__ import annotations

from collections.abc import Mapping
from typing import cast

from logeion.cli.kit.common import NOT_AUTHORISED, CliError
from logeion.client.admin.access import result_or_raise
from logeion.client.admin.admin import CREATE_TOPICS, SOURCES, Admin, ConfigValue
from logeion.client.net.cluster import Cluster
from logeion.client.permissions import name_permission_on_denial
from logeion.wire import apis


async def try_topic_creation(
    cluster: Cluster, name: str, partitions: int, replicas: int, own: Mapping[str, str]
) -> tuple[int, dict[str, ConfigValue]]:
    """The topic's number of replicas, and all its settings. Creates nothing, but raises what a creation would."""
    configs = [apis.CreatableTopicConfig(key, value) for key, value in own.items()]
    wanted = apis.CreatableTopic(name, partitions, replicas, configs=configs)
    request = apis.CreateTopicsRequest([wanted], int(cluster.request_timeout_s * 1000), validate_only=True)

    async def send_create_topics() -> apis.CreatableTopicResult:
        answer = cast(apis.CreateTopicsResponse, await Admin(cluster).call(CREATE_TOPICS, request))
        with name_permission_on_denial("CREATE", topic=answer.topics[0].name):
            result_or_raise(answer.topics[0])
        return answer.topics[0]

    result = await cluster.retrying(send_create_topics, what=f"the settings of {name}")
    if not result.configs:
        raise CliError(f"this user may not read the settings of {name}", "use a super user", NOT_AUTHORISED)
    rows = (ConfigValue(row.name, row.value, SOURCES.get(row.config_source, "unknown")) for row in result.configs)
    return result.replication_factor, {row.name: row for row in rows}
