"""The loop of a process behaves as asyncio's own: each test runs on both. Without epoll it is asyncio's own."""

import asyncio
import contextvars
import math
import selectors
import socket
import threading
import weakref

import pytest

from logeion.actors.lanes.turn_ends import make_end_of_turn_scheduler
from logeion.actors.runtime.loop.turns import new_loop


@pytest.fixture(params=[selectors.DefaultSelector, selectors.PollSelector])
def loop(request, monkeypatch):
    monkeypatch.setattr(selectors, "DefaultSelector", request.param)
    made = new_loop()
    yield made
    made.close()


def test_callbacks_run_in_order_and_sockets_come_before_timers(loop):
    seen = []
    near, far = socket.socketpair()
    with near, far:
        far.send(b"x")
        loop.call_at(0, seen.append, "timer")
        loop.add_reader(near, lambda: seen.append(near.recv(1)))
        loop.call_soon(loop.call_soon, seen.append, "next turn")
        loop.call_soon(seen.append, "soon")
        loop.call_soon(loop.call_soon, loop.stop)
        loop.run_forever()
    assert seen == ["soon", b"x", "timer", "next turn"]


def test_what_is_cancelled_or_removed_within_a_turn_does_not_run(loop):
    seen = []
    near, far = socket.socketpair()
    with near, far:
        far.send(b"x")
        loop.add_reader(near, seen.append, "reader")
        loop.add_writer(near, seen.append, "writer")
        loop.add_reader(far, seen.append, "nothing to read")
        loop.add_writer(far, loop.stop)
        loop.call_soon(lambda: (loop.remove_reader(near), later.cancel()))
        later = loop.call_soon(seen.append, "cancelled")
        loop.run_forever()
    assert seen == ["writer"] and later.cancelled()


def test_a_timer_is_neither_early_nor_held_up_by_callbacks(loop):
    def again():
        loop.call_soon(again)

    for busy in (False, True):
        if busy:
            again()
        timer = loop.call_later(0.01, loop.stop)
        loop.run_forever()
        assert loop.time() >= timer.when() - 1e-6


@pytest.mark.parametrize("timers", [[], [math.inf]])
def test_a_thread_wakes_the_waiting_loop(loop, timers):
    for when in timers:
        loop.call_at(when, loop.stop)
    done = loop.create_future()
    threading.Timer(0.01, loop.call_soon_threadsafe, (done.set_result, 7)).start()
    assert loop.run_until_complete(done) == 7


def test_an_error_reaches_the_handler_and_an_exit_ends_the_loop(loop):
    def fail(error):
        raise error

    errors = []
    loop.set_exception_handler(lambda _, context: errors.append(type(context["exception"])))
    for error in (ValueError, asyncio.CancelledError, SystemExit):
        loop.call_soon(fail, error)
    with pytest.raises(SystemExit):
        loop.run_forever()
    assert errors == [ValueError, asyncio.CancelledError]


def test_a_callback_has_a_copy_of_its_callers_context(loop):
    name, seen = contextvars.ContextVar("name", default="none"), []

    def caller():
        name.set("caller")
        loop.call_soon(lambda: (seen.append(name.get()), loop.stop()))

    loop.call_soon(caller)
    loop.call_soon(lambda: seen.append(name.get()))
    loop.run_forever()
    assert seen == ["none", "caller"]


def test_cancelled_timers_are_freed_behind_one_that_is_not_due(loop):
    loop.call_later(1000, print)
    contexts = []
    for _ in range(2_000):
        contexts.append(weakref.ref(context := contextvars.Context()))
        loop.call_later(2000, print, context=context).cancel()
    loop.call_soon(loop.stop)
    loop.run_forever()
    assert sum(context() is not None for context in contexts) <= 200


def test_timers_run_in_the_order_of_their_times_also_after_cancelled_ones_were_removed(loop):
    seen, times = [], [number * 7 % 500 for number in range(500)]
    for when in times:
        timer = loop.call_at(-when, seen.append, when)
        if when % 3:
            timer.cancel()
    loop.call_at(1, loop.stop)
    loop.run_forever()
    assert seen == [*range(498, -1, -3)]


def test_a_timer_that_is_cancelled_in_its_own_turn_does_not_run(loop):
    seen = []
    loop.call_at(0, lambda: later.cancel())
    later = loop.call_at(1, seen.append, "cancelled")
    loop.call_at(2, loop.stop)
    loop.run_forever()
    assert seen == []


def test_a_time_that_is_no_number_holds_up_no_timer(loop):
    seen = []
    loop.call_later(math.nan, seen.append, "no number")
    loop.call_at(0, seen.append, "due")
    loop.call_soon(loop.stop)
    loop.run_forever()
    assert sorted(seen) == ["due", "no number"]


def test_last_calls_follow_the_callbacks_of_their_turn_and_need_no_event(loop):
    seen = []

    def last():
        seen.append("last")
        (plan if len(seen) < 7 else loop.stop)()

    plan = make_end_of_turn_scheduler(loop, last)
    loop.call_soon(plan)
    loop.call_soon(seen.append, "soon")
    loop.call_soon(loop.call_soon, seen.append, "next turn")
    loop.run_forever()
    # Two rounds in a turn: a last call that plans itself again starves no socket.
    assert seen.index("next turn") == (3 if hasattr(loop, "last_calls") else 2)
    assert seen[:2] == ["soon", "last"] and len(seen) == 7
