"""``logeion run`` around programs as people deploy them: with other threads, with commands, and behind a link."""

from __future__ import annotations

import os
import shutil
import subprocess

import pytest

from tests.harness.command import LOGEION, READY_S
from tests.harness.jobs import python, running_job
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

# A thread keeps each process alive. The test reads the progress pipe in the runner's place.
CRASHING = """
import asyncio, contextlib, os, sys, threading, time, logeion
from logeion import aio, streams
start = lambda *call: threading.Thread(target=call[0], args=call[1:]).start()
start(time.sleep, 3600)

def consume(group, error=RuntimeError()):
    with logeion.connect() as client:
        for record in client.consume("crashing", group=group, auto_offset_reset="earliest"):
            if error:
                raise error

def work():
    for job in logeion.connect().queue("crashing", group="queue", safe=False):
        raise RuntimeError

def run():
    logeion.connect().queue("crashing", group="run", safe=False).run(lambda job: sys.exit(1))

def process():
    processor = streams.Processor("processor")
    processor.on(logeion.Topic("crashing"))(lambda record, task: 1 / 0)
    streams.run(processor)

async def serve():
    async def read(source):
        async for record in source:
            raise RuntimeError
    async def catch():
        with contextlib.suppress(RuntimeError):
            async with aio.connect() as client:
                await read(client.consume("crashing", group="caught-task", auto_offset_reset="earliest"))
    await asyncio.create_task(catch())
    async with aio.connect() as client:
        asyncio.create_task(client.queue("crashing", group="run-task", safe=False).run(lambda job: (yield)))
        asyncio.create_task(read(client.consume("crashing", group="task", auto_offset_reset="earliest")))
        asyncio.create_task(read(client.queue("crashing", group="queue-task", safe=False)))
        await asyncio.sleep(3600)

def replace():
    sys.stdin.readline()
    consume("thread", None)

def catch():
    with contextlib.suppress(RuntimeError):
        consume("caught")

for call in [(consume, "finished", SystemExit(0)), (catch,), (consume, "thread"), (consume, "exit", SystemExit(1)),
             (work,), (run,), (process,), (asyncio.run, serve()), (replace,)]:
    start(*call)
consumer = logeion.Consumer("crashing", group_id="main", auto_offset_reset="earliest")
consumer.poll(None)
while not os.path.exists("crash"):
    time.sleep(0.05)
raise RuntimeError
"""
CRASHING_BESIDE_A_POOL = """
import time
from concurrent.futures import ThreadPoolExecutor
from logeion.client import crashes
ThreadPoolExecutor().submit(time.sleep, 3600)
crashes.register_reader("main")
raise RuntimeError
"""
CATCHING = """
import os, sys, threading
from concurrent.futures import ThreadPoolExecutor
from logeion.client import crashes

def crash(group):
    crashes.register_reader(group)
    raise RuntimeError

def catch():
    crashes.register_reader("caught")
    crashes.on_exception_raised(RuntimeError())

def serve():
    for line in sys.stdin:
        threading.Thread(target=crash, args=[line.strip()]).start()
    os._exit(0)

def fork_late():
    threading.main_thread().join()
    if os.fork():
        return os.wait()
    catch()
    serve()

match sys.argv[1]:
    case "waits-for-a-pool":
        catch()
        ThreadPoolExecutor().submit(serve)
    case "calls-the-hook":
        catch()
        sys.excepthook(RuntimeError, RuntimeError(), None)
        serve()
    case "is-forked-late":
        threading.Thread(target=fork_late).start()
"""
BEGIN_TOGETHER = """
import threading
from concurrent.futures import ThreadPoolExecutor
from logeion.client import crashes
barrier = threading.Barrier(16)
with ThreadPoolExecutor(16) as pool:
    list(pool.map(lambda _: crashes.register_reader(str(barrier.wait())), range(16)))
print([thread.name for thread in threading.enumerate()].count("logeion-crashes"))
"""
WAITS_FOR_A_COMMAND = """
import pathlib, signal, subprocess
signal.signal(signal.SIGTERM, lambda *_: pathlib.Path("asked").touch())
subprocess.Popen(["sleep", "3600"])
status = subprocess.call("touch begun; until [ -e asked ]; do sleep 0.05; done", shell=True)
pathlib.Path("status").write_text(str(status))
"""


