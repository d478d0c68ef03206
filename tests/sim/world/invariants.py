"""Checks the invariants that the machines state for their offsets and epochs. Each check raises ``Violated``."""

from __future__ import annotations

from logeion.actors.coordinator.classic import ClassicGroup
from logeion.actors.coordinator.consumer import ConsumerGroup
from logeion.actors.partition.machine import Machine
from logeion.actors.replica.machine import ReplicaMachine
from tests.sim.world.engine import Violated


def check_leader(name: str, machine: Machine) -> None:
    offsets, progress = machine.offsets, machine.progress
    end, isr = offsets.end, progress.isr
    if not offsets.log_start <= offsets.high_watermark <= end or offsets.epoch_start > end or machine.synced_end > end:
        raise _violated(name, "the offsets are out of order", machine, offsets)
    if offsets.local_start != -1 and not offsets.log_start < offsets.local_start <= end:
        raise _violated(name, "the local start is outside the log", offsets)
    if machine.epoch != progress.slice.leader_epoch or isr._heard_epoch > isr.partition_epoch:
        raise _violated(name, "the epochs disagree with the slice", machine, progress.slice, isr)
    for follower in progress.followers.values():
        if not follower.end <= follower.acknowledged <= end or follower.offset > end or follower.mark_end > end:
            raise _violated(name, "a follower's offsets are out of order", follower, offsets)
        if follower.left_at > isr.partition_epoch:
            raise _violated(name, "a follower left the ISR in a future epoch", follower, isr)


def check_follower(name: str, machine: ReplicaMachine) -> None:
    if not machine.log_start <= machine.high_watermark <= machine.end or machine.synced_end > machine.end:
        raise _violated(name, "the offsets are out of order", machine)


def check_group(group: object) -> None:
    if isinstance(group, ConsumerGroup):
        for member in group.members.values():
            if not member.previous_epoch <= member.epoch <= group.assignment_epoch <= group.group_epoch:
                raise _violated(group.group, "the epochs are out of order", member, group)
    elif isinstance(group, ClassicGroup):
        for classic in group.members.values():
            if classic.behind >= group.generation:
                raise _violated(group.group, "a member's old epoch is not below the generation", classic, group)


def _violated(name: str, what: str, *states: object) -> Violated:
    numbers = [
        {key: value for key in dir(state) if type(value := getattr(state, key, None)) is int} for state in states
    ]
    return Violated(f"invariant of {name}: {what}: {numbers}")
