"""What the judgement of progress learns from a group's machine: its runs, and whom a rebalance waits for."""

from __future__ import annotations

import msgspec
import pytest

from logeion.actors import messages as m
from logeion.actors.coordinator.kafka_records import split_into_kafka_records
from logeion.actors.coordinator.machine import GroupMachine
from logeion.actors.coordinator.records import GroupKey
from logeion.actors.coordinator.stored import GroupStore, assemble_group_records
from logeion.actors.coordinator.tenure import describe_past

from .test_machine import Driver, beat


def run_once(group: Driver, protocol: str, seconds: float) -> None:
    if protocol == "classic":
        (member,) = group.stable("a", session_timeout_ms=60_000)
        group.wait(seconds)
        group.send(m.LeaveGroup(group="g", members=[m.LeavingMember(member_id=member)]))
    else:
        group.ask(beat("a", 0))
        group.wait(seconds)
        group.ask(beat("a", -1))


@pytest.mark.parametrize("kafka_format", [False, True])
@pytest.mark.parametrize(("first", "second"), [("classic", "consumer"), ("consumer", "classic")])
def test_the_last_run_and_the_pause_before_it_outlast_the_coordinator(
    first: str, second: str, kafka_format: bool
) -> None:
    group, store = Driver(), GroupStore()
    store.kafka_format = kafka_format

    def read_stored_records():
        stored = {part.key: part for record in group.log for part in store.encode_changes(record)}
        return assemble_group_records(stored.values())

    run_once(group, first, 5)
    group.wait(100)
    records = read_stored_records()
    assert not describe_past(records, group.now().wall_ms).is_regular
    group.machine, topics = GroupMachine("g", group.machine.settings), group.machine.topics
    group.machine.restore_from_records(records, [])
    group.machine.topics = topics
    run_once(group, second, 8)
    group.wait(50)
    past = describe_past(read_stored_records(), group.now().wall_ms)
    assert past.is_regular and (past.run_s, past.pause_s, past.absent_s) == pytest.approx((8, 100, 50), abs=3.1)


def test_release_0_4_reads_the_records_with_a_tenure() -> None:
    for protocol, fields in (("classic", ["assigned", "members"]), ("consumer", ["assignor", "topics"])):
        run_once(group := Driver(), protocol, 1)
        head = [record for record in group.log if isinstance(record.key, GroupKey)][-1]
        older = msgspec.defstruct("Extra", fields, array_like=True)
        assert head.value.tenure and msgspec.msgpack.decode(split_into_kafka_records(head)[0].extra, type=older)


def list_awaited(group: Driver) -> list[str]:
    return [member.client_id for member in group.machine.describe().members if member.awaited]


def test_a_classic_rebalance_awaits_those_who_have_not_rejoined_and_then_its_leader() -> None:
    group = Driver()
    (old,) = group.stable("old", client_id="old")
    assert not list_awaited(group)
    group.join(client_id="new")
    assert list_awaited(group) == ["old"]
    group.join(old, client_id="leader")
    assert list_awaited(group) == ["leader"]


def test_the_consumer_protocol_awaits_a_member_until_it_has_given_up_its_partitions() -> None:
    group = Driver()
    group.ask(beat("a", 0, client_id="a"))
    group.ask(beat("b", 0, client_id="b"))
    (kept,) = group.ask(beat("a", 1, [0, 1, 2, 3], client_id="a")).assignment
    assert list_awaited(group) == ["a"]
    group.ask(beat("a", 1, kept.partitions, client_id="a"))
    assert not list_awaited(group)
