"""Where traces and faults meet the lanes of a process. While there are none, a lane only reads ``taps.on``."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from logeion.admin_api.steering import Fault, Line
from logeion.wire.buffers import Buffer

from ..messages import STEERING, AnyMessage, AnySteeringMessage, Message
from .frames import REQUEST_MAX
from .network_faults import NetworkFaults, Tapped
from .stream import Frame
from .traces import Trace

# A trace ends when it was not read for this long.
LEASE_S = 5.0
TRACES_MAX = 16


class Taps:
    """The traces and the network faults of one process. ``loop`` is always that of the process."""

    def __init__(self) -> None:
        self.on: bool = False
        self.traces: dict[str, Trace] = {}
        self.network_faults: NetworkFaults | None = None
        self._leases: dict[str, asyncio.TimerHandle] = {}

    def start_or_read_trace(self, loop: asyncio.AbstractEventLoop, actor: str, after_us: int) -> list[Line]:
        """The newer lines of this actor's trace. The first call begins the trace."""
        if actor in self.traces:
            self._leases[actor].cancel()
        elif len(self.traces) >= TRACES_MAX:
            self._end_trace(next(iter(self.traces)))
        self._leases[actor] = loop.call_later(LEASE_S, self._end_trace, actor)
        self.on = True
        return self.traces.setdefault(actor, Trace()).lines_after(after_us)

    def _end_trace(self, actor: str) -> None:
        self._leases.pop(actor).cancel()
        del self.traces[actor]
        self.on = bool(self.traces or self.network_faults)

    def set_network_faults(self, loop: asyncio.AbstractEventLoop, faults: Sequence[Fault]) -> None:
        """Obey these delays and network partitions, and no others."""
        network_faults = self.network_faults or NetworkFaults(loop)
        network_faults.set_faults(faults)
        self.network_faults = network_faults if faults else None
        self.on = bool(self.traces or self.network_faults)

    def intercept_incoming(self, lane: Tapped, number: int, message: AnyMessage, frame: Frame, released: bool) -> bool:
        """Whether the actor may have this message now."""
        if (
            not released
            and self.network_faults is not None
            and self.network_faults.hold_if_delayed(lane, number, message, frame)
        ):
            return False
        self.trace_message("in", lane, number, message, (frame.view,))
        return True

    def trace_message(self, kind: str, lane: Tapped, number: int, message: Message, payload: Sequence[Buffer]) -> None:
        """Add the message to its actor's trace, if there is one."""
        me, peer = lane.owner, lane.peer
        trace = self.traces.get(me.actor)
        if trace is None or peer is None or peer.to == STEERING or isinstance(message, AnySteeringMessage):
            return
        name = peer.actor if peer.node == me.node or peer.topic_id is None else f"{peer.actor}@{peer.node}"
        trace.record_message(kind, name, abs(number) & REQUEST_MAX, message, sum(map(len, payload)))


taps: Final[Taps] = Taps()
