"""One attempt to mend a damaged log with the batches of the other replicas (replication.md, D3 to D5)."""

from __future__ import annotations

import shlex
from functools import partial

from logeion.log.checks import held
from logeion.log.checks.scrub import Scrub
from logeion.log.checks.survey import Hole, Survey
from logeion.log.config import LONG_MAX
from logeion.log.formats import checkpoints, names
from logeion.log.repair import mending
from logeion.log.restart.opening import lock_directory, make_directory
from logeion.wire.errors import StorageError

from ... import messages as m
from ...lanes.lane import LaneError
from ...runtime.shell import TRANSIENT
from ..machine.events import Mend, Mended
from ..monitor.peers import Peers
from .copies import Copies, Copy
from .scrubber import directory_matches_topic_id

ASK_S = 10.0
# The maximum number of rounds of patches. A log that still has holes is on a disk that goes on damaging it.
ROUNDS = 4
# The pause after a failed attempt, as a multiple of the duration of its scrub, which runs at full speed.
PAUSES = 10
# How many damaged places an error names.
NAMED = 3


class Mender:
    """``fetched`` counts the bytes that peers have sent."""

    def __init__(self, copies: Copies, peers: Peers, copy: Copy) -> None:
        self._copies, self._peers, self._copy = copies, peers, copy
        self._node_state = copies.node_state
        self._silent: set[int] = set()
        # The highest watermark of the peers that have answered.
        self._committed = 0
        self._scrub_s = 0.0
        self._maybe_torn = False
        self.fetched: int = 0

    async def run(self, order: Mend) -> Mended:
        """Mend the log. If that fails, find out whether the leader's log can replace it."""
        key, passing = order.key, False
        try:
            cause = await self._lock_and_repair(order.cause)
        except StorageError as error:
            cause, passing = str(error), isinstance(error.__cause__, OSError) and error.__cause__.errno in TRANSIENT
        if (cause or order.hopeless) and not passing and await self._is_leader_log_intact():
            return Mended(key=key, outcome="replace")
        return Mended(
            key=key,
            outcome="stuck" if cause else "mended",
            cause=cause,
            pause_s=self._scrub_s * PAUSES,
            maybe_torn=self._maybe_torn or passing,
        )

    async def _lock_and_repair(self, cause: str) -> str:
        copy, store, run = self._copy, self._copy.store, self._copies.run_in_thread
        gone = bool(copy.peers) and await run(held.is_log_lost, store, copy.key)
        if gone:
            await run(make_directory, store)
        lock = await run(lock_directory, store)
        try:
            await run(mending.begin_repair, store, copy.config, cause)
            if gone:
                return (
                    f"{store.directory}: {held.GONE}: start the other replicas, stop this node and copy the directory "
                    "from another replica, or give all records up: "
                    f"logeion log accept-loss {shlex.quote(store.directory)}"
                )
            if not await run(directory_matches_topic_id, copy):
                await run(
                    partial(store.replace_file, durable=True), names.METADATA, checkpoints.encode_topic_id(copy.key[0])
                )
            return await self._repair_log()
        finally:
            store.files.close(lock)

    async def _repair_log(self) -> str:
        """Returns why the log is still damaged, or nothing."""
        copies, copy, clock = self._copies, self._copy, self._copies.system.loop.time
        for _ in range(ROUNDS):
            began = clock()
            scrub = await copies.scan_log_for_damage(copy, await copies.survey_log(copy))
            self._scrub_s = clock() - began
            if not scrub.holes:
                await copies.run_in_thread(mending.finish_repair, scrub)
                return ""
            if left := await self._refetch_damaged_ranges(scrub):
                directory = copy.store.directory
                places = "; ".join(f"{directory}/{damage}" for damage in left[:NAMED])
                return (
                    f"{places}; no replica that answers has these damaged records: start the other replicas, "
                    "restore the file from a backup, or give the records up: "
                    f"logeion log accept-loss {shlex.quote(directory)}"
                )
        return f"{copy.store.directory} is damaged again after each repair: replace the disk"

    async def _refetch_damaged_ranges(self, scrub: Scrub) -> list[Hole]:
        """Returns the holes that stay. The last hole is filled first, so the others keep their positions."""
        survey, run = scrub.survey, self._copies.run_in_thread
        left = [hole for hole in reversed(scrub.holes) if not await self._refetch_damaged_range(survey, hole)]
        if left:
            hole = left[-1]
            # Records that no other replica has were never acknowledged with acks=all. The only copy is never cut.
            unsure = not self._copy.peers or self._silent or hole.start < self._committed
            if hole.start < survey.certain or (unsure and not await self._is_leader_log_intact()):
                self._maybe_torn = bool(self._silent) and hole.start >= max(survey.certain, self._committed)
                return left[::-1]
            if len(left) == len(scrub.holes):
                await run(mending.truncate_at_hole, survey, hole)
        await run(mending.rebuild_segment_indexes, survey.store, survey.config, [hole.segment for hole in scrub.holes])
        return []

    async def _refetch_damaged_range(self, survey: Survey, hole: Hole) -> bool:
        patch, run = mending.Patch(survey, hole), self._copies.run_in_thread
        try:
            while patch.offset < hole.end and await self._extend_patch_from_peer(survey, patch, hole):
                if hole.end == LONG_MAX and patch.offset >= survey.certain and self._is_replica_dispensable():
                    break  # a follower fetches the rest
            whole = patch.offset >= (hole.end if hole.end < LONG_MAX else max(survey.certain, hole.start + 1))
            if hole.end == LONG_MAX and not self._is_replica_dispensable():
                # This replica will lead, and only its peers know how far the log went.
                whole = whole and not self._silent and patch.offset >= self._committed
            if whole:
                await run(patch.install_draft_segments)
        except StorageError:
            await run(patch.discard_draft_segments)
            raise
        await run(patch.discard_draft_segments)
        return whole

    async def _extend_patch_from_peer(self, survey: Survey, patch: mending.Patch, hole: Hole) -> bool:
        """Whether a peer had the next batches."""
        topic_id, partition = self._copy.key
        asked = m.ReadCopy(topic_id=topic_id, partition=partition, offset=patch.offset, end=hole.end)
        for node in [peer for peer in self._copy.peers if peer not in self._silent]:
            answer = None
            if node not in self._node_state.image.fenced:
                answer = await self._peers.try_request(node, m.REPAIR, asked, m.CopyRead, ASK_S)
            if answer is None:
                self._silent.add(node)
                continue
            self._committed = max(self._committed, answer.committed)
            # Replicas compact at different times. A mix of two may have a value whose tombstone is gone.
            if (answer.compacted or survey.is_compacted(patch.offset)) and self._is_replica_dispensable():
                continue
            sparse = answer.compacted or survey.config.compact
            if await self._copies.run_in_thread(
                partial(patch.add_peer_batches, answer.batches, committed=answer.committed, sparse=sparse)
            ):
                self.fetched += len(answer.batches)
                return True
        return False

    def _is_replica_dispensable(self) -> bool:
        return self._node_state.is_replica_dispensable(self._node_state.locals[self._copy.key])

    async def _is_leader_log_intact(self) -> bool:
        """Whether another replica leads, and has just read its whole log."""
        topic_id, partition = self._copy.key
        asked = m.CheckCopy(topic_id=topic_id, partition=partition)
        while (
            self._is_replica_dispensable()
            and (state := self._node_state.image.partition(topic_id, partition)) is not None
        ):
            try:
                answer = await self._peers.request(state.leader, m.REPAIR, asked, m.CopyChecked, ASK_S)
            except LaneError:
                return False
            if answer.sound is not None:
                return answer.sound
        return False
