"""A minimal client on one socket, which measures a broker without the cost of a full client.

It sends prepared batches, so that the size and number of batches and requests are exactly known. It uses nothing
of the product. ``wire_client.py`` sends any request through the product's codec.
"""

from __future__ import annotations

import contextlib
import socket
import struct
import time
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import Self

from fastcrc import crc32

PRODUCE, FETCH, LIST_OFFSETS, API_VERSIONS, CREATE_TOPICS = 0, 1, 2, 18, 19
CORRELATION_ID = 1


def varint(value: int) -> bytes:
    value = (value << 1) ^ (value >> 63)
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)
    return bytes(out)


def batch(count: int, value: bytes) -> bytes:
    """A RecordBatch v2 of `count` records with the same value and the current time, without keys and producer id."""
    records = bytearray()
    for i in range(count):
        record = b"\0" + varint(0) + varint(i) + varint(-1) + varint(len(value)) + value + varint(0)
        records += varint(len(record)) + record
    now = int(time.time() * 1000)
    checked = struct.pack(">hiqqqhii", 0, count - 1, now, now, -1, -1, -1, count) + bytes(records)
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32.iscsi(checked)) + checked


def text(value: str) -> bytes:
    data = value.encode()
    return struct.pack(">h", len(data)) + data


def text_at(data: bytes, at: int) -> tuple[str, int]:
    """The string at this position ("" for null), and the position after it."""
    end = at + 2 + max(struct.unpack_from(">h", data, at)[0], 0)
    return data[at + 2 : end].decode(), end


class Connection:
    """One connection to a Kafka port. ``source`` is the address that it comes from. Raises OSError."""

    def __init__(self, bootstrap: str, source: str = "", *, timeout_s: float = 30.0) -> None:
        host, _, port = bootstrap.rpartition(":")
        self.socket = socket.create_connection(
            (host.strip("[]"), int(port)), timeout_s, (source, 0) if source else None
        )
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def frame(self) -> bytes:
        """The next answer, without its size."""
        return self._exactly(int.from_bytes(self._exactly(4)))

    def _exactly(self, size: int) -> bytes:
        chunks = []
        while size:
            chunks.append(self.socket.recv(size))
            if not chunks[-1]:
                raise ConnectionError("the broker closed the connection")
            size -= len(chunks[-1])
        return b"".join(chunks)


