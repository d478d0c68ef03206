"""Replica: the actor that keeps a copy of a topic-partition and follows its leader, across leader epochs.

Receives:

- from the leader: ``LogFetched`` (batches, or the point where the two logs diverge), ``Watermark``, ``FetchStands``;
- from Node: ``Slice`` (the partition's leader, replicas and ISR), ``Configure``;
- from this host's actors (-> the reply): ``Watch`` -> ``Advanced`` or ``Refused``; ``DescribeLog`` -> ``LogDescribed``.

Sends:

- to the leader: ``FetchLog``, ``Persisted`` (the durable end);
- to the leader's Node: ``FindLeaders``;
- to Node: ``LogReport`` (the log's end or a loss of records, for the controller);
- to Tiering: the messages of ``storage.upkeep``.

Messages travel on *lanes*, the connections between actors. This file starts the follower. ``follower`` handles the
messages and does the I/O. ``machine`` decides, and explains how a follower truncates.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

from ..lanes.lane import Lane, OnClosed, OnMessage, socket_path
from ..messages import WantedLeader
from ..rules.topic_names import INTERNAL_TOPICS
from ..runtime.specs import FollowerSpec
from ..runtime.system import System
from ..storage import identity
from ..storage.shell import LogShell, Shared
from .finder import Finder, socket_name
from .follower import FollowerService

# How often a follower that is to stop looks whether its handover is over.
LOOK_S = 0.005


class ReplicaShell(LogShell[FollowerService]):
    """The shell around a ``FollowerService``."""

    spec: FollowerSpec

    def __init__(self, spec: FollowerSpec, system: System, shared: Shared, finder: Finder | None = None) -> None:
        super().__init__(spec, system, shared)
        # What the followers of one worker share; None: each dial goes by the cluster port.
        self.finder = finder

    async def start(self) -> None:
        """Recover the log, and follow the leader."""
        spec = self.spec
        name = f"{spec.topic_id}-{spec.partition}"
        mine = identity.load_or_create(Path(spec.data_dir), spec.node, "", self.system.files)
        await self.open_and_serve(
            lambda log: FollowerService(
                self.system,
                log=log,
                hello=spec.build_hello(),
                path=socket_path(spec.run_dir, f"replica-{name}"),
                directory_id=mine.directory_id,
                slice=spec.slice,
                settings=self.config.replica,
                dial=self._dial_leader,
                fatal=self.exit_with_error,
                report=self.send_to_node,
                syncs=self.syncs,
                internal=spec.topic in INTERNAL_TOPICS,
                on_handed_over=self.report_handover_done,
            )
        )

    async def stop(self) -> None:
        """Finish a handover first: when a whole cluster stops, any follower may be the next leader."""
        while self.serving is not None and self.serving.machine.next_slice is not None:
            await asyncio.sleep(LOOK_S)
        await super().stop()

    async def _dial_leader(self, host: str, port: int, *, on_message: OnMessage, on_closed: OnClosed) -> Lane:
        assert self.serving is not None
        slice = self.serving.machine.slice
        leader = WantedLeader(slice.topic_id, slice.partition, slice.leader_epoch)
        if self.finder is None or self.serving.machine.next_slice is not None:
            # The finder does not name a leader that is replaced. If that leader has ended, the cluster port holds this
            # dial for longer than the handover lasts (H2).
            return await self.system.dial_host(
                host, port, socket_name(leader), on_message=on_message, on_closed=on_closed
            )
        return await self.finder.dial_leader(self.system, slice.leader, host, port, leader, on_message, on_closed)
