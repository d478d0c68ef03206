"""One batch of dead letters (KIP-1191). Pure.

A copied record keeps its bytes, from its key to its last header. The headers that tell its origin follow its own.
"""

from __future__ import annotations

from collections.abc import Container
from typing import NamedTuple

from logeion.log.steps import Steps
from logeion.wire.batch import HEADER_SIZE, BatchHeader, new_batch
from logeion.wire.spans import iter_record_pages, write_record_prefix
from logeion.wire.varints import append_zigzag_varint, read_zigzag_varint

from .reasons import Failure
from .runs import Run

REJECTED, EXHAUSTED = "Offset rejected by client.", "Offset delivery count exceeded the threshold."
CROWDED_OUT = "Offset given up early: too many records wait for a retry."
# Why a letter lacks the copy that its group has asked for.
GONE = "The record was deleted by retention or compaction."
TOO_LARGE = "The record is too large for this topic."
UNREADABLE = "The record cannot be decoded."

# The key, the value and the number of headers of a letter without a copy.
_NOTHING = b"\x01\x01\x00"
# The most bytes of a record before its key.
_RECORD_HEAD = 16


class Original(NamedTuple):
    """A job's record. ``data`` has its bytes from the key on."""

    timestamp: int
    data: bytes


def find_records(header: BatchHeader, wanted: Container[int], body: memoryview) -> Steps[dict[int, Original]]:
    """The records with these offsets in a batch's decompressed body."""
    found = {}
    for page in iter_record_pages(body, header):
        for delta, timestamp, _, _, key_at, end in page:
            if header.base_offset + delta in wanted:
                found[header.base_offset + delta] = Original(timestamp, bytes(body[key_at:end]))
        yield None
    return found


class Letters:
    """Collects the letters of one group and partition, for a batch of at most ``max_bytes``."""

    def __init__(self, group: str, topic: str, partition: int, max_bytes: int, delivery_limit: int) -> None:
        self._delivery_limit = delivery_limit
        self.count: int = 0
        self._group, self._topic, self._partition = group, topic, partition
        self._room = max_bytes - HEADER_SIZE - _RECORD_HEAD
        self._body = bytearray()

    def try_add_dead_letter(
        self,
        offset: int,
        run: Run,
        record: bytes | None = None,
        omitted: str = "",
        failure: Failure | None = None,
        timestamp: int | None = None,
    ) -> bool:
        """Add the letter for this offset of the run. Returns False if it must wait for the next batch.

        A letter without a copy gets the record's ``timestamp``, by which a redrive recognises the original.
        """
        # A reason never costs a letter its copy, and its text goes only with the copy.
        forms = [(record, "", _failure_headers(failure, with_text=True)), (record, "", {})] if record else []
        omitted = TOO_LARGE if record else omitted
        stamp: dict[str, object] = {} if timestamp is None else {"timestamp": timestamp}
        forms += (_NOTHING, omitted, _failure_headers(failure, with_text=False) | stamp), (_NOTHING, omitted, stamp)
        for form in forms:
            letter = self._encode_dead_letter(offset, run, *form)
            if len(letter) <= self._room:
                break
        if self.count and len(self._body) + len(letter) > self._room:
            return False
        write_record_prefix(self._body, 0, self.count, len(letter))
        self._body += letter
        self.count += 1
        return True

    def _encode_dead_letter(
        self, offset: int, run: Run, record: bytes, omitted: str, why: dict[str, object]
    ) -> bytearray:
        headers: dict[str, object] = {
            "topic": self._topic,
            "partition": self._partition,
            "offset": offset,
            "group": self._group,
            "delivery.count": run.count,
            "message": REJECTED if run.rejected else CROWDED_OUT if run.count < self._delivery_limit else EXHAUSTED,
            **why,
        }
        if omitted:
            headers["omitted"] = omitted
        at = 0
        for _ in ("key", "value"):
            size, at = read_zigzag_varint(record, at)
            at += max(size, 0)
        own, headers_at = read_zigzag_varint(record, at)
        letter = bytearray(record[:at])
        append_zigzag_varint(letter, own + len(headers))
        letter += record[headers_at:]
        for name, value in headers.items():
            for text in (f"__dlq.errors.{name}", str(value)):
                data = text.encode("utf-8", "surrogatepass")
                append_zigzag_varint(letter, len(data))
                letter += data
        return letter

    def build_batch(self, now_ms: int) -> bytes:
        """The batch of all letters."""
        return new_batch(
            self._body,
            last_offset_delta=self.count - 1,
            base_timestamp=now_ms,
            max_timestamp=now_ms,
            count=self.count,
        )


def _failure_headers(failure: Failure | None, *, with_text: bool) -> dict[str, object]:
    if failure is None:
        return {}
    parts = {"exception": failure.reason.exception, "reason": failure.reason.text if with_text else ""}
    given = {name: text for name, text in parts.items() if text}
    return {**given, "reason.delivery.count": failure.attempt} if given else {}