class RawClient(Connection):
    """Packs requests by hand. Several requests may be sent before their answers, which arrive in order."""

    def send(self, key: int, version: int, *body: bytes) -> None:
        size = sum(map(len, body)) + 10
        self.socket.sendall(b"".join((struct.pack(">ihhih", size, key, version, CORRELATION_ID, -1), *body)))

    def receive(self) -> bytes:
        """The body of the next answer, after its correlation id."""
        frame = self.frame()
        assert int.from_bytes(frame[:4]) == CORRELATION_ID
        return frame[4:]

    def create_topic(
        self,
        topic: str,
        partitions: int,
        configs: dict[str, str] | None = None,
        within_s: float = 60.0,
        *,
        factor: int = 1,
    ) -> None:
        """Creates a topic. Tries again on errors, because a broker that has just started may not be ready for it."""
        entries = b"".join(text(name) + text(value) for name, value in (configs or {}).items())
        body = struct.pack(">i", 1) + text(topic) + struct.pack(">ihi", partitions, factor, 0)
        body += struct.pack(">i", len(configs or {})) + entries + struct.pack(">ib", 30_000, 0)
        deadline = time.monotonic() + within_s
        while True:
            self.send(CREATE_TOPICS, 2, body)
            (code,) = struct.unpack_from(">h", self.receive(), 4 + 4 + len(text(topic)))
            if not code:
                return
            if time.monotonic() > deadline:
                raise RuntimeError(f"creating {topic}: error {code}")
            time.sleep(0.002)

    def create_topics(self, topics: Mapping[str, int], within_s: float = 60.0) -> None:
        """Creates topics with the given partitions and one replica, in one request. Tries again like `create_topic`."""
        deadline = time.monotonic() + within_s
        while True:
            each = (text(topic) + struct.pack(">ihii", count, 1, 0, 0) for topic, count in topics.items())
            self.send(CREATE_TOPICS, 2, struct.pack(">i", len(topics)), *each, struct.pack(">ib", 60_000, 0))
            errors = self.topic_errors()
            if not errors:
                return
            if time.monotonic() > deadline:
                raise RuntimeError(f"creating topics: errors {errors}")
            topics = {topic: topics[topic] for topic in errors}
            time.sleep(0.02)

    def topic_errors(self) -> dict[str, int]:
        """The error codes in the next CreateTopics answer, by topic."""
        answer, at = self.receive(), 8
        errors = {}
        for _ in range(struct.unpack_from(">i", answer, 4)[0]):
            topic, at = text_at(answer, at)
            (code,) = struct.unpack_from(">h", answer, at)
            at = text_at(answer, at + 2)[1]
            if code:
                errors[topic] = code
        return errors

    def settle_all(self, requests: Sequence[Mapping[str, Sequence[int]]], within_s: float, in_flight: int = 5) -> None:
        """Writes one record to each partition of each request. Refused partitions are tried again."""
        record, deadline = batch(1, b"settle"), time.monotonic() + within_s
        left, sent = deque(requests), 0
        while left or sent:
            while left and sent < in_flight:
                self.produce_to_all(left.popleft(), record)
                sent += 1
            refused = self.refused()
            sent -= 1
            if refused:
                if time.monotonic() > deadline:
                    raise TimeoutError(f"not writable in {within_s} s: {refused}")
                time.sleep(0.02)
                left.appendleft(refused)

    def produce_to_all(self, topics: Mapping[str, Sequence[int]], records: bytes) -> None:
        """Sends the same batch to all these partitions in one request. Call `refused` for its answer."""
        body = [struct.pack(">hhii", -1, -1, 30_000, len(topics))]
        for topic, partitions in topics.items():
            body.append(text(topic) + struct.pack(">i", len(partitions)))
            body += (struct.pack(">ii", partition, len(records)) + records for partition in partitions)
        self.send(PRODUCE, 7, *body)

    def refused(self) -> dict[str, list[int]]:
        """The partitions that have an error in the next Produce answer."""
        answer, at = self.receive(), 4
        refused: dict[str, list[int]] = {}
        for _ in range(struct.unpack_from(">i", answer)[0]):
            topic, at = text_at(answer, at)
            end = at + 4 + 30 * struct.unpack_from(">i", answer, at)[0]
            for partition, code in struct.iter_unpack(">ih24x", answer[at + 4 : end]):
                if code:
                    refused.setdefault(topic, []).append(partition)
            at = end
        return refused

    def produce(self, topic: str, partition: int, records: bytes, *, acks: int = -1) -> None:
        """Sends one batch, by default with acks=all. Call `produced` for its answer."""
        head = struct.pack(">hhii", -1, acks, 30_000, 1) + text(topic) + struct.pack(">iii", 1, partition, len(records))
        self.send(PRODUCE, 7, head, records)

    def produced(self, topic: str) -> int:
        """The error code of the next Produce answer."""
        answer = self.receive()
        (code,) = struct.unpack_from(">h", answer, 4 + len(text(topic)) + 4 + 4)
        return int(code)

    def produce_many(self, topic: str, partitions: int, records: bytes, count: int, in_flight: int = 5) -> None:
        """Sends `count` requests of one batch each, to the partitions in turn."""
        waiting: deque[int] = deque()
        for i in range(count):
            if len(waiting) == in_flight:
                waiting.popleft()
                self.must_be_acked(topic)
            self.produce(topic, i % partitions, records)
            waiting.append(i)
        for _ in waiting:
            self.must_be_acked(topic)

    def settle(self, topic: str, partitions: int, value: bytes = b"settle", within_s: float = 60.0) -> None:
        """Writes one record to each partition. Tries again until the partition has a leader."""
        record = batch(1, value)
        deadline = time.monotonic() + within_s
        for partition in range(partitions):
            self.produce(topic, partition, record)
            while code := self.produced(topic):
                if time.monotonic() > deadline:
                    raise TimeoutError(f"{topic}-{partition} not writable in {within_s} s, last error {code}")
                time.sleep(0.01)
                self.produce(topic, partition, record)

    def fetch(self, topic: str, partition: int, offset: int, max_bytes: int) -> bytes:
        """The record batches of one Fetch v4, which waits for at most half a second."""
        return bytes(self._fetch(topic, partition, offset, max_bytes))

    def _fetch(self, topic: str, partition: int, offset: int, max_bytes: int) -> memoryview:
        body = struct.pack(">iiiib", -1, 500, 1, max_bytes, 0) + struct.pack(">i", 1) + text(topic)
        self.send(FETCH, 4, body, struct.pack(">iiqi", 1, partition, offset, max_bytes))
        answer = memoryview(self.frame())[4:]
        at = 4 + 4 + len(text(topic)) + 4
        index, code, _, _, aborted = struct.unpack_from(">ihqqi", answer, at)
        assert index == partition
        if code:
            raise RuntimeError(f"fetch of {topic}-{partition} at {offset}: error {code}")
        at += 26 + max(aborted, 0) * 16
        (size,) = struct.unpack_from(">i", answer, at)
        return answer[at + 4 : at + 4 + max(size, 0)]

    def end_offset(self, topic: str, partition: int) -> int:
        """The partition's end offset, from ListOffsets v1."""
        body = struct.pack(">ii", -1, 1) + text(topic) + struct.pack(">iiq", 1, partition, -1)
        self.send(LIST_OFFSETS, 1, body)
        answer = self.receive()
        _, code, _, offset = struct.unpack_from(">ihqq", answer, 4 + len(text(topic)) + 4)
        if code:
            raise RuntimeError(f"end of {topic}-{partition}: error {code}")
        return int(offset)

    def fetch_many(self, topic: str, partition: int, offset: int, end: int, max_bytes: int = 1 << 20) -> int:
        """Reads from `offset` to `end` and parses only the batch headers. Returns the number of bytes received."""
        total = 0
        while offset < end:
            records = self._fetch(topic, partition, offset, max_bytes)
            total += len(records)
            at = 0
            while at + 61 <= len(records):
                base, length = struct.unpack_from(">qi", records, at)
                (last,) = struct.unpack_from(">i", records, at + 23)
                if at + 12 + length > len(records):
                    break
                offset = base + last + 1
                at += 12 + length
        return total

    def must_be_acked(self, topic: str) -> None:
        code = self.produced(topic)
        if code:
            raise RuntimeError(f"produce to {topic}: error {code}")