def test_readers_that_begin_together_share_one_watcher():
    environment = os.environ | {"LOGEION_INSTANCE": "job.here.0"}
    assert subprocess.check_output(python(BEGIN_TOGETHER), env=environment, text=True) == "1\n"


def test_a_crashed_reader_counts_as_hung_until_another_takes_over(broker, client, tmp_path):
    client.admin.create_topic("crashing", partitions=1)
    with client.producer() as producer:
        producer.send("crashing", b"x")
    os.mkfifo(tmp_path / "pipe")
    own = {"INSTANCE": "job.here.0", "STATE_DIR": tmp_path, "PROGRESS": "pipe", "BOOTSTRAP": broker.bootstrap}
    environment = os.environ | {f"LOGEION_{name}": str(value) for name, value in own.items()}
    with (
        open(os.open(tmp_path / "pipe", os.O_RDWR)) as pipe,
        subprocess.Popen(python(CRASHING), cwd=tmp_path, env=environment, stdin=subprocess.PIPE) as program,
    ):
        try:
            reports = (line.strip() for line in pipe if "crashed" in line)
            groups = ["thread", "exit", "queue", "processor", "task", "queue-task", "run", "run-task"]
            hung = "alive 15.000 the reader of group {} has crashed".format
            # The first read of a group withdraws the report of an earlier process of the instance.
            done = "done the reader of group {} has crashed".format
            expected = {*map(hung, groups), *map(done, [*groups, "finished", "caught", "caught-task", "main"])}
            while expected:
                expected.remove(next(reports))
            program.stdin.close()
            assert next(reports) == done("thread")
            (tmp_path / "crash").touch()
            assert next(reports) == hung("main")
        finally:
            program.kill()


@pytest.mark.parametrize("patch", ["", "from gevent import monkey; monkey.patch_all()"], ids=["threads", "gevent"])
def test_a_crashed_main_thread_counts_as_hung_while_python_waits_for_a_pool(tmp_path, patch):
    (pipe := tmp_path / "pipe").touch()
    environment = os.environ | {"LOGEION_INSTANCE": "job.here.0", "LOGEION_PROGRESS": str(pipe)}
    with subprocess.Popen(python(patch + CRASHING_BESIDE_A_POOL), env=environment) as program:
        try:
            until(lambda: "alive 15.000 the reader of group main has crashed" in pipe.read_text(), READY_S)
        finally:
            program.kill()


@pytest.mark.parametrize("way", ["waits-for-a-pool", "calls-the-hook", "is-forked-late"])
def test_an_exception_that_the_main_thread_has_caught_is_no_crash(tmp_path, way):
    os.mkfifo(tmp_path / "pipe")
    environment = os.environ | {"LOGEION_INSTANCE": "job.here.0", "LOGEION_PROGRESS": str(tmp_path / "pipe")}
    command = [*python(CATCHING), way]
    with (
        open(os.open(tmp_path / "pipe", os.O_RDWR)) as pipe,
        subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, text=True) as program,
    ):
        reports = (line for line in pipe if line.startswith("alive"))
        for group in "first", "second":  # the second report shows that the first look is over
            print(group, file=program.stdin, flush=True)
            assert next(reports) == f"alive 15.000 the reader of group {group} has crashed\n"


def test_a_stop_of_the_program_alone_lets_its_command_finish_and_then_ends_the_rest(broker, tmp_path):
    flags = ["--stop-target", "program", "--stop-timeout", "1h"]
    with running_job(tmp_path, broker.bootstrap, "patient", python(WAITS_FOR_A_COMMAND), *flags) as runner:
        until((tmp_path / "begun").exists, READY_S, runner.log_tail)
    assert (tmp_path / "status").read_text() == "0"


