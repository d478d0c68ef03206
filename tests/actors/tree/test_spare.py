"""A process that is forked ahead becomes what it is told to."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from logeion.actors.runtime.shell import shell_class
from logeion.actors.runtime.specs import ActorSpec
from logeion.actors.tree.spare import KIND, Spare
from logeion.actors.tree.worker import WorkerShell


def spec(data_dir: Path, actor: str, kind: str) -> ActorSpec:
    return ActorSpec(actor=actor, kind=kind, node=1, incarnation=1, data_dir=str(data_dir), config=b"")


@pytest.mark.parametrize("room", [True, False], ids=["room", "no room"])
def test_a_spare_that_cannot_rehearse_is_of_use_all_the_same(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, room: bool
) -> None:
    """On a full disk it would else be forked again and again, with a traceback each time."""
    if room:
        (tmp_path / "run").mkdir()
    wanted = spec(tmp_path, "worker/1.1", "worker")
    reading, orders = os.pipe()
    with open(orders, "wb") as pipe:
        pipe.write(wanted.encode())
    spare = Spare.__new__(Spare)
    monkeypatch.setattr(spare, "_spec", spec(tmp_path, "spare/1.1", KIND), raising=False)
    monkeypatch.setattr(spare, "_orders", reading)
    became: list[ActorSpec] = []
    monkeypatch.setattr(spare, "_become", lambda: became.append(spare._spec))
    spare._await_role()
    assert became == [wanted] and shell_class(spare._spec.kind) is WorkerShell
    assert not room or list((tmp_path / "run").iterdir()) == [], "nothing is left of the rehearsal"
