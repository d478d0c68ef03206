"""The check before a redrive, which the command and the console share."""

from __future__ import annotations

from collections.abc import Iterable

from logeion.wire.errors import GroupAuthorizationFailedError, GroupIdNotFoundError
from logeion.wire.receipts import is_receipt

from ..consumer.scan import for_each
from ..net.cluster import Cluster
from .admin import Admin
from .queues import SHARE


async def harms_of(cluster: Cluster, name: str, topics: Iterable[str]) -> list[str]:
    """What else a second copy of a job of queue ``name`` would do in these topics. Raises LogeionError."""
    admin = Admin(cluster)
    readers = (listed for listed in await admin.groups() if listed.group != name and not is_receipt(listed.group))
    kinds = {listed.group: listed.kind.lower() for listed in readers}

    async def topics_of(group: str) -> set[str]:
        try:
            if kinds[group] == SHARE:
                return {where.topic for where in await admin.queue_backlog(group)}
            members = (await admin.group(group)).members
            assigned = (where for member in members for where in member.partitions)
            return {where.topic for where in (*await admin.group_offsets(group), *assigned)}
        except (GroupIdNotFoundError, GroupAuthorizationFailedError):
            return set()

    async def note(group: str) -> None:
        read[group] = await topics_of(group)

    read = {group: set[str]() for group in kinds}
    await for_each(kinds, note)
    harms = []
    for topic in sorted(topics):
        if others := [group for group in read if topic in read[group]]:
            harms.append(f"other groups of topic {topic!r} would get the jobs a second time ({', '.join(others[:10])})")
        settings = {setting.name: setting.value or "" for setting in await admin.topic_configs(topic)}
        if "compact" in settings.get("cleanup.policy", ""):
            harms.append(f"topic {topic!r} is compacted, so an old job would replace the newest record of its key")
    return harms
