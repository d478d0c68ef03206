"""From the names in an order to the nodes and actors that they mean. Pure.

2                             the whole node
partition/orders-0            an actor, a worker or another process, by its id
replica/orders-0@3            the one on node 3
controller                    the leader of the metadata quorum
node-of:ID, worker-of:ID      where that actor runs now
"""

from __future__ import annotations

import difflib
from collections.abc import Iterable, Sequence

from logeion.admin_api.steering import (
    DESTROYING,
    HOST_VERBS,
    LASTING,
    NETWORK_VERBS,
    ActorDetail,
    Fault,
    NodeTree,
    Order,
    Target,
)
from logeion.console.routes import HttpError

from ...kinds import OWN_PROCESS, WITH_REPLICA, ActorId, kind_of, kinds_with_placement
from ...metadata.image import MetadataImage, PartitionChanged

NODE_OF, WORKER_OF = "node-of:", "worker-of:"
LISTS = "`logeion tree` lists the nodes and their actors"
# The words of a fault before its targets.
PHRASES = {
    "disk-full": "fill the disk of",
    "disk-slow": "slow down the syncs of",
    "disk-read-only": "write-protect the disk of",
    "write-error": "fail the writes of",
    "sync-error": "fail the syncs of",
    "flip": "flip a bit of",
    "clock-jump": "move the clock of",
    "clock-drift": "speed up the clock of",
    "slow-cpu": "slow down the processor of",
    "no-files": "use up the open files of",
    "one-way": "block messages to",
    "ring": "make a ring of",
    "flap": "cut and connect",
    "loss": "lose packets of",
}
# The field of an order that says how much, and the words after the targets.
AMOUNTS = {
    "partition": ("", " from the other nodes"),
    "delay": ("delay_ms", " by {} ms"),
    "disk-slow": ("delay_ms", " by {} ms"),
    "flap": ("delay_ms", " every {} ms"),
    "clock-jump": ("jump_ms", " by {} ms"),
    "clock-drift": ("percent", " by {:g} %"),
    "loss": ("percent", " ({:g} %)"),
    "slow-cpu": ("factor", " {:g} times"),
}


def actor_search_text(name: str) -> str:
    """A text that is part of the id of the actor with this name."""
    return _split_actor_and_node(name.removeprefix(NODE_OF).removeprefix(WORKER_OF))[0]


def _split_actor_and_node(name: str) -> tuple[str, int | None]:
    actor, at, node = name.rpartition("@")
    return (actor, int(node)) if at and is_node_id(node) else (name, None)


def is_node_id(name: str) -> bool:
    """Whether the name is the number of a node."""
    return name.isascii() and name.isdecimal() and len(name) <= 10


def parse_node_id(name: str) -> int | None:
    """The node that the name gives: by ``@``, or within the id of a process."""
    actor, node = _split_actor_and_node(name.removeprefix(NODE_OF).removeprefix(WORKER_OF))
    parts = ActorId.parse(actor)
    number = parts.number.partition(".")[0]
    if node is None and parts.kind in kinds_with_placement(*OWN_PROCESS) and is_node_id(number):
        return int(number)
    return node


def resolve_target(name: str, trees: Sequence[NodeTree], controller: int) -> Target:
    """The target of this name, which is not the number of a node. Raises ``HttpError``."""
    row = _find_actor(name.removeprefix(NODE_OF).removeprefix(WORKER_OF), trees, controller)
    if name.startswith(NODE_OF):
        return Target(row.node)
    if not name.startswith(WORKER_OF):
        return Target(row.node, row.id, row.pid or 0)
    if row.parent is None or kind_of(row.parent) != "worker":
        raise HttpError(404, f"{row.id} runs in no worker process", LISTS)
    return Target(row.node, row.parent, row.pid or 0)


def _find_actor(name: str, trees: Sequence[NodeTree], controller: int) -> ActorDetail:
    if name == "controller" and controller < 0:
        raise HttpError(503, "the metadata quorum has no leader now", "name one, such as controller/1")
    actor, node = _split_actor_and_node(f"controller/{controller}" if name == "controller" else name)
    rows = [row for tree in trees for row in tree.actors if node in (None, row.node)]
    found = [row for row in rows if row.id == actor]
    if len(found) > 1 and kind_of(actor) == "replica":
        names = " or ".join(f"{actor}@{row.node}" for row in found)
        raise HttpError(400, f"{len(found)} nodes have {actor}", f"name one: {names}")
    if found:
        # A node that is cut off may still run the former leader.
        return max(found, key=lambda row: (row.epoch or 0, row.state != "stopping"))
    silent = "".join(f"; node {tree.node} is {tree.state}" for tree in trees if tree.error)
    close = difflib.get_close_matches(actor[:300], {row.id for row in rows}, 1, 0.5)
    raise HttpError(404, f"there is no actor {name}{silent}", f"did you mean {close[0]}?" if close else LISTS)


