"""The messages that start a worker, or an actor in a worker. ``node`` is the spec of Node itself."""

from __future__ import annotations

from ..messages import StartActor
from ..runtime.shell import ActorSpec
from .machine.events import Start
from .machine.workers import KIND as WORKER
from .machine.workers import StartWorker


def start_worker(node: ActorSpec, order: StartWorker) -> StartActor:
    """The message for the Supervisor."""
    spec = ActorSpec(
        actor=order.actor,
        kind=WORKER,
        node=node.node,
        incarnation=order.incarnation,
        data_dir=node.data_dir,
        config=node.config,
    )
    return StartActor(actor=order.actor, kind=WORKER, incarnation=order.incarnation, spec=spec.encode())


def start_actor(node: ActorSpec, what: Start) -> StartActor:
    """The message for a worker."""
    spec = ActorSpec(
        actor=what.actor,
        kind=what.kind,
        node=node.node,
        incarnation=what.incarnation,
        data_dir=node.data_dir,
        config=b"",  # the worker has the configuration
        topic=what.topic,
        topic_id=what.topic_id,
        partition=what.partition,
        epoch=what.epoch,
        configs=what.configs,
        group=what.group,
        slice=what.slice,
    )
    return StartActor(
        actor=what.actor, kind=what.kind, incarnation=what.incarnation, spec=spec.encode(), restarts=what.restarts
    )
