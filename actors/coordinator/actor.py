"""Coordinator: one consumer group or share group, beside the leader of its offsets partition.

Receives from Gateways (-> the reply, which may also be ``Refused``):

- classic protocol: ``JoinGroup`` -> ``GroupJoined``; ``SyncGroup`` -> ``GroupSynced``;
  ``HeartbeatGroup`` -> ``GroupAnswered``; ``LeaveGroup`` -> ``GroupLeft``;
- consumer protocol and share groups: ``ConsumerHeartbeat``, ``ShareHeartbeat`` -> ``ConsumerHeartbeatAnswered``;
- committed offsets, also called *positions*: ``CommitOffsets`` -> ``OffsetsCommitted``;
  ``FetchOffsets`` -> ``OffsetsFetched``; ``DeleteOffsets`` -> ``OffsetsDeleted``;
- admin requests: ``DescribeGroup`` -> ``GroupDescribed``; ``ListGroups`` -> ``GroupsListed``;
  ``DeleteGroup``, ``ChangeShareTopics`` -> ``GroupAnswered``.

Receives from the group index: ``TopicsGone``, ``UseKafkaFormat``.

Sends:

- to the offsets partition: ``OpenWriter`` (fences the group's earlier Coordinators), ``Append``;
- to the group index: ``ReadGroup``, ``FetchOffsets``, ``DescribeGroup``;
- to Node: ``GroupChanged``, ``RebalanceCaused``, ``OffsetsExpired``.

This file loads the group. ``machine`` decides each request, and ``group_service`` commits the decision before it
replies. ``classic`` and ``consumer`` explain how a group of each protocol rebalances.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from functools import partial
from typing import get_args

from logeion.log.steps import run_in_thread
from logeion.wire.errors import CoordinatorLoadInProgressError, RequestTimedOutError

from ..component import handles
from ..lanes.lane import Lane
from ..messages import (
    ChangeShareTopics,
    ConsumerHeartbeat,
    GroupChanged,
    GroupRead,
    ListGroups,
    ReadGroup,
    Refused,
    ShareHeartbeat,
    TopicsGone,
    UseKafkaFormat,
)
from ..messages.exit_codes import EXIT_IDLE
from ..messages.groups import CROWDED, IDLE, KAFKA_FORMAT, UPKEEP
from ..rules.offsets_topic import coordinator_socket_name, group_index_socket_name
from ..runtime.cluster.topics import Topics
from ..runtime.loop.pacer import Line
from ..runtime.specs import GroupSpec
from ..runtime.system import System
from ..storage.state_log import StateLogShell
from .consumer import ConsumerGroup
from .group_service import GroupService
from .machine import GroupMachine, Request
from .share import ShareGroup
from .stored import LARGE_GROUP, GroupStore, Stored, assemble_group_records, unpack_stored_records

log: logging.Logger = logging.getLogger(__name__)

# How long an idle Coordinator waits for its gateways to disconnect.
DISCONNECT_S = 0.5
# How long upkeep waits for the lane to Node.
MEET_NODE_S = 5.0
# How long a Coordinator stays idle if more than half of ``groups.coordinators_max`` ran at its start.
CROWDED_IDLE_S = 1.0
# See ``GroupService``. On a busy node the request that has caused a start may come seconds after it.
CROWDED_GRACE_S = 15.0

# With these requests the server assigns partitions, so it must know the topics first.
NEED_TOPICS = (ConsumerHeartbeat, ShareHeartbeat, ChangeShareTopics)


class CoordinatorShell(StateLogShell):
    """Runs a ``GroupService``."""

    spec: GroupSpec

    def __init__(self, spec: GroupSpec, system: System) -> None:
        super().__init__(spec, system)
        self.service: GroupService | None = None
        self.topics: Topics = Topics(self.system, self.spec.run_dir, self._on_topics_changed)
        # Requests that wait until the topics are known.
        self._early: list[tuple[Lane, int, Request]] = []
        # The topics that were deleted while the group was loaded.
        self._gone: list[str] = []
        self._kafka_format = KAFKA_FORMAT in self.spec.configs
        self._met_node = asyncio.Event() if UPKEEP in spec.configs else None

    async def start(self) -> None:
        """Load the group, and listen."""
        spec = self.spec
        if self._met_node is not None:
            # Upkeep may be over before the lane to Node is open, and Node must log the expiry.
            with suppress(TimeoutError):
                async with asyncio.timeout(MEET_NODE_S):
                    await self._met_node.wait()
        end = await self.fence_other_writers(spec.group)
        index = await self.dial_same_epoch_actor(
            group_index_socket_name(spec.topic_id, spec.partition), self.on_message
        )
        await self._load_group(spec.group, index, end)
        self.listen(coordinator_socket_name(spec.group))

    def on_node_lane(self) -> None:
        """Let the upkeep begin."""
        if self._met_node is not None:
            self._met_node.set()

    # The partition and its index

    async def _load_group(self, group: str, index: Lane, end: int) -> None:
        """Many groups share the partition. So the index replays the log for all, and gives each group its records."""
        acls = self.config.acls
        may_describe = partial(self.topics.may_describe, acls) if acls.enabled else None
        machine = GroupMachine(group, self.config.groups, may_describe)
        store, gone = await self._restore_from_index(index, machine, end)
        if isinstance(machine.membership, (ConsumerGroup, ShareGroup)):
            await self._wait_for_topic_metadata(machine)
        idle_s = self.config.groups.idle_exit_ms / 1000
        service = GroupService(
            self.system,
            self.writer,
            machine,
            store=store,
            index=index,
            idle_s=min(idle_s, CROWDED_IDLE_S) if CROWDED in self.spec.configs else idle_s,
            grace_s=min(idle_s / 4, CROWDED_GRACE_S) if CROWDED in self.spec.configs else 0.0,
            went_idle=self._on_idle,
            on_state=lambda state: self.send_to_node(GroupChanged(group=group, state=state)),
            on_event=self.send_to_node,
        )
        service.start(upkeep=UPKEEP in self.spec.configs)
        self.service = service
        if self._kafka_format or store.has_kafka_format_records:
            service.migrate_to_kafka_format()
        if gone := gone + self._gone:
            service.on_topics_deleted(gone)
        if self.topics.known.is_set():
            self._on_topics_changed()

    async def _restore_from_index(self, index: Lane, machine: GroupMachine, end: int) -> tuple[GroupStore, list[str]]:
        """Restore the machine from the index. Returns the group's store, and the deleted topics with positions."""
        settled: list[Stored] = []
        pending: list[Stored] = []
        at, gone = 0, list[str]()
        while at >= 0:
            read = await self.request_or_exit(index, ReadGroup(group=machine.group, end=end, at=at), GroupRead)
            for record, is_pending in unpack_stored_records(read.records):
                (pending if is_pending else settled).append(record)
            at, gone = read.next, read.gone
            machine.expiry_delay.until = self.loop.time() + read.keep_s
            machine.surplus_since_ms = read.surplus_since_ms

        def restore_group_state() -> GroupStore:
            machine.restore_from_records(assemble_group_records(settled), assemble_group_records(pending))
            return GroupStore(pending + settled)

        steps = run_in_thread(restore_group_state, long=len(settled) + len(pending) > LARGE_GROUP)
        return await Line(self.system.pacer, self.loop).run_job(steps), gone

    async def _wait_for_topic_metadata(self, machine: GroupMachine) -> None:
        self.topics.start()
        try:
            async with asyncio.timeout(max(0.1, self.start_deadline - self.loop.time())):
                await self.topics.known.wait()
        except TimeoutError as error:
            raise RequestTimedOutError("the metadata log cannot be followed") from error
        machine.topics = self._apply_latest_metadata(machine)

    def _apply_latest_metadata(self, machine: GroupMachine) -> dict[str, tuple[str, int]]:
        """Give the machine the newest settings, and return the newest topics."""
        image = self.topics.image
        machine.apply_group_configs(image.config_overrides("group", machine.group))
        machine.partitions = image.partition_count
        return self.topics.topic_ids_and_partition_counts

    # The group

    @handles(*get_args(Request), ListGroups)
    def _on_request(self, lane: Lane, request: int, message: Request | ListGroups) -> None:
        if self.service is None:
            # Only the index can ask so early, on the lane by which the group is loaded. It asks again later.
            lane.reply(request, Refused(code=CoordinatorLoadInProgressError.code, reason="the group is being loaded"))
        elif isinstance(message, NEED_TOPICS) and not self.topics.known.is_set():
            self.topics.start()
            self._early.append((lane, request, message))
        else:
            self.service.queue_request(lane, request, message)

    @handles(TopicsGone)
    def _on_topics_deleted(self, lane: Lane, request: int, message: TopicsGone) -> None:
        if self.service is not None:
            self.service.on_topics_deleted(message.topic_ids)
        else:
            self._gone += message.topic_ids

    @handles(UseKafkaFormat)
    def _on_use_kafka_format(self, lane: Lane, request: int, message: UseKafkaFormat) -> None:
        self._kafka_format = True
        if self.service is not None:
            self.service.migrate_to_kafka_format()

    def _on_topics_changed(self) -> None:
        service = self.service
        if service is None:
            return
        service.on_topics_changed(partial(self._apply_latest_metadata, service.machine))
        early, self._early = self._early, []
        for lane, request, message in early:
            service.queue_request(lane, request, message)

    # Idle

    def _on_idle(self) -> None:
        """Report it before the actor ends: from then on Node sends no new gateways here."""
        self.report_state("stopping", IDLE)
        self._exit_when_disconnected(self.loop.time() + DISCONNECT_S)

    def _exit_when_disconnected(self, deadline: float) -> None:
        if self.listener is not None and self.listener.lanes and self.loop.time() < deadline:
            self.start_timer(0.01, self._exit_when_disconnected, deadline)
            return
        log.log(logging.DEBUG if UPKEEP in self.spec.configs else logging.INFO, "%s is idle and ends", self.spec.actor)
        self.system.exit(EXIT_IDLE)