def build_fault(order: Order, targets: list[Target], nodes: int, *, chaos: bool, name: str, now_ms: int) -> Fault:
    """The fault for an order with these targets, in a cluster of the given size. Raises ``HttpError``."""
    verb, whole = order.verb, sum(not target.actor for target in targets)
    if bool(targets) == (verb == "heal"):
        raise HttpError(400, "heal takes no target" if targets else f"{verb} needs a target", LISTS)
    if whole and not chaos:
        raise HttpError(400, "a number is a whole node, not an actor", "`logeion chaos` acts on whole nodes")
    if (verb == "partition" and nodes in (1, whole)) or (verb == "delay" and whole and nodes == 1):
        raise HttpError(400, f"{verb} acts between nodes, and no other node is left", "`logeion up -n 3` runs three")
    for target in targets:
        kind = kind_of(target.actor)
        if kind == "supervisor" and verb != "kill":
            raise HttpError(400, "a supervisor can only be killed", f"the target {target.node} is the whole node")
        if kind == "node" and verb in ("pause", "resume", "restart"):
            message = f"{target.actor} carries out these commands, and cannot {verb} itself"
            raise HttpError(400, message, f"kill {target.actor}, or take the whole node: the target {target.node}")
    _validate_host_fault(order, targets, nodes)
    seconds = order.seconds if verb in ("pause", *LASTING) or (verb == "kill" and whole) else 0.0
    field, words = AMOUNTS.get(verb, ("", ""))
    amounts = {field: getattr(order, field)} if field else {}
    text = f"{PHRASES.get(verb, verb)} {', '.join(map(str, targets)) or 'all faults'}{words.format(*amounts.values())}"
    text += f" for {seconds:g} s" if seconds else ""
    text += ", which destroys data there" if verb in DESTROYING else ""
    return Fault(id=name, verb=verb, targets=targets, text=text, at_ms=now_ms, seconds=seconds, chaos=chaos, **amounts)


def _validate_host_fault(order: Order, targets: list[Target], nodes: int) -> None:
    verb, actors = order.verb, [target.actor for target in targets if target.actor]
    if actors and verb in (*HOST_VERBS, *NETWORK_VERBS):
        raise HttpError(400, f"{verb} acts on whole nodes", f"take {NODE_OF}{actors[0]}")
    if verb == "flip" and (len(targets) > 1 or kind_of(targets[0].actor) not in kinds_with_placement(WITH_REPLICA)):
        raise HttpError(400, "flip acts on one log", "name its actor, such as partition/orders-0 or replica/orders-0@3")
    if verb == "ring" and len(targets) < 3:
        raise HttpError(400, "a ring needs three nodes or more", "name them in the order of the ring")
    if verb in NETWORK_VERBS and verb != "ring" and len(targets) == nodes:
        raise HttpError(400, f"{verb} acts between the targets and the other nodes", "leave out at least one node")
    if verb == "loss" and order.percent <= 0:
        raise HttpError(400, "loss needs a percent above 0")


def partition_of_actor(image: MetadataImage, actor: str) -> PartitionChanged | None:
    """The partition of this leader or follower."""
    parts = ActorId.parse(actor)
    topic = image.topic(parts.topic)
    return None if topic is None else image.partition(topic.topic_id, parts.partition)


def find_endangered_partition(image: MetadataImage, fault: Fault, active: Iterable[Fault]) -> str:
    """A partition that this fault, with those in force, would leave without a sound replica in sync; or nothing."""
    if fault.verb not in DESTROYING:
        return ""
    affected = {
        target.node for each_fault in (fault, *active) if each_fault.verb in DESTROYING for target in each_fault.targets
    }
    for target in fault.targets:
        for state in (
            [partition_of_actor(image, target.actor)] if target.actor else image.partitions_on_node(target.node)
        ):
            if state is not None and not any(
                image.is_eligible_for_isr(node) for node in state.isr if node not in affected
            ):
                return f"{image.topics[state.topic_id].name}-{state.partition}"
    return ""
