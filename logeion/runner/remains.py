"""What a dead instance has left in the cluster: open transactions, and members of groups.

Both are known by the instance's id inside their own ids, so the program may use any client.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from pathlib import Path
from typing import NamedTuple

from logeion.client.admin.admin import Admin
from logeion.client.admin.groups import GroupMember
from logeion.client.consumer.classic_member import LEAVE_GROUP
from logeion.client.consumer.consumer_member import CONSUMER_GROUP_HEARTBEAT
from logeion.client.consumer.consumer_membership import LEAVE_STATIC
from logeion.client.consumer.scan import for_each_concurrently
from logeion.client.instance import GROUPS, KEEP, is_id_of_instance
from logeion.client.net.cluster import Cluster
from logeion.client.net.coordinators import GROUP, Coordinator
from logeion.wire import apis, errors

# The member is gone, or its successor has taken its place.
_GONE = (errors.UnknownMemberIdError, errors.FencedInstanceIdError, errors.GroupIdNotFoundError)


class DeadMember(NamedTuple):
    """``kept``: the program has asked that its partitions wait for its next start."""

    group: str
    member: GroupMember
    kept: bool


def read_recorded_groups(state_dir: Path) -> dict[str, bool]:
    """The groups that our client has named in an instance's folder, each with whether it keeps its partitions."""
    found: dict[str, bool] = {}
    for path in (state_dir / GROUPS).glob("*"):
        with contextlib.suppress(OSError, UnicodeError):
            if group := path.read_bytes().decode():
                found[group] = found.get(group, False) or path.suffix == KEEP
    return found


def clear_recorded_groups(state_dir: Path) -> None:
    """Remove the names of the last start: the next one may be another program."""
    shutil.rmtree(state_dir / GROUPS, ignore_errors=True)


class Remains:
    """The calls raise LogeionError."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._admin = Admin(cluster)

    async def abort_transactions(self, instance_id: str) -> None:
        """Abort the instance's open transactions, which hold back readers and the group's offsets."""
        listed = await self._admin.transactions(states=["Ongoing"])
        ids = [entry.transactional_id for entry in listed if is_id_of_instance(entry.transactional_id, instance_id)]
        await asyncio.gather(*map(self._admin.abort_transaction, ids))

    async def collect_instance_members(self, instance_id: str, named: dict[str, bool], found: list[DeadMember]) -> None:
        """Add the instance's members to ``found``: of the ``named`` groups, or else of all that the user may see."""

        async def collect_group_members(group: str) -> None:
            with contextlib.suppress(errors.GroupIdNotFoundError, errors.GroupAuthorizationFailedError):
                described = await self._admin.group(group)
                for member in (
                    member for member in described.members if is_id_of_instance(member.instance_id, instance_id)
                ):
                    found.append(DeadMember(group, member, named.get(group, False)))
                    if described.kind == "consumer":
                        await self._release_static_member(group, member)

        groups = list(named) or [
            listed.group
            for listed in await self._admin.groups()
            if listed.state != "Empty" and listed.kind in ("classic", "consumer")
        ]
        await for_each_concurrently(groups, collect_group_members)

    async def _release_static_member(self, group: str, member: GroupMember) -> None:
        """Under KIP-848 a successor is refused until the member has said that it leaves for a while."""
        request = apis.ConsumerGroupHeartbeatRequest(
            group_id=group, member_id=member.member_id, instance_id=member.instance_id, member_epoch=LEAVE_STATIC
        )
        with contextlib.suppress(*_GONE):
            await Coordinator(self._cluster, GROUP, group).send_request(CONSUMER_GROUP_HEARTBEAT, request)

    async def remove_group_member(self, dead: DeadMember) -> None:
        """Have the group go on without this member. The member's id is named too, so a successor is never hit."""
        identity = apis.MemberIdentity(
            member_id=dead.member.member_id, group_instance_id=dead.member.instance_id, reason="its process has ended"
        )
        with contextlib.suppress(*_GONE):
            await Coordinator(self._cluster, GROUP, dead.group).send_request(
                LEAVE_GROUP,
                apis.LeaveGroupRequest(group_id=dead.group, members=[identity]),
                lambda answer: [(part.error_code, f"group {dead.group!r}") for part in (answer, *answer.members)],
            )
