"""Two threads may be the first to need a package that Logeion imports late.

Each case runs in a new interpreter. One thread pauses in the import of a module, and then the other begins.
The moments of the pause:

- missed: the module is not in ``sys.modules``, and the thread does not yet hold its lock;
- found: the thread holds the lock;
- listed: the module is in ``sys.modules``, but still empty.
"""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.harness.ports import free_ports

PROGRAM = """
import asyncio, importlib.machinery, sys, threading
from concurrent.futures import ThreadPoolExecutor
import logeion, logeion.testing
{prepare}
paused, resumed = threading.Event(), threading.Event()

def pause_at(moment):
    if moment == {moment!r} and not paused.is_set():
        paused.set()
        assert resumed.wait(60)

class Pausing:
    def find_spec(self, name, path, target=None):
        if name != {module!r}:
            return None
        spec = importlib.machinery.PathFinder.find_spec(name, path)
        create, execute = spec.loader.create_module, spec.loader.exec_module
        spec.loader.create_module = lambda spec: pause_at("found") or create(spec)
        spec.loader.exec_module = lambda module: pause_at("listed") or execute(module)
        return spec

sys.meta_path.insert(0, Pausing())
sys.addaudithook(lambda event, details: event == "import" and details[0] == {module!r} and pause_at("missed"))
with ThreadPoolExecutor(2) as threads:
    first = threads.submit(lambda: {first})
    assert paused.wait(60), "the module was imported before"
    second = threads.submit(lambda: {second})
    threading.Timer(0.5, resumed.set).start()  # nothing may happen: the second thread comes to wait for the first
    first.result(), second.result()
"""
MOMENTS = ["found", "listed"]


def race(module, moment, first, second, prepare=""):
    program = PROGRAM.format(module=module, moment=moment, first=first, second=second, prepare=prepare)
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr


def test_two_threads_take_their_first_names_from_logeion():
    race("logeion.client", "found", "logeion.connect", "logeion.Topic")


@pytest.mark.sparse("release")
@pytest.mark.second_tier
@pytest.mark.parametrize("moment", MOMENTS)
@pytest.mark.parametrize(
    "name", ["aio", "Acl", "connect", "Job", "TopicScan", "ClientError", "testing.SecuredBroker", "testing.Kafka"]
)
def test_a_public_name_waits_for_the_clients_import(name, moment):
    race("logeion.client", moment, "logeion.Start", f"logeion.{name}")


@pytest.mark.sparse("release")
@pytest.mark.second_tier
@pytest.mark.parametrize("moment", MOMENTS)
@pytest.mark.parametrize("module", ["compat.kafka", "database", "otel", "streams"])
def test_a_public_module_waits_for_the_clients_import(module, moment):
    race("logeion.client", moment, "logeion.connect", f"__import__('logeion.{module}')")


@pytest.mark.sparse("release")
@pytest.mark.second_tier
@pytest.mark.parametrize("moment", MOMENTS)
@pytest.mark.parametrize("part", ["registry.api", "frames.scan", "codecs.avro", "codecs.avro_units", "codecs.protobuf"])
def test_a_late_part_of_the_client_waits_for_the_import_of_schemas(part, moment):
    first, second = "__import__('logeion.schemas')", f"__import__('logeion.client.{part}')"
    race("logeion.schemas", moment, first, second, "logeion.connect")


FORK = """
import os, signal, sys, threading
import logeion
import logging  # its hook for forks must not run before ours: the paused import needs its lock
{prepare}
paused, resumed = threading.Event(), threading.Event()

def pause(event, details):
    if {condition} and not paused.is_set():
        paused.set()
        assert resumed.wait(60)

sys.addaudithook(pause)
thread = threading.Thread(target=lambda: {work})
thread.start()
assert paused.wait(60), "the thread has not come to its pause"
threading.Timer(0.2, resumed.set).start()  # nothing may happen: the main thread comes to its fork
if not (child := os.fork()):
    signal.alarm(30)
    {work}
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0, "the child hangs"
"""
LOOP = "from logeion.client.blocking.background import get_background_loop"


