"""Offsets of logs and groups as Prometheus is told them, by the names of kafka_exporter. Pure.

A large cluster has many groups: samples are made while the page is written, not before.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from logeion.console.metrics import labelled, of_partition, quoted
from logeion.console.view import Metric, Sample

from ...messages import GroupPositions, LogEnds, QueueEntry
from ...metadata.image import MetadataImage


class Offsets(msgspec.Struct, kw_only=True):
    """The gathered offsets: logs by (topic id, partition), and groups. Unanswered parts are missing."""

    logs: dict[tuple[str, int], LogEnds] = {}
    groups: list[GroupPositions] = []
    all_groups: bool = True


class Backlogs(msgspec.Struct, kw_only=True):
    """The gathered figures of share groups: their partitions, and their members by group."""

    entries: list[QueueEntry] = []
    members: dict[str, int] = {}
    complete: bool = True


def lag(log: LogEnds, position: int) -> int:
    """How many records a group still has to read. Deleted records do not count, nor do ``trailing`` offsets."""
    return max(0, log.end - log.trailing - max(position, log.start))


def offset_metrics(image: MetadataImage, offsets: Offsets) -> list[Metric]:
    """The metrics; a group's lag is left out where the log's end is not known."""
    # The image goes on changing while the page is written.
    names = {topic.topic_id: topic.name for topic in image.topics.values()}
    logs = offsets.logs
    shown = [(of_partition(names[log.topic_id], log.partition), log) for log in logs.values() if log.topic_id in names]

    def topics() -> Iterator[tuple[str, str, list[tuple[int, int]]]]:
        """Where each group stands in the topics that still exist, after the labels of group and topic."""
        for group in offsets.groups:
            for topic_id, positions in group.topics.items():
                if topic_id in names:
                    yield f'consumergroup={quoted(group.group)},topic="{names[topic_id]}"', topic_id, positions

    def positions() -> Iterator[Sample]:
        for labels, _, found in topics():
            for partition, offset in found:
                yield f'{{{labels},partition="{partition}"}}', offset

    def lags() -> Iterator[Sample]:
        for labels, topic_id, found in topics():
            for partition, offset in found:
                log = logs.get((topic_id, partition))
                if log is not None:
                    yield f'{{{labels},partition="{partition}"}}', lag(log, offset)

    def position_sums() -> Iterator[Sample]:
        for labels, _, found in topics():
            yield f"{{{labels}}}", sum(offset for _, offset in found)

    def lag_sums() -> Iterator[Sample]:
        for labels, topic_id, found in topics():
            if all((topic_id, partition) in logs for partition, _ in found):
                total = sum(lag(logs[topic_id, partition], offset) for partition, offset in found)
                yield f"{{{labels}}}", total

    def members() -> Iterator[Sample]:
        for group in offsets.groups:
            yield {"consumergroup": group.group}, group.members

    topic, group = "kafka_topic_partition", "kafka_consumergroup"
    ends = ((labels, partition.end) for labels, partition in shown)
    starts = ((labels, partition.start) for labels, partition in shown)
    return [
        labelled(f"{topic}_current_offset", ends),
        labelled(f"{topic}_oldest_offset", starts),
        labelled(f"{group}_current_offset", positions()),
        labelled(f"{group}_current_offset_sum", position_sums()),
        labelled(f"{group}_lag", lags()),
        labelled(f"{group}_lag_sum", lag_sums()),
        labelled(f"{group}_members", members()),
    ]


def queue_metrics(image: MetadataImage, backlogs: Backlogs) -> list[Metric]:
    """The metrics of share groups. A figure that is not known is left out."""
    names = {topic.topic_id: topic.name for topic in image.topics.values()}

    def records(figure: str) -> Iterator[Sample]:
        for entry in backlogs.entries:
            if entry.topic_id in names and (count := getattr(entry, figure)) >= 0:
                yield {"group": entry.group, "topic": names[entry.topic_id], "partition": str(entry.partition)}, count

    members: Iterator[Sample] = (({"group": group}, count) for group, count in backlogs.members.items())
    return [
        labelled("logeion_queue_waiting_records", records("waiting")),
        labelled("logeion_queue_locked_records", records("locked")),
        labelled("logeion_queue_delayed_records", records("delayed")),
        labelled("logeion_queue_archiving_records", records("archiving")),
        labelled("logeion_queue_dead_records_total", records("dead")),
        labelled("logeion_queue_deleted_records_total", records("deleted")),
        labelled("logeion_queue_members", members),
    ]