def serves(bootstrap: str, timeout_s: float = 20.0) -> bool:
    """Whether a broker answers ApiVersions at this address now."""
    try:
        with RawClient(bootstrap, timeout_s=timeout_s) as client:
            client.send(API_VERSIONS, 0)
            client.receive()
    except OSError:
        return False
    return True


@contextlib.contextmanager
def connected_when_up(bootstrap: str, within_s: float) -> Iterator[RawClient]:
    """A connection to a starting broker. Tries every 2 ms until the broker answers ApiVersions."""
    deadline = time.monotonic() + within_s
    while True:
        with contextlib.suppress(OSError):
            client = RawClient(bootstrap, timeout_s=within_s)
            client.send(API_VERSIONS, 0)
            client.receive()
            break
        if time.monotonic() > deadline:
            raise TimeoutError(f"{bootstrap} does not answer after {within_s} s")
        time.sleep(0.002)
    with client:
        yield client


def first_ack(bootstrap: str, topic: str, *, create: bool, within_s: float = 60.0) -> float:
    """The monotonic time of the first acknowledged record. Tries again until a record is acknowledged."""
    record = batch(1, b"first")
    deadline = time.monotonic() + within_s
    with connected_when_up(bootstrap, within_s) as client:
        if create:
            client.create_topic(topic, 1)
        while True:
            client.produce(topic, 0, record)
            code = client.produced(topic)
            if code == 0:
                return time.monotonic()
            if time.monotonic() > deadline:
                raise TimeoutError(f"no ack in {within_s} s, last error {code}")
            time.sleep(0.002)
