"""The asyncio admin client: the calls of ``admin.Admin``, and group calls named as in the blocking ``sync_admin``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Unpack

from ..admin.access import AccessAdmin as Core
from ..admin.groups import GroupInfo, GroupListing, Groups
from ..admin.transactions import TransactionAdmin
from ..net.cluster import Cluster, lone_cluster
from ..positions import TopicPartition
from ..settings import ClientSettings, checked


class Admin(Core, TransactionAdmin):
    """Administrative calls. Each raises the broker's error as a KafkaError, or a ClientError."""

    _own_cluster: Cluster | None

    def __init__(self, *, config: Mapping[str, Any] | None = None, **settings: Unpack[ClientSettings]) -> None:
        """An admin client with its own connection, for ``async with``; ``Client.admin`` shares the client's.

        Raises ConfigError.
        """
        cluster = lone_cluster(checked(ClientSettings, settings, config))
        super().__init__(cluster)
        self._groups = Groups(cluster)
        self._own_cluster = cluster

    @classmethod
    def of(cls, cluster: Cluster) -> Admin:
        """An admin client on a shared connection."""
        self = cls.__new__(cls)
        Core.__init__(self, cluster)
        self._groups = Groups(cluster)
        self._own_cluster = None
        return self

    async def __aenter__(self) -> Admin:
        if self._own_cluster is not None:
            await self._own_cluster.start()
        return self

    async def __aexit__(self, kind: object, error: object, traceback: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Disconnects, unless the connection is shared."""
        if self._own_cluster is not None:
            await self._own_cluster.close()

    async def groups(self) -> list[GroupListing]:
        """The consumer groups of all brokers, sorted by name."""
        return await self._groups.ls()

    async def group(self, name: str) -> GroupInfo:
        """One group with its members. Raises GroupIdNotFoundError."""
        return await self._groups.describe(name)

    async def group_offsets(self, name: str) -> dict[TopicPartition, int]:
        """The group's committed offsets by partition."""
        return await self._groups.offsets(name)

    async def commit_group_offsets(self, name: str, offsets: Mapping[TopicPartition, int]) -> None:
        """Sets committed offsets of a group without members. Raises UnknownMemberIdError if the group has members."""
        await self._groups.commit(name, offsets)

    async def delete_group(self, name: str) -> None:
        """Deletes a group and its committed offsets. Raises GroupIdNotFoundError, NonEmptyGroupError."""
        await self._groups.delete(name)
