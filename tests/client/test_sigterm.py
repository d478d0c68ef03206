"""SIGTERM and Ctrl-C during each kind of ``run`` and loop, with real processes and signals."""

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
from logeion.client import sigterm_watch
from tests.harness.jobs import running_job
from tests.harness.polling import until
from tests.harness.tools import marked

pytestmark = pytest.mark.second_tier

PROGRAM = Path(__file__).with_name("terminated.py")
TERMINATED = -signal.SIGTERM
WITH_HANDLERS = ["group", "queue", "run_consumer", "aio-group", "aio-queue"]
LOOPS = ["loop", "loop-batches", "loop-queue", "aio-loop", "aio-loop-batches", "aio-loop-queue"]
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


# In CI, test_five_ways.py sends SIGTERM to each kind of handler.
@pytest.mark.parametrize("way", marked(pytest.mark.release, WITH_HANDLERS + LOOPS, but=LOOPS))
def test_the_running_handler_finishes_and_the_process_exits_through_its_blocks(start, client, topic, way):
    program = start(way)
    program.terminate_in_handler()
    assert (program.finish(), program.log) == (TERMINATED, "")
    assert [line for line in program.lines if line != "stopped"] == ["began 0", "ended 0", "left"]
    assert first_unfinished(client, topic, way, program.folder) == 1
    assert sent_count(client, topic) == way.startswith("aio")


@pytest.mark.parametrize("way", ["loop-groupless", "loop-pages"])
def test_a_loop_without_a_group_or_in_pages_gets_no_further_record(start, way):
    program = start(way)
    program.terminate_in_handler()
    assert (program.finish(), program.log) == (TERMINATED, "")
    assert program.lines == ["began 0", "stopped", "ended 0", "left"]


@pytest.mark.parametrize("way", ["loop", "loop-queue", "aio-loop-batches"])
def test_a_loop_that_waits_for_records_ends_at_once(start, way):
    program = start(way)
    (program.folder / "go").touch()
    program.wait_for("ended 2")
    program.process.terminate()
    assert (program.finish(), program.log) == (TERMINATED, "")
    assert "left" in program.lines and "returned" not in program.lines


@pytest.mark.parametrize(
    ("way", "options"),
    [("left-loop", []), ("left-loop", ["fails"]), ("left-loop", ["kept", "closes"]), ("aio-left-loop", [])],
)
def test_after_a_loop_the_signal_kills_the_process_as_usual(start, way, options):
    program = start(way, *options)
    program.wait_for("waits")
    program.process.terminate()
    assert (program.finish(), program.lines) == (TERMINATED, ["waits"])


def test_a_program_that_has_kept_an_iterator_is_interrupted_as_a_handler_that_hangs(start):
    program = start("left-loop", "kept", "impatient")
    program.wait_for("waits")
    program.process.terminate()
    assert (program.finish(), program.lines[-1]) == (TERMINATED, "left")


@pytest.mark.parametrize("way", ["group", "loop", "aio-group", "aio-loop"])
def test_the_work_on_the_last_record_can_still_read_a_topic_to_its_end(start, client, topic, way):
    program = start(way, "looks-up")
    program.terminate_in_handler()
    assert (program.finish(), program.lines[-3:]) == (TERMINATED, ["found 3", "ended 0", "left"])
    assert first_unfinished(client, topic, way, program.folder) == 1


@pytest.mark.parametrize(("way", "before"), [("group", []), ("loop", []), ("loop", ["-c", GEVENT])])
def test_that_work_can_also_read_a_topic_to_its_end_in_another_thread(start, client, topic, way, before):
    program = start(way, "looks-up-in-thread", before=before)
    program.terminate_in_handler()
    assert (program.finish(), program.lines[-3:]) == (TERMINATED, ["found 3", "ended 0", "left"])
    assert first_unfinished(client, topic, way, program.folder) == 1


@pytest.mark.parametrize("thread", ["joined", "alone"])
def test_a_threads_read_to_the_end_stops_after_the_last_record_of_other_work(start, thread):
    program = start("loop-beside-lookup", thread)
    program.wait_for("looks")
    program.terminate_in_handler()
    assert (program.finish(), program.log, program.lines[-2:]) == (TERMINATED, "", ["ended 0", "left"])


