"""A leader and a client for the fetches of a gateway that runs without sockets."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from logeion.actors.lanes.lane import LaneError
from logeion.actors.messages import Advanced, Message, Watch
from logeion.wire.apis import FetchResponse
from logeion.wire.codec import RequestHeader


class Leader:
    """The lane to a leader: what it was asked, and the test's answers."""

    def __init__(self) -> None:
        self.asked: list[tuple[Watch, Callable[[Message | LaneError], None]]] = []

    def call(self, message: Any, payload: Any = (), *, on_reply: Any, timeout_s: float, on_sent: Any = None) -> None:
        self.asked.append((message, on_reply))

    def answer(self, reply: Message | LaneError) -> None:
        """To the newest question for its state as it is."""
        at = max(number for number, (message, _) in enumerate(self.asked) if not message.standing)
        self.asked.pop(at)[1](reply)


class Exchange:
    """A client that waits."""

    def __init__(self) -> None:
        self.header = RequestHeader(1, 12, 1, "c", 0)
        self.closed = False
        self.small = True
        self.connection: Any = SimpleNamespace(timing=lambda work: work, local=("127.0.0.1", 9092), rights=None)
        self.on_closed: Any = None
        self.answers: list[FetchResponse] = []

    def answer(self, body: FetchResponse, on_sent: Callable[[], None] | None = None) -> None:
        self.answers.append(body)
        self.closed = True
        if on_sent is not None:
            on_sent()


def state(end: int, epoch: int = 3) -> Advanced:
    return Advanced(epoch=epoch, epoch_start=0, log_start=0, high_watermark=end, end=end, segment=0, position=0)


def open_below(folder: Path) -> int:
    return sum(link.resolve().is_relative_to(folder) for link in Path("/proc/self/fd").iterdir())
