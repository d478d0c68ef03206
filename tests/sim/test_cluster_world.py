"""The whole cluster in the simulator."""

from __future__ import annotations

from unittest import mock

import pytest

from logeion.log.disk.journal import Journal
from tests.sim.cluster_world import (
    MOVING,
    SEEDS_TIMEOUT_S,
    Report,
    chunks,
    drawn,
    run_chunk,
    run_seed,
    spawn_pool,
    trace_of,
    worlds_with,
)

# Each class at least once. The last to come is that of processes that lack CPU.
FEW_SEEDS = 53
# Eight of each class. `make sim` runs thousands.
SEEDS = 128
# One class has all faults of voters, and a few of its seeds may draw one of these only once.
MORE_OF_VOTERS = 32
# Some faults come in bursts, from few seeds. The release check runs further seeds until each has come often enough.
FURTHER_MAX = 512
# What it takes more than a fault to come to.
RARE = ("cut_accepted", "stranded_leader", "betrayed_leader")
FAULTS = 83


@pytest.mark.second_tier
@pytest.mark.timeout(SEEDS_TIMEOUT_S)
@pytest.mark.parametrize(
    ("seeds", "of_voters", "further"),
    [(FEW_SEEDS, 0, 0), pytest.param(SEEDS, MORE_OF_VOTERS, FURTHER_MAX, marks=pytest.mark.release)],
)
def test_no_seed_breaks_an_invariant(seeds: int, of_voters: int, further: int) -> None:
    total = Report(0, 0)
    usual = [*chunks(0, seeds), *chunks(seeds + 3, of_voters, MOVING)]
    with spawn_pool(2) as pool:
        for done, part in enumerate(pool.imap(run_chunk, usual + chunks(seeds, further)), 1):
            assert part.failed == []
            total.acks += part.acks
            total.group_acks += part.group_acks
            total.elections += part.elections
            total.faults.update({name: total.faults.get(name, 0) + count for name, count in part.faults.items()})
            often = {name: count for name, count in total.faults.items() if name not in RARE}
            if done >= len(usual) and len(often) >= FAULTS and min(often.values()) > 2:
                break
    # Seeds in which nothing happens prove nothing.
    assert total.acks > 20 * seeds and total.elections > seeds and total.group_acks > seeds // 4
    if further:
        assert len(often) == FAULTS and min(often.values()) > 2, often


def test_most_seeds_have_several_partitions_in_one_worker() -> None:
    assert sum(settings.partitions > settings.workers for settings in map(drawn, range(1000))) > 500


@pytest.mark.second_tier
def test_several_logs_often_share_a_write_of_the_journal() -> None:
    seeds = [seed for seed in range(1000) if drawn(seed).busy_workers]
    assert len(seeds) > 250
    with mock.patch.object(Journal, "append_entries", autospec=True, side_effect=Journal.append_entries) as write:
        for seed in seeds[:8]:
            run_seed(seed).close()
    shared = sum(len(call.args[1]) > 1 for call in write.call_args_list)
    assert shared > max(write.call_count / 20, 10)


def test_one_seed_is_one_history() -> None:
    first, second = run_seed(11), run_seed(11)
    assert first.engine.trace == second.engine.trace
    assert first.engine.steps == second.engine.steps
    assert first.digest() == second.digest()


@pytest.mark.second_tier
def test_another_process_tells_the_same_history() -> None:
    """The order of a set of strings differs from process to process; nothing may depend on it."""
    assert trace_of(12, hash_seed=1) == trace_of(12, hash_seed=2)


@pytest.mark.release
def test_a_world_has_what_the_seeds_are_for() -> None:
    events = ("truncates from", "the power goes", "does not reach", "killed in the middle of a change", "proposes")
    assert list(worlds_with(events, first=100, step=1, least=3))
