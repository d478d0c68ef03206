"""The messages that start or end a worker, or an actor in a worker. ``node`` is the spec of Node itself."""

from __future__ import annotations

from msgspec.structs import asdict, replace

from ..kinds import BESIDE_LEADER, KINDS, WITH_REPLICA
from ..messages import StartActor, StopActor
from ..runtime.specs import ActorSpec, CompanionSpec, FollowerSpec, GroupSpec, LeaderSpec
from .machine.events import Start, StartWorker, Stop
from .machine.local import LEADER
from .machine.workers import KIND as WORKER


def start_worker_message(node: ActorSpec, order: StartWorker) -> StartActor:
    """The message for the Supervisor."""
    spec = replace(node, actor=order.actor, kind=WORKER, incarnation=order.incarnation)
    return StartActor(actor=order.actor, kind=WORKER, incarnation=order.incarnation, spec=spec.encode())


def _spec_class(kind: str) -> type[ActorSpec]:
    placement = KINDS[kind].placement
    if placement is WITH_REPLICA:
        return LeaderSpec if kind == LEADER else FollowerSpec
    return CompanionSpec if placement is BESIDE_LEADER else GroupSpec


def start_actor_message(node: ActorSpec, what: Start) -> StartActor:
    """The message for a worker, which has the configuration already."""
    fields = {name: value for name, value in asdict(what).items() if value is not None and value is not False}
    restarts = fields.pop("restarts")
    spec = _spec_class(what.kind)(node=node.node, data_dir=node.data_dir, config=b"", **fields).encode()
    return StartActor(actor=what.actor, kind=what.kind, incarnation=what.incarnation, spec=spec, restarts=restarts)


def stop_actor_message(what: Stop) -> StopActor:
    """The message for a worker, or for the Supervisor."""
    return StopActor(actor=what.actor, incarnation=what.incarnation, force=what.force)
