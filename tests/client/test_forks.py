"""A client of the parent says in a child whose it is, at once and in every face; the parent goes on undisturbed."""

from __future__ import annotations

import asyncio
import contextlib
import multiprocessing
import os
import signal
import subprocess
import sys
import time
import uuid
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

import logeion
from logeion import aio
from logeion.compat.kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer

pytestmark = pytest.mark.second_tier

# Below the shortest limit that a call could wait for: the ten seconds of a consumer's close.
QUICK_S = 9.0


@pytest.fixture
def topic(bootstrap: str) -> str:
    name = f"fork-{uuid.uuid4().hex[:12]}"
    with logeion.connect(bootstrap) as client:
        client.admin.create_topic(name, partitions=1)
    return name


def in_child(work: Callable[[], object]) -> str:
    """What this came to in a forked child: "returned", or the error."""
    reader, writer = os.pipe()
    child = os.fork()
    if not child:
        told = "no end"
        try:
            began = time.monotonic()
            try:
                work()
                told = "returned"
            except BaseException as error:
                told = f"{type(error).__name__}: {error}"
            if time.monotonic() - began > QUICK_S:
                told = f"after {time.monotonic() - began:.1f} s: {told}"
        finally:
            os.write(writer, told.encode())
            os._exit(0)
    os.close(writer)
    with open(reader, "rb") as answer:
        told = answer.read().decode()
    os.waitpid(child, 0)
    return told


def test_every_call_of_ordinary_code_says_so(bootstrap: str, topic: str) -> None:
    with logeion.connect(bootstrap) as client, client.producer(linger_ms=100_000) as producer:
        producer.send(topic, b"0")
        producer.flush(20)
        under_way = producer.send(topic, b"1")
        admin = logeion.Admin(bootstrap_servers=bootstrap)
        calls: dict[str, Callable[[], object]] = {
            "send": lambda: producer.send(topic, b"lost"),
            "send to another topic": lambda: producer.send("other", b"lost"),
            "result": lambda: under_way.result(),
            "callback": lambda: under_way.add_callback(print).result(),
            "flush": producer.flush,
            "topics": client.admin.topics,
            "an admin of its own": admin.topics,
            "a new producer": client.producer,
            "a new consumer": lambda: client.consume(topic).poll(),
        }
        for name, call in calls.items():
            told = in_child(call)
            assert told.startswith("ClosedError: this client belongs to process"), (name, told)
            assert str(os.getpid()) in told and "connect after the fork" in told
        for close in (producer.close, client.close, admin.close):
            assert in_child(close) == "returned"
        last = producer.send(topic, b"2")
        producer.flush(20)
        assert under_way.result(10).offset == 1
        assert last.result(10).offset == 2, "nothing of the children came between"
        admin.close()


def test_kafka_pythons_names_say_so(bootstrap: str, topic: str) -> None:
    producer, admin = KafkaProducer(bootstrap_servers=bootstrap), KafkaAdminClient(bootstrap_servers=bootstrap)
    producer.send(topic, b"0").get(10)
    for call in (lambda: producer.send(topic, b"lost"), producer.flush, admin.list_topics):
        assert in_child(call).startswith("IllegalStateError: this client belongs to process")
    assert in_child(producer.close) == in_child(admin.close) == "returned"
    assert producer.send(topic, b"1").get(10).offset == 1
    producer.close()
    admin.close()


