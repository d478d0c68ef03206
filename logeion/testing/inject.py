"""Faults that a node carries out for a test, with the code that serves ``logeion chaos``."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import msgspec

from logeion.actors.kinds import IN_WORKER, kinds_with_placement
from logeion.actors.lanes.blocking_lane import BlockingLane
from logeion.actors.messages import How as How
from logeion.actors.messages import InjectActorFault, Message, Refused, Steer
from logeion.admin_api.steering import Order
from logeion.client import clock

# The kinds of actors that share processes.
SHARED = kinds_with_placement(*IN_WORKER)


def inject_actor_fault(data: Path, actor: str, how: How, timeout_s: float) -> str:
    """Do this to the actor of the node with this data directory. Returns an empty text, or why it was not done."""
    return _send_node_request(data, InjectActorFault(actor=actor, how=how), timeout_s)


def send_chaos_command(data: Path, order: Order, timeout_s: float) -> str:
    """Have the node with this data directory carry out the order anywhere in its cluster. Returns why not, or ""."""
    try:
        msgspec.convert(msgspec.to_builtins(order), Order)
    except msgspec.ValidationError as error:
        return str(error)
    return _send_node_request(data, Steer(order=order), timeout_s)


def _send_node_request(data: Path, message: Message, timeout_s: float) -> str:
    deadline = clock.now() + timeout_s

    def iter_remaining_seconds() -> Iterator[float]:
        while (left := deadline - clock.now()) > 0:
            yield left
        raise TimeoutError("the node does not answer")

    try:
        with BlockingLane(data / "run" / "node.sock", "test") as lane:
            answer = lane.request(message, iter_remaining_seconds())
    except (OSError, EOFError) as error:
        return f"the node does not answer: {error}"
    return answer.reason if isinstance(answer, Refused) else ""
