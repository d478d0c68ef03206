"""What the tests of queues share: a topic with jobs, and a queue of the same name."""

from __future__ import annotations

import uuid
from collections.abc import Iterable
from typing import Any

import logeion
from tests.harness.polling import until

PATIENCE_S = 60.0
LOCK = "share.record.lock.duration.ms"
COPY = "errors.deadletterqueue.copy.record.enable"


def jobs(client: logeion.Client, values: Iterable[bytes], settings: dict[str, str] | None = None, **topic: Any) -> str:
    """The name of a new topic with these jobs. The group of the same name has the ``settings``."""
    name = f"jobs-{uuid.uuid4().hex[:12]}"
    client.admin.create_topic(name, **{"partitions": 1} | topic)
    if settings:
        configure(client, name, settings)
    with client.producer() as producer:
        for value in values:
            producer.send(name, value, b"key of " + value, headers=[("own", value)])
    return name


def configure(client: logeion.Client, name: str, settings: dict[str, str]) -> None:
    client.admin.alter_queue(name, set_values=settings)

    def applied() -> bool:
        return settings.items() <= {setting.name: setting.value for setting in client.admin.queue_configs(name)}.items()

    until(applied, PATIENCE_S, "the settings apply")


def keep_dead_letters(client: logeion.Client, name: str, *, copies: bool, topic: str = "") -> str:
    """Returns the topic of the queue's dead letters: ``topic``, or a new one."""
    if not topic:
        topic = f"dlq.{name}"
        client.admin.create_topic(topic, partitions=1, configs={"errors.deadletterqueue.group.enable": "true"})
    configure(client, name, {"errors.deadletterqueue.topic.name": topic, COPY: str(copies).lower()})
    return topic


def next_job(queue: logeion.Queue[Any, Any]) -> logeion.Job[Any, Any]:
    job = queue.poll(PATIENCE_S)
    assert job is not None, "no job came"
    return job


def records(client: logeion.Client, topic: str, count: int) -> list[logeion.Record[bytes, bytes]]:
    """The first records of a topic."""
    with client.consume(topic, auto_offset_reset="earliest") as consumer:
        return [until(lambda: consumer.poll(1.0), PATIENCE_S, f"a record of {topic}") for _ in range(count)]


def lags(client: logeion.Client, name: str) -> set[int | None]:
    return {backlog.lag for backlog in client.admin.queue_backlog(name).values()}


def wait_until_finished(client: logeion.Client, name: str) -> None:
    until(lambda: lags(client, name) == {0}, PATIENCE_S, lambda: client.admin.queue_backlog(name))
