"""A signal's handler runs during a blocking call, even if the signal does not interrupt the call's wait."""

from __future__ import annotations

import contextlib
import signal
import sys
import threading
import uuid
from types import SimpleNamespace

import pytest

import logeion
from logeion.client.blocking import waiting
from tests.harness.interrupts import raises_keyboard_interrupt
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

HOUR_MS = 3_600_000


@contextlib.contextmanager
def ctrl_c_to_another_thread(caller):
    """Sends the signal when the main thread has stood still below the function ``caller`` for two polls."""
    places = [None]

    def blocked():
        frame = sys._current_frames()[threading.main_thread().ident]
        places.append((frame, frame.f_lasti))
        while frame is not None and frame.f_code.co_name != caller:
            frame = frame.f_back
        return frame is not None and places[-1] == places[-2]

    def press():
        until(blocked, 60, f"a wait in {caller}")
        signal.raise_signal(signal.SIGINT)

    thread = threading.Thread(target=press)
    thread.start()
    with raises_keyboard_interrupt():
        yield
    thread.join()


@pytest.fixture
def topic(bootstrap):
    name = f"s-{uuid.uuid4().hex[:12]}"
    with logeion.connect(bootstrap) as client:
        client.admin.create_topic(name, partitions=1)
    return name


def test_ctrl_c_ends_the_wait_for_a_record(bootstrap, topic):
    with logeion.Consumer(topic, bootstrap_servers=bootstrap) as consumer:
        assert consumer.poll(0.1) is None
        with ctrl_c_to_another_thread("__iter__"):
            next(iter(consumer))


def test_ctrl_c_ends_the_wait_for_an_acknowledgement(bootstrap, topic):
    with logeion.Producer(bootstrap_servers=bootstrap, linger_ms=HOUR_MS, delivery_timeout_ms=2 * HOUR_MS) as producer:
        sent = producer.send(topic, b"late")
        with ctrl_c_to_another_thread("await_future"):
            sent.result()
    assert sent.result().offset == 0


@pytest.mark.parametrize(
    ("timeout_s", "expected"), [(-1, [0]), (0, [0]), (0.125, [0.125]), (0.625, [0.25, 0.25, 0.125])]
)
def test_the_short_waits_add_up_to_the_timeout(monkeypatch, timeout_s, expected):
    waits = []
    monkeypatch.setattr(waiting, "clock", SimpleNamespace(now=lambda: sum(waits)))
    assert not waiting.wait_interruptibly(waits.append, timeout_s)
    assert waits == expected
