"""The metrics and problems of a node's tiered storage, as Gateway and Node show them. Pure."""

from __future__ import annotations

from logeion.log.config import NO_COPIES, is_true
from logeion.wire import apis

from .. import messages as m
from ..metadata.features import nodes_without_object_store
from ..metadata.image import MetadataImage

# How long the Tiering process may take to answer.
TIERING_S = 3.0
# How long closed segments may wait for an upload before that is a problem, even without an error.
WAITING_MAX_MS = 15 * 60_000
# An unreachable store fails all partitions alike, so only those with the largest lag are named.
NAMED = 5


def build_tiers_response(
    image: MetadataImage, node: int, answer: m.TieringDescribed | None
) -> apis.DescribeTiersResponse:
    """The metrics and problems of a node whose Tiering process gave this answer, or none."""
    if answer is None:
        problem = f"tiering/{node} does not answer: see `logeion actors`"
        if node in nodes_without_object_store(image):
            problem = f"node {node} has no store, but the cluster uses tiered storage: set tiering.url, and restart it"
        return apis.DescribeTiersResponse(problems=[problem] if image.uses_remote_storage else [])
    rows, problems, aside = [], [], list[str]()
    for status in sorted(answer.partitions, key=lambda status: -status.lag_bytes):
        if status.topic_id in image.tiers:
            row = _partition_row(image, status)
            rows.append(row)
            aside += [f"{row.topic}-{row.partition}"] if status.set_aside else []
            if cause := _problem_cause(status, row):
                lag = f"has {row.lag_bytes:,} bytes to upload" if row.lag_bytes else "cannot use the store"
                problems.append(f"{row.topic}-{row.partition} on node {node} {lag}: {cause}")
    if len(problems) > NAMED + 1:
        problems[NAMED:] = [f"{len(problems) - NAMED} more partitions on node {node} have problems with tiered storage"]
    problems += (f"tiering/{node}: {problem}" for problem in answer.problems)
    kept = (
        [f"records of {format_first_names(aside)} are set aside in the store: see `logeion tiering list`"]
        if aside
        else []
    )
    return apis.DescribeTiersResponse(partitions=rows, problems=problems, set_aside=kept)


def format_first_names(names: list[str]) -> str:
    """The first few of these names."""
    return ", ".join(sorted(names)[:NAMED]) + (f" and {len(names) - NAMED} more" if len(names) > NAMED else "")


def _partition_row(image: MetadataImage, status: m.TierStatus) -> apis.PartitionTiers:
    topic = image.topics[status.topic_id].name
    return apis.PartitionTiers(
        topic=topic,
        partition=status.partition,
        local_start=status.local_start,
        local_bytes=status.local_bytes,
        remote_end=status.remote_end,
        remote_bytes=status.remote_bytes if status.remote_end >= 0 else -1,
        lag_bytes=0 if is_true(image.topic_config_value(topic, NO_COPIES)) else status.lag_bytes,
    )


def _problem_cause(status: m.TierStatus, row: apis.PartitionTiers) -> str:
    if not status.error and row.lag_bytes and status.waiting_ms > WAITING_MAX_MS:
        minutes = status.waiting_ms // 60_000
        return f"no upload has ended for {minutes} minutes; look for a slow store or an open transaction"
    return status.error
