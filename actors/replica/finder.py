"""How the followers of one worker reach their leaders on other hosts.

A dial by the cluster port costs a connection and a handshake. Thousands of followers dial at the same moment, mostly
before their leaders run. So the worker asks the other host's Node in one request where all these leaders run. Each
follower then opens its lane on the connection that the two workers share.

So this is no ``LanePool``: followers share connections, not lanes, and each follower's machine checks its epoch.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging

from ..backoff import backoff_delay_s
from ..component import Component
from ..lanes.errors import NotReached
from ..lanes.lane import Lane, LaneError, LaneTimeout, OnClosed, OnMessage
from ..lanes.lookups import verify_peer_node
from ..lanes.multiplexer import Multiplexer
from ..messages import LEADERS, FindLeaders, LeadersFound, WantedLeader, leader_socket_name
from ..runtime.system import System

log: logging.Logger = logging.getLogger(__name__)

# How long a follower waits for its leader before the dial fails, and how long the other Node has for an answer.
WAIT_S, ANSWER_S = 10.0, 5.0
# The pause before a request is repeated. It begins to grow when ``EAGER`` requests have followed the last dial.
PAUSE_MIN_S, PAUSE_MAX_S, GROWTH, EAGER = 0.005, 0.25, 1.1, 10
# A further pause for each leader that was not found. It keeps the other Node free to start these leaders.
PAUSE_EACH_S = 0.0002


def socket_name(leader: WantedLeader) -> str:
    """The name under which this leader listens."""
    return leader_socket_name(leader.topic_id, leader.partition)


class Finder:
    """Dials leaders for all followers of a process. ``system`` is that of the process."""

    def __init__(self, system: System) -> None:
        self._system = system
        self._hosts: dict[tuple[int, str, int], _Host] = {}

    async def dial_leader(
        self,
        follower: System,
        node: int,
        host: str,
        port: int,
        leader: WantedLeader,
        on_message: OnMessage,
        on_closed: OnClosed,
    ) -> Lane:
        """A lane from this follower to its leader, as soon as the leader runs. Raises ``OSError``, ``LaneError``."""
        there = self._hosts.get((node, host, port))
        if there is None:
            there = self._hosts[node, host, port] = _Host(self._system, node, host, port)
        multiplexer, name = await there.connect_to_leader(leader, follower.loop), socket_name(leader)
        if follower.lane_table is None:
            return await follower.dial_host(host, port, name, on_message=on_message, on_closed=on_closed)
        return await follower.lane_table.open_lane_on_connection(
            multiplexer, name, loop=follower.loop, on_message=on_message, on_closed=on_closed
        )


class _Host(Component):
    """Another host. Its tasks belong to the process, so a follower that ends or hangs holds up no other follower."""

    def __init__(self, system: System, node: int, host: str, port: int) -> None:
        super().__init__(system.loop)
        self._id = node
        self._system = system
        self._address = (host, port)
        # The leader that each follower waits for, and until when.
        self._waiting: dict[asyncio.Future[Multiplexer], tuple[WantedLeader, float]] = {}
        self._requests = 0
        self._news = asyncio.Event()
        self._node: Lane | None = None
        self._searching: asyncio.Task[None] | None = None
        # The connections to the host's workers, and those that are being made, by the worker's pid.
        self._multiplexers: dict[int, Multiplexer] = {}
        self._connecting: set[int] = set()

    async def connect_to_leader(self, leader: WantedLeader, loop: asyncio.AbstractEventLoop) -> Multiplexer:
        """The connection to the leader's worker. Raises ``LaneError``."""
        found: asyncio.Future[Multiplexer] = loop.create_future()
        self._requests = 0
        self._waiting[found] = (leader, loop.time() + WAIT_S)
        self._news.set()
        if self._searching is None or self._searching.done():
            self._searching = self.spawn(self._poll_for_leaders())
        try:
            return await found
        finally:
            self._waiting.pop(found, None)

    async def _poll_for_leaders(self) -> None:
        while self._waiting:
            self._news.clear()
            self._requests += 1
            asked = dict(self._waiting)
            pids, refusal = [0] * len(asked), None
            try:
                pids = await self._request_leader_pids([leader for leader, _ in asked.values()])
            except LaneError as error:
                refusal = error
            now, missing = self.loop.time(), 0
            for index, (found, (leader, until)) in enumerate(asked.items()):
                if found not in self._waiting or found.done():
                    continue
                multiplexer = self._get_or_dial_multiplexer(pids[index], leader) if pids[index] else None
                if multiplexer is not None:
                    found.set_result(multiplexer)
                elif refusal is not None:
                    found.set_exception(LaneError(str(refusal)))
                elif now >= until:
                    found.set_exception(LaneTimeout(f"{socket_name(leader)} was not reached within {WAIT_S:.0f} s"))
                else:
                    missing += 1
                    continue
                del self._waiting[found]
            await asyncio.sleep(min(PAUSE_MAX_S, missing * PAUSE_EACH_S))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(
                    backoff_delay_s(max(1, self._requests - EAGER), PAUSE_MIN_S, PAUSE_MAX_S, GROWTH)
                ):
                    await self._news.wait()

    async def _request_leader_pids(self, leaders: list[WantedLeader]) -> list[int]:
        """The pid of each leader, 0 for one that cannot be reached now. Raises ``LaneError`` if the host refuses."""
        unreached = [0] * len(leaders)
        try:
            if self._node is None or self._node.closed:
                self._node = verify_peer_node(self._id, await self._system.dial_host(*self._address, LEADERS))
        except OSError, LaneTimeout, NotReached:
            return unreached
        try:
            answer = await self._node.request(FindLeaders(leaders=leaders), timeout_s=ANSWER_S)
        except LaneError:
            return unreached
        return answer.pids if isinstance(answer, LeadersFound) and len(answer.pids) == len(leaders) else unreached

    def _get_or_dial_multiplexer(self, pid: int, leader: WantedLeader) -> Multiplexer | None:
        """The connection to this worker. If there is none, one is made by a dial of this leader."""
        multiplexer = self._multiplexers.get(pid)
        if multiplexer is not None and not multiplexer.closed and not multiplexer.is_out_of_lane_numbers:
            return multiplexer
        if pid not in self._connecting:
            self._connecting.add(pid)
            self.spawn(self._connect_to_worker(pid, leader))
        return None

    async def _connect_to_worker(self, pid: int, leader: WantedLeader) -> None:
        try:
            lane = await self._system.dial_host(*self._address, socket_name(leader))
        except (OSError, LaneError) as error:
            log.debug("no connection to the worker of %s: %s", socket_name(leader), error)
            return
        finally:
            self._connecting.remove(pid)
        self._multiplexers = {
            known: multiplexer for known, multiplexer in self._multiplexers.items() if not multiplexer.closed
        }
        if lane.peer is not None and lane.multiplexer is not None:
            # The leader may have started again in another worker meanwhile.
            self._multiplexers[lane.peer.pid] = lane.multiplexer
        lane.close("only its connection was needed")
        self._news.set()
