"""How the nodes share the work of a mirror, and how their reports make one description. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from logeion.client.admin.mirror_rules import POLICY, format_unselected_note
from logeion.wire.copies import MARK, SOURCE_ID
from logeion.wire.mirrors import STARTING, UNKNOWN, MirrorDescription, PartitionStatus

from ..metadata.image import MetadataImage
from ..metadata.mirrors import MirrorChanged
from ..rules.mirrors import mirrored_topics, topics_marked_by
from .machine import Assigned


def syncing_node(image: MetadataImage) -> int | None:
    """The node that copies topics, settings, groups' offsets and ACLs."""
    return min(image.brokers.keys() - image.fenced, default=None)


def mirrored_partitions(image: MetadataImage, name: str) -> Iterator[tuple[int, Assigned]]:
    """Each partition of a mirror, with its leader. A topic without a source id is not yet known to be empty."""
    for topic in mirrored_topics(image, name):
        own = image.config_overrides("topic", topic.name)
        if source_id := own.get(SOURCE_ID):
            # If the operator's retention here does not compact, the source's "compact" becomes an empty policy. Its
            # "compact,delete" becomes "delete", which the source may also have set itself.
            policy = image.topic_config_value(topic.name, POLICY)
            compacted = "compact" in policy or not policy
            may_be = compacted or POLICY in own
            retention_ms = int(image.topic_config_value(topic.name, "delete.retention.ms")) if may_be else None
            for number, state in topic.partitions.items():
                yield state.leader, Assigned(topic.name, topic.topic_id, number, source_id, retention_ms, compacted)


def stopped_partitions(image: MetadataImage) -> set[tuple[str, int]]:
    """The partitions with a stored stop, by the names of their topics."""
    return {(topic.name, number) for topic_id, number in image.mirror_stops if (topic := image.topic_by_id(topic_id))}


def promoted_topics(image: MetadataImage) -> set[str]:
    """The topics that were copies, and are writable now. They keep the id of their source."""
    settings = ((topic.name, image.config_overrides("topic", topic.name)) for topic in image.topics.values())
    return {name for name, own in settings if own.get(SOURCE_ID) and not own.get(MARK)}


def unselected_copy_notes(image: MetadataImage, mirror: MirrorChanged) -> list[str]:
    """A note about the copies of an earlier mirror of this name that this one does not select, if there are any."""
    definition = mirror.definition
    names = [topic.name for topic in topics_marked_by(image, definition.name) if not definition.selects(topic.name)]
    return [format_unselected_note(definition.name, names)] if names else []


def merge_reports(
    image: MetadataImage, mirror: MirrorChanged, reports: Mapping[int, MirrorDescription | None]
) -> MirrorDescription:
    """The whole mirror. Only its leader's report counts for a partition. None stands for a node without an answer."""
    answers = {node: report for node, report in sorted(reports.items()) if report is not None}
    told = {(node, row.topic, row.partition): row for node, report in answers.items() for row in report.partitions}
    topics = sorted(mirrored_topics(image, mirror.definition.name), key=lambda topic: topic.name)
    rows = []
    for topic in topics:
        for number, state in sorted(topic.partitions.items()):
            row = told.get((state.leader, topic.name, number)) or PartitionStatus(
                topic=topic.name,
                partition=number,
                state=STARTING if state.leader in answers else UNKNOWN,
                error="it has no leader in this cluster: see `logeion cluster health`" if state.leader < 0 else "",
            )
            stop = image.mirror_stops.get((topic.topic_id, number))
            rows.append(replace(row, state=stop.state, error=stop.reason) if stop else row)
    problems = [f"mirror/{node} does not answer: see `logeion actors`" for node in sorted(reports.keys() - answers)]
    problems += dict.fromkeys(problem for report in answers.values() for problem in report.problems)
    return MirrorDescription(
        definition=mirror.definition,
        state=mirror.state,
        topics=[topic.name for topic in topics],
        partitions=rows,
        problems=problems,
        notes=[
            *dict.fromkeys(note for report in answers.values() for note in report.notes),
            *unselected_copy_notes(image, mirror),
        ],
    )