@pytest.mark.parametrize("group", [None, "forked"])
def test_a_consumer_is_the_parents_and_reads_on_there(bootstrap: str, topic: str, group: str | None) -> None:
    with logeion.connect(bootstrap) as client, client.producer() as producer:
        for number in range(4):
            producer.send(topic, b"%d" % number)
        producer.flush()
        with client.consume(topic, group=group, auto_offset_reset="earliest") as consumer:
            records = iter(consumer)
            assert next(records).value == b"0"
            for call in (
                lambda: next(records),
                lambda: next(iter(consumer)),
                lambda: consumer.poll(60),
                consumer.commit,
            ):
                assert in_child(call).startswith("ClosedError: this client belongs to process")
            assert in_child(consumer.close) == "returned"
            assert [next(records).value for _ in range(3)] == [b"1", b"2", b"3"]
    settings = {"auto_offset_reset": "earliest", "group_id": group and f"{group}-compat"}
    theirs = KafkaConsumer(topic, bootstrap_servers=bootstrap, **settings)
    assert next(theirs).value == b"0"
    for call in (lambda: next(theirs), lambda: theirs.poll(60_000)):
        assert in_child(call).startswith("IllegalStateError: this client belongs to process")
    assert in_child(theirs.close) == "returned"
    assert next(theirs).value == b"1"
    theirs.close()


def test_an_asyncio_consumer_says_so(bootstrap: str, topic: str) -> None:
    async def main() -> None:
        async with aio.connect(bootstrap) as client, client.producer() as producer:
            for number in range(2):
                await producer.send(topic, b"%d" % number)
            for group in (None, "forked-aio"):
                async with client.consume(topic, group=group, auto_offset_reset="earliest") as consumer:
                    records = aiter(consumer)
                    assert (await anext(records)).value == b"0"

                    async def another(consumer: Any = consumer) -> None:
                        await anext(aiter(consumer))

                    told = in_child(lambda another=another: asyncio.run(another()))  # type: ignore[misc]
                    assert told.startswith("ClosedError: this client belongs to process")
                    assert in_child(lambda consumer=consumer: asyncio.run(consumer.close())) == "returned"  # type: ignore[misc]
                    assert (await anext(records)).value == b"1"

    asyncio.run(asyncio.wait_for(main(), 40))


def test_asyncio_clients_say_so(bootstrap: str, topic: str) -> None:
    async def main() -> None:
        async with aio.connect(bootstrap) as client, client.producer(linger_ms=300) as producer:
            await producer.send(topic, b"0")
            under_way = producer.send_nowait(topic, b"1")

            async def delivered() -> None:
                await under_way

            async def at_once() -> None:
                producer.send_nowait(topic, b"lost")

            calls: list[Callable[[], Awaitable[Any]]] = [
                lambda: producer.send(topic, b"lost"),
                at_once,
                delivered,
                client.admin.topics,
                lambda: producer.prepare("other"),
            ]
            for call in calls:
                told = in_child(lambda call=call: asyncio.run(call()))  # type: ignore[misc]
                assert told.startswith("ClosedError: this client belongs to process")
            assert in_child(lambda: asyncio.run(producer.close())) == "returned"
            assert (await under_way).offset == 1
            assert (await asyncio.wait_for(producer.send(topic, b"2"), 10)).offset == 2

    asyncio.run(main())


def _publish(bootstrap: str, topic: str, number: int) -> int:
    with logeion.connect(bootstrap) as client, client.producer() as producer:
        return producer.send(topic, b"%d" % number).result(10).offset


def test_workers_that_were_forked_connect_anew(bootstrap: str, topic: str) -> None:
    with logeion.connect(bootstrap) as client, client.producer() as producer:
        producer.send(topic, b"parent").result(10)
        with multiprocessing.get_context("fork").Pool(2) as pool:
            offsets = pool.starmap(_publish, [(bootstrap, topic, number) for number in range(6)])
        assert sorted(offsets) == list(range(1, 7))
        assert producer.send(topic, b"parent").result(10).offset == 7


# Python itself warns of each fork in a program with threads.
FORK_WARNING = "-Wignore:This process:DeprecationWarning"
PRELOADED = """
import gc, os, sys, logeion
from logeion.client.blocking.background import get_background_loop
get_background_loop().loop.slow_callback_duration = float("inf")  # -X dev would log each pause of a busy machine
client = logeion.connect(sys.argv[1])
producer = client.producer(linger_ms=500)
producer.send(sys.argv[2], b"0").result(10)
left = producer.send(sys.argv[2], b"1")
child = os.fork()
if not child:  # as a worker of a server that loads the program first
    del client, producer, left
    gc.collect()
    sys.exit(7)
assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 7
assert left.result(10).offset == 1 and producer.send(sys.argv[2], b"2").result(10).offset == 2
"""


