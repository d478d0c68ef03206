"""The part of Node that keeps the events, and answers the consoles of all nodes about events and records."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from concurrent.futures import Executor
from functools import cached_property
from pathlib import Path

from msgspec.structs import replace

from logeion.admin_api.shapes import Found, Search
from logeion.wire.errors import InvalidRequestError, LogeionError

from ... import messages as m
from ...component import Component, handles
from ...lanes.lane import Lane, LaneError
from ...metadata.image import Topic
from ...runtime.shell import Shell
from ...storage.remote_view import RemoteReads
from ..machine.state import NodeState
from .events.chronicle import Chronicle
from .events.event_log import EventLog
from .history import History
from .lag.offsets import OffsetsGathering
from .log_search import LogSearch
from .peers import Peers

LEADER_S = 2.0
# The searches that wait for the one thread.
SEARCHES_MAX = 256
# How long another node may take for a search.
SEARCH_S = 2.0


class Monitor(Component):
    """``lanes`` lead to the actors of this host, by their ids. ``unreachable`` is ``ReachWatch.problems``."""

    def __init__(
        self, shell: Shell, node_state: NodeState, lanes: Mapping[str, Lane], unreachable: Callable[[], list[str]]
    ) -> None:
        super().__init__(shell.loop)
        spec, system = shell.spec, shell.system
        self.node_state: NodeState = node_state
        self.data_dir: Path = Path(spec.data_dir)
        alone = not shell.config.cluster.voters
        self.peers: Peers = Peers(system, spec.node, spec.run_dir, alone=alone, image=lambda: node_state.image)
        self.offsets: OffsetsGathering = OffsetsGathering(self.peers, lanes, unreachable)
        self.history: History = History()
        self._log = EventLog(system.loop)
        self.chronicle: Chronicle = Chronicle(spec.node, system.now_ms, self._log.write)
        self.started_ms: int = system.now_ms()
        self._system = system
        self._remote = RemoteReads(system, spec.run_dir)
        self._searches = 0

    def close(self) -> None:
        """Close all lanes."""
        self.peers.close()
        self._remote.close()
        self._log.close()

    @handles(m.ListEvents)
    def _list_events(self, lane: Lane, request: int, message: m.ListEvents) -> m.EventsListed:
        return m.EventsListed(events=self.chronicle.list_events(message, own=True))

    @handles(m.SearchLog)
    async def _search_log(self, lane: Lane, request: int, message: m.SearchLog) -> m.LogSearched | m.Refused:
        try:
            return await self.search_local_log(message)
        except LaneError as error:
            return m.Refused(code=InvalidRequestError.code, reason=str(error))

    @cached_property
    def _executor(self) -> Executor:
        return self._system.create_executor(1, "search")

    async def search_log(self, topic: Topic, wanted: Search, since_ms: int | None) -> Found:
        """Search a partition at its leader. Raises ``LaneError``."""
        if (partition := topic.partitions.get(wanted.partition)) is None:
            raise LaneError("the partition does not exist")
        message = m.SearchLog(topic_id=topic.topic_id, search=wanted, time_ms=since_ms)
        if partition.leader == self.peers.node:
            return (await self.search_local_log(message)).found
        return (await self.peers.request(partition.leader, m.MONITOR, message, m.LogSearched, SEARCH_S)).found

    async def search_local_log(self, message: m.SearchLog) -> m.LogSearched:
        """Search a log that this node leads. Raises ``LaneError``."""
        if self._searches >= SEARCHES_MAX:
            raise LaneError(f"node {self.peers.node} is busy with other searches")
        self._searches += 1
        try:
            return await self._search_partition_log(message)
        except (LogeionError, OSError) as error:
            raise LaneError(str(error)) from error
        finally:
            self._searches -= 1

    async def _search_partition_log(self, message: m.SearchLog) -> m.LogSearched:
        wanted, image, node = message.search, self.node_state.image, self.peers.node
        partition = image.partition(message.topic_id, wanted.partition)
        if partition is None or partition.leader != node:
            raise LaneError(f"node {node} does not lead the partition any more")
        directory = self.data_dir / f"{image.topics[message.topic_id].name}-{wanted.partition}"
        leader, epoch = m.leader_socket_name(message.topic_id, wanted.partition), partition.leader_epoch
        state = await self.peers.request(node, leader, m.Watch(epoch=epoch, offset=-1), m.Advanced, LEADER_S)
        end = min(state.last_stable, state.high_watermark) if wanted.committed else state.high_watermark
        low, high = max(wanted.low, state.log_start), min(wanted.high, end)
        if message.time_ms is not None:
            question = m.FindOffset(epoch=epoch, timestamp=message.time_ms)
            first = (await self.peers.request(node, leader, question, m.OffsetFound, LEADER_S)).offset
            low = max(low, first if first >= 0 else high)
        found = Found(low=low, high=high)
        if low < high:
            within = replace(wanted, low=low, high=high)
            found = await LogSearch(self._remote, directory, message.topic_id, state, within).run(self._executor)
        open_from = state.last_stable if state.last_stable < state.high_watermark else -1
        return m.LogSearched(found=found, end=end, open_from=open_from)
