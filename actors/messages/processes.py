"""Messages by which Node has actors started and ended, and hears which have ended.

The Supervisor starts and ends workers, which are processes. A worker starts and ends the actors in it.
"""

from __future__ import annotations

import msgspec

from .base import Message


class StartActor(Message, frozen=True, kw_only=True):
    """Node to Supervisor or worker: start this actor once. Its exit is reported, and it is not restarted.

    ``restarts`` is how often the actor was started again before.
    """

    actor: str
    kind: str
    incarnation: int
    spec: bytes
    restarts: int = 0


class StopActor(Message, frozen=True, kw_only=True):
    """Node to Supervisor or worker: end this incarnation; ``force`` ends it as SIGKILL ends a process."""

    actor: str
    incarnation: int
    force: bool = False


class MoveLeader(Message, frozen=True, kw_only=True):
    """Node to worker: have this leader end without an error for clients, so that it can start in another worker."""

    actor: str
    incarnation: int


class KeepActors(Message, frozen=True, kw_only=True):
    """Node to Supervisor: of the kinds that run only while they are needed, keep these running, and end the others."""

    kinds: list[str]


class ListActors(Message, frozen=True, kw_only=True):
    """Node to Supervisor: list your children. The answer carries the same ``number``."""

    number: int = 0


class ActorEntry(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One child process of the Supervisor, or one actor of a worker."""

    actor: str
    kind: str
    incarnation: int
    pid: int
    restarts: int = 0


class ActorsListed(Message, frozen=True, kw_only=True):
    """Supervisor to Node: the Supervisor itself, then all its living children, the fixed ones too.

    Worker to Node, at the beginning of their lane: the actors in the worker.

    A list with a ``number`` above 0 answers ``ListActors``, and was made after the Supervisor had handled all earlier
    requests of Node. ``highest`` is the highest incarnation that the sender was ever asked to start.
    """

    actors: list[ActorEntry]
    number: int = 0
    highest: int = 0


class ActorStarted(Message, frozen=True, kw_only=True):
    """Supervisor to Node: the actor's process exists. It serves once its ``Hello`` reaches Node."""

    actor: str
    incarnation: int
    pid: int
    restarts: int = 0


class ActorExited(Message, frozen=True, kw_only=True):
    """Supervisor or worker to Node: this incarnation has ended; ``status`` is its exit code, or minus the signal."""

    actor: str
    incarnation: int
    restarts: int = 0
    status: int = 0


class WorkerBusy(Message, frozen=True, kw_only=True):
    """Worker to Node: the share of a core that the worker has used lately, and the shares of its busiest leaders."""

    load: float
    leaders: dict[str, float] = {}


AnyProcessMessage = (
    WorkerBusy
    | StartActor
    | StopActor
    | MoveLeader
    | KeepActors
    | ListActors
    | ActorsListed
    | ActorStarted
    | ActorExited
)
