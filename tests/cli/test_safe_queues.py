"""A queue's defaults, a worker's setup and ``Queue.run`` against a real broker."""

from __future__ import annotations

import asyncio
import ctypes
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import msgspec
import pytest

import logeion
import logeion.aio
from logeion.client.admin.admin import Admin
from logeion.client.queues import preparation
from logeion.client.queues import setup as queue_setup
from logeion.client.queues.setup import RETRY_DELAY
from logeion.wire import apis
from logeion.wire.letter_topics import TAKES_LETTERS, default_dead_letter_topic
from tests.client.brokers import some_broker
from tests.client.queues import COPY, LOCK, PATIENCE_S, jobs, lags, next_job, records, wait_until_finished
from tests.harness.command import run_logeion
from tests.harness.jobs import python, running_job
from tests.harness.polling import until
from tests.harness.wire_client import WireClient

pytestmark = pytest.mark.second_tier

QUICK = {RETRY_DELAY: "1", "share.delivery.count.limit": "5"}


class Divisor(msgspec.Struct, array_like=True):
    number: int

    def __post_init__(self) -> None:
        if self.number < 0:
            raise KeyError(self.number)


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with some_broker(tmp_path_factory) as (address, _):
        yield address


@pytest.fixture(scope="module")
def client(bootstrap: str) -> Iterator[logeion.Client]:
    with logeion.connect(bootstrap) as connected:
        yield connected


def own_settings(client: logeion.Client, name: str) -> dict[str, str | None]:
    return {setting.name: setting.value for setting in client.admin.queue_configs(name) if setting.source == "group"}


@pytest.fixture
def needs_setup(monkeypatch: pytest.MonkeyPatch) -> None:
    """The client takes the cluster for one with a node of 0.6.0."""
    for module in (preparation, queue_setup):
        monkeypatch.setattr(module, "has_safe_queue_defaults", AsyncMock(return_value=False))


def test_a_new_queue_skips_aborted_jobs_delays_later_retries_and_keeps_dead_jobs(client):
    name, large = jobs(client, []), b"x" * 3 * 2**20
    with client.producer(transactional_id=name, compression_type="gzip", max_request_size=2**22) as producer:
        producer.begin_transaction()
        producer.send(name, b"aborted").result(PATIENCE_S)
        producer.abort_transaction()
        with producer.transaction():
            producer.send(name, large, b"key")
            producer.send(name, b"fails")
    with client.queue(name, group=name) as queue:
        job = next_job(queue)
        assert client.admin.dead_letters(name) == [] and f"dlq.{name}" not in [
            row.name for row in client.admin.topics()
        ]
        job.reject()
        next_job(queue).release()
        job, began = next_job(queue), time.monotonic()
        job.release()
        assert (next_job(queue).value, job.delivery_count) == (b"fails", 2) and time.monotonic() - began > 0.99
    until(lambda: client.admin.dead_letters(name), PATIENCE_S)
    (letter,) = records(client, f"dlq.{name}", 1)
    assert (letter.key, letter.value == large, own_settings(client, name)) == (b"key", True, {})
    settings = {setting.name: setting.value for setting in client.admin.topic_configs(f"dlq.{name}")}
    assert settings["retention.ms"] == str(90 * 86_400_000)


@pytest.mark.parametrize("obstacle", ["odd name", "other topic", "compacted topic", "colliding topic"])
def test_a_queue_that_cannot_have_the_usual_topic_keeps_and_redrives_its_letters(client, obstacle):
    name = jobs(client, [b"a"])
    group = f"größe / {name}" if obstacle == "odd name" else name
    theirs = f"dlq_{name}" if obstacle == "colliding topic" else f"dlq.{name}"
    configs = {TAKES_LETTERS: "true", "cleanup.policy": "compact"} if obstacle == "compacted topic" else {}
    client.admin.create_topic(theirs, configs=configs)
    with client.queue(name, group=group) as queue:
        next_job(queue).reject()
        wait_until_finished(client, group)
        (letter,) = client.admin.dead_letters(group)
        assert letter.letter_topic.startswith("dlq.") and letter.letter_topic != theirs
        assert client.admin.redrive(group).sent == {name: 1} and next_job(queue).value == b"a"