def test_a_child_that_forgets_the_client_and_exits_disturbs_nobody(bootstrap: str, topic: str) -> None:
    command = [sys.executable, "-X", "dev", FORK_WARNING, "-c", PRELOADED, bootstrap, topic]
    done = subprocess.run(command, capture_output=True, text=True, timeout=40)
    assert (done.returncode, done.stderr) == (0, "")


def _leave(bootstrap: str, topic: str) -> None:
    global _kept
    _kept = logeion.connect(bootstrap).producer(linger_ms=300)
    _kept.send(topic, b"left")


@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_a_worker_that_ends_without_close_sends_what_it_was_given(bootstrap: str, topic: str, method: str) -> None:
    worker = multiprocessing.get_context(method).Process(target=_leave, args=(bootstrap, topic))
    worker.start()
    worker.join(20)
    assert worker.exitcode == 0
    with logeion.connect(bootstrap) as client, client.consume(topic, auto_offset_reset="earliest") as records:
        assert next(iter(records)).value == b"left"


BY_A_THREAD = """
import os, sys, threading, logeion
client = logeion.connect(sys.argv[1])
producer = client.producer(linger_ms=300)
left = producer.send(sys.argv[2], b"parent")
child = -1
def fork():
    global child, own
    child = os.fork()
    if not child:  # the thread returns, and with it the process ends
        own = logeion.connect(sys.argv[1]).producer(linger_ms=300)
        own.send(sys.argv[2], b"child")
thread = threading.Thread(target=fork)
thread.start()
thread.join()
assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
left.result(10)
with client.consume(sys.argv[2], auto_offset_reset="earliest") as records:
    assert sorted(next(iter(records)).value for _ in range(2)) == [b"child", b"parent"]
    assert records.poll(0.1) is None
"""


def test_a_child_that_a_thread_forked_ends_when_the_thread_does(bootstrap: str, topic: str) -> None:
    command = [sys.executable, FORK_WARNING, "-c", BY_A_THREAD, bootstrap, topic]
    done = subprocess.run(command, capture_output=True, text=True, timeout=40)
    assert (done.returncode, done.stderr) == (0, "")


WORKERS = """
import concurrent.futures, functools, multiprocessing, multiprocessing.util, os, sys, threading, logeion
bootstrap, topic, method = sys.argv[1:]
context = multiprocessing.get_context(method)
# Only a flush sends the records. The host's name is looked up in a further thread.
address = bootstrap.replace("127.0.0.1", "localhost")
producer = functools.cache(lambda: logeion.Producer(bootstrap_servers=address, linger_ms=100_000))

def send(number):
    producer().send(topic, b"%d" % number)

def send_and_flush(number):
    send(number)
    producer().flush()

def send_in_a_finalizer(number):
    producer()
    multiprocessing.util.Finalize(None, send_and_flush, [number], exitpriority=10)

def fork_from_a_thread(work):
    def fork():
        if child := os.fork():
            codes.append(os.waitpid(child, 0)[1])
        else:
            work()
    codes = []
    (thread := threading.Thread(target=fork)).start()
    thread.join()
    assert codes == [0]

def send_all():
    for number in range(6):
        send(number)

def send_all_after_the_forking_thread():
    producer()
    threading.Timer(0.3, send_all).start()

def run_process(*work):
    (child := context.Process(target=work[0], args=work[1:])).start()
    child.join()
    assert child.exitcode == 0

def map_in_renewed_children(task):
    pool = context.Pool(2, maxtasksperchild=1)
    pool.map(task, range(6), 1)
    pool.close()
    pool.join()
"""
ENDS = {
    "a pool renews its children": "map_in_renewed_children(send)",
    "a finalizer of the program sends": "map_in_renewed_children(send_in_a_finalizer)",
    "an executor ends": (
        "with concurrent.futures.ProcessPoolExecutor(2, context) as pool: list(pool.map(send, range(6)))"
    ),
    "a pool kills children that have flushed": "with context.Pool(2) as pool: pool.map(send_and_flush, range(6))",
    "a thread of a worker forks": "run_process(fork_from_a_thread, send_all)",
    "a thread outlives the one that forked": "fork_from_a_thread(send_all_after_the_forking_thread)",
}