def test_a_record_that_needs_the_result_of_a_stopped_greenlet_is_not_committed(start, client, topic):
    program = start("loop", "needs-greenlet", before=["-c", GEVENT])
    program.terminate_in_handler()
    assert (program.finish(), program.log, "ended 0" in program.lines) == (TERMINATED, "", False)
    assert first_unfinished(client, topic, "loop", program.folder) == 0


def test_a_poll_in_the_body_of_a_stopped_loop_gets_no_record_and_the_body_goes_on(start, client, topic):
    program = start("loop-polls")
    program.terminate_in_handler()
    assert (program.finish(), program.log, program.lines[-2:]) == (TERMINATED, "", ["polled None", "left"])
    assert first_unfinished(client, topic, "loop", program.folder) == 1


def test_a_stop_waits_for_the_jobs_of_a_queues_other_threads(start, client, topic):
    program = start("queue-threads")
    for offset in range(3):
        program.wait_for(f"began {offset}")
    program.process.terminate()
    program.wait_for("stopped")
    assert (program.finish(), program.log) == (TERMINATED, "")
    until(lambda: client.admin.queue_backlog(topic)[topic, 0].lag == 0, 30)


def test_another_greenlet_commits_and_leaves_and_its_exit_does_not_interrupt_the_main_one(start, client, topic):
    program = start("loop", "other-greenlet", before=["-c", GEVENT])
    program.wait_for("began 0", 2)
    program.process.terminate()
    program.wait_for("stopped")
    assert (program.finish(), program.log, program.lines.count("left")) == (TERMINATED, "", 2)
    for group in (topic, f"{topic}-2"):
        assert client.admin.group_offsets(group) == {(topic, 0): 1} and not client.admin.group(group).members


def test_the_consumers_of_other_threads_and_event_loops_commit_and_leave_their_blocks(start, client, topic):
    program = start("loop", "other-consumers")
    program.wait_for("began 0", 5)
    program.process.terminate()
    program.wait_for("stopped", 2)
    assert (program.finish(), program.log) == (TERMINATED, "")
    assert program.lines.count("left") == 5 and sent_count(client, topic) == 2
    for group in [topic, *(f"{topic}-{number}" for number in range(2, 6))]:
        assert client.admin.group_offsets(group) == {(topic, 0): 1} and not client.admin.group(group).members


@pytest.mark.parametrize("option", ["alone", "other-thread", "other-pool", "catches"])
def test_the_process_dies_after_its_exit_handlers_and_waits_for_no_ordinary_thread(start, option):
    program = start("loop", "leaves-open", option)
    program.terminate_in_handler()
    assert (program.finish(), program.log, program.lines[-2:]) == (TERMINATED, "", ["left", "exit handler"])
    assert (program.folder / "unclosed").read_text() == "written"


def test_a_forked_worker_dies_of_the_signal_without_its_parents_exit_handlers(start, client, topic):
    program = start("child", "leaves-open")
    program.terminate_in_handler()
    assert (program.finish(), program.log) == (0, "")
    assert program.lines[-4:] == ["left", f"child {TERMINATED}", "returned", "exit handler"]
    assert first_unfinished(client, topic, "loop", program.folder) == 1


def test_a_processor_returns_its_counts_and_the_process_then_dies_of_the_signal(start):
    program = start("processor")
    program.terminate_in_handler()
    assert (program.finish(), program.lines[-3:]) == (TERMINATED, ["processed True", "left", "returned"])


@pytest.mark.parametrize("option", ["alone", "other-thread"])
def test_a_process_that_the_signal_cannot_kill_exits_with_143(start, option):
    """Process 1 of a container never gets a signal that has no handler. Neither does a process that ignores it."""
    ignoring = (
        "import atexit, runpy, signal, sys; signal.raise_signal = lambda _: None; sys.argv.pop(0); "
        "atexit.register(signal.signal, signal.SIGTERM, signal.SIG_IGN); runpy.run_path(sys.argv[0])"
    )
    program = start("loop", "catches", option, before=["-c", ignoring])
    program.terminate_in_handler()
    assert program.finish() == 143


def test_a_relay_gives_its_lease_back(start, client, topic):
    program = start("run_relay")
    with client.consume(topic, auto_offset_reset="earliest") as records:
        assert [records.poll(60).value for _ in range(4)][-1] == b"saved"
    program.process.terminate()
    assert (program.finish(), program.log, program.lines[-1]) == (TERMINATED, "", "left")
    with contextlib.closing(sqlite3.connect(program.folder / "db")) as connection:
        assert connection.execute("SELECT relay FROM logeion_outbox_relay").fetchall() == [("",)]


