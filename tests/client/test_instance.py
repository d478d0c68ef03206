"""The ids that the client takes from the environment of ``logeion run``."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from logeion.client import instance
from logeion.client.settings import to_cluster_arguments
from logeion.errors import ConfigError


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv(instance.INSTANCE, "pay.a.1")
    monkeypatch.setenv(instance.STATE_DIR, str(tmp_path))
    monkeypatch.setenv(instance.PROGRESS, str(tmp_path / "pipe"))
    return tmp_path


def test_the_runners_id_counts_only_in_an_instance_and_its_brokers_everywhere(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(instance.BOOTSTRAP, "127.0.0.1:1")
    assert (to_cluster_arguments({})[0], instance.own_id("tx")) == ("127.0.0.1:1", "tx")
    monkeypatch.setenv(instance.INSTANCE, "pay.a.1")
    assert (to_cluster_arguments({})[0], instance.own_id(instance.own_id("tx"))) == ("127.0.0.1:1", "tx.pay.a.1")


def test_the_members_of_one_group_take_the_lowest_free_numbers(folder: Path) -> None:
    seats = [
        instance.Seat("pay.a.1", group, given, 1)
        for group, given in (("g", None), ("g", None), ("h", None), ("g", "x"))
    ]
    assert [seat.instance_id for seat in seats] == ["pay.a.1", "pay.a.1-2", "pay.a.1", "x.pay.a.1"]
    assert [seat.leaves for seat in seats] == [True, True, True, False]
    seats[0].close()
    seats.append(instance.Seat("pay.a.1", "g", None, 1))
    assert seats[-1].instance_id == "pay.a.1"
    for seat in seats:
        seat.close()


def test_a_state_folder_that_cannot_be_written_is_named(folder: Path) -> None:
    (folder / instance.GROUPS).touch()
    with pytest.raises(ConfigError, match="LOGEION_STATE_DIR: cannot write"):
        instance.Seat("pay.a.1", "g", None, 1)


def test_progress_is_one_line_and_never_waits_for_the_runner(folder: Path) -> None:
    instance.Progress("without a pipe").alive()
    os.mkfifo(folder / "pipe")
    with open(os.open(folder / "pipe", os.O_RDWR | os.O_NONBLOCK), "rb", buffering=0) as pipe:
        progress = instance.Progress("a\nb", 2)
        progress.alive()
        for _ in range(400):
            instance.Progress(200 * "x").close()
        assert pipe.read(100).startswith(b"alive 2.000 a\\nb\ndone xx")
