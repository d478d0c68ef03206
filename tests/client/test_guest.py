"""The client and a processor inside other programs: gevent, Django, multiprocessing, and calls that keep the GIL."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import uuid

import pytest

import logeion
from logeion.errors import ConfigError
from tests.harness.broker import running_broker

pytestmark = pytest.mark.second_tier

DJANGO = """
import asyncio, os, sys
if "preload" in sys.argv:
    from logeion import connect
from gevent import monkey
monkey.patch_all()
import django, gevent, logeion
from django.conf import settings
from django.db import connection

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}})
django.setup()
bootstrap, topic = sys.argv[1:3]

def query(*_):
    connection.cursor().execute("select 1")

def request(value):
    with logeion.connect(bootstrap) as client, client.producer() as producer:
        sent = producer.send(topic, value)
        sent.add_callback(lambda _: gevent.sleep(0.01))  # the loop's greenlet yields outside of its selector
        sent.result(60)
        query()

gevent.joinall([gevent.spawn(request, b"request") for _ in range(3)], raise_error=True)
asyncio.run(asyncio.sleep(0.01))
logeion.client.security.build_tls_context({})
with logeion.connect(bootstrap) as client:
    ticks = []
    def tick():
        ticks.append(os.getpid())
        asyncio.get_running_loop().call_later(0.001, tick)
    logeion.client.blocking.background.get_background_loop().loop.call_soon_threadsafe(tick)
    if not (child := os.fork()):
        request(b"child")
        os._exit(os.getpid() in ticks)
    assert os.waitpid(child, 0)[1] == 0
    for record in client.consume(topic, group=topic, auto_offset_reset="earliest", on_assigned=query):
        query()
        print(record.value.decode())
        if record.value == b"child":
            break
"""
WATCHED_WORKER = """
from gevent import monkey
monkey.patch_all()
import os, sys, threading, time
import gevent, logeion

WATCHES, called = {"write_report", "find_hanging_job", "_groups_without_reader"}, set()
bootstrap, topic = sys.argv[1:3]
with logeion.connect(bootstrap) as client, client.queue(topic, group=topic) as jobs:
    def read():
        with client.consume(topic, group=topic + "-once") as records:
            return records.poll(60), threading.current_thread()
    ended_reader = gevent.spawn(read).get()
    for job in jobs:
        child = os.fork()
        sys.setprofile(lambda frame, *_: called.add(frame.f_code.co_name))
        time.sleep(1.5)  # each watch looks once a second, and gevent's timers come in their order
        if not child:
            print("child", len(WATCHES & called), flush=True)
            os._exit(0)
        os.waitpid(child, 0)
        print("parent", len(WATCHES & called))
        break
"""
PROCESSOR = """
import ctypes, multiprocessing, os, signal, sys, time
from logeion import Topic, streams

def forks(record, task):
    context = multiprocessing.get_context("fork")
    for _ in range(10):
        child = context.Process(target=time.sleep, args=(60,))
        child.start()
        child.terminate()
        child.join()
        assert child.exitcode == -signal.SIGTERM
    with context.Pool(2) as pool:
        assert pool.map(abs, [-1]) == [1]
    os.kill(os.getpid(), signal.SIGTERM)

def keeps_the_gil(record, task):
    streams.cluster.runtime.ABORTS_MAX = 2
    ctypes.PyDLL(None).sleep(3)

processor = streams.Processor(sys.argv[2] + "-app")
processor.on(Topic(sys.argv[2]))(globals()[sys.argv[3]])
print(streams.run(processor, sys.argv[1], session_timeout_ms=int(sys.argv[4])).records)
"""


def topic_with_a_record(bootstrap):
    name = f"guest-{uuid.uuid4().hex[:12]}"
    with logeion.connect(bootstrap) as client, client.producer() as producer:
        client.admin.create_topic(name, partitions=1)
        producer.send(name, b"first", headers={"trace": b"7", "empty": None})
    return name


def run(program, folder, bootstrap, *arguments, env=None):
    command = [sys.executable, "-c", program, bootstrap, topic_with_a_record(bootstrap), *arguments]
    return subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=200)


@pytest.mark.parametrize("order", ["patch", "preload"])
def test_django_queries_under_gevent_beside_a_client_and_after_a_fork(bootstrap, tmp_path, order):
    done = run(DJANGO, tmp_path, bootstrap, order)
    assert (done.returncode, done.stdout.split()) == (0, ["first", *3 * ["request"], "child"]), done.stderr


def test_under_gevent_a_forked_child_runs_none_of_its_parents_watches(bootstrap, tmp_path):
    runner = {"LOGEION_INSTANCE": "worker.host.0", "LOGEION_PROGRESS": "progress"}
    done = run(WATCHED_WORKER, tmp_path, bootstrap, env=os.environ | runner)
    assert (done.returncode, done.stdout, done.stderr) == (0, "child 0\nparent 3\n", "")


def test_sigterm_ends_the_children_of_a_handler_at_once_and_the_processor_after_its_commit(bootstrap, tmp_path):
    done = run(PROCESSOR, tmp_path, bootstrap, "forks", "60000")
    assert (done.returncode, done.stdout) == (-signal.SIGTERM, "1\n"), done.stderr


@pytest.mark.release
def test_a_call_that_keeps_the_gil_gets_a_warning_and_an_error_that_name_the_setting(tmp_path):
    (tmp_path / "node.toml").write_text("[groups]\nmin_session_timeout_ms = 1000\n")
    with running_broker(tmp_path, "--config", str(tmp_path / "node.toml")) as broker:
        lines = run(PROCESSOR, tmp_path, broker.bootstrap, "keeps_the_gil", "1000").stderr.splitlines()
    advice = "keeps the GIL for that long, raise session_timeout_ms (1000)"
    assert any("lost its partitions" in line and advice in line for line in lines), lines
    assert advice in lines[-1]


def test_headers_may_be_a_dict(bootstrap):
    with logeion.connect(bootstrap) as client:
        consumer = client.consume(topic_with_a_record(bootstrap), auto_offset_reset="earliest")
        assert consumer.poll(60).headers == [("trace", b"7"), ("empty", None)]


def test_a_profile_gives_the_settings_that_the_program_leaves_out(bootstrap, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    file = tmp_path / "logeion/profiles/prod.properties"
    file.parent.mkdir(parents=True)
    file.write_text(f"bootstrap.servers={bootstrap}\nclient.id=shop\nlinger.ms=5\nadmin.token=x\n")
    with logeion.connect(profile="prod") as named, logeion.connect(profile=file, client_id="own") as by_path:
        assert (named.cluster.client_id, by_path.cluster.client_id) == ("shop", "own")
    with logeion.Producer(profile="prod") as producer:
        assert producer.send(topic_with_a_record(bootstrap), b"x").result(60).offset == 1
    file.write_text(f"brokers={bootstrap}\n")
    for profile, message in [("test", "known: prod"), ("", "give the name"), ("prod", "not read as an address")]:
        with pytest.raises(ConfigError, match=message):
            logeion.connect(profile=profile)