@pytest.mark.parametrize("way", [*WITH_HANDLERS, "loop", "aio-loop"])
def test_a_handler_that_hangs_is_given_up_and_its_record_stays_unfinished(start, client, topic, way):
    program = start(way, "impatient")
    program.terminate_in_handler()
    assert program.process.wait(60) == TERMINATED
    assert program.lines[-1] == "left" and "ended 0" not in program.lines
    assert "handlers still run 0.5 s after SIGTERM" in program.log and "Traceback" not in program.log
    assert first_unfinished(client, topic, way, program.folder) == 0


@pytest.mark.parametrize("way", ["aio-gather", "aio-task-group", "aio-main-and-task"])
def test_all_runs_of_a_loop_finish_and_all_tasks_leave_their_blocks(start, client, topic, way):
    program = start(way)
    program.terminate_in_handler(runs=2)
    assert (program.finish(), program.log) == (TERMINATED, "")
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
    time.sleep(2 * sigterm_watch.SAME_SIGNAL_S)  # nothing may happen
    assert program.process.poll() is None
    program.process.send_signal(second)
    assert program.process.wait(60) == TERMINATED and "left" not in program.lines


def test_a_signal_that_a_wrapper_passes_on_counts_once(start):
    same_for_long = "import runpy, sys; from logeion.client import sigterm_watch; sigterm_watch.SAME_SIGNAL_S = 3600"
    program = start("group", before=["-c", f"{same_for_long}; sys.argv.pop(0); runpy.run_path(sys.argv[0])"])
    program.terminate_in_handler()
    program.process.terminate()
    assert program.finish() == TERMINATED and program.lines[-2:] == ["ended 0", "left"]


@pytest.mark.parametrize(("way", "option"), [("queue", "in-c"), ("group", "catches")])
def test_the_process_ends_although_a_driver_or_the_program_does_not(start, way, option):
    program = start(way, option, "impatient", "mortal")
    program.terminate_in_handler()
    assert program.finish() == TERMINATED and "the process still runs 1.5 s after SIGTERM" in program.log


@pytest.mark.release
def test_handlers_get_20_seconds_and_the_process_28(start):
    program = start("group", "default-limits", "catches", "mortal")
    program.wait_for("began 0")
    began = time.monotonic()
    program.process.terminate()
    program.wait_for("left")
    assert time.monotonic() - began >= 20 and "handlers still run 20 s" in program.log
    assert program.process.wait(60) == TERMINATED and "the process still runs 28 s" in program.log


def test_an_error_after_the_signal_is_logged_and_the_process_exits(start):
    program = start("group", "fails")
    program.terminate_in_handler()
    assert program.finish() == TERMINATED and "ValueError: the handler's error" in program.log


def test_under_gevent_a_job_that_hangs_is_interrupted(start):
    program = start("queue", "impatient", before=["-c", GEVENT])
    program.terminate_in_handler()
    assert program.process.wait(60) == TERMINATED and program.lines[-1] == "left"


@pytest.mark.parametrize(
    ("way", "options", "code", "last_lines"),
    [
        ("group", ["own-handler"], 7, ["own handler"]),
        ("loop", ["own-handler"], 7, ["own handler"]),
        ("loop", ["in-thread"], -signal.SIGTERM, []),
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


@pytest.mark.parametrize(("way", "before"), [("group", []), ("loop", []), ("queue", []), ("queue", ["-c", GEVENT])])
def test_sigterm_ends_a_handlers_child_as_usual_and_does_not_stop_the_parent(start, way, before):
    program = start(way, "forks", before=before)
    (program.folder / "go").touch()
    program.wait_for("ended 2")
    assert program.lines.count(f"child {-signal.SIGTERM}") == 3 and "stopped" not in program.lines
    program.process.terminate()
    assert (program.finish(), program.log) == (TERMINATED, "")


def test_the_handlers_of_ddtrace_count_as_the_default_unless_they_wrap_the_programs():
    def _raise_default(*_): ...

    def wrapping(old_signal):
        def wrapper(*_):
            old_signal()

        wrapper.__module__ = _raise_default.__module__ = "ddtrace.internal.utils.signals"
        return wrapper

    assert sigterm_watch._is_default_handler(wrapping(wrapping(_raise_default)))
    assert not sigterm_watch._is_default_handler(wrapping(lambda *_: None))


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
