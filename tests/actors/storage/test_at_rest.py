"""A log at rest: what its reader sees, and which commands lead out of the states that a start refuses."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest
from click.testing import CliRunner

from logeion.actors.node.disk import directories
from logeion.cli.main import cli
from logeion.log.checks import held
from logeion.log.checks.at_rest import LogAtRest
from logeion.log.checks.dump import dump_batches
from logeion.log.checks.verify import verify_log_directory
from logeion.log.config import LogConfig
from logeion.log.disk.files import Files
from logeion.log.disk.store import Store
from logeion.log.formats import names
from logeion.log.repair import mending
from logeion.wire.errors import StorageError
from tests.actors.storage.test_journal import JOINED, after_power_cut, damaged, joined, produce, reopen
from tests.log.disk import HOST_CRASHES, MemoryDisk
from tests.log.sync_world import SyncWorld
from tests.log.world import DIRECTORY, TOPIC_ID, append, batch, open_log, records_of

VALUES = {offset: b"value %03d" % offset for offset in range(30)}


@pytest.mark.second_tier
@pytest.mark.parametrize("crash", HOST_CRASHES, ids="-".join)
@pytest.mark.parametrize("rolls", [False, True])
@pytest.mark.parametrize("unsynced", [0, 1, 4])
def test_after_a_power_cut_the_reader_sees_what_a_start_finds_and_no_damage(crash, rolls, unsynced):
    world = SyncWorld()
    (replica,) = joined(world, 1)
    for epoch in (3, 5):
        if rolls:
            replica.log.roll()
        replica.log.become_leader(epoch)
        produce(world, [replica], times=2 * JOINED)
    for number in range(unsynced):
        append(replica.log, b"x" * 200)
        if rolls and number == 1:
            replica.log.roll()
    world.disk.crash_host(*crash)
    before = world.disk.image()
    extent = LogAtRest(replica.directory, world.disk).read_offset_range_and_epochs()
    assert verify_log_directory(Path(replica.directory), world.disk).problems == []
    assert world.disk.image() == before
    log = reopen(world.disk, replica)
    assert (extent.start, extent.end, extent.epochs.entries) == (0, log.end_offset, log.leader_epoch_cache.entries)
    assert extent.end >= 5 * JOINED and (unsynced > 1 or not extent.damaged)


def test_a_damaged_entry_of_the_journal_does_not_hide_the_records_behind_it():
    disk, (first, _) = damaged(SyncWorld())
    extent = LogAtRest(first.directory, disk).read_offset_range_and_epochs()
    assert extent.damaged and extent.readable_end == JOINED + 3


def test_a_stray_has_its_own_records_of_the_journal_and_no_others(tmp_path):
    world = SyncWorld()
    stray, other = joined(world, 2)
    produce(world, [stray], b"own")
    produce(world, [other], b"secret")
    (tmp_path / "orders-0").mkdir()
    for path, file in after_power_cut(world).names.items():
        if path.startswith(stray.directory):
            (tmp_path / "orders-0" / Path(path).name).write_bytes(file.data)
    aside = directories.rename_partition_dir_aside(tmp_path, "orders", TOPIC_ID, 0, names.STRAY)
    assert dumped(aside)[-1] == "own" and not any(b"secret" in file.read_bytes() for file in aside.iterdir())


def dumped(directory):
    return [row["records"][0]["value"] for row in dump_batches(directory, records=True)]


def test_records_that_are_set_aside_outlast_a_cut_above_the_watermark_and_a_later_loss(tmp_path):
    log = open_log(None, tmp_path / "t-0")
    log.become_leader(0)
    append(log, b"stays")
    for value in (b"first", b"second"):
        append(log, value)
        aside = Path(log.back_up_records_from(1))
        log.truncate(1)
    log.close()
    assert (dumped(aside), dumped(aside / "2")) == (["stays", "first"], ["stays", "second"])


class QuickFiles(Files):
    def fdatasync(self, fd):
        """No power is cut here."""

    sync_dir = fdatasync


def written(directory, *, failed=False, rebooted=False, files=None):
    """Five segments. The recovery point lies in the second one."""
    log = open_log(files or QuickFiles(), directory)
    log.become_leader(0)
    for value in VALUES.values():
        append(log, value)
    log.advance_high_watermark(log.sync())
    log.durability.advance_saved_synced_end()
    log.durability.write_recovery_point(10)
    if failed:
        append(log, b"not synced")
        log.on_sync_failed(StorageError("Input/output error"))
    log.close(clean=False)
    if rebooted:
        spoil(directory / names.RECOVERY_POINT, Files().boot_id().encode())
    return directory


def spoil(file, part):
    file.write_bytes(file.read_bytes().replace(part, b"?" * len(part)))


def spoil_record(directory, offset):
    for segment in directory.glob("*.log"):
        spoil(segment, VALUES[offset])


def command(verb, directory):
    result = CliRunner().invoke(cli, ["log", verb, str(directory), *([] if verb == "verify" else ["--yes"])])
    assert not result.exception or isinstance(result.exception, SystemExit)
    return result


def served(directory):
    log = open_log(QuickFiles(), directory)
    try:
        assert log.end_offset == len(VALUES), "no offset is used twice"
        return records_of(log)
    finally:
        log.close()


@pytest.mark.second_tier
@pytest.mark.parametrize("rebooted", [False, True])
@pytest.mark.parametrize("failed", [False, True])
@pytest.mark.parametrize("offset", [0, 8, 13, 14, 17, 27, 29])
def test_damage_costs_only_the_damaged_record_also_after_a_failed_sync(tmp_path, offset, failed, rebooted):
    directory = written(tmp_path / "t-0", failed=failed, rebooted=rebooted)
    spoil_record(directory, offset)
    assert "accept-loss" in command("verify", directory).stderr
    if failed and 10 < offset < 29:
        assert "accept-loss" in command("accept-cut", directory).stderr
    said = command("accept-loss", directory).output
    assert f"lost offsets: {offset} to {offset}" in said and ("accept-cut" in said) == failed
    assert not failed or command("accept-cut", directory).exit_code == 0
    for _ in range(2):
        assert served(directory) == {at: value for at, value in VALUES.items() if at != offset}
    assert verify_log_directory(directory).problems == []


def long_log(directory, values):
    log = open_log(QuickFiles(), directory, segment_bytes=1 << 20)
    log.become_leader(0)
    for value in values:
        append(log, value)
    log.advance_high_watermark(log.sync())
    log.durability.advance_saved_synced_end()
    log.durability.write_recovery_point(log.end_offset)
    positions = [log.segment_and_position_of(offset)[1] for offset in range(log.end_offset)]
    log.on_sync_failed(StorageError("Input/output error"))
    log.close(clean=False)
    return directory / (names.segment_stem(0) + names.LOG), positions


def wipe_header(segment, position):
    with segment.open("r+b") as file:
        file.seek(position)
        file.write(bytes(61))


def test_a_refused_cut_leaves_the_index_by_which_a_repair_finds_the_batches_between_lost_blocks(tmp_path):
    segment, positions = long_log(tmp_path / "t-0", VALUES.values())
    for offset in (5, 20):
        wipe_header(segment, positions[offset])
    assert [command(verb, segment.parent).exit_code for verb in ("accept-cut", "accept-loss", "accept-cut")] == [
        1,
        0,
        0,
    ]
    assert VALUES.keys() - served(segment.parent).keys() <= {5, 6, 20, 21}


@pytest.mark.parametrize("tail", [0, 100])
def test_without_an_index_the_batches_behind_a_lost_block_are_found_but_none_inside_a_value(tmp_path, tail):
    inner = (6).to_bytes(8) + bytes(batch(b"inside a value")[0][8:])
    segment, positions = long_log(tmp_path / "t-0", (VALUES | {5: inner}).values())
    wipe_header(segment, positions[5])
    os.truncate(segment, segment.stat().st_size + tail)
    os.truncate(segment.with_suffix(names.INDEX), 0)
    assert [command(verb, segment.parent).exit_code for verb in ("accept-loss", "accept-cut")] == [0, 0]
    assert served(segment.parent) == {at: value for at, value in VALUES.items() if at != 5}


SWAP = names.segment_stem(0) + names.LOG + names.SWAP


@pytest.mark.parametrize("failed", [False, True])
@pytest.mark.parametrize(
    "files",
    [[names.METADATA], [names.LOG_START], [names.LOG_START, names.STATE], [names.DAMAGED], [SWAP]],
    ids="+".join,
)
def test_a_log_that_is_refused_for_another_file_comes_back_whole(tmp_path, files, failed):
    directory = written(tmp_path / "t-0", failed=failed)
    for name in files:
        (directory / name).write_bytes(b"\xff" * 100)
    with pytest.raises(StorageError):
        served(directory)
    assert not failed or "accept-loss" in command("accept-cut", directory).stderr
    assert "lost offsets: none" in command("accept-loss", directory).output
    assert not failed or command("accept-cut", directory).exit_code == 0
    assert served(directory) == VALUES


def test_a_damaged_compaction_that_has_begun_to_replace_segments_is_finished(tmp_path):
    directory = written(tmp_path / "t-0")
    first, second, *_ = sorted(directory.glob("*.log"))
    first.write_bytes((first.read_bytes() + second.read_bytes()).replace(b"\x02", b"\x07", 1))
    os.link(first, directory / SWAP)
    assert "lost offsets: 0 to 0\n" in command("accept-loss", directory).output
    assert served(directory).keys() == VALUES.keys() - {0} and not second.exists()
    assert (tmp_path / "t-0.cut" / second.name).exists(), "it may have the only sound copy of a damaged record"


@pytest.mark.parametrize("name", [names.STATE, names.EPOCHS, names.RECOVERY_POINT, names.SYNCED_END, names.METADATA])
def test_a_small_file_that_the_disk_cannot_read_is_given_up(name):
    disk = MemoryDisk()
    written(DIRECTORY, files=disk)
    bad, honest = disk.names[f"{DIRECTORY}/{name}"], disk.pread

    def pread(fd, size, at):
        if disk.descriptors[fd][0] is bad:
            raise OSError(errno.EIO, "Input/output error")
        return honest(fd, size, at)

    disk.pread = pread
    with pytest.raises(StorageError):
        open_log(disk)
    assert mending.remove_damaged_batches(Store(disk, str(DIRECTORY)), LogConfig()) == []
    assert records_of(open_log(disk)) == VALUES


def test_accept_loss_leaves_alone_a_sound_log_a_replica_and_the_metadata_log(tmp_path):
    directory = written(tmp_path / "t-0")
    assert "no record is damaged" in command("accept-loss", directory).stderr
    spoil_record(directory, 3)
    held.write_held_file(Store(Files(), str(directory)), (TOPIC_ID, 0))
    assert "from the other replicas" in command("accept-loss", directory).stderr
    (directory / names.QUORUM_STATE).touch()
    assert "cannot have gaps" in command("accept-loss", directory).stderr


def test_verify_does_not_take_missing_synced_records_for_a_power_cut(tmp_path):
    directory = written(tmp_path / "t-0", rebooted=True)
    os.truncate(max(directory.glob("*.log")), 0)
    assert "missing" in verify_log_directory(directory).problems[0].what


@pytest.mark.parametrize("segments", [1, 5])
def test_verify_does_not_blame_a_power_cut_in_a_directory_that_no_node_has_opened(tmp_path, segments):
    directory = written(tmp_path / "t-0")
    spoil_record(directory, 6)
    for segment in sorted(directory.glob("*.log"))[:segments]:
        for file in directory.glob(f"{segment.stem}.*"):
            file.rename(tmp_path / file.name)
    assert "CRC" in verify_log_directory(tmp_path).problems[0].what