def values_after(program: str, bootstrap: str, topic: str, method: str, folder: Path) -> list[int]:
    (file := folder / "program.py").write_text(program)
    command = [sys.executable, FORK_WARNING, str(file), bootstrap, topic, method]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, process_group=0) as process:
        try:
            assert (process.communicate(timeout=90)[1], process.returncode) == ("", 0)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    with logeion.connect(bootstrap) as client:
        return sorted(int(record.value) for record in client.consume(topic, until="end"))


@pytest.mark.parametrize("end", ENDS)
def test_children_end_and_lose_no_record(bootstrap: str, topic: str, tmp_path: Path, end: str) -> None:
    program = f"{WORKERS}\nlogeion.connect(bootstrap).close()\n{ENDS[end]}"
    assert values_after(program, bootstrap, topic, "fork", tmp_path) == [*range(6)]


@pytest.mark.parametrize("method", ["forkserver", "spawn"])
def test_a_producer_that_a_child_makes_at_its_import_is_flushed(
    bootstrap: str, topic: str, tmp_path: Path, method: str
) -> None:
    main = "context.set_forkserver_preload([]); run_process(send_all)"
    program = f"{WORKERS}\nproducer()\nif __name__ == '__main__': {main}"
    assert values_after(program, bootstrap, topic, method, tmp_path) == [*range(6)]


CELERY = """
import functools, sys, logeion
from celery import Celery, signals

bootstrap, topic = sys.argv[1:]
app = Celery(broker="memory://")

@functools.cache
def producer():
    made = logeion.Producer(bootstrap_servers=bootstrap, linger_ms=100_000)
    # This receiver runs after Logeion's, and must find the producer open.
    signals.worker_process_shutdown.connect(lambda **_: (made.send(topic, b"later"), made.flush()), weak=False)
    return made

@functools.cache
def unflushed():
    return logeion.Producer(bootstrap_servers=bootstrap, linger_ms=100_000)

@signals.worker_process_shutdown.connect
def say_goodbye(**_):
    if unflushed.cache_info().currsize:
        unflushed().send(topic, b"earlier")

@app.task
def order():
    producer()
    unflushed().send(topic, b"task")

order.delay()
app.worker_main("worker -c 1 --max-tasks-per-child 1 --without-gossip --without-mingle --without-heartbeat".split())
"""


def test_a_child_of_celery_sends_its_records_before_it_is_replaced(bootstrap: str, topic: str) -> None:
    with subprocess.Popen([sys.executable, "-c", CELERY, bootstrap, topic]) as worker:
        try:
            with logeion.connect(bootstrap) as client, client.consume(topic, auto_offset_reset="earliest") as records:
                sent = [record and record.value for record in (records.poll(60) for _ in range(3))]
        finally:
            worker.terminate()
    assert sent == [b"task", b"earlier", b"later"]


UNANSWERED = """
import logging, os, sys, logeion
from celery import signals
from logeion.client.blocking import background

logging.basicConfig()
background.EXIT_S = 0.2
logeion.Producer(bootstrap_servers=sys.argv[1], max_block_ms=100_000).send(sys.argv[2], b"lost")
signals.worker_process_shutdown.send(None)
os._exit(0)
"""


@pytest.mark.release
def test_a_child_of_celery_logs_the_records_that_it_could_not_send(logeion_broker: Any, faults: Any) -> None:
    topic = logeion_broker.topic()
    faults.delay("Produce", 100)
    command = [sys.executable, "-c", UNANSWERED, logeion_broker.bootstrap, topic]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert "1 of its records are not acknowledged" in done.stderr
