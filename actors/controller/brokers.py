"""What becomes of a node's partitions when the node registers, falls silent, shuts down or returns. Pure.

Each function returns the records of all partitions concerned, made in one pass over that node's partitions only. A node
that leaves is taken out of the ISRs *before* the record that says it is gone, and a node that returns is elected
*after* the record that says it is back: no prefix of the log shows a leader that may not lead.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import cache
from typing import Literal

from logeion.wire.errors import BrokerIdNotRegisteredError

from ..messages import RegisterNode, ReplicasDown
from ..metadata.image import BrokerChanged, BrokerRegistered, MetadataImage, MetadataRecord, PartitionChanged
from ..metadata.reach import unreachable_nodes
from . import elections

# What a new incarnation finds of its predecessor's logs: all of them, all but what was not synced, nothing.
Found = Literal["whole", "unsynced", "empty"]


def surviving_log_state(known: BrokerRegistered | None, request: RegisterNode) -> Found:
    """How much of the known incarnation's logs the registering incarnation still has.

    When only a process dies, the host keeps its writes. When a host goes down without a clean end, writes that were not
    synced are lost. A different ``boot_id`` shows that the host went down, and a different ``mount_id`` that its
    volume did. An empty id shows nothing.
    """
    if known is None:
        return "whole"
    if request.directory_id != known.directory_id:
        return "empty"
    rebooted = "" not in (known.boot_id, request.boot_id) and request.boot_id != known.boot_id
    remounted = "" not in (known.mount_id, request.mount_id) and request.mount_id != known.mount_id
    return "unsynced" if (rebooted or remounted) and not request.clean else "whole"


def remove_from_partitions(
    image: MetadataImage, nodes: Collection[int], found: Found | None = None
) -> list[PartitionChanged]:
    """Take these nodes out of all ISRs and leaderships. With ``found``, the nodes have started again."""
    rules = elections.rules_by_topic(image)
    changed: dict[tuple[str, int], PartitionChanged | None] = {}
    # Whether a topic's records are acknowledged only after they are synced.
    synced = cache(lambda topic_id: image.topic_config_value(image.topics[topic_id].name, "logeion.flush") == "ack")
    for node in nodes:
        for state in image.partitions_on_node(node):
            key = (state.topic_id, state.partition)
            if key in changed:
                continue
            lost = found == "empty" or (found == "unsynced" and not synced(state.topic_id))
            if lost or node in state.isr or node == state.leader or (found and state.elr):
                changed[key] = elections.change_partition(
                    image,
                    state,
                    rules(state.topic_id),
                    isr=[member for member in state.isr if member not in nodes],
                    barred=nodes,
                    lost=nodes if lost else (),
                    emptied=nodes if found == "empty" else (),
                    restarted=nodes if found else (),
                )
    return [after for after in changed.values() if after is not None]


def fence_nodes(image: MetadataImage, nodes: Collection[int]) -> list[MetadataRecord]:
    """Fence these nodes, which have sent no heartbeat for too long."""
    records: list[MetadataRecord] = [*remove_from_partitions(image, nodes)]
    return records + [broker_status_record(image, node, fenced=True) for node in nodes]


def broker_status_record(
    image: MetadataImage, node: int, *, fenced: bool | None = None, shutting_down: bool | None = None
) -> BrokerChanged:
    """The node's status with ``fenced`` or ``shutting_down`` changed."""
    return BrokerChanged(
        node=node,
        broker_epoch=image.brokers[node].broker_epoch,
        fenced=node in image.fenced if fenced is None else fenced,
        shutting_down=node in image.shutting_down if shutting_down is None else shutting_down,
    )


def unregister_node(image: MetadataImage, node: int) -> list[MetadataRecord]:
    """Remove this node's registration. The node stays a replica of its partitions.

    Raises ``BrokerIdNotRegisteredError``.
    """
    known = image.brokers.get(node)
    if known is None:
        raise BrokerIdNotRegisteredError(f"node {node} is not registered")
    gone = BrokerChanged(node=node, broker_epoch=known.broker_epoch, fenced=True, unregistered=True)
    return [*remove_from_partitions(image, [node]), gone]


