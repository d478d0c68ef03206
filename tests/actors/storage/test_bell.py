"""Each gateway hears each ring, or stops believing the bell."""

from __future__ import annotations

import errno
from collections.abc import Iterator
from pathlib import Path
from random import Random
from unittest import mock

import pytest

from logeion.actors.storage.bell import SLOTS, BellReader, Ringer, partition_slot
from logeion.log.disk.files import Files

SOME = [1, 2, SLOTS - 1]


@pytest.fixture
def bell_readers(tmp_path: Path) -> Iterator[list[BellReader]]:
    both = [BellReader(Files(), tmp_path, Random(seed)) for seed in range(2)]
    for ringer in both:
        ringer.open()
    yield both
    for ringer in both:
        ringer.close()


def ring(folder: Path, slot: int, files: Files | None = None) -> None:
    ringer = Ringer(files or Files(), folder, slot, Random())
    ringer.notify_gateways()
    ringer.close()


def test_partitions_use_all_slots_but_the_first() -> None:
    assert {partition_slot("a" * 32, index) for index in range(SLOTS)} == set(range(1, SLOTS))


def test_each_gateway_hears_each_ring_once(tmp_path: Path, bell_readers: list[BellReader]) -> None:
    ringer = Ringer(Files(), tmp_path, SLOTS - 1, Random(0))
    for _ in range(3):
        assert [bell_reader.poll_changed_slots(SOME) for bell_reader in bell_readers] == [[], []]
        ringer.notify_gateways()
        assert [bell_reader.poll_changed_slots(SOME) for bell_reader in bell_readers] == [[SLOTS - 1]] * 2
    ringer.close()


def test_a_leader_makes_no_bell_and_a_gateway_does_without_one_that_it_cannot_make(tmp_path: Path) -> None:
    ring(tmp_path, 1)
    bell_reader = BellReader(Files(), tmp_path / "missing", Random(0))
    bell_reader.open()
    assert not bell_reader.works and not list(tmp_path.iterdir())


def test_after_a_failed_ring_all_slots_count_as_rung_even_if_others_go_on(
    tmp_path: Path, bell_readers: list[BellReader]
) -> None:
    first, second = bell_readers
    failing = Files()
    with mock.patch.object(failing, "pwritev", side_effect=OSError(errno.ENOSPC, "full")):
        ring(tmp_path, 1, failing)
    ring(tmp_path, SLOTS - 1)
    assert first.poll_changed_slots(SOME) == SOME and not first.works
    first.open()
    assert first.works and first.poll_changed_slots(SOME) == []
    assert second.poll_changed_slots(SOME) == SOME and second.works


def test_a_bell_that_cannot_be_read_counts_as_rung(bell_readers: list[BellReader]) -> None:
    with mock.patch.object(Files, "pread", side_effect=OSError(errno.EIO, "broken")):
        assert bell_readers[0].poll_changed_slots(SOME) == SOME and not bell_readers[0].works


def test_a_repeated_stamp_does_not_hide_the_ring_of_another_partition(
    tmp_path: Path, bell_readers: list[BellReader]
) -> None:
    first, second = (Ringer(Files(), tmp_path, 1, Random(seed)) for seed in range(2))
    first.notify_gateways(-7)
    assert bell_readers[0].poll_changed_slots([1]) == [1] and bell_readers[0].slot_has_stamp(1, -7)
    second.notify_gateways(8)
    first.notify_gateways(-7)
    assert bell_readers[0].poll_changed_slots([1]) == [1] and not bell_readers[0].slot_has_stamp(1, -7)
    first.close()
    second.close()
