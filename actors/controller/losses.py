"""Losses of acknowledged data. Each stays in the metadata until an operator acknowledges it. Pure.

A loss is a key of the resource ``loss``: the name of a partition, or "node N". Its value says what has happened.
"""

from __future__ import annotations

from collections.abc import Iterable

from logeion.wire.errors import InvalidRequestError

from ..messages import AlterConfigs, ReplicasDown
from ..metadata.image import LOSS, ConfigChanged, MetadataImage, MetadataRecord, PartitionChanged
from ..metadata.leaps import is_before_recovery


def _new_loss_records(image: MetadataImage, subject: str, text: str) -> list[MetadataRecord]:
    if subject in image.unacknowledged_losses:
        return []
    return [ConfigChanged(resource=LOSS, name="", key=subject, value=f"{subject} {text}")]


def unclean_election_losses(image: MetadataImage, records: Iterable[MetadataRecord]) -> list[MetadataRecord]:
    """A loss for each unclean election among these records, which are not applied yet."""
    found = []
    for state in records:
        if isinstance(state, PartitionChanged) and state.recovering and state.leader >= 0:
            before = image.partition(state.topic_id, state.partition)
            if before is not None and before.leader != state.leader:
                text = f"may have lost acknowledged records: node {state.leader} was elected uncleanly"
                found += _new_loss_records(image, f"{image.topics[state.topic_id].name}-{state.partition}", text)
    return found


def follower_reported_losses(image: MetadataImage, request: ReplicasDown) -> list[MetadataRecord]:
    """A loss for each follower that has committed records which its leader lacks."""
    found = []
    for report in request.logs:
        if report.lost is not None and (topic := image.topic_by_id(report.topic_id)) is not None:
            name, (start, end) = f"{topic.name}-{report.partition}", report.lost
            lost = [f"the committed offsets {start} to {end - 1}"] if start < end else []
            if end < report.log.end and is_before_recovery(report.log.epoch, report.leader_epoch):
                lost.append(f"the offsets {end} to {report.log.end - 1}, which may have been acknowledged")
            found += _new_loss_records(
                image, name, f"has lost {' and '.join(lost)}: node {request.node} keeps them in {name}.cut"
            )
    return found


def metadata_fork_losses(image: MetadataImage, node: int) -> list[MetadataRecord]:
    """The loss of the metadata that only this node has."""
    text = (
        "has committed metadata that the quorum has lost, and perhaps records too: a voter's disk was rolled back. "
        "The node stays out and removes nothing; see docs/internals/reliability.md, 'After a loss'"
    )
    return _new_loss_records(image, f"node {node}", text)


def acknowledge_losses(image: MetadataImage, request: AlterConfigs) -> list[MetadataRecord]:
    """Forget the named losses. Raises ``InvalidRequestError``."""
    if any(change.operation != "delete" for change in request.changes):
        raise InvalidRequestError("a loss cannot be set: delete its key to acknowledge it")
    keys = dict.fromkeys(change.key for change in request.changes)
    return [ConfigChanged(resource=LOSS, name="", key=key) for key in keys if key in image.unacknowledged_losses]
