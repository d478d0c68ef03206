"""The actor base: handlers by message type, one answer to an unknown message, and tasks that cannot fail unseen."""

import asyncio
import logging

import pytest

from logeion.actors import messages as m
from logeion.actors.backoff import Backoff, backoff_delay_s
from logeion.actors.component import Component, handles
from logeion.actors.lanes.lane import LaneListener, RefusedError, dial, set_process_hello
from logeion.wire.errors import InvalidRequestError


class Clerk(Component):
    @handles(m.Ping)
    def ping(self, lane, request, message):
        return m.Pong()

    @handles(m.AwaitSweep, m.Inspect)
    async def wait(self, lane, request, message):
        await self.gate.wait()
        return m.Done()


class RudeClerk(Clerk):
    def ping(self, lane, request, message):
        return m.Done()


def talk(tmp_path, kind, conversation):
    async def main():
        loop = asyncio.get_running_loop()
        set_process_hello(m.Hello(actor="clerk/1", kind="clerk", pid=1, node=1, incarnation=1))
        clerk = kind(loop)
        clerk.gate = asyncio.Event()
        listener = LaneListener(loop, tmp_path / "clerk.sock", clerk.accept_lane)
        lane = await dial(loop, listener.path)
        try:
            return await conversation(clerk, lane)
        finally:
            lane.close()
            listener.close()

    return asyncio.run(main())


@pytest.mark.parametrize(("kind", "answer"), [(Clerk, m.Pong()), (RudeClerk, m.Done())])
def test_what_a_handler_returns_is_the_answer_and_a_subclass_can_override_it(tmp_path, kind, answer):
    assert talk(tmp_path, kind, lambda clerk, lane: lane.request(m.Ping(), timeout_s=10)) == answer


def test_an_async_handler_lets_later_messages_pass(tmp_path):
    async def conversation(clerk, lane):
        slow = asyncio.ensure_future(lane.request(m.AwaitSweep(), timeout_s=10))
        await asyncio.sleep(0)
        assert await lane.request(m.Ping(), timeout_s=10) == m.Pong()
        assert not slow.done() and len(clerk.tasks) == 1
        clerk.gate.set()
        assert await slow == m.Done()
        assert not clerk.tasks

    talk(tmp_path, Clerk, conversation)


def test_an_unknown_message_is_refused_or_logged_once_and_the_lane_stays_open(tmp_path, caplog):
    async def conversation(clerk, lane):
        with pytest.raises(RefusedError, match="clerk/1 does not answer Done") as refused:
            await lane.request(m.Done(), timeout_s=10)
        assert refused.value.code == InvalidRequestError.code
        lane.tell(m.Pong())
        lane.tell(m.Pong())
        assert await lane.request(m.Ping(), timeout_s=10) == m.Pong()

    with caplog.at_level(logging.WARNING):
        talk(tmp_path, Clerk, conversation)
    assert caplog.messages == ["message dropped: clerk/1 does not answer Pong"]


def test_a_failed_task_reaches_the_loop_while_it_is_still_referenced_and_a_cancelled_one_does_not():
    async def fail():
        raise KeyError("defect")

    async def main():
        loop, errors = asyncio.get_running_loop(), []
        loop.set_exception_handler(lambda loop, context: errors.append(context["exception"]))
        component = Component(loop)
        failed, waiting = component.spawn(fail()), component.spawn(asyncio.Event().wait())
        await asyncio.wait([failed])
        component.cancel_tasks()
        await asyncio.wait([waiting])
        assert errors == [failed.exception()] and waiting.cancelled() and not component.tasks

    asyncio.run(main())


def test_pauses_double_up_to_the_longest_and_begin_again():
    backoff = Backoff(0.1, 0.5)
    assert [backoff.next_delay_s() for _ in range(5)] == [0.1, 0.2, 0.4, 0.5, 0.5]
    backoff.reset()
    assert backoff.next_delay_s() == 0.1
    assert backoff_delay_s(10**6, 0.1, 0.5) == 0.5
