"""Offsets of logs and groups as Prometheus is told them, by the names of kafka_exporter. Pure.

A large cluster has many groups: samples are made while the page is written, not before.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

import msgspec

from logeion.console.metrics import format_partition_labels, make_labelled_metric, quote_label_value
from logeion.console.progress import Verdict
from logeion.console.view import Metric, Sample

from ...messages import QueueEntry
from ...metadata.image import MetadataImage
from .verdicts import Offsets


class Backlogs(msgspec.Struct, kw_only=True):
    """The gathered figures of share groups: their partitions, and their members by group."""

    entries: list[QueueEntry] = []
    members: dict[str, int] = {}
    complete: bool = True


def offset_metrics(image: MetadataImage, offsets: Offsets) -> list[Metric]:
    """The metrics; a group's lag is left out where the log's end is not known."""
    # The image goes on changing while the page is written.
    names = {topic.topic_id: topic.name for topic in image.topics.values()}
    logs = offsets.logs
    shown = [
        (format_partition_labels(names[log.topic_id], log.partition), log)
        for log in logs.values()
        if log.topic_id in names
    ]

    def group_topic_positions() -> Iterator[tuple[str, str, list[tuple[int, int]]]]:
        """Where each group stands in the topics that still exist, after the labels of group and topic."""
        for group in offsets.groups:
            for topic_id, positions in group.topics.items():
                if topic_id in names:
                    yield (
                        f'consumergroup={quote_label_value(group.group)},topic="{names[topic_id]}"',
                        topic_id,
                        positions,
                    )

    def committed_offset_samples() -> Iterator[Sample]:
        for labels, _, found in group_topic_positions():
            for partition, offset in found:
                yield f'{{{labels},partition="{partition}"}}', offset

    def lag_samples() -> Iterator[Sample]:
        for labels, topic_id, found in group_topic_positions():
            for partition, offset in found:
                log = logs.get((topic_id, partition))
                if log is not None:
                    yield f'{{{labels},partition="{partition}"}}', log.bounds.lag(offset)

    def committed_offset_sum_samples() -> Iterator[Sample]:
        for labels, _, found in group_topic_positions():
            yield f"{{{labels}}}", sum(offset for _, offset in found)

    def lag_sum_samples() -> Iterator[Sample]:
        for labels, topic_id, found in group_topic_positions():
            if all((topic_id, partition) in logs for partition, _ in found):
                total = sum(logs[topic_id, partition].bounds.lag(offset) for partition, offset in found)
                yield f"{{{labels}}}", total

    def member_count_samples() -> Iterator[Sample]:
        for group in offsets.groups:
            yield {"consumergroup": group.group}, group.members

    topic, group = "kafka_topic_partition", "kafka_consumergroup"
    ends = ((labels, partition.end) for labels, partition in shown)
    starts = ((labels, partition.start) for labels, partition in shown)
    return [
        make_labelled_metric(f"{topic}_current_offset", ends),
        make_labelled_metric(f"{topic}_oldest_offset", starts),
        make_labelled_metric(f"{group}_current_offset", committed_offset_samples()),
        make_labelled_metric(f"{group}_current_offset_sum", committed_offset_sum_samples()),
        make_labelled_metric(f"{group}_lag", lag_samples()),
        make_labelled_metric(f"{group}_lag_sum", lag_sum_samples()),
        make_labelled_metric(f"{group}_members", member_count_samples()),
    ]


def progress_metrics(groups: Sequence[tuple[str, list[Verdict]]]) -> list[Metric]:
    """The metrics of these groups' verdicts. A figure that is unknown, or that names no problem, is left out."""

    def iter_labelled_progress_rows() -> Iterator[tuple[str, Verdict]]:
        for group, verdicts in groups:
            name = quote_label_value(group)
            for row in verdicts:
                yield f'consumergroup={name},topic="{row.topic}",partition="{row.partition}"', row

    def make_metric(name: str, read: Callable[[Verdict], float | None]) -> Metric:
        samples = (
            (f"{{{labels}}}", value)
            for labels, row in iter_labelled_progress_rows()
            if (value := read(row)) is not None
        )
        return make_labelled_metric(f"logeion_consumergroup_{name}", samples)

    def stalled_seconds(row: Verdict, *, blocked: bool) -> float | None:
        counts = row.lag and row.history.at_transaction == blocked and not (blocked and row.progress == "no_consumer")
        return row.history.assigned_ms / 1000 or None if counts else None

    def repeated_attempt_count(row: Verdict) -> int | None:
        return row.history.attempts if row.lag and row.history.attempts > 1 and not row.history.at_transaction else None

    states = ((f'{{{labels},state="{row.progress}"}}', 1) for labels, row in iter_labelled_progress_rows())
    assigned: Iterator[Sample] = (
        ({"consumergroup": group, "topic": topic}, 1)
        for group, verdicts in groups
        for topic in {row.topic for row in verdicts if row.member and not row.member.is_cli_consumer}
    )
    return [
        make_labelled_metric("logeion_consumergroup_state", states),
        make_labelled_metric("logeion_consumergroup_assigned", assigned),
        make_metric("lag_records", lambda row: row.lag),
        make_metric("lag_seconds", lambda row: None if row.lag_ms is None else row.lag_ms / 1000),
        make_metric("standstill_seconds", lambda row: stalled_seconds(row, blocked=False)),
        make_metric("standstill_attempts", repeated_attempt_count),
        make_metric("blocked_seconds", lambda row: stalled_seconds(row, blocked=True)),
        make_metric("deleted_unread_offsets", lambda row: row.deleted_unread or None),
        make_metric("missed_offsets", lambda row: row.history.missed or None),
    ]


def queue_metrics(image: MetadataImage, backlogs: Backlogs) -> list[Metric]:
    """The metrics of share groups. A figure that is not known is left out."""
    names = {topic.topic_id: topic.name for topic in image.topics.values()}

    def record_count_samples(figure: str) -> Iterator[Sample]:
        for entry in backlogs.entries:
            if entry.topic_id in names and (count := getattr(entry, figure)) >= 0:
                yield {"group": entry.group, "topic": names[entry.topic_id], "partition": str(entry.partition)}, count

    members: Iterator[Sample] = (({"group": group}, count) for group, count in backlogs.members.items())
    return [
        make_labelled_metric("logeion_queue_waiting_records", record_count_samples("waiting")),
        make_labelled_metric("logeion_queue_locked_records", record_count_samples("locked")),
        make_labelled_metric("logeion_queue_delayed_records", record_count_samples("delayed")),
        make_labelled_metric("logeion_queue_archiving_records", record_count_samples("archiving")),
        make_labelled_metric("logeion_queue_dead_records_total", record_count_samples("dead")),
        make_labelled_metric("logeion_queue_deleted_records_total", record_count_samples("deleted")),
        make_labelled_metric("logeion_queue_members", members),
    ]