def test_each_start_and_a_unit_follow_the_link_to_the_current_release(broker, tmp_path):
    for release in "12":
        (tmp_path / release / "app").mkdir(parents=True)
        (tmp_path / release / "app/version").write_text(release)
        (tmp_path / release / "serve").write_text(
            f"#!/bin/sh\necho {release}$(cat version) >>../../ran; exec sleep 3600"
        )
        (tmp_path / release / "serve").chmod(0o755)
    current, ran = tmp_path / "current", tmp_path / "ran"
    current.symlink_to("1")
    ran.touch()
    activated = {"PATH": f"{tmp_path / '1'}:{os.environ['PATH']}", "PWD": str(current / "app")}
    generate = [*LOGEION, "generate", "systemd", "run", "--name", "linked", "serve"]
    unit = subprocess.check_output(generate, cwd=current / "app", env=os.environ | activated, text=True, timeout=60)
    assert f"--chdir={current}/app " in unit
    assert f" -- {current}/serve\n" in unit
    flags = ["--chdir", "current/app"]
    with running_job(tmp_path, broker.bootstrap, "linked", ["serve"], *flags, environment=activated) as runner:
        until(ran.read_text, READY_S, runner.log_tail)
        current.unlink()
        current.symlink_to("2")
        shutil.rmtree(tmp_path / "1")
        os.kill(runner.instance(0).pid, 9)
        until(lambda: ran.read_text().split() == ["11", "22"], READY_S, runner.log_tail)


HANGING = """
import sys, logeion
with logeion.connect() as client:
    client.queue("hanging", group="hanging", job_timeout_ms=1, safe=False).run(lambda job: sys.stdin.read())
"""


@pytest.mark.second_tier
def test_a_job_past_its_timeout_counts_as_hung_until_it_ends(broker, client, tmp_path):
    client.admin.alter_queue("hanging", set_values={"share.record.lock.duration.ms": 15_000})
    client.producer().send("hanging", b"x", partition=0).result()
    os.mkfifo(tmp_path / "pipe")
    own = {"LOGEION_INSTANCE": "job.here.0", "LOGEION_PROGRESS": "pipe", "LOGEION_BOOTSTRAP": broker.bootstrap}
    with (
        open(os.open(tmp_path / "pipe", os.O_RDWR)) as pipe,
        subprocess.Popen(python(HANGING), cwd=tmp_path, env=os.environ | own, stdin=subprocess.PIPE) as program,
    ):
        try:
            reports = (line.strip() for line in pipe if "job_timeout_ms" in line)
            late = "queue hanging: attempt 1 of hanging[0] offset 0 runs past job_timeout_ms"
            stuck = f"{late}, and blocks its worker"
            assert {next(reports), next(reports)} == {f"alive 300.000 {late}", f"alive 15.000 {stuck}"}
            program.stdin.close()
            assert {next(reports), next(reports)} == {f"done {late}", f"done {stuck}"}
        finally:
            program.kill()


HANDLER_HANGS_ONCE = """
import pathlib, time, logeion
def handle(record):
    if not (begun := pathlib.Path("begun")).exists():
        begun.touch()
        time.sleep(3600)
    pathlib.Path("done").touch()
with logeion.connect() as client, client.consume("keyed", group="keyed", auto_offset_reset="earliest") as records:
    records.run(handle, concurrency=2)
"""


@pytest.mark.release
def test_the_runner_restarts_a_consumer_whose_handler_hangs_in_run_and_names_the_record(broker, client, tmp_path):
    client.producer().send("keyed", b"x", partition=0).result()
    with running_job(tmp_path, broker.bootstrap, "keyed", python(HANDLER_HANGS_ONCE), "--hung-after=4s") as runner:
        until((tmp_path / "done").exists, READY_S, runner.log_tail)
        assert "no progress for 4 s (the handler of keyed[0] offset 0)" in runner.log_tail()


HANGS_ONCE = """
import pathlib, time, logeion
def work(job):
    time.sleep(3600 if job.delivery_count == 1 else 0)
    pathlib.Path("done").touch()
with logeion.connect() as client:
    client.queue("once", group="once", job_timeout_ms=1, safe=False).run(work)
"""


@pytest.mark.release
def test_the_runner_restarts_a_worker_that_a_job_blocks(broker, client, tmp_path):
    client.producer().send("once", b"x").result()
    with running_job(tmp_path, broker.bootstrap, "once", python(HANGS_ONCE)) as runner:
        until((tmp_path / "done").exists, 60 + READY_S, runner.log_tail)
        assert "blocks its worker" in runner.log_tail()
