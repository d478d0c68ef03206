"""The messages that start a worker, or an actor in a worker. ``node`` is the spec of Node itself."""

from __future__ import annotations

from msgspec.structs import asdict, replace

from ..messages import StartActor
from ..runtime.shell import ActorSpec
from .machine.events import Start
from .machine.workers import KIND as WORKER
from .machine.workers import StartWorker


def start_worker(node: ActorSpec, order: StartWorker) -> StartActor:
    """The message for the Supervisor."""
    spec = replace(node, actor=order.actor, kind=WORKER, incarnation=order.incarnation)
    return StartActor(actor=order.actor, kind=WORKER, incarnation=order.incarnation, spec=spec.encode())


def start_actor(node: ActorSpec, what: Start) -> StartActor:
    """The message for a worker."""
    fields = asdict(what)
    restarts = fields.pop("restarts")
    spec = replace(node, config=b"", **fields).encode()  # the worker has the configuration
    return StartActor(actor=what.actor, kind=what.kind, incarnation=what.incarnation, spec=spec, restarts=restarts)