@pytest.mark.second_tier
@pytest.mark.parametrize(
    ("prepare", "work", "condition"),
    [
        ("", "logeion.connect", "event == 'import' and details[0] == 'asyncio'"),
        pytest.param(
            "", "__import__('logeion.aio')", "event == 'import' and details[0] == 'msgspec'", marks=pytest.mark.release
        ),
        (
            "from logeion.wire import compression",
            "compression._import_cramjam()",
            "event == 'import' and details[0] == 'cramjam.cramjam'",
        ),
        (LOOP, "get_background_loop()", "event == 'socket.__new__'"),
        (
            "import logeion.late_imports",
            "logeion.late_imports.import_for_lookups()",
            "event == 'import' and details[0] == 'queue'",
        ),
        pytest.param(
            "",
            "__import__('logeion.streams.cluster.stop_signals')",
            "event == 'import' and details[0] == 'msgspec'",
            marks=pytest.mark.release,
        ),
    ],
    ids=["name", "module", "library", "loop", "executors", "signals"],
)
def test_a_child_that_is_forked_beside_a_starting_thread_can_start_too(prepare, work, condition):
    check_silent_exit(FORK.format(prepare=prepare, work=work, condition=condition))


def check_silent_exit(program, folder=None):
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=120)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.second_tier
def test_an_import_before_gevents_patches_leaves_the_executors_unloaded():
    """Up to gevent 26.7 their lock would stay a native one, on which two greenlets deadlock."""
    check_silent_exit("import sys, logeion; logeion.connect; assert 'concurrent.futures.thread' not in sys.modules")


@pytest.mark.second_tier
def test_a_fork_does_not_wait_for_the_import_of_the_users_program(tmp_path):
    body = "thread = threading.Thread(target=lambda: os.fork() or os._exit(0))\nthread.start()\nthread.join()"
    (tmp_path / "app.py").write_text(f"import os, threading\n{body}")
    prepare = "import click; from logeion.cli.kit.user_code import import_object"
    check_silent_exit(f"{prepare}\nwith click.Context(click.Command('run')): import_object('app', 'thread')", tmp_path)


CONSOLE = """
import logeion.actors.node.http.routes
from logeion.actors.node.http.admin_routes import import_route_module
"""


@pytest.mark.sparse("release")
@pytest.mark.second_tier
@pytest.mark.parametrize("moment", MOMENTS)
@pytest.mark.parametrize("module", ["access", "records", "disks"])
def test_the_console_takes_its_first_two_actions_at_once(module, moment):
    race("logeion.client", moment, "import_route_module('topics')", f"import_route_module({module!r})", CONSOLE)


BUCKET = """
from logeion.tiering.s3 import Access, Keys, S3Store
from logeion.tiering.stores import StoreError

def read():
    try:
        asyncio.run(S3Store("s3://bucket", lambda: Access(Keys("a", "b"), "http://127.0.0.1:{port}")).get("a"))
    except StoreError as error:
        assert "the connection is refused" in str(error), error
"""


def test_a_bucket_takes_its_first_two_requests_at_once():
    [port] = free_ports(1)
    race("obstore.store", "missed", "read()", "read()", BUCKET.format(port=port))


def test_a_fork_waits_for_an_import_that_is_just_asking_the_package_for_a_name() -> None:
    """That thread's top frame is in the same file as the hook."""
    program = """
import logeion, queue, sys, threading, time, types
answers = queue.SimpleQueue()
logeion._HOMES, logeion._FORK_WAIT_S = types.SimpleNamespace(get=answers.get), 0.01
body = {"__name__": "logeion.late", "logeion": logeion}
thread = threading.Thread(target=exec, args=("hasattr(logeion, 'name')", body), daemon=True)
thread.start()
while not any(frame.f_code.co_name == "__getattr__" for frame in sys._current_frames().values()):
    time.sleep(0.001)
logeion._before_fork()
"""
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=True)
    assert "still imports a module" in ended.stderr


@pytest.mark.second_tier
@pytest.mark.parametrize("moment", MOMENTS)
def test_two_threads_begin_with_different_parts_of_the_admin_client(moment):
    first, second = (f"__import__('logeion.client.admin.{part}')" for part in ("admin", "groups"))
    race("logeion.client.admin", moment, first, second)


def test_a_connection_loads_none_of_the_clients_that_use_it():
    program = """
import sys, logeion.client.admin
logeion.client.instance.keep_partitions, logeion.client.Cluster
parts = tuple(f"logeion.client.{part}." for part in ("aio", "admin", "consumer", "producer", "queues"))
assert not (loaded := [name for name in sys.modules if name.startswith(parts)]), loaded
"""
    check_silent_exit(program)
