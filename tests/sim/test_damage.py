"""Damaged replicas in the simulated cluster. In the end each replica must have the bytes that were acknowledged.

``LOGEION_DAMAGE_SEEDS=1000`` tries more seeds.
"""

from __future__ import annotations

import os
import random
from pathlib import Path
from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.controller.storage import DIRECTORY, VoterStorage
from logeion.log.config import LogConfig
from logeion.log.disk.store import DamageError, Store
from logeion.log.repair import mending
from logeion.wire.batch import iter_headers
from tests.harness.disk import Inode
from tests.sim.stage import Stage
from tests.sim.world.configs import DATA
from tests.sim.world.disk import ProcessFiles

pytestmark = pytest.mark.second_tier

SEEDS = int(os.environ.get("LOGEION_DAMAGE_SEEDS", "12"))
BATCHES = 60


def distrust_disks(stage: Stage) -> None:
    for name in ("logged", "holds_truth", "watermark", "started", "acknowledged"):
        setattr(stage.judge, name, lambda *arguments, **keywords: None)


class Rotting(Stage):
    """Several segments in two leader epochs. The judges of each step are off, because they trust the disks."""

    def __init__(self, seed: int = 1, scrub_ms: int = 300, **settings: Any) -> None:
        super().__init__(seed, scrub_ms=scrub_ms, segment_bytes=1024, **settings)
        self.writer = self.producer()
        self.send(self.writer, BATCHES // 2)
        self.leader().kill()
        self.send(self.writer, BATCHES // 2)
        self.settle()
        distrust_disks(self)
        self.first, self.others = self.leader().host, self.followers()
        self.nodes = [self.first, *self.others]
        self.sound = self.content(self.first)
        assert len(self.segments(self.first)) > 3

    @property
    def path(self) -> str:
        return f"{DATA}/{self.truth.directory}"

    def files(self, node: int) -> dict[str, Inode]:
        return self.hosts[node].disk.names.get(self.path, {})

    def segments(self, node: int) -> list[str]:
        return sorted(name for name in self.files(node) if name.endswith(".log"))

    def content(self, node: int) -> bytes:
        return b"".join(self.files(node)[name].data for name in self.segments(node))

    def flip(self, node: int, name: str | int, at: int, bit: int = 0) -> None:
        file = self.files(node)[name if isinstance(name, str) else self.segments(node)[name]]
        at %= len(file.data)
        file.write(at, bytes([file.data[at] ^ 1 << bit]))
        file.sync()

    def shorten(self, node: int, segment: int, size: int) -> None:
        file = self.files(node)[self.segments(node)[segment]]
        file.cut(size % len(file.data))
        file.sync()

    def events(self, node: int, kind: str) -> int:
        process: Any = self.hosts[node].processes["node"]
        return int(process.shell.monitor.chronicle.counts[f"replica.{kind}"])

    def restored(self) -> None:
        def whole() -> bool:
            return all(self.content(node) == self.sound and "damaged" not in self.files(node) for node in self.nodes)

        self.run_until(lambda: whole() and self.isr == sorted(self.nodes), 45.0, "not restored", every=20)
        self.send(self.writer)
        self.run_until(lambda: len({self.content(node) for node in self.nodes}) == 1, 5.0, "not equal", every=20)
        assert self.content(self.first).startswith(self.sound) and self.crashes == []
        self.sound = self.content(self.first)


def test_a_damaged_leader_leaves_leadership_and_isr_before_it_is_mended() -> None:
    stage = Rotting()
    stage.flip(stage.first, 1, 70)
    stage.wait(lambda: "damaged" in stage.files(stage.first))
    state = stage.truth.newest
    assert state is not None and stage.first not in (state.leader, *state.isr, *state.elr)
    stage.restored()
    assert [stage.events(node, "restored") for node in stage.nodes] == [1, 0, 0]


def test_replicas_that_are_all_damaged_in_one_segment_mend_each_other() -> None:
    stage = Rotting()
    for node, at in zip(stage.nodes, (10, 400, 800), strict=True):
        stage.flip(node, 0, at)
    stage.restored()
    assert not any(stage.events(node, "replaced") for node in stage.nodes)


def test_the_last_replica_in_sync_does_not_serve_until_a_good_copy_is_back() -> None:
    stage = Rotting()
    away, other = stage.others
    stage.down(away)
    for node in (stage.first, other):
        stage.flip(node, 0, 70)
    damaged = stage.content(other)
    stage.wait(lambda: stage.events(stage.first, "unrestored") and stage.events(other, "unrestored"))
    assert stage.leader_of(stage.truth) is None
    assert stage.content(stage.first) == stage.content(other) == damaged
    stage.hosts[away].start()
    stage.restored()


def test_records_that_no_replica_has_are_given_up_only_by_an_operator() -> None:
    stage = Rotting()
    for node in stage.nodes:
        stage.flip(node, 0, 30)
    stage.wait(lambda: all(stage.events(node, "unrestored") for node in stage.nodes))
    [last] = stage.isr
    disk = stage.hosts[last].disk
    stage.wait(lambda: f"{stage.path}/.lock" not in disk.locks)
    [lost] = mending.remove_damaged_batches(Store(ProcessFiles(disk), stage.path), LogConfig())
    assert (lost.start, lost.end) == (0, 1)
    stage.sound = stage.sound[lost.stop :]
    stage.restored()


@pytest.mark.parametrize("how", ["cut", "emptied", "last segment", "first segment", "offset", "epoch"])
def test_a_leader_that_starts_with_a_damaged_log_does_not_cut_its_followers(how: str) -> None:
    stage = Rotting(scrub_ms=0)
    leader, node = stage.leader(), stage.first
    last = stage.files(node)[stage.segments(node)[-1]].data.rindex((BATCHES - 1).to_bytes(8) + b"\0\0")
    if how.endswith("segment"):
        del stage.files(node)[stage.segments(node)[0 if how.startswith("first") else -1]]
    elif how in ("cut", "emptied"):
        stage.shorten(node, -1, -5 if how == "cut" else 0)
    else:
        stage.flip(node, -1, last + (5 if how == "offset" else 13))
    leader.kill()
    stage.restored()


@pytest.mark.parametrize("at", [5, 13, 70], ids=["offset", "epoch", "value"])
def test_a_leader_sends_no_damaged_batch_to_a_follower_that_catches_up(at: int) -> None:
    stage = Rotting(scrub_ms=0)
    behind = stage.down(stage.others[0])
    stage.send(stage.writer, BATCHES)
    stage.sound = stage.content(stage.first)
    stage.flip(stage.first, -2, at)
    behind.start()
    stage.restored()


@pytest.mark.parametrize("how", ["start", "first segment"])
def test_a_log_that_begins_too_late_after_a_power_cut_is_mended(how: str) -> None:
    stage = Rotting(scrub_ms=0)
    leader, start = stage.leader(), int(how == "start")
    stage.ask(leader, m.TrimLog(epoch=leader.machine.epoch, offset=start))
    for file in stage.files(stage.first).values():
        file.sync()
    host = stage.down(stage.first, power=True)
    if how == "start":
        stage.flip(stage.first, "log-start-offset-checkpoint", 2, 3)
    else:
        del stage.files(stage.first)[stage.segments(stage.first)[0]]
    host.start()
    assert stage.follower(stage.first).log.start_offset == start  # type: ignore[union-attr]
    stage.restored()


def test_a_follower_keeps_the_committed_records_that_an_operator_has_given_up() -> None:
    stage = Rotting(scrub_ms=0, nodes=5, voters=5, replicas=2, min_isr=1)
    away, disk = stage.down(stage.others[0]), stage.hosts[stage.first].disk
    stage.wait(lambda: stage.isr == [stage.first])
    stage.leader().kill()
    disk.remove(stage.path)
    away.start()
    stage.follower(away.number)
    stage.wait(lambda: stage.events(stage.first, "unrestored") and f"{stage.path}/.lock" not in disk.locks)
    assert stage.content(away.number) == stage.sound
    mending.remove_damaged_batches(Store(ProcessFiles(disk), stage.path), LogConfig())
    stage.wait(lambda: not stage.content(away.number))
    kept = away.disk.names[stage.path + ".cut"]
    assert b"".join(kept[name].data for name in sorted(kept) if name.endswith(".log")) == stage.sound


def test_a_voter_with_a_wrong_term_does_not_open_its_log_and_gets_a_new_one_once_that_is_moved_away() -> None:
    stage = Rotting(scrub_ms=0)
    host, directory = stage.down(stage.first), f"{DATA}/{DIRECTORY}"
    file = next(file for name, file in host.disk.names[directory].items() if name.endswith(".log"))
    file.write([at for at, _ in iter_headers(bytes(file.data))][-1] + 13, b"\1")
    with pytest.raises(DamageError, match="leader epoch"):
        VoterStorage(Path(DATA), now_ms=lambda: 0, files=ProcessFiles(host.disk)).open(stage.first, (1, 2, 3))
    host.disk.remove(directory)
    host.start()
    stage.wait(lambda: stage.first not in stage.isr)
    stage.restored()


def test_a_replica_whose_directory_is_gone_is_copied_anew() -> None:
    stage = Rotting()
    stage.hosts[stage.first].disk.remove(stage.path)
    stage.restored()


@pytest.mark.parametrize("seed", range(SEEDS))
def test_any_damage_on_two_replicas_is_mended_also_if_the_repair_is_interrupted(seed: int) -> None:
    stage, chance = Rotting(seed), random.Random(seed)
    affected = chance.sample(stage.nodes, 2)
    for node in affected:
        for _ in range(chance.randint(1, 4)):
            names = [name for name, file in stage.files(node).items() if file.data and name[0] == "0"]
            name = chance.choice([*names, *stage.segments(node), "leader-epoch-checkpoint"])
            stage.flip(node, name, chance.randrange(chance.choice((17, 2000))), chance.randrange(8))
        stage.shorten(node, chance.randrange(3), chance.choice((0, chance.randrange(2000))))
        if chance.random() < 0.3:
            del stage.files(node)[chance.choice(stage.segments(node)[1:-1])]
    stage.wait(lambda: "damaged" in stage.files(affected[0]))
    if seed % 3:
        steps = iter(range(chance.randrange(60), -1, -1))
        stage.wait(lambda: not next(steps, 0))
        stage.down(affected[0], power=seed % 3 == 1).start()
    stage.restored()
