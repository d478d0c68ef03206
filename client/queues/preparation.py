"""What a worker sets or checks in its group's settings, before it joins."""

from __future__ import annotations

import shlex

from logeion.wire import errors

from ..admin.queue_setup import QueueSetup
from ..admin.queues import AUTO_OFFSET_RESET
from ..errors import said
from ..net.cluster import Cluster
from ..permissions import name_permission_on_denial
from .member import log

_DENIED = (errors.GroupAuthorizationFailedError, errors.TopicAuthorizationFailedError, errors.PolicyViolationError)


async def start_at_earliest(cluster: Cluster, group: str) -> None:
    """Makes a new group begin at the oldest records, or warns that it may not. Raises LogeionError."""
    setup = QueueSetup(cluster, group)
    with name_permission_on_denial("READ"):
        if not await setup.is_new_group():
            return
    try:
        await setup.add_missing_settings({AUTO_OFFSET_RESET: "earliest"})
    except _DENIED as error:
        log.warning(
            "this client may not set where the new queue %r begins (%s). By default a queue skips the jobs that "
            "were sent before its first worker. To get them, stop the workers and run "
            "`logeion queue reset %s --to-earliest` as an administrator",
            *(group, said(error), shlex.quote(group)),
        )


async def apply_safe_settings(cluster: Cluster, group: str) -> None:
    """Sets up retry delays and dead letters. A worker that may not do so takes no job. Raises LogeionError."""
    try:
        await QueueSetup(cluster, group).apply_safe_defaults()
    except _DENIED as error:
        raise errors.ConfigError(
            f"this client may not set up queue {group!r} ({said(error)}). Run `logeion queue setup "
            f"{shlex.quote(group)}` as an administrator. A worker then needs permission to describe the group's "
            "settings, and to write to the dead-letter topic. With safe=False a worker takes the queue as it is"
        ) from error
