"""What a process tells its runner of postponed records and of successes."""

from __future__ import annotations

import pytest

from logeion.client import clock, instance, troubles
from logeion.client.errors import RetryLaterError
from logeion.runner.progress import Outcomes, Watch
from tests.client.test_run_retries import Service
from tests.client.test_run_rules import Broker, on_a_fake_clock, pass_time, running


@pytest.fixture(autouse=True)
def under_a_runner(monkeypatch):
    monkeypatch.setattr(instance, "name", lambda: "billing.web1.0")
    troubles._forget_after_fork()
    yield
    troubles._forget_after_fork()


@on_a_fake_clock
async def test_a_record_that_stays_postponed_is_reported_with_its_reason_until_it_is_done():
    broker, service = Broker(), Service(lambda record: record.offset < 3 and RetryLaterError("no provider", after=2))
    broker.add("abcd")
    async with running(broker.consume(safe=False), service):
        await pass_time(60)
        assert troubles.measure_overdue_s() in (57, 58)
        assert troubles.format_state_lines().endswith('"text": "no provider"}\nworks\n')
        assert "works" not in troubles.format_state_lines()
        service.fails = lambda _: False
        await pass_time(2 + troubles.POSTPONED_S)
        assert troubles.measure_overdue_s() is None


def test_records_that_are_postponed_once_each_are_no_long_wait(monkeypatch):
    for second in range(300):
        monkeypatch.setattr(clock, "now", lambda second=second: second)
        troubles.note_postponed("mailer", second, RetryLaterError("429", after=5))
        assert troubles.measure_overdue_s() <= troubles.POSTPONED_S


@pytest.mark.parametrize(
    ("group", "text"), [("g" * 198, '\\"' * 200), ("заказы" * 12, "a" * 200)], ids=["text", "group"]
)
def test_an_error_fits_a_line_of_the_pipe_however_json_escapes_it(group, text):
    troubles.note_error(group, "E" * 60, text)
    outcomes = Outcomes()
    outcomes.on_progress_lines(Watch(None).on_progress_data(troubles.format_state_lines().encode(), 0), 0)
    assert outcomes.error.name == "E" * 54 + " [...]" and outcomes.error.text.startswith(text[:40])
