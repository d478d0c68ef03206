"""The order in which a Coordinator answers, when the partition and the index answer it about a transaction."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from logeion.actors import messages as m
from logeion.actors.coordinator import group_service
from logeion.actors.coordinator.actor import CoordinatorShell
from logeion.actors.coordinator.machine import MANY, GroupMachine
from logeion.actors.coordinator.stored import GroupStore
from logeion.actors.lanes.lane import RefusedError
from logeion.actors.lanes.suspicion import Suspicion
from logeion.actors.messages import Appended, CommitOffsets, ConsumerHeartbeat, FetchOffsets, OffsetsFetched, OpenWriter
from logeion.actors.runtime.loop.pacer import Pacer
from logeion.actors.settings.sections import GroupsSection
from logeion.actors.storage import state_log
from logeion.actors.storage.state_log import StateWriter
from logeion.wire.batch import read_header
from logeion.wire.errors import (
    CoordinatorLoadInProgressError,
    CoordinatorNotAvailableError,
    InvalidTxnStateError,
    KafkaStorageError,
    NotEnoughReplicasError,
)
from tests.actors.coordinator.test_machine import TRANSACTION, at
from tests.harness.async_polling import until
from tests.harness.error_codes import Code

pytestmark = pytest.mark.plain_build

APPENDED = Appended(base_offset=0, log_start=0)
PLAIN = CommitOffsets(group="g", generation=-1, member_id="", offsets=at(1))
PENDING = CommitOffsets(group="g", generation=-1, member_id="", offsets=at(2), transaction=TRANSACTION)
TOO_FEW = RefusedError(NotEnoughReplicasError.code, "1 in-sync replicas, 2 are needed")
UNAVAILABLE = CoordinatorNotAvailableError.code
BEAT = ConsumerHeartbeat(
    group="g",
    member_id="m",
    member_epoch=0,
    client_id="c",
    client_host="h",
    rebalance_timeout_ms=1000,
    subscribed_topics=["t"],
    owned=[],
)


async def serving(*requests: Any) -> tuple[group_service.GroupService, Mock]:
    """A service that has taken these requests, and its lanes."""
    lanes, loop = Mock(), asyncio.get_running_loop()
    pacer = Pacer(loop, ThreadPoolExecutor)
    pacer.turn_s = 60  # or a pause puts off to the next turn what the tests expect at once
    system, session = Mock(loop=loop, now_ms=lambda: 1, pacer=pacer), OpenWriter(epoch=1, writer="g", incarnation=1)
    writer = StateWriter(system, lanes.partition, session, Suspicion(loop), pytest.fail)
    machine = GroupMachine("g", GroupsSection())
    service = group_service.GroupService(
        system,
        writer,
        machine,
        store=GroupStore(),
        index=lanes.index,
        idle_s=60,
        went_idle=Mock(),
        on_state=Mock(),
        on_event=Mock(),
    )
    for number, request in enumerate(requests):
        service.queue_request(lanes.gateway, number, request)
    while not lanes.partition.call.called or writer.line.job_count or writer._flushing:
        await asyncio.sleep(0)
    return service, lanes


@pytest.mark.asyncio
async def test_a_refusal_that_overtakes_an_append_acknowledges_nothing() -> None:
    _, lanes = await serving(PLAIN, PENDING, PLAIN)
    first, second, _ = calls = lanes.partition.call.call_args_list
    assert [read_header(call.args[1][0]).is_transactional for call in calls] == [False, True, False]
    second.kwargs["on_reply"](RefusedError(InvalidTxnStateError.code, "aborted"))
    assert not lanes.gateway.reply.called
    first.kwargs["on_reply"](APPENDED)
    assert [call.args[1].code for call in lanes.gateway.reply.call_args_list] == [0, InvalidTxnStateError.code]


async def answer_append(lanes: Mock, number: int, reply: Any) -> bytes:
    """Answer the append with this number, once it has come. Returns its batch."""
    await until(lambda: lanes.partition.call.call_count > number)
    call = lanes.partition.call.call_args_list[number]
    call.kwargs["on_reply"](reply)
    return call.args[1][0]


async def ask(service: group_service.GroupService, request: Any) -> Any:
    service.queue_request(lane := Mock(), 0, request)
    await until(lambda: lane.reply.called)
    return lane.reply.call_args.args[1]


@pytest.fixture(autouse=True)
def no_probes(monkeypatch: pytest.MonkeyPatch) -> None:
    """The tests count the calls to the partition."""
    monkeypatch.setattr("logeion.actors.lanes.suspicion.PROBE_AFTER_S", 3600)


@pytest.mark.asyncio
@pytest.mark.parametrize("refusal", [TOO_FEW, RefusedError(KafkaStorageError.code, "full")], ids=["replicas", "disk"])
async def test_a_refused_commit_is_not_shown_until_it_is_written_and_heartbeats_go_on(refusal: RefusedError) -> None:
    service, lanes = await serving(BEAT)
    await answer_append(lanes, 0, APPENDED)
    epoch = lanes.gateway.reply.call_args.args[1].member_epoch
    commit, fetch = replace(PLAIN, member_id="m", generation=epoch), FetchOffsets(group="g")
    service.queue_request(lanes.gateway, 1, commit)
    refused = await answer_append(lanes, 1, refusal)
    assert lanes.gateway.reply.call_args.args[1].code == UNAVAILABLE
    for change in (replace(commit, offsets=at(9)), replace(BEAT, member_id="new")):
        assert (await ask(service, change)).code == UNAVAILABLE
    assert (await ask(service, replace(BEAT, member_epoch=epoch))).code == 0
    lanes.index.call.side_effect = lambda message, on_reply, timeout_s: on_reply(OffsetsFetched(offsets=at(0)))
    assert (await ask(service, fetch)).offsets[0].offset == 0
    assert await answer_append(lanes, 2, refusal) == await answer_append(lanes, 3, APPENDED) == refused
    assert (await ask(service, fetch)).offsets[0].offset == 1


@pytest.mark.asyncio
async def test_no_heartbeat_or_list_shows_a_refused_change_of_the_members() -> None:
    service, lanes = await serving(BEAT)
    await answer_append(lanes, 0, TOO_FEW)
    assert (await ask(service, replace(BEAT, member_epoch=1))).code == UNAVAILABLE
    assert (await ask(service, m.ListGroups())).code == UNAVAILABLE


@pytest.mark.asyncio
async def test_refused_batches_are_sent_again_one_at_a_time_and_in_order() -> None:
    _, lanes = await serving(PLAIN, PENDING, replace(PLAIN, offsets=at(3)))
    last, _, first = [await answer_append(lanes, number, TOO_FEW) for number in (2, 1, 0)]
    assert await answer_append(lanes, 3, APPENDED) == first
    assert lanes.partition.call.call_count == 4
    assert await answer_append(lanes, 4, APPENDED) == last
    assert [call.args[0].attempt for call in lanes.partition.call.call_args_list] == [1, 1, 1, 2, 2]


@pytest.mark.asyncio
async def test_a_new_attempt_follows_a_refused_transaction_which_is_not_held() -> None:
    service, lanes = await serving(PENDING)
    await answer_append(lanes, 0, TOO_FEW)
    service.queue_request(lanes.gateway, 1, PENDING)
    await answer_append(lanes, 1, APPENDED)
    assert lanes.partition.call.call_args.args[0].attempt == 2


@pytest.mark.asyncio
async def test_the_actor_ends_if_a_batch_passes_a_refused_one() -> None:
    service, lanes = await serving(PLAIN, PENDING)
    service._writer._on_failed = ended = Mock()
    await answer_append(lanes, 0, TOO_FEW)
    await answer_append(lanes, 1, APPENDED)
    ended.assert_called_once()
    assert [call.args[1].code for call in lanes.gateway.reply.call_args_list] == [UNAVAILABLE] * 2


@pytest.mark.asyncio
async def test_the_actor_ends_if_too_much_waits_behind_a_refused_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_log, "BEHIND_HELD_BYTES", 1)
    service, lanes = await serving(BEAT)
    service._writer._on_failed = ended = Mock()
    await answer_append(lanes, 0, TOO_FEW)
    await ask(service, replace(BEAT, member_epoch=-1))
    await answer_append(lanes, 1, TOO_FEW)
    ended.assert_called_once()


@pytest.mark.asyncio
async def test_the_index_is_asked_only_after_the_pending_offsets_are_in_the_log() -> None:
    _, lanes = await serving(PENDING, FetchOffsets(group="g", require_stable=True))
    assert not lanes.index.call.called
    lanes.partition.call.call_args.kwargs["on_reply"](APPENDED)
    lanes.index.call.call_args.kwargs["on_reply"](OffsetsFetched(offsets=at(2)))
    lanes.gateway.reply.assert_called_with(1, OffsetsFetched(offsets=at(2)))


@pytest.mark.asyncio
async def test_a_doubt_ends_without_a_fetch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(group_service, "SETTLE_S", 0.001)
    service, lanes = await serving(PENDING)
    lanes.partition.call.call_args.kwargs["on_reply"](APPENDED)
    while not lanes.index.call.called:
        await asyncio.sleep(0.001)
    lanes.index.call.call_args.kwargs["on_reply"](OffsetsFetched(offsets=at(2)))
    assert service.machine.offsets.fetch(None, stable=True) == at(2)


def test_a_question_of_the_index_is_refused_while_the_group_is_loaded() -> None:
    shell, index = object.__new__(CoordinatorShell), Mock()
    shell.service = None
    shell.dispatch(index, 7, m.DescribeGroup(group="g"))
    request, answer = index.reply.call_args.args
    assert (request, answer.code) == (7, CoordinatorLoadInProgressError.code)


@pytest.mark.asyncio
async def test_a_list_of_groups_gets_the_newest_entry_and_is_no_use_of_the_group() -> None:
    """The log, and so the index, never has the state PreparingRebalance."""
    service, lanes = await serving(PLAIN)
    shell = object.__new__(CoordinatorShell)
    shell.service = service
    for number in (1, 2):
        join = m.JoinGroup(
            group="g",
            member_id="",
            instance_id=None,
            client_id="c",
            client_host="h",
            protocol_type="consumer",
            protocols=[m.GroupProtocol(name="range", metadata=b"")],
            session_timeout_ms=60_000,
            rebalance_timeout_ms=60_000,
            require_member_id=False,
        )
        service.machine.handle(number, join, service.now(), f"member-{number}")
    touched = service._touched
    shell.dispatch(lanes.lister, 7, m.ListGroups())
    while not lanes.lister.reply.called:
        await asyncio.sleep(0)
    entry = m.GroupEntry(group="g", state="PreparingRebalance", protocol_type="consumer")
    lanes.lister.reply.assert_called_once_with(7, m.GroupsListed(groups=[entry]))
    assert service._touched == touched


def test_a_thread_assigns_many_partitions_while_later_requests_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    async def run() -> None:
        service, lanes = await serving(PLAIN)
        service.machine.partitions = MANY + 1
        service.machine.topics = {"t": ("1" * 32, MANY + 1)}
        go_on, handle, decided = threading.Event(), service.machine.handle, []

        def slowly(token: int, request: Any, *rest: Any) -> Any:
            if isinstance(request, ConsumerHeartbeat):
                assert threading.current_thread() is not threading.main_thread() and go_on.wait(60)
            decided.append(request)
            return handle(token, request, *rest)

        monkeypatch.setattr(service.machine, "handle", slowly)
        monkeypatch.setattr(group_service, "WAITING_MAX", 2)
        join = ConsumerHeartbeat(
            group="g",
            member_id="m",
            member_epoch=0,
            client_id="c",
            client_host="h",
            rebalance_timeout_ms=1000,
            subscribed_topics=["t"],
            owned=[],
        )
        fetch = FetchOffsets(group="g", partitions=None)
        for number, request in enumerate((join, fetch, fetch), 1):
            service.queue_request(lanes.gateway, number, request)
        await asyncio.sleep(0.05)  # nothing may happen
        assert decided == [] and lanes.gateway.reply.call_args.args[1].code == Code.COORDINATOR_LOAD_IN_PROGRESS
        go_on.set()
        async with asyncio.timeout(60):
            while lanes.gateway.reply.call_count < 4:
                for call in lanes.partition.call.call_args_list:
                    call.kwargs["on_reply"](APPENDED)
                lanes.partition.call.reset_mock()
                await asyncio.sleep(0.001)
        answers = [call.args for call in lanes.gateway.reply.call_args_list]
        assert decided == [join, fetch] and [number for number, _ in answers] == [3, 0, 1, 2]
        assert len(answers[2][1].assignment[0].partitions) == MANY + 1

    asyncio.run(run())


def test_a_short_idle_time_waits_for_the_first_request_and_seldom_checks_a_group_in_use() -> None:
    def checks(*, idle: bool) -> list[float]:
        """When the service checks for idleness in its first minute, without any request."""
        times = [0.0]
        loop, machine = Mock(time=lambda: times[-1]), Mock(has_no_members=idle)
        parts = {name: Mock() for name in ("store", "index", "went_idle", "on_state", "on_event")}
        service = group_service.GroupService(Mock(loop=loop), Mock(), machine, idle_s=1, grace_s=15, **parts)
        service.append_records_and_reply = Mock()
        while times[-1] < 60 and not service.leaving:
            service._stop_if_idle()
            times.append(times[-1] + loop.call_later.call_args.args[0])
        return times[:-1]

    assert checks(idle=True)[-1] == 16
    assert len(checks(idle=False)) < 10
