"""Delays and network partitions on purpose: the receiving end of a lane holds messages back.

The lane behaves as TCP would. It loses no message and keeps the order, or it closes.
"""

from __future__ import annotations

import asyncio
import math
import random
import time
from collections import deque
from collections.abc import Sequence
from typing import Protocol

from logeion.admin_api.steering import Fault

from ..kinds import kind_of
from ..messages import STEERING, AnyMessage, Hello
from .stream import Frame

# A lane that is cut for this long closes, as a connection between hosts does.
LOST_S = 2.0
# What a process holds back at most, and what a message counts beside its payload.
HELD_MAX, MESSAGE_BYTES = 256 * 1024 * 1024, 512
# TCP sends a lost packet again after this time, and doubles the time with each further loss.
RESEND_S, RESENDS_MAX = 0.2, 6


class Tapped(Protocol):
    """A lane, as faults and traces see it."""

    peer: Hello | None

    @property
    def owner(self) -> Hello: ...
    @property
    def closed(self) -> bool: ...
    def close(self, reason: str) -> None: ...
    def receive_message(self, number: int, message: AnyMessage, frame: Frame, released: bool) -> None: ...


def is_exempt_from_faults(me: Hello, peer: Hello) -> bool:
    """Whether faults leave this lane alone: Nodes need it to supervise their actors, or to end a fault."""
    return peer.to == STEERING or peer.kind == "command" or (me.node == peer.node and "node" in (me.kind, peer.kind))


def injected_delay_s(faults: Sequence[Fault], me: Hello, peer: Hello) -> float:
    """How long a message of ``peer`` is held back; infinite across a network partition."""
    if is_exempt_from_faults(me, peer):
        return 0.0
    remote, found = me.node != peer.node, 0.0
    for fault in faults:
        if remote and _blocks_traffic(fault, me, peer):
            return math.inf
        if fault.verb == "delay" and _is_target(fault, me, whole_nodes=remote):
            found += fault.delay_ms / 1000
    return found


def are_nodes_partitioned(faults: Sequence[Fault], node: int, other: int) -> bool:
    """Whether a real network with these faults would allow no new connection between the two nodes."""
    here, there = (Hello(actor="host", kind="node", node=number, pid=0) for number in (node, other))
    return any(_blocks_traffic(fault, here, there) or _blocks_traffic(fault, there, here) for fault in faults)


def _blocks_traffic(fault: Fault, me: Hello, peer: Hello) -> bool:
    if fault.verb == "ring":
        ring = [target.node for target in fault.targets]
        if me.node not in ring or peer.node not in ring:
            return False
        return 1 < abs(ring.index(me.node) - ring.index(peer.node)) < max(len(ring) - 1, 3)
    across = _is_target(fault, me) != _is_target(fault, peer)
    return across and (fault.verb == "partition" or (fault.verb == "one-way" and _is_target(fault, me)))


def flapping_and_loss_delay_s(faults: Sequence[Fault], me: Hello, peer: Hello, now_ms: float) -> float:
    """How long the message that arrives now waits for a flapping network, and for its lost packets."""
    found = 0.0
    for fault in faults:
        if is_exempt_from_faults(me, peer) or _is_target(fault, me) == _is_target(fault, peer):
            continue
        if fault.verb == "flap":
            found += max(0.0, fault.delay_ms - (now_ms - fault.at_ms) % (2 * fault.delay_ms)) / 1000
        elif fault.verb == "loss":
            losses = next((n for n in range(RESENDS_MAX) if random.random() * 100 >= fault.percent), RESENDS_MAX)
            found += RESEND_S * (2**losses - 1)
    return found


def _is_target(fault: Fault, actor: Hello, *, whole_nodes: bool = True) -> bool:
    return any(
        target.actor == actor.actor
        or (whole_nodes and not target.actor)
        or (kind_of(target.actor) == "worker" and target.pid == actor.pid)
        for target in fault.targets
        if target.node == actor.node
    )


class NetworkFaults:
    """The messages that one process holds back. ``loop`` is that of the process."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.faults: Sequence[Fault] = ()
        self.held: dict[Tapped, deque[tuple[float, int, AnyMessage, bytearray]]] = {}
        self._loop = loop
        self._timers: dict[Tapped, asyncio.TimerHandle] = {}
        self._bytes = 0

    def set_faults(self, faults: Sequence[Fault]) -> None:
        """Obey these faults from now on. Messages that no fault holds back any more are delivered."""
        self.faults = faults
        for lane in list(self.held):
            self._deliver_due_messages(lane)

    def hold_if_delayed(self, lane: Tapped, number: int, message: AnyMessage, frame: Frame) -> bool:
        """Keep this message if it is delayed, and say whether it is."""
        stall = (
            flapping_and_loss_delay_s(self.faults, lane.owner, lane.peer, time.time() * 1000)
            if lane.peer is not None
            else 0.0
        )
        if lane not in self.held and not stall and not self._injected_delay_s(lane):
            return False
        if self._bytes + len(frame.view) > HELD_MAX:
            lane.close("a fault holds back too many bytes")
            return True
        self._bytes += len(frame.view) + MESSAGE_BYTES
        self.held.setdefault(lane, deque()).append((self._loop.time() + stall, number, message, bytearray(frame.view)))
        if lane not in self._timers:
            self._deliver_due_messages(lane)
        return True

    def _injected_delay_s(self, lane: Tapped) -> float:
        return injected_delay_s(self.faults, lane.owner, lane.peer) if lane.peer is not None else 0.0

    def _deliver_due_messages(self, lane: Tapped) -> None:
        if (timer := self._timers.pop(lane, None)) is not None:
            timer.cancel()
        queue, delay = self.held[lane], self._injected_delay_s(lane)
        while queue:
            due = queue[0][0] + (LOST_S if math.isinf(delay) else delay)
            if self.faults and not lane.closed and due > self._loop.time():
                self._timers[lane] = self._loop.call_at(due, self._deliver_due_messages, lane)
                return
            if math.isinf(delay):
                lane.close("a fault has partitioned the network")
            _, number, message, payload = queue.popleft()
            self._bytes -= len(payload) + MESSAGE_BYTES
            if not lane.closed:
                lane.receive_message(number, message, Frame(memoryview(payload), None), released=True)
        del self.held[lane]