def test_a_reader_that_creates_the_topic_before_the_first_letter_gets_that_letter(client, bootstrap):
    name = jobs(client, [b"a"])
    with WireClient(bootstrap) as wire:
        wire.ask(3, 9, apis.MetadataRequest([apis.MetadataRequestTopic(name=f"dlq.{name}")], True))
    with client.queue(name, group=name) as queue:
        next_job(queue).reject()
        assert records(client, f"dlq.{name}", 1)[0].value == b"a"


def test_a_queue_that_drops_its_dead_jobs_does_not_pass_for_one_without_any(client):
    name = jobs(client, [b"a"], {"errors.deadletterqueue.topic.name": ""})
    with client.queue(name, group=name) as queue:
        next_job(queue).reject()
        wait_until_finished(client, name)
    for call in (client.admin.dead_letters, client.admin.redrive):
        with pytest.raises(logeion.ConfigError, match="keeps no dead letters"):
            call(name)


def test_a_queue_that_reads_its_own_letters_makes_no_further_ones(client):
    name = jobs(client, [b"a"])
    with client.queue(name, group=name) as queue:
        next_job(queue).reject()
        wait_until_finished(client, name)
    with client.queue(f"dlq.{name}", group=name) as queue:
        next_job(queue).reject().result(PATIENCE_S)
        wait_until_finished(client, name)
    assert len(client.admin.dead_letters(name)) == 1


@pytest.mark.parametrize("safe", [{}, {"safe": True}])
def test_beside_an_older_node_a_worker_sets_its_queue_up(client, needs_setup, safe):
    name = jobs(client, [b"a"])
    with client.queue(name, group=name, **safe) as queue:
        next_job(queue).accept()
    assert own_settings(client, name) == {
        "share.auto.offset.reset": "earliest",
        "share.isolation.level": "read_committed",
        "errors.deadletterqueue.topic.name": f"dlq.{name}",
        RETRY_DELAY: "10000",
    } | ({COPY: "true"} if safe else {})


def test_first_workers_set_a_queue_up_together_and_keep_its_own_settings(client, needs_setup):
    name = jobs(client, [b"a", b"b", b"c"])
    own = {RETRY_DELAY: "0", "errors.deadletterqueue.topic.name": f"dlq.own-{name}"}
    client.admin.alter_queue(name, set_values=own)

    def work(_: int) -> None:
        with client.queue(name, group=name) as queue:
            next_job(queue).reject()

    with ThreadPoolExecutor(3) as threads:
        list(threads.map(work, range(3)))
    assert {letter.value for letter in records(client, f"dlq.own-{name}", 3)} == {b"a", b"b", b"c"}
    assert own.items() <= own_settings(client, name).items()


def test_each_name_of_a_queue_gets_its_own_valid_topic(client: logeion.Client) -> None:
    topics = {default_dead_letter_topic(group) for group in ("a b", "a/b", "a-b", "ä", "x" * 250, "x" * 251)}
    assert len(topics) == 6
    for topic in topics:
        client.admin.create_topic(topic, validate_only=True)


@pytest.mark.parametrize(
    ("configs", "repair"),
    [({}, f"{TAKES_LETTERS}=true"), ({TAKES_LETTERS: "true", "cleanup.policy": "compact"}, "cleanup.policy=delete")],
)
def test_a_topic_that_cannot_keep_letters_is_refused(client, needs_setup, configs, repair):
    name = jobs(client, [b"a"])
    client.admin.create_topic(f"dlq.{name}", configs=configs)
    with client.queue(name, group=name) as queue, pytest.raises(logeion.ConfigError, match=repair):
        next_job(queue)


