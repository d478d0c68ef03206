"""Saves and restores what belongs to the whole cluster: settings, ACLs, quotas and users."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Mapping

from logeion.cli.kit.common import NOT_AUTHORISED, CliError
from logeion.client.admin.access import User, result_or_raise
from logeion.client.admin.admin import (
    BROKER_RESOURCE,
    DESCRIBE_CONFIGS,
    INCREMENTAL_ALTER_CONFIGS,
    SET,
    TOPIC_RESOURCE,
    Admin,
    add_config_permission_hint,
)
from logeion.client.errors import error_from_code
from logeion.client.net.cluster import Cluster
from logeion.client.net.metadata import TopicInfo
from logeion.client.permissions import add_missing_permission, name_permission_on_denial
from logeion.log.config import BROKER_NAMES
from logeion.wire import apis
from logeion.wire.errors import SecurityDisabledError, UnsupportedVersionError, for_code

from .archive import SavedSettings, Shared

LIST_CONFIG_RESOURCES = 74
CLIENT_METRICS, GROUP = 16, 32
# For each type of resource, Kafka's ConfigSource of a value that was set on the resource itself.
OWN_SOURCE = {BROKER_RESOURCE: 3, CLIENT_METRICS: 7, GROUP: 8}
# Settings with this in their name belong to a reassignment of the saved cluster.
THROTTLE = ".replication.throttled."


async def fetch_cluster_wide_state(cluster: Cluster) -> Shared:
    """Raises the broker's error if the user may not read a part."""
    admin = Admin(cluster)
    resources = [(BROKER_RESOURCE, ""), *await _list_if_supported(_list_config_resources(admin, CLIENT_METRICS, GROUP))]
    settings = [await fetch_config_overrides(admin, *resource) for resource in resources]
    return Shared(
        [setting for setting in settings if setting.values],
        await _list_if_supported(admin.acls()),
        await _list_if_supported(admin.quotas()),
        await _list_if_supported(admin.users()),
    )


async def list_non_internal_topics(cluster: Cluster) -> list[TopicInfo]:
    """The topics that are not internal. Raises CliError if ACLs hide one of them."""
    admin = Admin(cluster)
    before = set(await _list_if_supported(_list_config_resources(admin, TOPIC_RESOURCE)))
    topics = await admin.topics()
    lasting = before.intersection(await _list_if_supported(_list_config_resources(admin, TOPIC_RESOURCE)))
    if hidden := {name for kind, name in lasting if kind == TOPIC_RESOURCE} - {topic.name for topic in topics}:
        raise CliError(f"this user may not see {min(hidden)}", "use a super user, or name the topics", NOT_AUTHORISED)
    return [topic for topic in topics if not topic.internal]


async def _list_if_supported[T](listing: Awaitable[list[T]]) -> list[T]:
    with contextlib.suppress(SecurityDisabledError, UnsupportedVersionError):
        return await listing
    return []


async def _list_config_resources(admin: Admin, *kinds: int) -> list[tuple[int, str]]:
    answer = await admin.call(LIST_CONFIG_RESOURCES, apis.ListConfigResourcesRequest(list(kinds)))
    assert isinstance(answer, apis.ListConfigResourcesResponse)
    if answer.error_code:
        raise add_missing_permission(
            error_from_code(answer.error_code, "the list of resources with settings"), "DESCRIBE_CONFIGS"
        )
    return [(resource.resource_type, resource.resource_name) for resource in answer.config_resources]


async def fetch_config_overrides(admin: Admin, kind: int, name: str) -> SavedSettings:
    """What is set on this resource itself."""
    resource = apis.DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=None)
    answer = await admin.call(DESCRIBE_CONFIGS, apis.DescribeConfigsRequest(resources=[resource]))
    assert isinstance(answer, apis.DescribeConfigsResponse)
    with name_permission_on_denial("DESCRIBE_CONFIGS", topic=name, group=name):
        own = [
            config for config in result_or_raise(answer.results[0]).configs if config.config_source == OWN_SOURCE[kind]
        ]
    values = {config.name: config.value for config in own if config.value is not None and THROTTLE not in config.name}
    return SavedSettings(kind, name, values)


async def check_restorable(admin: Admin, saved: Shared) -> None:
    """Raises an error if the cluster would refuse the settings, or has no authorizer for the ACLs."""
    await restore_broker_settings(admin, saved, validate_only=True)
    await _check_defaults_are_safe(admin, saved)
    if saved.acls:
        try:
            await admin.acls(resource="cluster")
        except SecurityDisabledError as error:
            raise CliError(
                "the backup has ACLs, but this cluster has no authorizer", "set acls.enabled, or add --skip acls"
            ) from error


async def _check_defaults_are_safe(admin: Admin, saved: Shared) -> None:
    """A default such as log.retention.ms could delete records of the topics that the cluster has already."""
    wanted = next((setting.values for setting in saved.settings if setting.kind == BROKER_RESOURCE), {})
    if wanted and any(not topic.internal for topic in await admin.topics()):
        now = (await fetch_config_overrides(admin, BROKER_RESOURCE, "")).values
        for key in wanted.keys() & BROKER_NAMES.keys():
            if wanted[key] != now.get(key):
                raise CliError(f"the saved {key}={wanted[key]} would change existing topics", "add --skip settings")


async def restore_broker_settings(admin: Admin, saved: Shared, *, validate_only: bool = False) -> None:
    """Sets the saved settings. Other settings stay as they are."""
    for setting in saved.settings:
        changes = [apis.IncrementalAlterableConfig(key, SET, value) for key, value in setting.values.items()]
        resource = apis.IncrementalAlterConfigsResource(setting.kind, setting.name, changes)
        request = apis.IncrementalAlterConfigsRequest([resource], validate_only)
        answer = await admin.call(INCREMENTAL_ALTER_CONFIGS, request)
        assert isinstance(answer, apis.IncrementalAlterConfigsResponse)
        if code := answer.responses[0].error_code:
            raise add_config_permission_hint(for_code(code)(answer.responses[0].error_message or ""), resource)


async def find_missing_users(admin: Admin, saved: Shared) -> list[User]:
    """The saved users that the cluster does not have."""
    there = {user.name for user in await admin.users()} if saved.users else set()
    return [user for user in saved.users if user.name not in there]


async def restore_users_quotas_acls(admin: Admin, saved: Shared, passwords: Mapping[str, str]) -> list[str]:
    """Adds users, quotas and ACLs. Returns the users that are still missing, for lack of a password."""
    missing = await find_missing_users(admin, saved)
    for user in missing:
        if user.name in passwords:
            iterations = max(user.mechanisms.values())
            await admin.set_user(user.name, passwords[user.name], mechanisms=user.mechanisms, iterations=iterations)
    for quota in saved.quotas:
        await admin.set_quota(quota.values, user=quota.user, client_id=quota.client_id, ip=quota.ip)
    # An ACL about the cluster may take away the right to create further ACLs.
    await admin.create_acls(sorted(saved.acls, key=lambda acl: acl.resource == "cluster"))
    return [user.name for user in missing if user.name not in passwords]
