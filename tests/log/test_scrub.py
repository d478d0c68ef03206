"""A scrub finds a flipped bit wherever it is, and takes nothing for damage that the log has done itself."""

from __future__ import annotations

from logeion.log.checks.scrub import read_intact_batches
from logeion.log.checks.survey import Survey
from logeion.log.config import LogConfig
from logeion.log.formats import txn_index
from logeion.log.repair import mending
from tests.log.disk import MemoryDisk
from tests.log.test_transactions import COMPACTED, INDEX, end, leader, write
from tests.log.world import DIRECTORY, NOW, append, compact, open_log


def test_a_flipped_bit_in_any_byte_of_a_segment_or_an_index_is_found() -> None:
    log = leader(disk := MemoryDisk())
    for number in range(12):
        log.become_leader(1 + number // 5)
        append(log, b"value", timestamp=NOW + number)
    log.close()
    disk.names[f"{DIRECTORY}/{12:020d}.snapshot"].data.clear()  # as after a power cut
    assert not mending.scrub_whole_log(log.store, log.config).first_damage_message
    for name in [name for name in disk.names if name.endswith((".log", "index"))]:
        data = disk.names[name].data
        for at in range(len(data)):
            data[at] ^= 1 << at % 8
            assert mending.scrub_whole_log(log.store, log.config).first_damage_message, (name, at)
            data[at] ^= 1 << at % 8


def test_the_gaps_of_compaction_are_no_damage_even_after_the_policy_has_changed() -> None:
    log = leader(**COMPACTED)
    for number in range(30):
        write(log, 1, key=b"%d" % (number % 7))
        end(log, 1, number % 3 > 0)
        log.advance_high_watermark(log.sync())
        compact(log, NOW + number * 20)
        assert not mending.scrub_whole_log(log.store, LogConfig(), replicated=True).first_damage_message
    assert Survey(log.store, LogConfig()).is_compacted(0)


def test_a_wrong_index_of_aborted_transactions_is_written_again() -> None:
    log = leader(disk := MemoryDisk())
    write(log, 1)
    end(log, 1, False)
    log.roll()
    log.close()
    sound = disk.read_file(INDEX, txn_index.ENTRY.size)
    disk.names[INDEX].data[9] ^= 2
    mending.finish_repair(mending.scrub_whole_log(log.store, log.config))
    open_log(disk)
    assert disk.read_file(INDEX, txn_index.ENTRY.size) == sound


def test_a_hole_is_not_filled_with_the_batches_of_another_leader_epoch() -> None:
    mine, same, other = leader(disk := MemoryDisk()), leader(), leader()
    other.become_leader(2)
    for log in (mine, same, other) * 3:
        append(log, b"value")
    disk.names[f"{DIRECTORY}/{0:020d}.log"].data[30] ^= 1
    scrub = mending.scrub_whole_log(mine.store, mine.config)
    patch = mending.Patch(scrub.survey, scrub.holes[0])
    for peer, taken in ((other, False), (same, True)):
        assert (
            patch.add_peer_batches(
                read_intact_batches(Survey(peer.store, peer.config), 0, 1), committed=3, sparse=False
            )
            == taken
        )
