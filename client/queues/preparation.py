"""What a worker sets or checks in its group's settings, before it joins."""

from __future__ import annotations

import contextlib
import functools
import shlex

from logeion.wire import errors

from ..admin.admin import Admin
from ..admin.queue_setup import QueueSetup
from ..admin.queues import AUTO_OFFSET_RESET, DEAD_LETTER_TOPIC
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
    """Carries out ``safe=True``. A worker that may not do so takes no job. Raises LogeionError."""
    try:
        await QueueSetup(cluster, group).apply_safe_defaults()
    except _DENIED as error:
        raise errors.ConfigError(
            f"safe=True: this client may not set up queue {group!r} ({said(error)}). Run `logeion queue setup "
            f"{shlex.quote(group)}` as an administrator. A worker then needs permission to describe the group's "
            "settings, and to write to the dead-letter topic"
        ) from error


async def warn_if_jobs_are_dropped(cluster: Cluster, group: str) -> None:
    """Warns of a queue without dead letters, if this client may see the queue's settings."""
    with contextlib.suppress(errors.LogeionError):
        settings = await Admin(cluster).queue_configs(group)
        if not any(setting.name == DEAD_LETTER_TOPIC and setting.value for setting in settings):
            _warn_once_of_dropped_jobs(cluster.metadata.cluster_id, group)


@functools.lru_cache(maxsize=1024)
def _warn_once_of_dropped_jobs(cluster_id: str | None, group: str) -> None:
    log.warning(
        "queue %r drops a job that is rejected or fails in all attempts, because it has no dead-letter topic. "
        "Pass safe=True to client.queue, or run `logeion queue setup %s`. safe=False turns this warning off",
        *(group, shlex.quote(group)),
    )
