"""The whole cluster in the simulator, and proof that its judges can see."""

from __future__ import annotations

import multiprocessing
import os
import subprocess
import sys

import pytest

from tests.sim import planted, raft_world
from tests.sim.cluster_world import MOVING, ClusterWorld, Report, chunks, run_chunk, run_seed
from tests.sim.world.engine import Stuck

# Sixteen of each class.
SEEDS = 256
# One class has all faults of voters, and sixteen of its seeds may draw one of these only once.
MORE_OF_VOTERS = 32
# What it takes more than a fault to come to.
RARE = ("cut_accepted", "stranded_leader", "betrayed_leader")


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_no_seed_breaks_an_invariant() -> None:
    total = Report(0, 0)
    with multiprocessing.get_context("fork").Pool(2) as pool:
        for part in pool.imap(run_chunk, [*chunks(0, SEEDS), *chunks(SEEDS + 3, MORE_OF_VOTERS, MOVING)]):
            assert part.failed == []
            total.acks += part.acks
            total.group_acks += part.group_acks
            total.elections += part.elections
            total.faults.update({name: total.faults.get(name, 0) + count for name, count in part.faults.items()})
    # Seeds in which nothing happens prove nothing.
    assert total.acks > 20 * SEEDS and total.elections > SEEDS and total.group_acks > SEEDS // 4
    often = {name: count for name, count in total.faults.items() if name not in RARE}
    assert len(often) == 68 and min(often.values()) > 2


def test_one_seed_is_one_history() -> None:
    first, second = run_seed(11), run_seed(11)
    assert first.engine.trace == second.engine.trace
    assert first.engine.steps == second.engine.steps
    assert first.digest() == second.digest()


def test_another_process_tells_the_same_history() -> None:
    """The order of a set of strings differs from process to process; nothing may depend on it."""
    words = [sys.executable, "-m", "tests.sim.cluster_world", "--seeds", "1", "--start", "12", "--trace"]
    told = {
        subprocess.run(
            words, env={**os.environ, "PYTHONHASHSEED": number}, capture_output=True, text=True, check=True
        ).stdout
        for number in ("1", "2")
    }
    assert len(told) == 1


def test_a_world_has_what_the_seeds_are_for() -> None:
    missing = {"truncates from", "the power goes", "does not reach", "killed in the middle of a change", "proposes"}
    for seed in range(100, 130):
        words = "\n".join(run_seed(seed).engine.trace)
        missing = {what for what in missing if what not in words}
        if not missing:
            break
    assert not missing


@pytest.mark.parametrize(
    ("world", "entry"), [("vote not persisted", raft_world.World), ("ack before the ISR has it", ClusterWorld)]
)
@pytest.mark.parametrize("ending", [Stuck("after 40.0 s: not settled"), ZeroDivisionError("a crash")])
def test_neither_a_crash_nor_a_world_without_rest_is_an_invariants_complaint(
    monkeypatch: pytest.MonkeyPatch, world: str, entry: type, ending: Exception
) -> None:
    def live(self: object) -> None:
        raise ending

    monkeypatch.setattr(entry, "run" if entry is raft_world.World else "live", live)
    assert planted.run(world, 0) == ""
    assert planted.find(world, seeds=3) is None


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("name", planted.PLANTS)
def test_a_planted_bug_is_caught(name: str) -> None:
    """By an invariant of safety, at the seed that is known to; and that seed is clean without the bug.

    When the product changes, seeds come to tell other stories: then others are looked at, up to the 2,000 that are
    promised.
    """
    seed: int | None = planted.PLANTS[name].seed
    assert seed is not None
    if not planted.run(name, seed):
        found = planted.find(name)
        assert found is not None, f"no seed sees it any more: python -m tests.sim.planted --only '{name}'"
        seed = found[0]
    assert planted.run(name, seed, planted=False) == ""
