"""A Queue's machine beside a log that is a list of batches, and a ledger that stores its progress."""

from __future__ import annotations

from bisect import bisect_left
from typing import Any

from logeion.actors import messages as m
from logeion.actors.queues import records
from logeion.actors.queues.ledger import Ledger
from logeion.actors.queues.machine import Batch, QueueMachine
from logeion.actors.rules.queue_settings import KEYS, QueueSettings

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
RECORD_BYTES = 10
TOPIC = "a" * 32


def hello(epoch: int = 0, *, node: int = 1, incarnation: int = 1, topic_id: str = TOPIC) -> m.Hello:
    return m.Hello(
        actor="queue",
        kind="queue",
        node=node,
        pid=1,
        incarnation=incarnation,
        topic_id=topic_id,
        partition=0,
        epoch=epoch,
    )


def replayed(log: list[tuple[records.QueueKey, records.Value]], end: int = 0) -> Ledger:
    """A new store's ledger, from these records as the log holds them."""
    ledger = Ledger(end or len(log))
    for key, value in log:
        record = records.encode(key, value)
        assert record.key is not None
        ledger.apply_record(*records.decode(record.key, record.value))
    return ledger


class World:
    """``sizes`` are the records of each batch. A negative size counts offsets with nothing to deliver.

    The group has Kafka's five attempts without a delay, unless ``settings`` say otherwise. None leaves a setting unset.
    """

    def __init__(self, *sizes: int, **settings: Any) -> None:
        own = {"delivery_limit": 5, "retry_delay_ms": 0} | settings
        configs = {KEYS[name]: str(value) for name, value in own.items() if value is not None}
        self.batches: list[Batch] = []
        self.now = 1_000_000
        self.epoch = 0
        self.ledger = Ledger(0)
        self.machine = QueueMachine(m.QueueProgress(0), QueueSettings.from_configs(configs), self.now)
        self.log = self.ledger.open_writer_session("lane", hello(), m.OpenProgress(group="g")).records
        self.store(whole=True)
        self.append(*sizes)

    @property
    def end(self) -> int:
        return self.batches[-1].last + 1 if self.batches else 0

    def append(self, *sizes: int) -> None:
        for size in sizes:
            first = self.end
            span = m.FileSpan(0, (1, 1), first * RECORD_BYTES, size * RECORD_BYTES, first) if size > 0 else None
            self.batches.append(Batch(first, first + abs(size) - 1, span))

    def batch_at(self, offset: int) -> Batch | None:
        at = bisect_left(self.batches, offset, key=lambda batch: batch.last)
        return self.batches[at] if at < len(self.batches) else None

    def fetch(
        self, member: str = "a", most: int = 500, *, exact: bool = False, max_bytes: int = 1 << 20, lane: str = "one"
    ) -> list[tuple[int, int, int]]:
        wish = m.Acquire(member=member, max_records=most, max_bytes=max_bytes, exact=exact)
        ranges, self.spans = self.machine.acquire_records(wish, lane, self.batch_at, self.now)
        return ranges

    def ack(self, *ranges: tuple[int, ...], member: str = "a", renews: bool = False) -> None:
        typed = [(first, last, bytes(types)) for first, last, *types in ranges]
        self.machine.apply_acknowledgements(m.Acknowledge(member=member, ranges=typed, renews=renews), self.now)

    def postpone(self, first: int, last: int, ms: int, member: str = "a") -> None:
        message = m.Acknowledge(member=member, ranges=[(first, last, bytes([RELEASE]))], postponed_ms={first: ms})
        self.machine.apply_acknowledgements(message, self.now)

    def wait(self, ms: int) -> None:
        self.now += ms
        self.machine.on_timer(self.now)

    def store(self, *, whole: bool = False) -> None:
        message = m.StoreProgress(progress=self.machine.pop_changes(whole=whole), whole=whole)
        self.log += self.ledger.store_progress("lane", 1, message).records

    def change_leaders(self) -> None:
        """Store the changes. Then the Queue and its store end, and new ones go on from the log."""
        self.store()
        self.ledger, self.epoch = replayed(self.log), self.epoch + 1
        step = self.ledger.open_writer_session("lane", hello(self.epoch), m.OpenProgress(group="g"))
        self.log += step.records
        opened = step.answer
        assert opened.progress is not None
        self.machine = QueueMachine(opened.progress, self.machine.settings, self.now, self.end)
        self.store(whole=True)
