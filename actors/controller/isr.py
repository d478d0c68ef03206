"""AlterPartition: a leader proposes its ISR (KIP-497, KIP-841, KIP-903). Pure."""

from __future__ import annotations

from logeion.wire import errors

from ..messages import AlterPartition
from ..metadata.image import MetadataImage, PartitionChanged
from . import elections


def alter_isr(image: MetadataImage, request: AlterPartition) -> PartitionChanged | None:
    """The partition with the proposed ISR; None if nothing changes. Raises Kafka's errors, checked in Kafka's order.

    A proposal with an older partition epoch is refused even if its ISR is already committed: the leader learns that
    from the metadata log (KAFKA-14144). A leader that was elected uncleanly sends a proposal once it serves. The
    proposal says that the leader has recovered, even if the ISR stays the same.
    """
    topic = image.topic_by_id(request.topic_id)
    if topic is None:
        raise errors.UnknownTopicIdError(f"there is no topic with id {request.topic_id}")
    state = topic.partitions.get(request.partition)
    where = f"{topic.name}-{request.partition}"
    if state is None:
        raise errors.UnknownTopicOrPartitionError(f"there is no partition {where}")
    if request.leader_epoch > state.leader_epoch or request.partition_epoch > state.partition_epoch:
        raise errors.NotControllerError(f"{where} is at epochs that this controller has not seen: another one leads")
    if request.leader_epoch < state.leader_epoch:
        raise errors.FencedLeaderEpochError(
            f"{where} is in leader epoch {state.leader_epoch}, not {request.leader_epoch}"
        )
    if request.node != state.leader:
        raise errors.InvalidRequestError(f"node {request.node} does not lead {where}, {state.leader} does")
    if request.partition_epoch < state.partition_epoch:
        raise errors.InvalidUpdateVersionError(
            f"{where} is in partition epoch {state.partition_epoch}, not {request.partition_epoch}"
        )
    _validate_proposed_isr(image, request, state, where)
    return elections.change_partition(
        image,
        state,
        elections.election_rules(image, state.topic_id),
        isr=request.isr,
        epoch_gap=request.epoch_gap,
        recovered=True,
    )


def _validate_proposed_isr(image: MetadataImage, request: AlterPartition, state: PartitionChanged, where: str) -> None:
    members = request.isr
    if len(request.isr_epochs) != len(members) or len(set(members)) != len(members):
        raise errors.InvalidRequestError(f"{where}: an ISR has each replica once, each with a broker epoch")
    if any(node not in state.replicas for node in members) or state.leader not in members:
        raise errors.InvalidRequestError(f"{where}: the ISR {members} must be among {state.replicas}, with its leader")
    for node, epoch in zip(members, request.isr_epochs, strict=True):
        # A leader that shuts down leads on until another replica can take over: this proposal may bring one.
        if node != state.leader and not image.is_eligible_for_isr(node):
            raise errors.IneligibleReplicaError(f"{where}: node {node} is fenced or shutting down")
        registered = image.brokers.get(node)
        if registered is None or epoch not in (-1, registered.broker_epoch):
            raise errors.IneligibleReplicaError(f"{where}: node {node} has registered anew since it fetched in {epoch}")
