"""What a power cut leaves of a simulated disk."""

from __future__ import annotations

import os
import random
from collections.abc import Callable

from tests.harness.disk import SECTOR
from tests.sim.world.disk import HostDisk, ProcessFiles


def outcomes(change: Callable[[ProcessFiles], object], look: Callable[[HostDisk], object]) -> set[object]:
    """All that is seen after this change and a power cut. Before, the disk has the empty file /data/log/a."""
    found = set()
    for seed in range(200):
        files = ProcessFiles(disk := HostDisk(random.Random(seed), lambda: 0))
        disk.make("/data")
        files.mkdir("/data/log")
        files.open("/data/log/a", os.O_CREAT)
        files.sync_all("/data")
        change(files)
        disk.lose_power()
        found.add(look(disk))
    return found


def test_any_unsynced_sector_may_be_lost() -> None:
    def write(files: ProcessFiles) -> None:
        files.pwritev(files.open("/data/log/a", os.O_RDWR), [b"x" * 2 * SECTOR], 0)

    found = outcomes(write, lambda disk: bytes(disk.names["/data/log"]["a"].data[::SECTOR]))
    assert found == {b"", b"x", b"xx", b"\0x", b"\0\0"}


def test_links_renames_and_removals_arrive_in_order_up_to_any_point() -> None:
    def change(files: ProcessFiles) -> None:
        files.link("/data/log/a", "/data/log/b")
        files.rename("/data/log/a", "/data/log/c")
        files.unlink("/data/log/b")
        files.fdatasync(files.open("/data/log/c", os.O_RDWR))

    assert outcomes(change, lambda disk: "".join(sorted(disk.names["/data/log"]))) == {"a", "ab", "bc", "c"}


def test_changes_of_directories_need_a_sync_of_their_parent() -> None:
    def change(files: ProcessFiles) -> None:
        files.rename("/data/log", "/data/old")
        files.remove_tree("/data/old")
        files.mkdir("/data/new")
        files.sync_dir("/data/new")

    found = outcomes(change, lambda disk: (max(disk.names), *disk.names[max(disk.names)]))
    assert found == {("/data/log", "a"), ("/data/old", "a"), ("/data",), ("/data/new",)}
