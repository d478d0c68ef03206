"""Saves and restores the progress of queues (share groups). Apache Kafka tells and takes only the start offsets."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator

from msgspec.structs import astuple

from logeion.cli.kit.common import CliError
from logeion.client.admin.groups import Groups
from logeion.client.consumer.scan import for_each
from logeion.client.net.cluster import Cluster
from logeion.client.net.coordinators import GROUP, Coordinator
from logeion.wire import apis

from .archive import SavedProgress, SavedRange

DESCRIBE_OFFSETS, ALTER_OFFSETS = 90, 91
SHARE = "share"


async def read(cluster: Cluster, groups: Collection[str]) -> dict[str, list[SavedProgress]]:
    """The progress of these share groups, by topic."""
    found: dict[str, list[SavedProgress]] = defaultdict(list)

    def codes(answer: apis.DescribeShareGroupOffsetsResponse) -> Iterator[tuple[int, str]]:
        for group in answer.groups:
            yield group.error_code, f"the queue {group.group_id}"
            yield from ((row.error_code, topic.topic_name) for topic in group.topics for row in topic.partitions)

    async def read_one(group: str) -> None:
        asked = [apis.DescribeShareGroupOffsetsRequestGroup(group)]
        request = apis.DescribeShareGroupOffsetsRequest(asked, include_progress=True)
        answer = await Coordinator(cluster, GROUP, group).ask(DESCRIBE_OFFSETS, request, codes)
        for topic in answer.groups[0].topics:
            for row in topic.partitions:
                progress = row.progress or apis.ShareProgress(row.start_offset)
                if progress.end >= 0:
                    ranges = [SavedRange(*astuple(unfinished)) for unfinished in progress.ranges]
                    saved = SavedProgress(group, row.partition_index, progress.end, progress.dead, ranges)
                    found[topic.topic_name].append(saved)

    await for_each(groups, read_one)
    return found


async def check(cluster: Cluster, queues: Collection[str], groups: Collection[str]) -> None:
    """Raises CliError if the cluster could not take the progress of these queues, or the offsets of these groups."""
    hint = "delete the group, or add --skip groups"
    for there in await Groups(cluster).ls():
        if there.group in (groups if there.kind.lower() == SHARE else queues):
            raise CliError(f"the group {there.group} has another type here than in the back-up: {there.kind}", hint)
        if there.group in queues and there.state != "Empty":
            raise CliError(f"the queue {there.group} has workers", "stop its workers, or add --skip groups")
    for group in sorted(queues)[:1]:
        # This changes nothing, but fails in a cluster that serves no queues.
        await Coordinator(cluster, GROUP, group).ask(ALTER_OFFSETS, apis.AlterShareGroupOffsetsRequest(group))


def marks(saved: SavedProgress) -> list[int]:
    """The old offsets whose new places ``write`` asks for."""
    return [saved.end, *(offset for unfinished in saved.ranges for offset in (unfinished.first, unfinished.last + 1))]


def _renumbered(saved: SavedProgress, moved: Callable[[int], int]) -> apis.ShareProgress:
    ranges = [
        apis.ShareStoredRange(moved(one.first), moved(one.last + 1) - 1, *astuple(one)[2:]) for one in saved.ranges
    ]
    return apis.ShareProgress(
        moved(saved.end), saved.dead, [one for one in ranges if one.first_offset <= one.last_offset]
    )


async def write(cluster: Cluster, topic: str, saved: list[SavedProgress], moved: list[Callable[[int], int]]) -> None:
    """Sets the queues' progress in a restored topic. ``moved`` gives the new offset of an old one, by partition."""

    def codes(answer: apis.AlterShareGroupOffsetsResponse) -> Iterator[tuple[int, str]]:
        yield answer.error_code, f"a queue of {topic}"
        yield from ((row.error_code, topic) for result in answer.responses for row in result.partitions)

    async def write_one(one: SavedProgress) -> None:
        progress = _renumbered(one, moved[one.partition])
        start = progress.ranges[0].first_offset if progress.ranges else progress.end
        partition = apis.AlterShareGroupOffsetsRequestPartition(one.partition, start, progress)
        request = apis.AlterShareGroupOffsetsRequest(
            one.group, [apis.AlterShareGroupOffsetsRequestTopic(topic, [partition])]
        )
        await Coordinator(cluster, GROUP, one.group).ask(ALTER_OFFSETS, request, codes)

    await for_each(saved, write_one)
