"""The actors of this host as people see them: what the Supervisor lists, what they report, what should run. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from logeion.admin_api.view import ActorRow

from ....kinds import KINDS, kind_of
from ....messages import ActorEntry
from ...machine.companions import Companion
from ...machine.local import FOLLOWER, Failures, Local, RunningActor
from ...machine.machine import NodeMachine


def actor_rows(machine: NodeMachine, states: Mapping[str, str], pids: Mapping[str, int]) -> list[ActorRow]:
    """One row an actor, the supervisor first; ``states`` and ``pids`` are what the fixed actors said last."""
    rows = [_fixed_actor_row(machine, entry, states, pids) for entry in machine.fixed.values()]
    for local in sorted(machine.state.locals.values(), key=lambda local: (local.topic, local.partition)):
        if local.role is not None and (machine.state.needs_actor(local) or local.actor in machine.state.actors):
            rows.append(_partition_row(machine, local))
    known = {row.id for row in rows}
    for actor in machine.state.actors.values():
        if actor.name not in known:
            rows.append(_orphan_actor_row(machine, actor))
    rows += (
        _companion_row(machine, companion)
        for companion in sorted(machine.companions.all.values(), key=lambda companion: companion.actor)
    )
    return rows


def _fixed_actor_row(
    machine: NodeMachine, entry: ActorEntry, states: Mapping[str, str], pids: Mapping[str, int]
) -> ActorRow:
    state = "running" if entry.kind in ("supervisor", "node") else states.get(entry.actor, "starting")
    return ActorRow(
        kind=entry.kind,
        id=entry.actor,
        node=machine.state.node,
        pid=pids.get(entry.actor, entry.pid),
        topic=None,
        partition=None,
        epoch=None,
        state=state,
        restarts=entry.restarts,
        cause="the controller has not let this node in" if entry.kind == "node" and machine.state.fenced else "",
    )


def _partition_row(machine: NodeMachine, local: Local) -> ActorRow:
    actor = machine.state.actors.get(local.actor)
    mine = actor if actor is not None and actor.topic_id in (local.topic_id, None) else None
    image = machine.image.partition(*local.key)
    cause = local.cause
    if not cause and local.role == FOLLOWER and image is not None and machine.state.node not in image.isr:
        cause = "not in sync"
    row = _hosted_actor_row(machine, local.actor, local, mine, local.topic, local.partition)
    return replace(row, cause=cause, epoch=image.leader_epoch if row.epoch is None and image else row.epoch)


def _companion_row(machine: NodeMachine, companion: Companion) -> ActorRow:
    actor = machine.companions.actors.all.get(companion.actor)
    topic_id, partition = companion.key or (None, None)
    topic = machine.image.topic_by_id(topic_id) if topic_id is not None else None
    return _hosted_actor_row(
        machine, companion.actor, companion, actor, topic.name if topic is not None else None, partition
    )


def _orphan_actor_row(machine: NodeMachine, actor: RunningActor) -> ActorRow:
    """An actor whose partition is deleted or led elsewhere by now."""
    return _hosted_actor_row(
        machine, actor.name, Failures(KINDS[actor.id.kind].restart), actor, actor.id.topic, actor.id.partition
    )


def _hosted_actor_row(
    machine: NodeMachine, name: str, past: Failures, actor: RunningActor | None, topic: str | None, number: int | None
) -> ActorRow:
    """An actor in a worker, with its ``past`` failures. ``number`` is its partition."""
    if actor is not None:
        state = "starting" if actor.state == "asked" else actor.state
    else:
        state = "failed" if past.offline else "starting"
    return ActorRow(
        kind=KINDS[kind_of(name)].label,
        id=name,
        node=machine.state.node,
        pid=(actor.pid or None) if actor is not None else None,
        topic=topic,
        partition=number,
        epoch=actor.epoch if actor is not None else None,
        state=state,
        restarts=max(past.restarts, actor.restarts if actor is not None else 0),
        cause=past.cause,
    )
