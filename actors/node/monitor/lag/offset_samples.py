"""Offsets of logs and groups as Prometheus is told them, by the names of kafka_exporter. Pure.

A large cluster has many groups: samples are made while the page is written, not before.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import msgspec

from logeion.admin_api.view import Metric, Sample
from logeion.console.metrics import format_partition_labels, make_labelled_metric, quote_label_value, unlabelled_metric
from logeion.progress.figures import GROUP_FIGURES, QUEUE_FIGURES, Figure
from logeion.progress.verdict import Verdict
from logeion.wire.receipts import is_receipt_group

from ....messages import GroupPositions, QueueEntry
from ....metadata.image import MetadataImage
from .verdicts import Offsets

# The most offsets of groups without members in a scrape. Each offset is two series.
EMPTY_OFFSETS_MAX = 30_000


class Backlogs(msgspec.Struct, kw_only=True):
    """The gathered figures of share groups: their partitions, and their members by group."""

    entries: list[QueueEntry] = []
    members: dict[str, int] = {}
    complete: bool = True
    # What their verdicts need.
    offsets: Offsets = msgspec.field(default_factory=Offsets)


def _groups_to_scrape(groups: list[GroupPositions]) -> list[GroupPositions]:
    """All groups with members. Of the others as many as fit: first the watched ones, and first the latest commits."""
    empty = [group for group in groups if not group.members]
    left, omitted = EMPTY_OFFSETS_MAX, set()
    for group in sorted(empty, key=lambda group: (bool(group.histories), group.committed_ms), reverse=True):
        if (count := sum(map(len, group.topics.values()))) <= left:
            left -= count
        else:
            omitted.add(group.group)
    return [group for group in groups if group.group not in omitted]


def groups_to_assess(offsets: Offsets) -> list[GroupPositions]:
    """The groups whose verdicts a scrape has. A watched group keeps them, because alerts need them."""
    scraped = {group.group for group in _groups_to_scrape(offsets.groups)}
    detailed = (group for group in offsets.groups_to_detail() if not is_receipt_group(group.group))
    return [group for group in detailed if group.histories or group.group in scraped]


def offset_metrics(image: MetadataImage, offsets: Offsets) -> list[Metric]:
    """The metrics; a group's lag is left out where the log's end is not known."""
    # The image goes on changing while the page is written.
    names = {topic.topic_id: topic.name for topic in image.topics.values()}
    logs, groups = offsets.logs, _groups_to_scrape(offsets.groups)
    left_out = offsets.left_out + len(offsets.groups) - len(groups)
    shown = [
        (format_partition_labels(names[log.topic_id], log.partition), log)
        for log in logs.values()
        if log.topic_id in names
    ]

    def group_topic_positions() -> Iterator[tuple[str, str, list[tuple[int, int]]]]:
        """Where each group stands in the topics that still exist, after the labels of group and topic."""
        for group in groups:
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
        for group in groups:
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
        unlabelled_metric("logeion_consumergroups_left_out", left_out),
    ]


Judged = Sequence[tuple[str, list[Verdict]]]


def _iter_labelled_rows(label: str, readers: Judged) -> Iterator[tuple[str, Verdict]]:
    for reader, verdicts in readers:
        name = quote_label_value(reader)
        for row in verdicts:
            yield f'{label}={name},topic="{row.topic}",partition="{row.partition}"', row


def _make_verdict_metrics(prefix: str, label: str, readers: Judged, figures: Mapping[str, Figure]) -> list[Metric]:
    def iter_samples(read: Figure) -> Iterator[Sample]:
        for reader, verdicts in readers:
            for row in verdicts:
                if (value := read(row)) is not None:
                    yield {label: reader, "topic": row.topic, "partition": str(row.partition)}, value

    activities = (
        (f'{{{labels},activity="{row.activity}"}}', 1)
        for labels, row in _iter_labelled_rows(label, readers)
        if row.activity not in ("caught_up", "reading")
    )
    metrics = [make_labelled_metric(f"{prefix}_{name}", iter_samples(read)) for name, read in figures.items()]
    return [make_labelled_metric(f"{prefix}_activity", activities), *metrics]


def progress_metrics(groups: Judged) -> list[Metric]:
    """The metrics of these groups' verdicts."""
    rows = _iter_labelled_rows("consumergroup", groups)
    states = ((f'{{{labels},state="{row.progress}"}}', 1) for labels, row in rows)
    assigned: Iterator[Sample] = (
        ({"consumergroup": group, "topic": topic}, 1)
        for group, verdicts in groups
        for topic in {row.topic for row in verdicts if row.member and not row.member.is_cli_consumer}
    )
    return [
        make_labelled_metric("logeion_consumergroup_state", states),
        make_labelled_metric("logeion_consumergroup_assigned", assigned),
        *_make_verdict_metrics("logeion_consumergroup", "consumergroup", groups, GROUP_FIGURES),
    ]


def queue_progress_metrics(queues: Judged) -> list[Metric]:
    """The metrics of these queues' verdicts."""
    return _make_verdict_metrics("logeion_queue", "group", queues, QUEUE_FIGURES)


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
