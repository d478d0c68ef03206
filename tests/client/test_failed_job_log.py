"""What a queue's ``run`` logs of many failed jobs."""

from __future__ import annotations

import json
import threading

import pytest

import logeion
from logeion.client.handlers import failure_log
from logeion.client.queues import attempts
from tests.client.queues import PATIENCE_S, jobs
from tests.harness.polling import until


def test_each_bug_gets_a_traceback_and_the_count_comes_without_a_further_failure(
    bootstrap: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(failure_log, "PERIOD_S", 3600.0)
    monkeypatch.setattr(attempts, "COUNT_CHECK_S", 0.01)
    has_had_all = threading.Event()

    def parse(job: logeion.Job[bytes, bytes]) -> None:
        if job.value == b"last":
            has_had_all.set()
            return
        job.accept()  # no retry
        if job.value == b"mail":
            json.loads("a mail")
        json.loads("a fax")

    with logeion.connect(bootstrap) as client:
        name = jobs(client, [*14 * [b"mail"], b"fax", b"last"])
        with client.queue(name, group=name) as queue:
            worker = threading.Thread(target=queue.run, args=[parse])
            worker.start()
            try:
                assert has_had_all.wait(PATIENCE_S)
                monkeypatch.setattr(failure_log, "PERIOD_S", 0.0)
                until(lambda: f"4 more jobs of queue {name!r} have failed" in caplog.text, PATIENCE_S)
            finally:
                queue.stop()
                worker.join()
    assert sum(bool(record.exc_info) for record in caplog.records) == 2
