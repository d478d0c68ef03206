"""The load of a scenario: an idempotent producer with acks=all, and a member of a group, each in a thread."""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from collections.abc import Iterator

from logeion.client.blocking.client import Client
from logeion.client.producer.deliveries import RecordMetadata
from logeion.errors import LogeionError

from .file import LoadSettings
from .report import Seen

POLL_S = 0.1
CLOSE_S = 10.0
# A partition that gives no record for this long is read to its end.
SILENT_S = 10.0


class Load:
    """``name`` is that of the topic and of the group. The load runs within ``with``."""

    def __init__(self, client: Client, name: str, settings: LoadSettings) -> None:
        self._client = client
        self._name = name
        self._settings = settings
        self.seen: list[Seen] = [Seen() for _ in range(settings.partitions)]
        self.errors: list[tuple[float, str]] = []
        self._over = threading.Event()
        self._threads = [
            threading.Thread(target=work, daemon=True) for work in (self._produce_loop, self._consume_loop)
        ]

    def __enter__(self) -> Load:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        for thread in self._threads:
            thread.join(2 * CLOSE_S)

    def has_traffic_since(self, moment: float) -> bool:
        """Whether each partition was written and read after this moment."""
        return all(
            times and times[-1] > moment for record in self.seen for times in (record.written_at, record.read_at)
        )

    def _produce_loop(self) -> None:
        producer = self._client.producer(linger_ms=0, max_block_ms=100)
        due = time.monotonic()
        for number in itertools.count():
            due = max(due + 1 / self._settings.rate, time.monotonic())
            if self._over.wait(due - time.monotonic()):
                break
            value = (b"%d" % number).ljust(self._settings.record_bytes)
            for partition in range(len(self.seen)):
                with self._capture_errors():
                    sent = producer.send(self._name, value, partition=partition)
                    sent.add_callback(self._on_record_acked, number).add_errback(self._record_error)
        with self._capture_errors():
            producer.close(CLOSE_S)

    def _on_record_acked(self, number: int, placed: RecordMetadata) -> None:
        seen = self.seen[placed.partition]
        seen.written[number] = placed.offset
        seen.written_at.append(time.monotonic())

    def _consume_loop(self) -> None:
        while not self._over.wait(POLL_S):
            with (
                self._capture_errors(),
                self._client.consume(self._name, group=self._name) as records,
            ):
                while not self._over.is_set():
                    record = records.poll(POLL_S)
                    if (
                        record is not None
                        and (number := int(record.value or -1)) not in self.seen[record.partition].read
                    ):
                        self.seen[record.partition].read[number] = record.offset
                        self.seen[record.partition].read_at.append(time.monotonic())

    @contextlib.contextmanager
    def _capture_errors(self) -> Iterator[None]:
        try:
            yield
        except LogeionError as error:
            self._record_error(error)

    def _record_error(self, error: BaseException) -> None:
        self.errors.append((time.monotonic(), type(error).__name__))

    def reread_topic(self) -> None:
        """Read the whole topic: a record that was read during the faults may be gone by now."""
        ends = {at: max([*record.written.values(), *record.read.values()]) for at, record in enumerate(self.seen)}
        with self._capture_errors(), self._client.consume(self._name, auto_offset_reset="earliest") as records:
            while (record := records.poll(SILENT_S if ends else POLL_S)) is not None:
                self.seen[record.partition].kept[record.offset] = int(record.value or -1)
                if record.offset >= ends.get(record.partition, 0):
                    ends.pop(record.partition, None)
