"""Large commits of metadata and of offsets take many turns of the loop, and keep their order."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import Mock

import pytest

from logeion.actors import messages as m
from logeion.actors.coordinator.machine import GroupMachine
from logeion.actors.coordinator.step import Now
from logeion.actors.gateway.dialler import Dialler
from logeion.actors.gateway.state import GatewayState
from logeion.actors.lanes.metadata_lane import pack_records
from logeion.actors.metadata.image import TopicCreated
from logeion.actors.metadata.security import Acl, AclChanged
from logeion.actors.rules import topic_patterns
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import GroupsSection
from logeion.wire.batch import read_header
from logeion.wire.records import decode_batch_records
from tests.actors.coordinator.test_service import APPENDED, serving
from tests.actors.gateway.gateway_world import ORDERS, partition


@pytest.mark.asyncio
async def test_many_acls_are_applied_in_steps_and_before_the_next_commit(tmp_path: Path) -> None:
    gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=asyncio.get_running_loop())
    gateway.cluster.system.pacer.turn_s = 0
    acls = [AclChanged(acl=Acl(2, 3, f"t{number}", "User:u", "*", 3, 3)) for number in range(1_000)]
    topics = gateway.cluster.system.metadata
    for take, follower in (
        (Dialler(gateway, tmp_path)._on_metadata_commit, gateway.cluster),
        (topics._on_metadata_records, topics),
    ):
        take(m.Committed(offset=0, next_offset=1_000, records=acls))
        take(m.Committed(offset=1_000, next_offset=1_001, records=[AclChanged(acl=acls[-1].acl, removed=True)]))
        seen = set()
        while follower.applied < 1_001:
            seen.add(follower.image.security.acl_count)
            await asyncio.sleep(0)
        assert seen >= {250, 500, 750} and follower.image.security.acl_count == 999


@pytest.mark.asyncio
@pytest.mark.parametrize("snapshot", [False, True])
async def test_a_large_topic_is_decoded_in_steps_and_shown_whole(tmp_path: Path, snapshot: bool) -> None:
    gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=asyncio.get_running_loop())
    gateway.cluster.system.pacer.turn_s = 0
    records = [TopicCreated(topic_id=ORDERS, name="orders"), *(partition(ORDERS, number) for number in range(1_700))]
    message = pack_records(m.Committed(offset=0, next_offset=len(records), records=records, snapshot=snapshot))
    message = m.decode(m.encode(message))
    assert len(message.records) == 500 and len(message.packed) == 3
    topics = gateway.cluster.system.metadata
    topics._on_metadata_records(message)
    Dialler(gateway, tmp_path)._on_metadata_commit(message)
    seen = []
    while not gateway.cluster.applied:
        seen.append(gateway.cluster.image.partition_count)
        await asyncio.sleep(0)
    while not topics.applied:
        await asyncio.sleep(0)
    assert len(seen) > 5 and set(seen) == {0}
    assert list(gateway.cluster.image.partitions()) == list(topics.image.partitions()) == records[1:]


@pytest.mark.asyncio
@pytest.mark.plain_build
async def test_a_large_commit_is_one_batch_and_no_answer_overtakes_it() -> None:
    offsets = [m.OffsetToCommit(topic="t", partition=number, offset=1) for number in range(5_050)]
    commit = m.CommitOffsets(group="g", generation=-1, member_id="", offsets=offsets)
    _, lanes = await serving(commit, m.FetchOffsets(group="g", partitions=[("t", 0)]))
    async with asyncio.timeout(60):
        while not lanes.partition.call.called:
            await asyncio.sleep(0.001)
    [call] = lanes.partition.call.call_args_list
    batch = memoryview(call.args[1][0])
    assert [record.offset for record in decode_batch_records(batch, read_header(batch), max_bytes=1 << 20)] == [
        *range(5_050)
    ]
    assert not lanes.gateway.reply.called
    call.kwargs["on_reply"](APPENDED)
    assert [call.args[0] for call in lanes.gateway.reply.call_args_list] == [0, 1]


def test_a_pattern_that_was_matched_ahead_costs_the_decision_no_match(monkeypatch: pytest.MonkeyPatch) -> None:
    machine = GroupMachine("g", GroupsSection())
    machine.topics = {f"t{number}": (f"{number:032}", 1) for number in range(100)}
    assert len([*machine.prematch_topic_patterns(machine.topics, "t1.")]) == 100
    monkeypatch.setattr(topic_patterns, "compile_pattern", Mock(side_effect=AssertionError))
    join = m.ConsumerHeartbeat(
        group="g",
        member_id="a",
        member_epoch=0,
        client_id="c",
        client_host="/h",
        rebalance_timeout_ms=1,
        subscribed_regex="t1.",
        owned=[],
    )
    [(_, answer)] = machine.handle(1, join, Now(0, 0), "").replies
    assert len(answer.assignment) == 10
