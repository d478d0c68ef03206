"""Reads and sets the committed offsets of consumer groups, from outside the group.

Each request goes to the group's coordinator, which is looked up first. ``retries.retry_advice`` decides on retries.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping, Sequence
from typing import cast

import msgspec

from logeion.wire import apis
from logeion.wire.errors import CoordinatorNotAvailableError, KafkaError, LogeionError, NotCoordinatorError, for_code
from logeion.wire.fields import Struct

from ..errors import ClientError
from ..net.cluster import Cluster
from ..net.coordinators import FIND_COORDINATOR, GROUP, find_coordinator, required_acl_operation
from ..permissions import add_missing_permission, name_permission_on_denial
from ..positions import TopicPartition, partitions_by_topic
from .scan import for_each_concurrently

OFFSET_COMMIT, OFFSET_FETCH = 8, 9
# The most offsets that one request commits.
TOGETHER = 1000
# The most groups whose offsets one request asks for.
GROUPS_TOGETHER = 100


class CommittedOffset(msgspec.Struct, frozen=True):
    """A group's committed offset in a partition; ``leader_epoch`` is -1 if none was committed with it."""

    offset: int
    metadata: str = ""
    leader_epoch: int = -1


class GroupOffsets:
    """Calls about committed offsets. Each raises the broker's error as a KafkaError, or a ClientError."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.coordinators: dict[str, int] = {}

    async def fetch_offsets(self, group: str) -> dict[TopicPartition, int]:
        """The group's committed offsets by partition; empty for a group that does not exist."""
        return {tp: offset.offset for tp, offset in (await self.fetch_offsets_with_metadata(group)).items()}

    async def fetch_offsets_with_metadata(
        self,
        group: str,
        partitions: Iterable[TopicPartition] | None = None,
        *,
        stable: bool = False,
        deadline_s: float | None = None,
    ) -> dict[TopicPartition, CommittedOffset]:
        """The group's committed offsets in these partitions (default: all), with their metadata and leader epochs.

        ``stable`` waits for unfinished transactions that commit offsets of this group (KIP-447), and raises
        UnstableOffsetCommitError after ``deadline_s``. Kafka reports a partition whose first commit is in such a
        transaction only if ``partitions`` names it.
        """
        request = _build_offset_fetch_request([group], partitions, stable)

        async def fetch_offsets_once() -> dict[TopicPartition, CommittedOffset]:
            answer = await self.call_coordinator_once(group, OFFSET_FETCH, request, apis.OffsetFetchResponse)
            return _parse_committed_offsets(group, answer.groups[0] if answer.groups else answer)

        return await self._cluster.retrying(
            fetch_offsets_once, what=f"the offsets of group {group!r}", deadline_s=deadline_s
        )

    async def committed_for_groups(
        self,
        groups: Iterable[str],
        partitions: Sequence[TopicPartition] | None = None,
        *,
        stable: bool = False,
        deadline_s: float | None = None,
    ) -> dict[str, dict[TopicPartition, CommittedOffset] | LogeionError]:
        """``fetch_offsets_with_metadata`` for many groups, with each group's offsets or its error.

        One request asks about many groups (KIP-699, KIP-709). A group without an answer is then asked about alone.
        """
        names = sorted(groups)
        found: dict[str, dict[TopicPartition, CommittedOffset] | LogeionError] = {}
        with contextlib.suppress(LogeionError):
            for at in range(0, len(names), GROUPS_TOGETHER):
                await self._fetch_offsets_batched(names[at : at + GROUPS_TOGETHER], partitions, stable, found)

        async def fetch_one_group(group: str) -> None:
            try:
                found[group] = await self.fetch_offsets_with_metadata(
                    group, partitions, stable=stable, deadline_s=deadline_s
                )
            except LogeionError as error:
                found[group] = error

        await for_each_concurrently([group for group in names if group not in found], fetch_one_group)
        return found

    async def _fetch_offsets_batched(
        self,
        groups: list[str],
        partitions: Sequence[TopicPartition] | None,
        stable: bool,
        found: dict[str, dict[TopicPartition, CommittedOffset] | LogeionError],
    ) -> None:
        for node, asked in (await self.sort_by_coordinator(groups)).items():
            answer = await self._cluster.call(
                OFFSET_FETCH, _build_offset_fetch_request(asked, partitions, stable), node=node
            )
            for row in cast(apis.OffsetFetchResponse, answer).groups:
                if row.group_id in asked:
                    with contextlib.suppress(KafkaError):
                        found[row.group_id] = _parse_committed_offsets(row.group_id, row)

    async def sort_by_coordinator(self, groups: list[str]) -> dict[int, list[str]]:
        """The groups by their coordinators' node ids, without those for which one request names none."""
        if unknown := [group for group in groups if group not in self.coordinators]:
            question = apis.FindCoordinatorRequest(key=unknown[0], key_type=GROUP, coordinator_keys=unknown)
            located = cast(apis.FindCoordinatorResponse, await self._cluster.call(FIND_COORDINATOR, question))
            self.coordinators.update((row.key, row.node_id) for row in located.coordinators if not row.error_code)
        by_node: dict[int, list[str]] = {}
        for group in groups:
            if group in self.coordinators:
                by_node.setdefault(self.coordinators[group], []).append(group)
        return by_node

    async def commit(
        self,
        group: str,
        offsets: Mapping[TopicPartition, int],
        metadata: Mapping[TopicPartition, str] | None = None,
        epochs: Mapping[TopicPartition, int] | None = None,
        *,
        deadline_s: float | None = None,
        quiet_ms: int = 0,
    ) -> None:
        """Sets committed offsets of a group without members. Raises UnknownMemberIdError if the group has members.

        A consumer passes ``quiet_ms=-1``. Above 0, Logeion raises NonEmptyGroupError if one has committed so lately.
        """
        notes, wrote = metadata or {}, epochs or {}
        rest = list(offsets.items())
        while rest:
            part, rest = rest[:TOGETHER], rest[TOGETHER:]
            topics: dict[str, list[apis.OffsetCommitRequestPartition]] = {}
            for where, offset in part:
                entry = apis.OffsetCommitRequestPartition(
                    partition_index=where.partition,
                    committed_offset=offset,
                    committed_leader_epoch=wrote.get(where, -1),
                    committed_metadata=notes.get(where, ""),
                )
                topics.setdefault(where.topic, []).append(entry)
            request = apis.OffsetCommitRequest(
                group_id=group,
                topics=[apis.OffsetCommitRequestTopic(name=name, partitions=rows) for name, rows in topics.items()],
                quiet_ms=quiet_ms,
            )
            answer = await self.call_coordinator(group, OFFSET_COMMIT, request, apis.OffsetCommitResponse, deadline_s)
            for topic in answer.topics:
                for partition in topic.partitions:
                    if partition.error_code:
                        refused = for_code(partition.error_code)(
                            f"{topic.name}[{partition.partition_index}] of group {group!r}"
                        )
                        raise add_missing_permission(refused, "READ", topic=topic.name, group=group)

    # The coordinator

    async def call_coordinator[R: Struct](
        self, group: str, api_key: int, request: Struct, kind: type[R], deadline_s: float | None = None
    ) -> R:
        """The coordinator's answer. After a retriable error of the whole answer, the current coordinator is asked."""
        return await self._cluster.retrying(
            lambda: self.call_coordinator_once(group, api_key, request, kind),
            what=f"group {group!r}",
            deadline_s=deadline_s,
        )

    async def call_coordinator_once[R: Struct](self, group: str, api_key: int, request: Struct, kind: type[R]) -> R:
        """The coordinator's answer. Does not retry."""
        if group not in self.coordinators:
            with name_permission_on_denial(required_acl_operation(api_key)):
                self.coordinators[group] = await self._find_coordinator(group)
        try:
            node, purpose = self.coordinators[group], self._connection_purpose(group)
            answer = await self._cluster.call(api_key, request, node=node, purpose=purpose)
        except ClientError:
            # The coordinator may be gone: the next attempt asks the other brokers for the new one.
            self.coordinators.pop(group, None)
            raise
        code = _first_error_code(answer)
        error = for_code(code) if code else None
        if error is not None and error.retriable:
            if error in (NotCoordinatorError, CoordinatorNotAvailableError):
                self.coordinators.pop(group, None)
            raise error(f"group {group!r}: {error()}")
        return cast(R, answer)

    async def find_coordinator_with_retries(self, group: str) -> int:
        """The node id of the group's current coordinator."""
        return await self._cluster.retrying(
            lambda: self._find_coordinator(group), what=f"the coordinator of group {group!r}"
        )

    def _connection_purpose(self, group: str) -> str:
        """Names the connection for this group's requests. By default that is the shared one."""
        return ""

    async def _find_coordinator(self, group: str) -> int:
        return await find_coordinator(self._cluster, GROUP, group)


