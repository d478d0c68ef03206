"""The group's machine in the simulator."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from logeion.actors.coordinator.machine import GroupMachine
from logeion.actors.messages import Message
from logeion.wire import errors
from tests.sim.clients.members import ClassicMember, ConsumerMember
from tests.sim.group_world import PROTOCOLS, Violated, World, run_seed
from tests.sim.stage import SEED

SEEDS = pytest.mark.parametrize("seeds", [15, pytest.param(40, marks=pytest.mark.release)])


@pytest.mark.second_tier
@pytest.mark.parametrize("protocol", PROTOCOLS)
@SEEDS
def test_no_seed_breaks_an_invariant(protocol: str, seeds: int) -> None:
    for seed in range(seeds):
        run_seed(seed, protocol=protocol)


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_one_seed_is_one_history(protocol: str) -> None:
    first, second = (run_seed(77, protocol=protocol) for _ in range(2))
    assert first.trace == second.trace
    assert first.log.records == second.log.records


def test_a_classic_member_commits_and_then_shares_its_partitions_with_one_of_the_consumer_protocol() -> None:
    world = World(SEED, protocol="both")
    world.faults_until = 0.0
    world.tick()
    classic, consumer = world.members = [ClassicMember(world, 0, None), ConsumerMember(world, 1, None)]
    classic.start()
    world.wait(lambda: world.acks)
    consumer.start()
    world.wait(lambda: len(classic.owned) == len(consumer.owned) > 0)
    world.check_settled()


@pytest.mark.second_tier
def test_a_group_changes_its_protocol_again_and_again() -> None:
    assert sum(run_seed(seed, protocol="both").changes for seed in range(20)) > 10


def test_a_machine_that_replays_its_log_stands_where_it_stood() -> None:
    world = run_seed(5, protocol="classic")
    replayed = GroupMachine("g", world.settings)
    for record in world.log.records:
        replayed.replay(record)
    assert world.host is not None
    assert replayed.offsets.committed == world.host.machine.offsets.committed


EXPELLED = {
    error.code
    for error in (
        errors.UnknownMemberIdError,
        errors.IllegalGenerationError,
        errors.FencedMemberEpochError,
        errors.StaleMemberEpochError,
        errors.InconsistentGroupProtocolError,
        errors.GroupIdNotFoundError,
    )
}


class Rolling(World):
    """Nothing goes wrong: members are only restarted, each with the other protocol."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed, protocol="both")
        self.loss = 0.0

    def fault(self) -> None:
        if not self.calm:
            self.roll()
            self.after(self.random.uniform(0.2, 4.0), self.fault)

    def ask(
        self, sender: str, request: Message, on_answer: Callable[[Message | None], None], timeout: float = 4.0
    ) -> None:
        def seen(answer: Message | None) -> None:
            alive = any(member.alive for member in self.members if member.name == sender)
            if alive and getattr(answer, "code", 0) in EXPELLED:
                raise Violated(f"{request} is answered {answer}")
            on_answer(answer)

        super().ask(sender, request, seen, timeout)


@pytest.mark.second_tier
@SEEDS
def test_a_rolling_restart_expels_nobody(seeds: int) -> None:
    changes = 0
    for seed in range(seeds):
        world = Rolling(seed)
        world.run()
        changes += world.changes
    assert changes > 2 * seeds
