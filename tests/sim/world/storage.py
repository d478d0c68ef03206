"""What every world draws about its storage: how many logs share a worker, their age, and the disk's speed."""

from __future__ import annotations

import random

from msgspec.structs import replace

from logeion.actors.storage import compaction, journal_syncs, sync_machine, upkeep
from logeion.log import log
from logeion.log.cleaner.needed_batches import NeededBatches
from logeion.log.disk import loop_guard
from logeion.log.formats import producer_snapshot
from logeion.log.restart import durability, snapshots
from tests.harness.type_errors import refuse_race
from tests.sim.world.world import Settings

# The shortest and the longest sync of a cloud disk.
CLOUD_S = (0.002, 0.01)
# How long the journal of a busy worker waits for its turn.
BUSY_S = 0.03


def with_storage(seed: int, settings: Settings) -> Settings:
    """These settings, with the storage of this seed."""
    chance = random.Random(seed * 7919 + 9)
    if chance.random() < 0.25:
        settings = replace(settings, quick_disk=CLOUD_S[0], slow_disk=max(settings.slow_disk, CLOUD_S[1]))
    return replace(
        settings,
        workers=min(settings.workers, chance.choice((1, 1, 1, 2))),
        checkpoint_bytes=chance.choice((0, 0, 100, 1000)),
        segment_ms=chance.choice((0, 0, 0, 700)),
        journal_s=chance.choice((0.0, 0.0, 0.8)),
        remote_disks=chance.random() < 0.25,
    )


def with_shared_writes(seed: int, settings: Settings) -> Settings:
    """In most seeds with several busy partitions, let their logs append in the same turns of one worker."""
    chance = random.Random(seed * 7919 + 10)
    is_quiet = settings.groups or settings.hangs or settings.starves or settings.firewall
    if settings.partitions == 1 or settings.flush != "ack" or is_quiet or chance.random() < 0.3:
        return settings
    # Each recovery point takes a sync of the segment instead of an entry.
    return replace(settings, workers=1, busy_workers=True, checkpoint_bytes=settings.checkpoint_bytes and 1000)


def _plan_late_turn(syncs: journal_syncs.JournalSyncs, waits: int) -> None:
    """A simulated step takes no time. In a real worker under load, other logs append while the journal waits."""
    syncs._planned = True
    syncs._system.loop.call_later(BUSY_S, syncs._write_and_sync_entries, waits)


def constants_of(settings: Settings) -> list[tuple[object, str, object]]:
    """The product's constants that let logs and journals grow old within a seed, and the strict guard of disk jobs."""
    found: list[tuple[object, str, object]] = [(loop_guard, "report_concurrent_log_use", refuse_race)]
    if size := settings.checkpoint_bytes:
        found += [(durability, "CHECKPOINT_BYTES", size), (durability, "SAVE_BYTES", size // 4)]
        found += [(log, "IDLE_CHECKPOINT_BYTES", size // 4)]
        found += [(snapshots, "CHECKPOINT_BATCHES", 8), (producer_snapshot, "PIECE_PRODUCERS", 1)]
    if settings.journal_s:
        found += [(journal_syncs, "MAX_AGE_S", settings.journal_s), (journal_syncs, "GROUP_MAX", 1)]
    if settings.busy_workers:
        found += [(sync_machine, "JOIN_AFTER", 0), (journal_syncs.JournalSyncs, "_schedule_write", _plan_late_turn)]
    if settings.disk_bytes:
        found += [(upkeep, "RETENTION_CHECK_S", 1.0)]
    if settings.compaction:
        found += [(compaction, "CHECK_S", 0.25), (compaction, "SOON_S", 0.25)]
    if settings.compaction == "0.4.0":
        found += [(NeededBatches, "begins_epoch", lambda needed, header: False)]
    return found