def _build_offset_fetch_request(
    groups: list[str], partitions: Iterable[TopicPartition] | None, stable: bool
) -> apis.OffsetFetchRequest:
    """A version before 8 asks only about the first group."""
    request = apis.OffsetFetchRequest(group_id=groups[0], topics=None, require_stable=stable)
    topics = None
    if partitions is not None:
        rows = partitions_by_topic(partitions).items()
        request.topics = [apis.OffsetFetchRequestTopic(name=name, partition_indexes=some) for name, some in rows]
        topics = [apis.OffsetFetchRequestTopics(name=name, partition_indexes=some) for name, some in rows]
    request.groups = [apis.OffsetFetchRequestGroup(group_id=group, topics=topics) for group in groups]
    return request


def _parse_committed_offsets(
    group: str, answer: apis.OffsetFetchResponse | apis.OffsetFetchResponseGroup
) -> dict[TopicPartition, CommittedOffset]:
    if answer.error_code:
        raise add_missing_permission(
            for_code(answer.error_code)(f"the offsets of group {group!r}"), "DESCRIBE", group=group
        )
    found = {}
    for topic in answer.topics:
        for row in topic.partitions:
            if row.error_code:
                refused = for_code(row.error_code)(
                    f"the offset of group {group!r} in {topic.name}[{row.partition_index}]"
                )
                raise add_missing_permission(refused, "DESCRIBE", topic=topic.name, group=group)
            if row.committed_offset >= 0:
                found[TopicPartition(topic.name, row.partition_index)] = CommittedOffset(
                    row.committed_offset, row.metadata or "", row.committed_leader_epoch
                )
    return dict(sorted(found.items()))


def _first_error_code(answer: Struct) -> int:
    """The error code of a whole answer: the answer's own, or that of its first entry."""
    code = getattr(answer, "error_code", 0)
    if code:
        return int(code)
    entries: Iterable[Struct] = getattr(answer, "groups", None) or getattr(answer, "results", None) or []
    for entry in entries:
        return int(getattr(entry, "error_code", 0))
    for topic in getattr(answer, "topics", ()):
        for partition in topic.partitions:
            return int(partition.error_code)
    return 0
