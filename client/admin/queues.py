"""The admin calls for queues (share groups): their members, their backlog, and where they continue."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping

import msgspec

from logeion.wire import apis
from logeion.wire.errors import GroupAuthorizationFailedError, GroupIdNotFoundError, UnsupportedVersionError

from ..errors import error_from_code
from ..permissions import add_missing_permission, name_permission_on_denial
from ..positions import TopicPartition, partitions_by_topic
from ..topics import TopicName, topic_name_of
from .groups import GroupInfo, GroupListing, Groups, read_member

SHARE_GROUP_DESCRIBE, DESCRIBE_OFFSETS, ALTER_OFFSETS, DELETE_OFFSETS = 77, 90, 91, 92
SHARE = "share"
AUTO_OFFSET_RESET = "share.auto.offset.reset"
DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name"
NO_QUEUES = (
    "this cluster serves no queues: they need Logeion or Apache Kafka 4.2, with the feature share.version "
    "(`logeion cluster features` shows it)"
)


class Backlog(msgspec.Struct, frozen=True):
    """A queue's state in one partition. An unknown value is None; Apache Kafka tells only the first two."""

    start_offset: int | None
    """Every record below this offset is finished."""
    lag: int | None
    """The number of unfinished records."""
    waiting: int | None = None
    """The records that wait for a worker."""
    locked: int | None = None
    """The records that workers hold."""
    delayed: int | None = None
    """The records that wait for a retry, or that a handler has postponed."""
    dead: int | None = None
    """The records that were rejected or out of attempts."""
    archiving: int | None = None
    """The dead records whose dead letters are not written yet."""
    deleted: int | None = None
    """The unfinished offsets that retention or a trim has deleted since the queue's last reset."""
    withheld: int | None = None
    """The waiting records that workers ask for in vain, because postponed jobs fill the partition's limit."""


@contextlib.contextmanager
def explain_unsupported_queues() -> Iterator[None]:
    """Says what an UnsupportedVersionError of a share request means."""
    try:
        yield
    except UnsupportedVersionError as error:
        raise UnsupportedVersionError(NO_QUEUES) from error


class Queues(Groups):
    """The operations of ``Admin`` on queues."""

    async def queues(self) -> list[GroupListing]:
        """The queues (share groups) of all brokers, sorted by name."""
        return [group for group in await self.groups() if group.kind.lower() == SHARE]

    async def queue(self, name: str) -> GroupInfo:
        """One queue with its workers. Raises GroupIdNotFoundError."""
        request = apis.ShareGroupDescribeRequest(group_ids=[name])
        with explain_unsupported_queues():
            found = (
                await self._group_calls.call_coordinator(
                    name, SHARE_GROUP_DESCRIBE, request, apis.ShareGroupDescribeResponse
                )
            ).groups[0]
            if found.error_code == GroupIdNotFoundError.code:
                raise GroupIdNotFoundError(f"there is no queue {name!r}")
            with name_permission_on_denial("DESCRIBE", group=name):
                _raise_if_error(found.error_code, found.error_message, f"queue {name!r}")
        workers = [read_member(member) for member in found.members]
        return GroupInfo(
            name, SHARE, found.group_state, found.assignor_name, self._group_calls.coordinators[name], workers
        )

    async def queue_backlog(self, name: str) -> dict[TopicPartition, Backlog]:
        """The queue's start offset and its unfinished records, by partition."""
        request = apis.DescribeShareGroupOffsetsRequest(
            [apis.DescribeShareGroupOffsetsRequestGroup(name)], include_counts=True
        )

        async def fetch_backlog_once() -> dict[TopicPartition, Backlog]:
            answer = await self._group_calls.call_coordinator_once(
                name, DESCRIBE_OFFSETS, request, apis.DescribeShareGroupOffsetsResponse
            )
            with name_permission_on_denial("DESCRIBE", group=name):
                _raise_if_error(answer.groups[0].error_code, answer.groups[0].error_message, f"queue {name!r}")
            found = {}
            for topic in answer.groups[0].topics:
                for row in topic.partitions:
                    where = TopicPartition(topic.topic_name, row.partition_index)
                    _raise_if_error(
                        row.error_code, row.error_message, f"{where.topic}[{where.partition}] of queue {name!r}"
                    )
                    counts = () if row.counts is None else msgspec.structs.astuple(row.counts)
                    found[where] = Backlog(
                        *(figure if figure >= 0 else None for figure in (row.start_offset, row.lag, *counts))
                    )
            return dict(sorted(found.items()))

        with explain_unsupported_queues():
            return await self._cluster.retrying(fetch_backlog_once, what=f"the backlog of queue {name!r}")

    async def reset_queue(self, name: str, offsets: Mapping[TopicPartition, int]) -> None:
        """Makes all records from these offsets on new jobs. Raises NonEmptyGroupError if the queue has workers."""
        topics = [
            apis.AlterShareGroupOffsetsRequestTopic(
                topic,
                [apis.AlterShareGroupOffsetsRequestPartition(n, offsets[TopicPartition(topic, n)]) for n in numbers],
            )
            for topic, numbers in partitions_by_topic(offsets).items()
        ]
        request = apis.AlterShareGroupOffsetsRequest(name, topics)
        with explain_unsupported_queues(), name_permission_on_denial("READ", group=name):
            answer = await self._group_calls.call_coordinator(
                name, ALTER_OFFSETS, request, apis.AlterShareGroupOffsetsResponse
            )
            _raise_if_error(answer.error_code, answer.error_message, f"queue {name!r}")
        for topic in answer.responses:
            for row in topic.partitions:
                with name_permission_on_denial("READ", topic=topic.topic_name):
                    _raise_if_error(row.error_code, row.error_message, f"{topic.topic_name}[{row.partition_index}]")

    async def delete_queue(self, name: str, *, topics: Iterable[TopicName] | None = None) -> None:
        """Deletes a queue, or only its state in ``topics``. Raises GroupIdNotFoundError, NonEmptyGroupError."""
        try:
            await self.queue(name)
        except GroupAuthorizationFailedError as error:
            raise add_missing_permission(error, "DELETE") from None
        if topics is None:
            await self.delete_group(name)
            return
        request = apis.DeleteShareGroupOffsetsRequest(
            name, [apis.DeleteShareGroupOffsetsRequestTopic(topic_name_of(topic)) for topic in topics]
        )
        answer = await self._group_calls.call_coordinator(
            name, DELETE_OFFSETS, request, apis.DeleteShareGroupOffsetsResponse
        )
        with name_permission_on_denial("DELETE", group=name):
            _raise_if_error(answer.error_code, answer.error_message, f"queue {name!r}")
        for topic in answer.responses:
            with name_permission_on_denial("READ", topic=topic.topic_name):
                _raise_if_error(topic.error_code, topic.error_message, f"topic {topic.topic_name!r} of queue {name!r}")


def _raise_if_error(code: int, message: str | None, about: str) -> None:
    if code:
        raise error_from_code(code, about, message)
