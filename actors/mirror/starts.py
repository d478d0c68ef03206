"""Notes on the partitions whose copy does not begin where the source's log does, or did."""

from __future__ import annotations

from collections.abc import Sequence

from logeion.client.admin.mirror_rules import format_first_names
from logeion.client.net.cluster import Cluster
from logeion.wire.mirrors import PartitionStatus

from ..metadata.image import MetadataImage
from ..rules.mirrors import mirrored_topics
from .ends import EARLIEST, fetch_end_offsets

NAMED_MAX = 100


def describe_skipped_offsets(image: MetadataImage, name: str) -> list[str]:
    """Each partition's last skip. The leader's log has the earlier ones."""
    found = [
        f"{topic.name}-{number} offsets {progress.skipped[0]} to {progress.skipped[1] - 1}"
        for topic in (mirrored_topics(image, name) if image.copy_progress else ())
        for number in topic.partitions
        if (progress := image.copy_progress.get((topic.topic_id, number))) and progress.skipped[1]
    ]
    text = "the source deleted records before their copy, so the copy skipped them and begins behind them"
    return [f"{text} ({format_first_names(found, NAMED_MAX)})"] if found else []


async def build_promotion_notes(
    image: MetadataImage,
    name: str,
    target: Cluster,
    source: Cluster | None,
    rows: Sequence[PartitionStatus],
    within_s: float,
) -> list[str]:
    """For a promotion: the skips, and the topics that have records which the source has deleted.

    ``rows`` stand in for a source that does not tell its starts.
    """
    theirs = {(row.topic, row.partition): row.source_start for row in rows}
    ours = await fetch_end_offsets(target, theirs, within_s / 2, at=EARLIEST)
    theirs |= await fetch_end_offsets(source, ours, within_s / 2, at=EARLIEST) if source else {}
    topics = {place[0] for place, start in ours.items() if start < theirs[place]}
    text = "these copies begin earlier than the source, so records that it has deleted can be read here"
    advice = "`logeion topic trim` deletes them"
    return describe_skipped_offsets(image, name) + (
        [f"{text} ({format_first_names(topics, NAMED_MAX)}); {advice}"] if topics else []
    )
