"""Faults for one actor that shares its process with others: its node is asked, because a signal would hit them all."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Literal

from logeion.actors.lanes.blocking_lane import BlockingLane
from logeion.actors.messages import Disturb, Refused
from logeion.client import clock

How = Literal["kill", "pause", "resume", "move"]
# What the ids of actors begin with of which many share a process.
SHARED = ("partition", "replica", "coordinator", "index", "transactions")


def disturb(data: Path, actor: str, how: How, timeout_s: float) -> str:
    """Do this to the actor of the node with this data directory. Returns an empty text, or why it was not done."""
    deadline = clock.now() + timeout_s

    def waits() -> Iterator[float]:
        while (left := deadline - clock.now()) > 0:
            yield left
        raise TimeoutError("the node does not answer")

    try:
        with BlockingLane(data / "run" / "node.sock", "test") as lane:
            answer = lane.ask(Disturb(actor=actor, how=how), waits())
    except (OSError, EOFError) as error:
        return f"the node does not answer: {error}"
    return answer.reason if isinstance(answer, Refused) else ""