@pytest.mark.parametrize("blocking", [True, False])
def test_a_run_to_the_end_leaves_the_retry_of_a_failed_job_and_raises_its_error(client, bootstrap, blocking):
    name, done = jobs(client, [b"[0]", b"[1]", b"[2]"]), []
    topic = logeion.Topic(name, value=Divisor)

    def divide(job):
        done.append(2 // job.value.number)

    async def main():
        async with logeion.aio.connect(bootstrap) as aio:
            await aio.queue(topic, group=name, until="end").run(divide)

    with pytest.raises(ZeroDivisionError, match=rf"{name}\[0\] offset 0"):
        if blocking:
            with client.queue(topic, group=name, until="end") as queue:
                queue.run(divide)
        else:
            asyncio.run(main())
    assert done == [2, 1] and lags(client, name) == {1}


def test_a_run_to_the_end_raises_for_an_undecodable_job_but_not_for_one_that_is_rejected_or_mended(client):
    name, done = jobs(client, [b"1", b"2"]), []

    def work(job):
        if job.value == 1:
            raise logeion.RejectError("no stock")
        done.append(1 / (job.delivery_count - 1))

    def run_to_end():  # the first retry has no delay
        with client.queue(logeion.Topic(name, value=int), group=name, until="end") as queue:
            queue.run(work)

    run_to_end()
    assert done == [1]
    with client.producer() as producer:
        producer.send(name, b"junk")
    with pytest.raises(logeion.DecodeError):
        run_to_end()


def test_a_worker_that_is_not_safe_takes_the_queue_as_it_is(client, needs_setup):
    name = jobs(client, [b"a"])
    with client.queue(name, group=name, safe=False) as queue:
        next_job(queue).accept()
    assert own_settings(client, name) == {"share.auto.offset.reset": "earliest"}
    with pytest.raises(logeion.ConfigError, match="True or False"):
        client.queue(name, group=name, safe="no")


def test_the_dead_letters_of_old_jobs_are_new_records(client: logeion.Client) -> None:
    name, unreadable, now_ms = jobs(client, [], configs={"retention.ms": "-1"}), jobs(client, []), time.time() * 1000
    with client.producer() as producer:
        for value in (b"junk", b"1"):
            producer.send(name, value, timestamp_ms=10**12)
    topic = logeion.Topic(name, value=int, on_decode_error=f"dead-letter:{unreadable}")
    with client.queue(topic, group=name) as queue:
        next_job(queue).reject()
    wait_until_finished(client, name)
    assert all(records(client, letters, 1)[0].timestamp_ms >= now_ms for letters in (unreadable, f"dlq.{name}"))


@pytest.mark.parametrize("blocking", [True, False])
def test_run_survives_jobs_that_raise_or_cannot_be_decoded(client, bootstrap, blocking, caplog):
    name, done = jobs(client, [b"[0]", b"junk", b"[-1]", b"[1]", b"[2]"], QUICK), []
    topic = logeion.Topic(name, value=Divisor)

    def divide(job: logeion.Job[bytes, Divisor]) -> None:
        done.append(2 // job.value.number)

    async def main() -> None:
        async def divide_later(job: logeion.Job[bytes, Divisor]) -> None:
            await asyncio.sleep(0)
            divide(job)

        async with logeion.aio.connect(bootstrap) as aio:
            queue = aio.queue(topic, group=name, max_jobs=3)
            running = asyncio.create_task(queue.run(divide_later))
            await asyncio.to_thread(wait_until_finished, client, name)
            queue.stop()
            await running

    if blocking:
        with ThreadPoolExecutor(1) as threads, client.queue(topic, group=name) as queue:
            running = threads.submit(queue.run, divide)
            wait_until_finished(client, name)
        running.result()
    else:
        asyncio.run(main())
    assert sorted(done) == [1, 2]
    assert {letter.value for letter in records(client, f"dlq.{name}", 3)} == {b"[0]", b"junk", b"[-1]"}
    # Of the 15 failures, ten get a line. A kind that is new gets one too, and a count stands for the others.
    entries = [message for message in caplog.messages if message.startswith(f"queue {name!r}: ")]
    (count,) = (int(message.split()[0]) for message in caplog.messages if " more jobs of queue " in message)
    assert len(entries) + count == 15 and len(entries) <= 12
    assert all(any(text in entry for entry in entries) for text in ("ZeroDivisionError", "cannot be read in attempt 1"))
    assert "on_decode_error" not in caplog.text and caplog.text.count(f"`logeion queue letters {name}`") == 1


def test_the_commands_say_that_a_failing_job_waits_for_its_retry(client, bootstrap):
    name = jobs(client, [b"a"], {RETRY_DELAY: "600000"})
    with client.queue(name, group=name) as queue:
        next_job(queue).release("not now")
    for command in (["describe", name], ["ls"]):
        show = partial(run_logeion, "queue", *command, "-b", bootstrap)
        until(lambda show=show: re.search(rf"{name} .* waits to retry", show().stdout), PATIENCE_S)


def test_run_accepts_no_job_whose_handler_has_not_run(client: logeion.Client, bootstrap: str) -> None:
    name = jobs(client, [b"a"])

    async def awaited(job: Any) -> None:
        job.reject()

    def yielding(job: Any) -> Iterator[None]:
        yield job.reject()

    async def main() -> None:
        async with logeion.aio.connect(bootstrap) as aio:
            await aio.queue(name, group=name).run(yielding)

    with client.queue(name, group=name) as queue:
        for handler, reason in ((None, "one job"), (lambda: 0, "one job"), (awaited, "aio"), (yielding, "yield")):
            with pytest.raises(logeion.ConfigError, match=reason):
                queue.run(handler)
        assert next_job(queue).delivery_count == 2
    with pytest.raises(logeion.ConfigError, match="yield"):
        asyncio.run(main())


def test_a_job_that_keeps_the_gil_gets_an_error_that_names_the_setting(client, caplog):
    name = jobs(client, [b"slow"], {LOCK: "1000"})
    with client.queue(name, group=name, safe=False) as queue:

        def keep_the_gil(job: logeion.Job[bytes, bytes]) -> None:
            if job.delivery_count > 2:
                queue.stop()
                return
            ctypes.PyDLL(None).usleep(1_100_000)

        queue.run(keep_the_gil)
    errors = [record.getMessage() for record in caplog.records if record.levelname == "ERROR"]
    assert errors and all("GIL" in error and f"logeion queue config {name} --set {LOCK}=" in error for error in errors)


def test_bad_jobs_do_not_end_a_supervised_worker(client: logeion.Client, bootstrap: str, tmp_path: Path) -> None:
    bad = [b"{}", b"junk", b'{"from": 1}']
    name = jobs(client, bad + [b'{"to": "ada"}'] * 10, QUICK)
    program = f"""
import logeion

with logeion.connect() as client:
    queue = client.queue(logeion.Topic({name!r}, value=dict), group={name!r})
    queue.run(lambda job: print("write to", job.value["to"]))
"""
    with running_job(tmp_path, bootstrap, name, python(program), environment={"PYTHONUNBUFFERED": "1"}) as runner:
        wait_until_finished(client, name)
        until(lambda: runner.log.read_text().count("write to ada") == 10, PATIENCE_S, runner.log_tail)
        assert runner.instance(0).restarts == 0
    assert {letter.value for letter in records(client, f"dlq.{name}", 3)} == set(bad)


@pytest.mark.parametrize(("may_describe", "days"), [(True, 90), (False, 7)])
def test_dead_letters_stay_for_90_days_if_the_default_is_known_to_be_less(
    client, needs_setup, monkeypatch, may_describe, days
):
    if not may_describe:
        monkeypatch.setattr(
            Admin, "broker_configs", AsyncMock(side_effect=logeion.errors.ClusterAuthorizationFailedError)
        )
    name = jobs(client, [b"a"])
    with client.queue(name, group=name) as queue:
        next_job(queue)
    settings = {setting.name: setting.value for setting in client.admin.topic_configs(f"dlq.{name}")}
    assert settings["retention.ms"] == str(days * 86_400_000)
