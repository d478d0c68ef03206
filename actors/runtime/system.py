"""An actor's access to the operating system. The simulator gives the same actors a simulated system."""

from __future__ import annotations

import asyncio
import os
import random
import sys
import uuid
from collections.abc import Callable
from concurrent.futures import Executor, ThreadPoolExecutor
from functools import cached_property, partial
from pathlib import Path
from typing import NoReturn

from logeion.host import activity, parent_start_time, set_process_title
from logeion.log.disk.files import Files
from logeion.tiering.stores import ObjectStore

from ..lanes import cluster_port, lookups
from ..lanes.cluster_tls import ClusterTls
from ..lanes.handshake import derive_generation_key
from ..lanes.lane import Lane, LaneListener, OnClosed, OnLane, OnMessage, dial, open_lane_on_socket, run_as_actor
from ..lanes.lane_table import LaneTable
from ..lanes.stream import FrameStream
from ..lanes.tls_stream import make_frame_stream
from ..settings.config import Config
from .files import reserve
from .files.large_files import LargeFiles
from .loop.clock import clock
from .loop.pacer import Pacer
from .shared_metadata import SharedMetadata

# All actors share this generator, which has no state but takes 2.5 KB.
_random = random.SystemRandom()


class DiskSpace:
    """What the logs of a worker know of the data directory's disk (``storage/room.py``). Times are the loop's."""

    def __init__(self) -> None:
        # Until when the disk is known to have plenty of room.
        self.plenty_until: float = float("-inf")
        # The used and the free bytes, and until when they count as recent.
        self.usage: tuple[int, int] = (0, 0)
        self.usage_until: float = float("-inf")
        # Has Node delete old records if the disk is over half full. Only a worker has it (``tree/old_records.py``).
        self.ask_for_room: Callable[[], None] | None = None
        # The most free bytes since an append has asked for that.
        self.most_free: int = sys.maxsize
        # When the last question that Node has answered was asked, and until when a full disk needs no other.
        self.settled_from: float = float("-inf")
        self.settled_until: float = float("-inf")
        # Whether a write has found no space on a disk that tells of plenty, as under a user's quota.
        self.has_hidden_limit: bool = False


