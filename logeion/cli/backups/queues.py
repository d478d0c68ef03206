"""Saves and restores the progress of queues (share groups). Apache Kafka tells and takes only the start offsets."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator

from msgspec.structs import astuple, replace

from logeion.cli.kit.common import CliError
from logeion.cli.kit.terminal import print_err
from logeion.client.admin.admin import Admin
from logeion.client.admin.groups import Groups
from logeion.client.admin.queues import ALTER_OFFSETS, DEAD_LETTER_TOPIC, DESCRIBE_OFFSETS, SHARE
from logeion.client.consumer.scan import for_each_concurrently
from logeion.client.net.cluster import Cluster
from logeion.client.net.coordinators import GROUP, Coordinator
from logeion.wire import apis
from logeion.wording import format_count

from .archive import SavedProgress, SavedRange

# The state of records that wait for their dead letters.
ARCHIVING = 3
# The partitions and ranges that share one request.
REQUEST_RANGES = 20_000


async def fetch_share_group_progress(cluster: Cluster, groups: Collection[str]) -> dict[str, list[SavedProgress]]:
    """The progress of these share groups, by topic."""
    found: dict[str, list[SavedProgress]] = defaultdict(list)

    def error_codes(answer: apis.DescribeShareGroupOffsetsResponse) -> Iterator[tuple[int, str]]:
        for group in answer.groups:
            yield group.error_code, f"the queue {group.group_id}"
            yield from ((row.error_code, topic.topic_name) for topic in group.topics for row in topic.partitions)

    async def fetch_group_progress(group: str) -> None:
        asked = [apis.DescribeShareGroupOffsetsRequestGroup(group)]
        request = apis.DescribeShareGroupOffsetsRequest(asked, include_progress=True)
        answer = await Coordinator(cluster, GROUP, group).send_request(DESCRIBE_OFFSETS, request, error_codes)
        for topic in answer.groups[0].topics:
            for row in topic.partitions:
                progress = row.progress or apis.ShareProgress(row.start_offset)
                if progress.end >= 0:
                    ranges = [SavedRange(*astuple(unfinished)) for unfinished in progress.ranges]
                    saved = SavedProgress(group, row.partition_index, progress.end, progress.dead, ranges)
                    found[topic.topic_name].append(saved)

    await for_each_concurrently(groups, fetch_group_progress)
    return found


async def check_groups_restorable(cluster: Cluster, queues: Collection[str], groups: Collection[str]) -> None:
    """Raises CliError if the cluster could not take the progress of these queues, or the offsets of these groups."""
    hint = "delete the group, or add --skip groups"
    for there in await Groups(cluster).groups():
        if there.group in (groups if there.kind.lower() == SHARE else queues):
            raise CliError(f"the group {there.group} has another type here than in the backup: {there.kind}", hint)
        if there.group in queues and there.state != "Empty":
            raise CliError(f"the queue {there.group} has workers", "stop its workers, or add --skip groups")
    for group in sorted(queues)[:1]:
        # This changes nothing, but fails in a cluster that serves no queues.
        await Coordinator(cluster, GROUP, group).send_request(ALTER_OFFSETS, apis.AlterShareGroupOffsetsRequest(group))


def offsets_to_translate(saved: SavedProgress) -> list[int]:
    """The old offsets whose new places ``restore_share_group_progress`` asks for."""
    return [saved.end, *(offset for unfinished in saved.ranges for offset in (unfinished.first, unfinished.last + 1))]


def _translate_share_offsets(
    saved: SavedProgress, moved: Callable[[int], int]
) -> apis.AlterShareGroupOffsetsRequestPartition:
    ranges = [
        apis.ShareStoredRange(moved(span.first), moved(span.last + 1) - 1, *astuple(span)[2:]) for span in saved.ranges
    ]
    ranges = [span for span in ranges if span.first_offset <= span.last_offset]
    progress = apis.ShareProgress(moved(saved.end), saved.dead, ranges)
    start = ranges[0].first_offset if ranges else progress.end
    return apis.AlterShareGroupOffsetsRequestPartition(saved.partition, start, progress)


async def _keep_pending_dead_letters(cluster: Cluster, saved: SavedProgress) -> SavedProgress:
    """A queue without a dead-letter topic would drop the letters that were not written yet. They become jobs again."""
    held = sum(span.last - span.first + 1 for span in saved.ranges if span.state == ARCHIVING)
    if not held or any(
        setting.name == DEAD_LETTER_TOPIC and setting.value
        for setting in await Admin(cluster).queue_configs(saved.group)
    ):
        return saved
    print_err(
        f"warning: the queue {saved.group} has no dead-letter topic here, "
        f"so it gets {format_count(held, 'dead job')} again"
    )
    ranges = [SavedRange(span.first, span.last) if span.state == ARCHIVING else span for span in saved.ranges]
    return replace(saved, dead=max(0, saved.dead - held), ranges=ranges)


async def restore_share_group_progress(
    cluster: Cluster, topic: str, saved: list[SavedProgress], moved: list[Callable[[int], int]]
) -> None:
    """Sets the queues' progress in a restored topic. ``moved`` gives the new offset of an old one, by partition."""
    requests: list[apis.AlterShareGroupOffsetsRequest] = []
    size = 0
    for queue in sorted(saved, key=lambda queue: queue.group):
        size += 1 + len(queue.ranges)
        if not requests or requests[-1].group_id != queue.group or size > REQUEST_RANGES:
            size = 1 + len(queue.ranges)
            requests.append(
                apis.AlterShareGroupOffsetsRequest(queue.group, [apis.AlterShareGroupOffsetsRequestTopic(topic)])
            )
        requests[-1].topics[0].partitions.append(
            _translate_share_offsets(await _keep_pending_dead_letters(cluster, queue), moved[queue.partition])
        )

    def error_codes(answer: apis.AlterShareGroupOffsetsResponse) -> Iterator[tuple[int, str]]:
        yield answer.error_code, f"a queue of {topic}"
        yield from ((row.error_code, topic) for result in answer.responses for row in result.partitions)

    async def send_alter_offsets(request: apis.AlterShareGroupOffsetsRequest) -> None:
        await Coordinator(cluster, GROUP, request.group_id).send_request(ALTER_OFFSETS, request, error_codes)

    await for_each_concurrently(requests, send_alter_offsets)
