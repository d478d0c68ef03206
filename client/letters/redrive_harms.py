"""The checks before a redrive, which the command and the console share."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterable
from typing import cast

from logeion.wire import apis, errors
from logeion.wire.letter_topics import OFFSETS_KEPT
from logeion.wire.receipts import is_receipt_group
from logeion.wire.schema.groups import HiddenReaders

from ..admin.admin import Admin
from ..admin.groups import LIST_GROUPS, GroupListing
from ..admin.places import Place, resolve_target_offsets
from ..admin.queues import SHARE
from ..consumer.group_offsets import GroupOffsets
from ..consumer.scan import for_each_concurrently
from ..net.cluster import Cluster
from ..positions import TopicPartition
from .redrive import progress_group_id
from .sources import LetterSource, fetch_topics_of_group
from .topics import fetch_broker_retentions

# Idle groups cause only a warning, so no more than these are read.
IDLE_MAX = 1_000
# Assumed if the brokers do not tell their retention of offsets. It is the default of Kafka.
OFFSETS_KEPT_MINUTES = 7 * 24 * 60
_HIDDEN = "groups that this user may not describe"


async def find_redrive_side_effects(
    cluster: Cluster, source: LetterSource, topics: Iterable[str], warn: Callable[[str], object] = lambda text: None
) -> list[str]:
    """What else a second copy of a record of this source would do in these topics. Raises LogeionError.

    ``warn`` gets what is no reason to refuse: idle readers, and readers that could not be looked for.
    """
    admin, targets, name, noun = Admin(cluster), sorted(topics), source.name, source.noun
    if not targets:
        return []
    groups = [listed for listed in await admin.groups() if listed.group != name and not is_receipt_group(listed.group)]
    if (idle_count := sum(group.idle for group in groups)) > IDLE_MAX:
        warn(f"{idle_count} idle groups were not checked, and may get the {noun}s a second time")
        groups = [group for group in groups if not group.idle]
    read: dict[GroupListing, set[str] | None] = {}

    async def record_group_topics(group: GroupListing) -> None:
        read[group] = await _topics_read_by_group(admin, group)

    await for_each_concurrently(groups, record_group_topics)
    by_broker = await _fetch_hidden_readers(cluster, targets)
    harms = []
    for topic in targets:
        readers = [group for group in groups if topic in (read[group] or ())]
        hidden = [rows[topic] for rows in by_broker if topic in rows]
        active = [group.group for group in readers if not group.idle][:10]
        if active := active + [_HIDDEN] * any(row.active for row in hidden):
            harms.append(f"other groups of topic {topic!r} would get the {noun}s a second time ({', '.join(active)})")
        idle = [group.group for group in readers if group.idle][:10]
        if idle := idle + [_HIDDEN] * any(row.idle for row in hidden):
            warn(f"idle groups of topic {topic!r} may get the {noun}s a second time ({', '.join(idle)})")
        if len(hidden) < len(by_broker) and (None in read.values() or not await _can_list_all_groups(admin)):
            warn(
                f"a broker cannot tell whether {_HIDDEN} read topic {topic!r}; they would get the {noun}s a second time"
            )
        settings = {setting.name: setting.value or "" for setting in await admin.topic_configs(topic)}
        if "compact" in settings.get("cleanup.policy", ""):
            harms.append(f"topic {topic!r} is compacted, so an old {noun} would replace the newest record of its key")
    return harms


async def warn_of_expired_position(cluster: Cluster, source: LetterSource, warn: Callable[[str], object]) -> None:
    """Warns of letters that a redrive may have sent before its offsets expired. Does not raise."""
    topic, group = source.topic, progress_group_id(source.name)
    try:
        partitions = {TopicPartition(topic, row.index) for row in (await cluster.topic(topic)).partitions}
        if not (unmarked := partitions.difference(await GroupOffsets(cluster).fetch_offsets(group))):
            return
        told = (broker.get(OFFSETS_KEPT) for broker in await fetch_broker_retentions(cluster, of_all=False))
        minutes = min(map(int, filter(None, told)), default=OFFSETS_KEPT_MINUTES)
        recent = Place(time_ms=max(int(time.time() * 1000) - minutes * 60_000, 0))
        first_recent = await resolve_target_offsets(cluster, unmarked, recent)
    except errors.LogeionError as error:
        warn(f"the age of the letters is unknown, so an earlier redrive may have sent the oldest: {error}")
        return
    if any(placed.offset > placed.start for placed in first_recent.values()):
        warn(
            f"topic {topic!r} has letters that are older than {minutes / 1440:g} days, and offsets of group {group!r} "
            "may have expired since: if an earlier redrive has sent these letters, they are sent again"
        )


async def _topics_read_by_group(admin: Admin, group: GroupListing) -> set[str] | None:
    """The topics that this group reads; None if the user may not describe the group."""
    try:
        if group.kind.lower() == SHARE:
            return {where.topic for where in await admin.queue_backlog(group.group)}
        return await fetch_topics_of_group(admin, group.group)
    except errors.GroupIdNotFoundError:
        return set()
    except errors.GroupAuthorizationFailedError:
        return None


async def _fetch_hidden_readers(cluster: Cluster, topics: list[str]) -> list[dict[str, HiddenReaders]]:
    """Each broker's answer, by topic. Those of Kafka are empty."""
    # The filter keeps the list of groups out of the response.
    request = apis.ListGroupsRequest(states_filter=["Dead"], hidden_readers_of=topics)

    async def query_all_brokers() -> list[dict[str, HiddenReaders]]:
        await cluster.refresh(())
        found = []
        for node in list(cluster.metadata.brokers):
            answer = cast(apis.ListGroupsResponse, await cluster.call(LIST_GROUPS, request, node=node))
            if answer.error_code:
                raise errors.for_code(answer.error_code)(f"the groups of broker {node}")
            found.append({row.topic: row for row in answer.hidden_readers})
        return found

    return await cluster.retrying(query_all_brokers, what="the readers of the topics")


async def _can_list_all_groups(admin: Admin) -> bool:
    """The whole list of groups needs the same permission as the list of ACLs."""
    try:
        with contextlib.suppress(errors.SecurityDisabledError):
            await admin.acls(resource="cluster")
    except errors.KafkaError:
        return False
    return True
