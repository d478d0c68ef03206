"""When a leader with a full disk hands over (docs/internals/replication.md, L15). Pure."""

from __future__ import annotations

from ... import messages as m
from ...metadata.image import MetadataImage


def build_handover_request(
    image: MetadataImage, node: int, broker_epoch: int | None, full: m.DiskFull
) -> m.ReplicasDown | None:
    """The request for another leader; None if the other in-sync replicas are too few to take records."""
    state = image.partition(full.topic_id, full.partition)
    if state is None or broker_epoch is None or state.leader_epoch != full.epoch:
        return None
    others = [replica for replica in state.isr if replica != node and image.is_eligible_for_isr(replica)]
    if len(others) < image.min_isr(image.topics[full.topic_id].name):
        return None
    down = m.DownReplica(topic_id=full.topic_id, partition=full.partition, leader_epoch=full.epoch, lost=False)
    return m.ReplicasDown(node=node, broker_epoch=broker_epoch, replicas=[down])