def elect_for_returned_node(image: MetadataImage, node: int) -> list[PartitionChanged]:
    """Elect leaders for this node's partitions that have none. The image already says that the node may lead again."""
    rules = elections.rules_by_topic(image)
    changes = (
        elections.change_partition(image, state, rules(state.topic_id))
        for state in image.partitions_on_node(node)
        if state.leader == elections.NOBODY
    )
    return [after for after in changes if after is not None]


def hand_over_partitions(
    image: MetadataImage, nodes: Collection[int], avoided: Sequence[int]
) -> list[PartitionChanged]:
    """Replace these nodes as leaders and ISR members wherever another replica can lead.

    The image already says that the nodes are shutting down. Where several of them are a whole ISR, it becomes the ELR.
    """
    rules = elections.rules_by_topic(image)
    states = {
        (state.topic_id, state.partition): state
        for node in nodes
        for state in image.partitions_on_node(node)
        if node in state.isr
    }
    changes = []
    for state in states.values():
        whole = len(state.isr) > 1 and all(member in nodes for member in state.isr)
        changes.append(
            elections.change_partition(image, state, rules(state.topic_id), isr=[] if whole else None, avoided=avoided)
        )
    return [after for after in changes if after is not None]


def may_stop(image: MetadataImage, node: int) -> bool:
    """Whether this node is shutting down, and leads no partition that another in-sync replica could lead."""
    if node in image.fenced:
        return True
    return node in image.shutting_down and not any(
        state.leader == node and any(image.is_eligible_for_isr(member) for member in state.isr)
        for state in image.partitions_on_node(node)
    )


def remove_offline_replicas(image: MetadataImage, request: ReplicasDown) -> list[PartitionChanged]:
    """Take replicas that do not run out of their ISRs, while their node itself is alive.

    A replica that only waits for its next start stays if no other in-sync replica can lead: the partition would only
    lose its leader. A replica that is lost always raises the partition epoch, even where it is in no ISR. The leader
    may just be proposing to add it to the ISR because of the log that it had, and that proposal must fail.

    A damaged replica is treated as lost, unless it is the last one that can lead. That one leads once it is mended.
    """
    node = request.node
    changed: dict[tuple[str, int], PartitionChanged | None] = {}
    for replica in request.replicas:
        state = image.partition(replica.topic_id, replica.partition)
        key = (replica.topic_id, replica.partition)
        if state is None or node not in state.replicas or key in changed:
            continue
        rules = elections.election_rules(image, replica.topic_id)
        others = [member for member in state.isr if member != node]
        last = node in (state.isr or state.elr) and not others
        last = last and not any(image.is_eligible_for_isr(member) for member in state.elr if member != node)
        if replica.lost or (replica.damaged and not last):
            after = elections.change_partition(image, state, rules, isr=others, barred=[node], lost=[node])
            changed[key] = after or elections.bump_partition_epoch(state)
        elif (
            replica.leader_epoch >= state.leader_epoch
            and node in state.isr
            and any(map(image.is_eligible_for_isr, others))
        ):
            changed[key] = elections.change_partition(image, state, rules, isr=others, barred=[node])
    return [after for after in changed.values() if after is not None]


def apply_log_reports(image: MetadataImage, request: ReplicasDown) -> list[PartitionChanged]:
    """Note how far these logs reach, and elect where that decides. A log does not change while no replica leads."""
    rules = elections.rules_by_topic(image)
    changes = []
    for report in request.logs:
        state = image.partition(report.topic_id, report.partition)
        if state is None or (report.leader_epoch, report.broker_epoch) != (state.leader_epoch, request.broker_epoch):
            continue
        if state.needs_log_comparison and not state.has_reported_log_end(request.node):
            barred = _members_that_wait(image, state, rules(state.topic_id), request.node)
            changes.append(
                elections.change_partition(image, state, rules(state.topic_id), reported=[report.log], barred=barred)
            )
    return [after for after in changes if after is not None]


def _members_that_wait(
    image: MetadataImage, state: PartitionChanged, rules: elections.Rules, reporter: int
) -> list[int]:
    """The unreachable members of the ELR, while a further report may show that another member can lead."""
    running = [node for node in state.elr if image.is_eligible_for_isr(node)]
    awaited = any(node != reporter and not state.has_reported_log_end(node) for node in running)
    if rules.unclean or rules.min_isr < 2 or not awaited:
        return []
    return [node for node in unreachable_nodes(image) if node in running]
