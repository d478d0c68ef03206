"""The topics of a program, as a client reads and writes them. The calls raise LogeionError."""

from __future__ import annotations

import contextlib
import time
from collections.abc import AsyncIterator

import msgspec

from logeion.client.admin.admin import Admin
from logeion.client.consumer.consumer import EARLIEST, LATEST, Consumer
from logeion.client.consumer.scan import Scan
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.client.producer.producer import Producer
from logeion.console import jobs
from logeion.console.jobs import Job, Order, Restart, RunnerStatus
from logeion.wire.errors import (
    CorruptMessageError,
    InvalidConfigError,
    OversizedError,
    PolicyViolationError,
    TopicAlreadyExistsError,
    UnknownTopicOrPartitionError,
)
from logeion.wire.records import Record, decode_batch_records

HOUR_MS = 3_600_000
# The brokers stamp the reports, so the clocks of the program's hosts do not matter.
# The last report of a lost program is a finding for as long as it is kept, so only the size limit is small.
STATUS_SETTINGS = {
    "retention.ms": str(7 * 24 * HOUR_MS),
    "retention.bytes": str(2**20),
    "segment.ms": str(HOUR_MS),
    "message.timestamp.type": "LogAppendTime",
}
ORDERS_SETTINGS = {"cleanup.policy": "compact", "segment.ms": str(24 * HOUR_MS)}
# A larger batch is not from a runner or from `logeion program`, and is skipped.
BATCH_BYTES, BATCH_RECORDS = 2**20, 1_000


class JobTopics:
    """The reports, the errors and the orders of one program. All are in partition 0."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self._cluster, self._name = cluster, name
        self._status, self._orders = jobs.STATUS_PREFIX + name, jobs.ORDERS_PREFIX + name
        self._offsets = Consumer(cluster)
        self._producer: Producer | None = None
        # How far the orders have been read.
        self._topic_id, self._position = "", 0
        self._newest: dict[type, Order] = {}

    async def aclose(self) -> None:
        """Records that are not acknowledged yet are dropped."""
        if self._producer is not None:
            await self._producer.close(flush=False, told=True)
        await self._offsets.close()

    # For the runner

    async def publish_status(self, status: RunnerStatus) -> None:
        """Publish a report. The topic is created if it is missing."""
        await self._ensure_topic(self._status, STATUS_SETTINGS)
        report = jobs.fit_report(status.without_error_texts())
        await self._produce_json_record(self._status, status.record_key.encode(), report)

    async def publish_error_texts(self, status: RunnerStatus) -> None:
        """Publish the errors of a report, with their texts. The topic is created if it is missing."""
        await self._ensure_topic(topic := jobs.ERRORS_PREFIX + self._name, STATUS_SETTINGS)
        errors = RunnerStatus(host=status.host, run=status.run, error=status.error, crash=status.crash)
        await self._produce_json_record(topic, status.record_key.encode(), errors)

    async def fetch_latest_orders(self, host: str) -> list[Order]:
        """The newest order of each kind for this host. The topic is created if it is missing."""
        topic_id = await self._ensure_topic(self._orders, ORDERS_SETTINGS)
        end = (await self._offsets.offsets(self._orders, [0], LATEST))[0]
        if topic_id != self._topic_id:
            self._topic_id, self._position, self._newest = topic_id, 0, {}
        if end > self._position:
            async for record in self._read_records(self._orders, topic_id, self._position, end):
                order = jobs.decode_runner_command(record.value)
                if order is not None and (not isinstance(order, Restart) or order.host == host):
                    self._newest[type(order)] = order
        self._position = end
        return list(self._newest.values())

    async def _ensure_topic(self, topic: str, settings: dict[str, str]) -> str:
        """The topic's id."""
        try:
            return (await self._cluster.topic(topic, fresh=True)).topic_id
        except UnknownTopicOrPartitionError:
            with contextlib.suppress(TopicAlreadyExistsError):
                try:
                    await Admin(self._cluster).create_topic(topic, partitions=1, configs=settings)
                except PolicyViolationError, InvalidConfigError:
                    # Hosted brokers refuse short segments, which only free the disk sooner.
                    settings = {key: value for key, value in settings.items() if key != "segment.ms"}
                    await Admin(self._cluster).create_topic(topic, partitions=1, configs=settings)
            return (await self._cluster.topic(topic, fresh=True)).topic_id

    # For operators

    async def publish_runner_command(self, order: Order) -> None:
        """Publish an order. Raises UnknownTopicOrPartitionError if no runner has created the topic."""
        await self._cluster.topic(self._orders)
        await self._produce_json_record(self._orders, jobs.order_record_key(order), order)

    async def fetch_job_status(self) -> Job:
        """The program as its runners have reported it."""
        topic_id = (await self._cluster.topic(self._status)).topic_id
        end = (await self._offsets.offsets(self._status, [0], LATEST))[0]
        reports = [
            (record.timestamp, _decode_truncated(record.key), _decode_truncated(record.value))
            async for record in self._read_records(self._status, topic_id, end - jobs.REPORTS_MAX, end)
        ]
        return jobs.job_from_reports(self._name, reversed(reports), time.time_ns() // 1_000_000)

    async def _produce_json_record(self, topic: str, key: bytes, value: msgspec.Struct) -> None:
        if self._producer is None:
            limit_ms = int(1000 * self._cluster.deadline_s)
            # Not idempotent: a repeated report or order does no harm, and a refused one leaves the producer usable.
            self._producer = await Producer(
                self._cluster,
                enable_idempotence=False,
                linger_ms=0,
                delivery_timeout_ms=limit_ms,
                request_timeout_ms=limit_ms,
                max_block_ms=limit_ms,
            ).__aenter__()
        await self._producer.send(topic, msgspec.json.encode(value), key, partition=0)

    async def _read_records(self, topic: str, topic_id: str, start: int, end: int) -> AsyncIterator[Record]:
        start = max(start, (await self._offsets.offsets(topic, [0], EARLIEST))[0])
        scan = Scan(self._cluster, TopicPartition(topic, 0), topic_id, committed=False)
        async for header, batch, shown in scan.iter_batches(start, end):
            with contextlib.suppress(CorruptMessageError, OversizedError):
                for record in (
                    decode_batch_records(batch, header, max_bytes=BATCH_BYTES, max_records=BATCH_RECORDS)
                    if shown
                    else ()
                ):
                    if record.offset >= start:
                        yield record


def _decode_truncated(data: bytes | None) -> str:
    return (data or b"")[: jobs.REPORT_BYTES].decode(errors="replace")
