"""Handlers share nothing that is made for one thread, and a lack of threads fails no record."""

from __future__ import annotations

import decimal
import json
import os
import subprocess
import sys
import threading

import pytest

import logeion
from logeion.client.handlers.context import HandlerContexts
from tests.client.one_thread_objects import COUNT
from tests.client.queues import jobs
from tests.harness.tools import ROOT, TOOLS, require_file

AT_ONCE = ("threads", "tasks", "queue of asyncio")


def run_program(*arguments, first_path=ROOT):
    command = [sys.executable, "-m", "tests.client.one_thread_objects", *arguments]
    environment = os.environ | {"PYTHONPATH": str(first_path)}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=200)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.second_tier
def test_each_handler_has_its_own_session_of_flask_sqlalchemy(bootstrap, tmp_path):
    (found,) = run_program("flask", bootstrap, tmp_path)
    assert json.loads(found) == {way: [*range(1, COUNT)] for way in (*AT_ONCE, "queue")}


@pytest.mark.second_tier
@pytest.mark.parametrize("is_old", [True, False])
def test_each_handler_has_its_own_caches_and_time_zone_of_django(bootstrap, tmp_path, is_old):
    path = next(require_file(TOOLS / "old-asgiref", "make tools").glob("lib/*/site-packages")) if is_old else ROOT
    version, found = run_program("django", bootstrap, tmp_path, first_path=path)
    assert (version == "3.8.1") == is_old
    in_callers_thread = {"queue": [1, True, True, True]}
    assert json.loads(found) == {way: [COUNT, False, True, True] for way in AT_ONCE} | in_callers_thread


def test_each_handler_has_its_own_copy_of_the_callers_decimal_settings():
    with decimal.localcontext(prec=7):
        contexts = HandlerContexts(for_threads=True)
    contexts.make_context().run(decimal.getcontext).prec = 2
    assert contexts.make_context().run(decimal.getcontext).prec == 7


@pytest.mark.parametrize("most", [0, 2])
def test_a_thread_that_cannot_start_is_no_failure_of_a_record(bootstrap, monkeypatch, caplog, most):
    start, handled = threading.Thread.start, []

    def start_within_limit(thread):
        if thread.name == f"logeion-handler-{most + 1}":
            raise RuntimeError("can't start new thread")
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", start_within_limit)
    with logeion.connect(bootstrap) as client:
        topic = jobs(client, [b"%d" % number for number in range(200)])
        with client.consume(topic, group=topic, until="end") as records:
            if most:
                records.run(lambda record: handled.append(record.offset), concurrency=8)
            else:
                with pytest.raises(RuntimeError, match="can't start new thread"):
                    records.run(handled.append, concurrency=8)
        assert sum(client.admin.group_offsets(topic).values()) == len(handled)
    assert sorted(handled) == [*range(200 if most else 0)]
    assert caplog.text.count("goes on with 2 threads") == bool(most) and "has failed" not in caplog.text
