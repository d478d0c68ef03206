"""Node's questions to actors of any host. A lane stays open while questions keep coming."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path

from logeion.wire.errors import ConfigError

from ...lanes.lane import Lane, LaneError, socket_path
from ...lanes.lookups import verify_peer_node
from ...lanes.pool import LanePool
from ...messages import Message
from ...metadata.image import MetadataImage
from ...runtime.system import System

log: logging.Logger = logging.getLogger(__name__)


# Longer than the wait for any answer, and than the usual time between two scrapes.
IDLE_S = 20.0


class Peers:
    """``image`` is the cluster as it is known now. A node that is ``alone`` asks no other node."""

    def __init__(
        self, system: System, node: int, run_dir: Path, *, alone: bool, image: Callable[[], MetadataImage]
    ) -> None:
        self.system: System = system
        self.node: int = node
        self.image: Callable[[], MetadataImage] = image
        self.run_dir: Path = run_dir
        self._alone = alone
        self._pool = LanePool(system.loop, self._dial, idle_s=IDLE_S)

    def other_unfenced_nodes(self) -> list[int]:
        """The other nodes that are not fenced."""
        image = self.image()
        return [node for node in image.brokers if node != self.node and node not in image.fenced]

    async def request[Answer: Message](
        self, node: int, target: str, message: Message, kind: type[Answer], timeout_s: float
    ) -> Answer:
        """The answer of the actor whose socket is called ``target``. Raises ``LaneError``."""
        try:
            async with asyncio.timeout(timeout_s):
                lane = await self._pool.wait_for_lane((node, target))
                reply = await lane.request(message, timeout_s=timeout_s)
        except TimeoutError as error:
            raise _no_response_error(node, error) from error
        if not isinstance(reply, kind):
            raise LaneError(f"node {node} answered {type(reply).__name__}")
        return reply

    async def try_request[Answer: Message](
        self, node: int, target: str, message: Message, kind: type[Answer], timeout_s: float
    ) -> Answer | None:
        """As ``request``, with None for an error."""
        try:
            return await self.request(node, target, message, kind, timeout_s)
        except LaneError as error:
            log.debug("%s of node %d is left out: %s", target, node, error)
            return None

    async def _dial(self, key: tuple[int, str]) -> Lane:
        node, target = key
        try:
            if node == self.node:
                return await self.system.dial(socket_path(self.run_dir, target))
            broker = self.image().brokers.get(node)
            if broker is None:
                raise LaneError("the partition has no leader")
            if self._alone:
                raise LaneError(f"node {node} cannot be asked without cluster.voters")
            return verify_peer_node(node, await self.system.dial_host(broker.cluster_host, broker.cluster_port, target))
        except (OSError, ConfigError) as error:
            raise _no_response_error(node, error) from error

    def close(self) -> None:
        """Close all lanes."""
        self._pool.close()


def _no_response_error(node: int, error: Exception) -> LaneError:
    return LaneError(f"node {node} does not answer: {str(error) or 'timed out'}")
