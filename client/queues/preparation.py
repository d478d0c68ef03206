"""What a worker sets or checks in its group's settings, before it joins."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Sequence

from logeion.wire import errors

from ..admin.admin import Admin
from ..admin.places import Place, resolve_target_offsets
from ..admin.queues import AUTO_OFFSET_RESET
from ..errors import said
from ..net.cluster import Cluster
from ..permissions import name_permission_on_denial
from ..positions import TopicPartition
from .member import log
from .setup import QueueSetup, has_safe_queue_defaults

_DENIED = (errors.GroupAuthorizationFailedError, errors.TopicAuthorizationFailedError, errors.PolicyViolationError)


async def prepare_queue(
    cluster: Cluster, group: str, topics: Sequence[str], *, earliest: bool, safe: bool | None
) -> None:
    """Does what the brokers' defaults leave to do. ``safe`` is None if it was left out. Raises LogeionError."""
    setup = QueueSetup(cluster, group)
    with name_permission_on_denial("READ"):
        is_new = await setup.is_new_group()
    if await has_safe_queue_defaults(cluster):
        if is_new and not earliest:
            await _start_at_latest(cluster, group, topics)
        return
    if is_new and earliest:
        await _start_at_earliest(setup, group)
    if safe is not False:
        await _apply_safe_settings(setup, group, is_asked=bool(safe))


async def _start_at_latest(cluster: Cluster, group: str, topics: Sequence[str]) -> None:
    """A reset needs only a worker's permissions, unlike a setting."""
    admin = Admin(cluster)
    with contextlib.suppress(*_DENIED):
        if any(row.name == AUTO_OFFSET_RESET and row.source == "group" for row in await admin.queue_configs(group)):
            return
    partitions: list[TopicPartition] = []
    for topic in topics:
        with contextlib.suppress(errors.UnknownTopicOrPartitionError):
            partitions += (TopicPartition(topic, row.index) for row in (await cluster.topic(topic)).partitions)
    if ends := await resolve_target_offsets(cluster, partitions, Place(), committed=True):
        with contextlib.suppress(errors.NonEmptyGroupError):  # another first worker was quicker
            await admin.reset_queue(group, {where: placed.offset for where, placed in ends.items()})


async def _start_at_earliest(setup: QueueSetup, group: str) -> None:
    try:
        await setup.add_missing_settings({AUTO_OFFSET_RESET: "earliest"})
    except _DENIED as error:
        log.warning(
            "this client may not set where the new queue %r begins (%s). On this cluster a queue skips the jobs that "
            "were sent before its first worker. To get them, stop the workers and run "
            "`logeion queue reset %s --to-earliest` as an administrator",
            *(group, said(error), shlex.quote(group)),
        )


async def _apply_safe_settings(setup: QueueSetup, group: str, *, is_asked: bool) -> None:
    try:
        await setup.apply_safe_defaults(is_asked=is_asked)
    except _DENIED as error:
        if is_asked:
            raise errors.ConfigError(
                f"safe=True: this client may not set up queue {group!r} ({said(error)}). Run `logeion queue setup "
                f"{shlex.quote(group)}` as an administrator. A worker then needs permission to describe the group's "
                "settings, and to write to the dead-letter topic"
            ) from error
        log.warning(
            "this client may not set up queue %r (%s). On this cluster a queue drops the jobs that keep failing, "
            "unless an administrator has run `logeion queue setup %s`. safe=False turns this warning off",
            *(group, said(error), shlex.quote(group)),
        )
