"""SIGTERM and Ctrl-C during each kind of ``run``, with real processes and signals."""

from __future__ import annotations

import contextlib
import os
import signal
import sqlite3
import subprocess
import sys
import threading
import time
import uuid
from pathlib import Path

import pytest

import logeion
from logeion.client import stop_signals
from tests.harness.jobs import running_job
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

PROGRAM = Path(__file__).with_name("terminated.py")
WITH_HANDLERS = ["group", "queue", "run_consumer", "aio-group", "aio-queue"]
GEVENT = (
    "from gevent import monkey; monkey.patch_all(); import runpy, sys; sys.argv.pop(0); runpy.run_path(sys.argv[0])"
)


@pytest.fixture(scope="module")
def client(bootstrap):
    with logeion.connect(bootstrap) as client:
        yield client


@pytest.fixture
def topic(client):
    """Has three records of one key."""
    name = f"term-{uuid.uuid4().hex[:12]}"
    for each in (name, f"{name}-sent"):
        client.admin.create_topic(each, partitions=1)
    with client.producer() as producer:
        for _ in range(3):
            producer.send(name, b"order", b"ada")
    return name


class Program:
    def __init__(self, folder, command):
        self.folder = folder
        with open(folder / "out", "w") as out, open(folder / "err", "w") as err:
            self.process = subprocess.Popen(command, cwd=folder, stdout=out, stderr=err)

    @property
    def lines(self):
        return (self.folder / "out").read_text().splitlines()

    @property
    def log(self):
        return (self.folder / "err").read_text()

    def wait_for(self, line, times=1):
        until(lambda: self.lines.count(line) >= times, 60, lambda: f"{line}: {self.lines} {self.log}")

    def terminate_in_handler(self, runs=1):
        self.wait_for("began 0", runs)
        self.process.terminate()
        self.wait_for("stopped", runs)

    def finish(self):
        """Lets the handlers end, and returns the exit code."""
        (self.folder / "go").touch()
        return self.process.wait(60)


@pytest.fixture
def start(tmp_path, bootstrap, topic):
    started = []

    def start(way, *options, before=()):
        python = [sys.executable, "-Wignore:This process:DeprecationWarning", *before]
        started.append(Program(tmp_path, [*python, PROGRAM, bootstrap, topic, way, *options]))
        return started[-1]

    yield start
    for program in started:
        program.process.kill()
        program.process.wait()


def first_unfinished(client, topic, way, folder):
    """The offset of the first record that the next process would get."""
    if way == "run_consumer":
        with contextlib.closing(sqlite3.connect(folder / "db")) as connection:
            return connection.execute("SELECT next_offset FROM logeion_offsets").fetchone()[0]
    if way.endswith("queue"):
        with client.queue(topic, group=topic) as jobs:
            return jobs.poll(60).offset
    assert not client.admin.group(topic).members
    return client.admin.group_offsets(topic).get((topic, 0), 0)


def sent_count(client, topic):
    return len(list(client.consume(f"{topic}-sent", until="end")))


@pytest.mark.parametrize("way", WITH_HANDLERS)
def test_the_running_handler_finishes_and_the_process_exits_through_its_blocks(start, client, topic, way):
    program = start(way)
    program.terminate_in_handler()
    assert (program.finish(), program.log) == (143, "")
    assert [line for line in program.lines if line != "stopped"] == ["began 0", "ended 0", "left"]
    assert first_unfinished(client, topic, way, program.folder) == 1
    assert sent_count(client, topic) == way.startswith("aio")


def test_a_relay_gives_its_lease_back(start, client, topic):
    program = start("run_relay")
    with client.consume(topic, auto_offset_reset="earliest") as records:
        assert [records.poll(60).value for _ in range(4)][-1] == b"saved"
    program.process.terminate()
    assert (program.finish(), program.log, program.lines[-1]) == (143, "", "left")
    with contextlib.closing(sqlite3.connect(program.folder / "db")) as connection:
        assert connection.execute("SELECT relay FROM logeion_outbox_relay").fetchall() == [("",)]


@pytest.mark.parametrize("way", WITH_HANDLERS)
def test_a_handler_that_hangs_is_given_up_and_its_record_stays_unfinished(start, client, topic, way):
    program = start(way, "impatient")
    program.terminate_in_handler()
    assert program.process.wait(60) == 143
    assert program.lines[-1] == "left" and "ended 0" not in program.lines
    assert "handlers still run 0.5 s after SIGTERM" in program.log and "Traceback" not in program.log
    assert first_unfinished(client, topic, way, program.folder) == 0


@pytest.mark.parametrize("way", ["aio-gather", "aio-task-group", "aio-main-and-task"])
def test_all_runs_of_a_loop_finish_and_all_tasks_leave_their_blocks(start, client, topic, way):
    program = start(way)
    program.terminate_in_handler(runs=2)
    assert (program.finish(), program.log) == (143, "")
    assert program.lines.count("ended 0") == program.lines.count("left") == sent_count(client, topic) == 2
    assert first_unfinished(client, topic, "group", program.folder) == 1


@pytest.mark.parametrize(
    ("way", "options", "second"),
    [
        ("group", [], signal.SIGTERM),
        ("aio-group", [], signal.SIGINT),
        ("queue", ["in-c"], signal.SIGTERM),
    ],
)
def test_a_second_signal_ends_the_process_at_once(start, way, options, second):
    program = start(way, *options)
    program.terminate_in_handler()
    time.sleep(2 * stop_signals.SAME_SIGNAL_S)  # nothing may happen
    assert program.process.poll() is None
    program.process.send_signal(second)
    assert program.process.wait(60) == 143 and "left" not in program.lines


