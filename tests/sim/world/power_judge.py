"""Trial power cuts: between two file operations of a log, a copy of its directory loses power and is recovered.

The cluster's own power cuts seldom hit a short window, and its repairs hide a log that does not open.
"""

from __future__ import annotations

import random
from collections import Counter
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from logeion.log.checks.survey import Hole, Survey
from logeion.log.checks.verify import Verifier
from logeion.log.config import LogConfig
from logeion.log.disk.store import DamageError, Store
from logeion.log.formats import checkpoints, names
from logeion.log.log import Log
from logeion.wire.errors import StorageError
from tests.sim.world.disk import HostDisk, ProcessFiles
from tests.sim.world.engine import Violated
from tests.sim.world.process import throw

if TYPE_CHECKING:
    from tests.sim.world.replicas import LogProcess
    from tests.sim.world.world import World

# The chance of a trial between two kinds of operations. It falls with each repetition, so rare pairs get their share.
RATE = 0.05


def _read_tier_file(disk: HostDisk, directory: str) -> bytes:
    inode = disk.names.get(directory, {}).get(names.TIER)
    return bytes(inode.data) if inode else b""


class PowerJudge:
    """It has random numbers of its own, so a seed has the same history at any ``rate``."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.rate = 0.0
        self._chance = random.Random(world.seed)
        self._last: dict[str, str] = {}
        self._seen: Counter[tuple[str, str]] = Counter()
        # By disk and directory: the content of ``remote.log.state`` when a full disk last refused a newer one.
        self._stale_tiers: dict[tuple[HostDisk, str], bytes] = {}

    def before_change(self, process: LogProcess, kind: str, path: str) -> None:
        """This process is about to change a file."""
        if kind == "write" and path.endswith(names.TIER + names.TEMPORARY) and process.on.disk.full:
            place = process.on.disk, process.spec.log_directory
            if content := _read_tier_file(*place):
                self._stale_tiers[place] = content
        if not self.rate or kind == "write":
            return
        name = "journal" if path.endswith(".journal") else path.rpartition("/")[2].strip("0123456789")
        pair = self._last.get(process.name, ""), f"{kind} {name}"
        self._last[process.name] = pair[1]
        self._seen[pair] += 1
        if self._chance.random() * self._seen[pair] < self.rate and (harm := self._trial(process)):
            verdict = Violated(f"power cut: for {process.name}, between {pair[0]} and {pair[1]}: {harm}")
            self.world.engine.after(0, throw, verdict)

    def watch_retention(self, process: LogProcess, log: Log) -> None:
        """A stale ``remote.log.state`` is excused only until retention has run on a disk with room."""
        disk, honest = process.on.disk, log.apply_retention

        def apply_retention(now_ms: int) -> int:
            freed = honest(now_ms)
            if not disk.full:
                self._stale_tiers.pop((disk, process.spec.log_directory), None)
            return freed

        log.apply_retention = apply_retention  # type: ignore[method-assign]

    def _trial(self, process: LogProcess) -> str:
        """What would be wrong after a power cut now; "" for nothing."""
        world, spec, disk = self.world, process.spec, process.on.disk
        truth = world.judge.truths.get(process.key)
        if truth is None or not truth.end or disk.has_failed or spec.log_directory not in disk.names:
            return ""
        copy = disk.copy_of(spec.log_directory, self._chance)
        copy.lose_power()
        files, config = ProcessFiles(copy), LogConfig.from_topic(spec.configs)
        if self._stale_tiers.get((disk, spec.log_directory)) == _read_tier_file(copy, spec.log_directory):
            # The state file may be old now, but not torn: see docs/design/tiers.md#the-two-starts-of-a-log.
            store, state = Store(files, spec.log_directory), disk.names[spec.log_directory].get(names.STATE)
            if state and store.read_decoded(names.STATE, checkpoints.State.decode) is None:
                store.replace_file(names.STATE, bytes(state.synced), durable=True)
                world.excuse("torn state file repaired: a full disk kept a stale remote.log.state")
        open_log = partial(
            Log.open, spec.log_directory, config, files=files, now_ms=disk.now_ms(), topic_id=spec.topic_id
        )
        try:
            try:
                log = open_log(replicated=len(spec.slice.replicas) > 1)
                end = log.end_offset
            except DamageError as error:
                # A replica takes two traces of a power cut for damage, and asks for a repair: a hole before intact
                # batches, and a batch whose new epoch is in no file. That is allowed only among unsynced records.
                survey = Survey(Store(files, spec.log_directory), config)
                hole = next(
                    (
                        found
                        for found in survey.walk_batches_and_holes(survey.recovery_point)
                        if isinstance(found, Hole)
                    ),
                    None,
                )
                if hole is None or str(hole) not in str(error) or hole.start < survey.certain:
                    raise
                if hole.epoch is None and hole.stop >= survey.segment_size(hole.segment):
                    raise
                copy.is_remote = False  # a sole replica would take a follower's high watermark for synced
                log, end = open_log(), hole.start
                world.excuse("power cut taken for damage: among unsynced records")
            if log.tier.is_enabled and names.TIER not in disk.durable.get(spec.log_directory, {}):
                log.set_tier_id(spec.slice.tier_id)  # as a node's start does
            log.close()
            problems = Verifier(Path(spec.log_directory), files).run().problems
        except StorageError as error:
            return str(error)
        promised = world.settings.flush == "ack" and not world.settings.unclean
        if promised and end < truth.end and world.judge.is_member(process.host, truth):
            return f"{truth.describe()} ends at {end}"
        return "; ".join(f"{problem.path}: {problem.what}" for problem in problems)