class System:
    """Lanes, files, threads, the wall clock, randomness, and the actor's exit. The loop has the monotonic clock."""

    waits_for_disk: bool = True
    """Whether the event loop itself may wait for a short sync, which is quicker than a thread."""

    stream: Callable[..., FrameStream] = staticmethod(make_frame_stream)
    """Frames over a client's connection."""

    now_ms: Callable[[], int] = staticmethod(clock.now_ms)
    """The time of day in milliseconds, as records carry it."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, config: Config | None = None, lane_table: LaneTable | None = None
    ) -> None:
        """``lane_table`` has the lanes of the process; without it each lane has a socket of its own."""
        self.loop = loop
        self.lane_table = lane_table
        self._config = config or Config()
        self._secret: bytes | None = None
        files = LargeFiles()
        files.data_dir = config.node.data_dir if config else None
        self.files: Files = files
        if config is not None and config.cluster.voters:
            lookups.known_hosts.folder = Path(config.node.data_dir, "run")
        self.chance: random.Random = _random
        # The actors of a worker share one.
        self.disk_space: DiskSpace = DiskSpace()

    @property
    def config(self) -> Config:
        """The node's settings."""
        return self._config

    # Lanes

    def cluster_secret(self) -> bytes:
        """The secret that the hosts of the cluster share. Raises ``ConfigError``."""
        if self._secret is None:
            # With ``tls_only``, use a random secret, so that no peer can authenticate by it.
            secret = os.urandom(32) if self._config.cluster.tls_only else cluster_port.load_secret(self._config)
            self._secret = derive_generation_key(secret, self._config.cluster.generation)
        return self._secret

    def cluster_tls(self) -> ClusterTls | None:
        """TLS between the hosts of the cluster, if this node has it."""
        return ClusterTls.from_config(self._config)

    def listen(self, path: Path, on_lane: OnLane) -> LaneListener:
        """Accept lanes at this path."""
        if self.lane_table is None:
            return LaneListener(self.loop, path, on_lane)
        return reserve.retry_on_full_disk(
            self.config.node.data_dir, partial(self.lane_table.listen, path, on_lane, loop=self.loop)
        )

    async def dial(self, path: Path, *, on_message: OnMessage | None = None, on_closed: OnClosed | None = None) -> Lane:
        """A lane to the actor of this host that listens at this path. Raises as ``lane.dial`` does."""
        if self.lane_table is None:
            return await dial(self.loop, path, on_message=on_message, on_closed=on_closed)
        return await self.lane_table.dial(path, loop=self.loop, on_message=on_message, on_closed=on_closed)

    async def dial_host(
        self,
        host: str,
        port: int,
        target: str,
        *,
        on_message: OnMessage | None = None,
        on_closed: OnClosed | None = None,
    ) -> Lane:
        """A lane to a remote actor. Raises as ``cluster_port.connect_and_authenticate`` does, and ``ConfigError``."""
        sock = await cluster_port.connect_and_authenticate(
            self.loop, host, port, target, secret=self.cluster_secret(), tls=self.cluster_tls()
        )
        if self.lane_table is None:
            return await open_lane_on_socket(self.loop, sock, on_message=on_message, on_closed=on_closed)
        return await self.lane_table.open_lane_on_socket(
            sock, loop=self.loop, on_message=on_message, on_closed=on_closed
        )

    async def has_remote_process_ended(self, host: str, port: int, target: str) -> bool:
        """Whether a process of another host has ended. Raises as ``cluster_port.has_actor_ended`` does, and
        ``ConfigError``."""
        return await cluster_port.has_actor_ended(
            self.loop, host, port, target, secret=self.cluster_secret(), tls=self.cluster_tls()
        )

    async def can_reach_host(self, host: str, port: int) -> bool:
        """Whether the network to this cluster port works, whatever the processes of that host do."""
        return await cluster_port.is_host_reachable(self.loop, host, port)

    def learn_voter_addresses(self) -> None:
        """Look up the voters' names in the background. Voters dial each other only on need, which may be too late."""
        for host, _ in self._config.voter_addresses().values():
            lookups.learn_addresses(host)

    # The rest

    def unskewed_now_ms(self) -> int:
        """The time of day without injected clock faults, which must not make records expire."""
        return self.now_ms() - clock.skew_ms()

    def new_id(self) -> str:
        """A unique id, as Kafka writes it."""
        return str(uuid.uuid4())

    def create_executor(self, most: int, name: str) -> Executor:
        """Threads for calls that block."""
        return ThreadPoolExecutor(most, thread_name_prefix=name)

    def suspend(self) -> bool:
        """Run no code of this actor after the present callback, until ``resume``.

        Returns False if the actor has its loop for itself. It may then block that loop instead.
        """
        return False

    def resume(self, first: Callable[[], object]) -> None:
        """Let the actor go on, with this callback before all that have come meanwhile."""
        first()

    def open_object_store(self) -> ObjectStore:
        """A new client of the store that ``tiering.url`` names. A process that uses it must never fork."""
        from .object_store import create_object_store

        return create_object_store(self._config.tiering)

    @cached_property
    def pacer(self) -> Pacer:
        """The scheduler of long jobs. The actors of a worker share one."""
        return Pacer(self.loop, self.create_executor)

    @cached_property
    def metadata(self) -> SharedMetadata:
        """The image of the metadata. The actors of a worker share one."""
        return SharedMetadata(self.loop, self.pacer, self.dial)

    def run_as_actor(self, callback: Callable[[], None]) -> None:
        """Run the callback as this system's actor: now, or when its pause ends. An exception is the actor's."""
        run_as_actor(self.loop, callback)

    def supervisor_id(self) -> str:
        """The id of the Supervisor that this process runs under. The id changes with each start of the node."""
        return f"{os.getppid()}:{parent_start_time()}"

    def process_activity(self, pid: int) -> tuple[str, int]:
        """The states of a process's threads, in the kernel's letters, and the CPU time that the process has used."""
        return activity(pid)

    def set_process_title(self, title: str) -> None:
        """Set the process title that ``ps`` shows."""
        set_process_title(title)

    def exit(self, status: int) -> NoReturn:
        """End the process at once."""
        os._exit(status)