def test_a_signal_that_a_wrapper_passes_on_counts_once(start):
    same_for_long = "import runpy, sys; from logeion.client import stop_signals; stop_signals.SAME_SIGNAL_S = 3600"
    program = start("group", before=["-c", f"{same_for_long}; sys.argv.pop(0); runpy.run_path(sys.argv[0])"])
    program.terminate_in_handler()
    program.process.terminate()
    assert program.finish() == 143 and program.lines[-2:] == ["ended 0", "left"]


@pytest.mark.parametrize(("way", "option"), [("queue", "in-c"), ("group", "other-thread")])
def test_the_process_ends_although_a_driver_or_another_thread_does_not(start, way, option):
    program = start(way, option, "impatient", "mortal")
    program.terminate_in_handler()
    assert program.finish() == 143 and "the process still runs 1.5 s after SIGTERM" in program.log


@pytest.mark.release
def test_handlers_get_20_seconds_and_the_process_28(start):
    program = start("group", "default-limits", "other-thread")
    program.wait_for("began 0")
    began = time.monotonic()
    program.process.terminate()
    program.wait_for("left")
    assert time.monotonic() - began >= 20 and "handlers still run 20 s" in program.log
    assert program.process.wait(60) == 143 and "the process still runs 28 s" in program.log


def test_an_error_after_the_signal_is_logged_and_the_process_exits(start):
    program = start("group", "fails")
    program.terminate_in_handler()
    assert program.finish() == 143 and "ValueError: the handler's error" in program.log


def test_under_gevent_a_job_that_hangs_is_interrupted(start):
    program = start("queue", "impatient", before=["-c", GEVENT])
    program.terminate_in_handler()
    assert program.process.wait(60) == 143 and program.lines[-1] == "left"


@pytest.mark.parametrize(
    ("way", "options", "code", "last_lines"),
    [
        ("group", ["own-handler"], 7, ["own handler"]),
        ("group", ["in-thread"], -signal.SIGTERM, []),
        ("uvicorn", [], -signal.SIGTERM, ["left", "shut down"]),
    ],
)
def test_nothing_changes_beside_another_handler_or_outside_the_main_thread(start, way, options, code, last_lines):
    program = start(way, *options)
    program.wait_for("began 0")
    program.process.terminate()
    assert program.process.wait(60) == code
    assert [line for line in program.lines if line != "returned"] == ["began 0", *last_lines]


@pytest.mark.parametrize(("way", "before"), [("group", []), ("queue", []), ("queue", ["-c", GEVENT])])
def test_sigterm_ends_a_handlers_child_as_usual_and_does_not_stop_the_parent(start, way, before):
    program = start(way, "forks", before=before)
    (program.folder / "go").touch()
    program.wait_for("ended 2")
    assert program.lines.count(f"child {-signal.SIGTERM}") == 3 and "stopped" not in program.lines
    program.process.terminate()
    assert (program.finish(), program.log) == (143, "")


def test_the_handlers_of_ddtrace_count_as_the_default_unless_they_wrap_the_programs():
    def _raise_default(*_): ...

    def wrapping(old_signal):
        def wrapper(*_):
            old_signal()

        wrapper.__module__ = _raise_default.__module__ = "ddtrace.internal.utils.signals"
        return wrapper

    assert stop_signals._is_default_handler(wrapping(wrapping(_raise_default)))
    assert not stop_signals._is_default_handler(wrapping(lambda *_: None))


def test_a_run_without_a_signal_leaves_nothing_behind(client, topic):
    before, during = signal.signal(signal.SIGTERM, signal.SIG_DFL), set()
    try:
        with client.consume(topic, until="end") as records:
            records.run(lambda _: during.add(signal.getsignal(signal.SIGTERM)), concurrency=1)
        assert signal.SIG_DFL not in during and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
    finally:
        signal.signal(signal.SIGTERM, before)
    assert signal.set_wakeup_fd(-1) == -1
    assert "logeion-sigterm" not in [thread.name for thread in threading.enumerate()]


def test_the_first_ctrl_c_says_what_run_waits_for_and_the_second_ends_it(start, client, topic):
    program = start("group")
    program.wait_for("began 0")
    program.process.send_signal(signal.SIGINT)
    until(lambda: "Another Ctrl-C ends it" in program.log, 60, lambda: program.log)
    assert f"{topic}[0] offset 0" in program.log
    program.process.send_signal(signal.SIGINT)
    assert program.process.wait(60) == -signal.SIGINT and program.lines[-1] == "left"
    assert first_unfinished(client, topic, "group", program.folder) == 0


def test_the_runner_restarts_a_terminated_instance_and_no_record_is_repeated(tmp_path, bootstrap, topic):
    command = [sys.executable, str(PROGRAM), bootstrap, topic, "group"]
    with running_job(tmp_path, bootstrap, topic, command) as runner:

        def wait_for(text):
            until(lambda: text in runner.log.read_text(), 60, runner.log_tail)

        wait_for("began 0")
        os.kill(runner.instance(0).pid, signal.SIGTERM)
        wait_for("stopped")
        (tmp_path / "go").touch()
        runner.instance(0, restarts=1)
        wait_for("ended 2")
    said = runner.log.read_text()
    assert [said.count(f"began {offset}") for offset in range(3)] == [1, 1, 1] and said.count("left\n") == 2
