"""Stores the dead letters of a consumer or a worker."""

from __future__ import annotations

import logging
import math
import shlex
import time
from collections import deque
from collections.abc import Iterator, Sequence
from typing import Any, cast

from logeion.wire import apis, errors
from logeion.wire.acls import Operation
from logeion.wire.letter_topics import LETTER_BYTES, LETTERS_KEPT_MS
from logeion.wire.records import Record as RawRecord

from .. import clock
from ..address_secrets import remove_address_secrets
from ..errors import BufferFullError, RejectError, said
from ..net.cluster import METADATA, Cluster
from ..positions import TopicPartition
from ..producer.batches import OutgoingBatch
from ..producer.producer import Producer
from ..producer.too_large import DEFAULT_BYTES, fetch_max_message_bytes, may_be_too_large
from ..topics import DecodeError, Record
from .headers import Death, format_place, iter_letter_forms
from .reasons import acknowledgement_reason, name_exception
from .topics import (
    check_takes_letters,
    create_missing_letters_topic,
    try_to_create_letters_topic,
)

# A person may delete a topic of letters to empty it. So a prepared topic is looked for again after this long.
KNOWN_S = 1.0
log: logging.Logger = logging.getLogger("logeion.client")


class LetterWriter:
    """The dead letters of one client of ``group``. Many calls may run at once. They raise LogeionError."""

    def __init__(self, cluster: Cluster, group: str | None) -> None:
        self._cluster, self._group = cluster, group
        self._producer: Producer | None = None
        self._known_until: dict[str, float] = {}
        self._limits: dict[str, int] = {}  # ``max.message.bytes`` by topic
        self._prepared: str | None = None

    async def prepare(self, topic: str) -> None:
        """Creates the topic if it is missing. Raises ConfigError if this client could not keep its letters there."""
        try:
            if not await create_missing_letters_topic(self._cluster, topic):
                await check_takes_letters(self._cluster, topic, f"group {self._group!r}", from_broker=False)
            await self._cluster.retrying(lambda: self._check_may_write(topic), what=f"metadata of {topic!r}")
        except (errors.TopicAuthorizationFailedError, errors.PolicyViolationError) as error:
            raise errors.ConfigError(
                f"this client needs the WRITE permission on topic {topic!r} for its dead letters. It also needs "
                f"CREATE, unless an administrator runs `logeion topic create {shlex.quote(topic)} --config "
                f"retention.ms={LETTERS_KEPT_MS}`. Or choose another dead_letter_topic ({said(error)})"
            ) from error
        self._prepared = topic

    async def _check_may_write(self, topic: str) -> None:
        request = apis.MetadataRequest(
            [apis.MetadataRequestTopic(name=topic)],
            allow_auto_topic_creation=False,
            include_topic_authorized_operations=True,
        )
        for row in cast(apis.MetadataResponse, await self._cluster.call(METADATA, request)).topics:
            # The operations are negative if the broker does not tell them.
            bits = row.topic_authorized_operations
            if not row.error_code and bits >= 0 and not bits & 1 << Operation.WRITE:
                raise errors.TopicAuthorizationFailedError(f"topic {topic!r}")

    async def write(
        self,
        topic: str,
        where: TopicPartition,
        fetched: RawRecord | Record[Any, Any],
        error: BaseException | str,
        attempts: int | None = None,
        *,
        needs_copy: bool = True,
    ) -> None:
        """Returns when the letter of a record is stored. ``fetched`` has the record's bytes.

        If the topic refuses the record's size, ``needs_copy`` raises that. Otherwise the letter only names its place.
        """
        if isinstance(fetched, Record):
            fetched = RawRecord(fetched.offset, fetched.timestamp_ms, fetched.key, fetched.value, fetched.headers)
        producer = await self._producer_for(topic)
        *copies, bare = self._iter_forms(where, fetched, error, attempts)
        # A letter gets the current time. With the record's own, retention might delete it at once.
        for letter in copies:
            try:
                if may_be_too_large(letter.key, letter.value, letter.headers):
                    await producer.prepare(topic)
                    await (await producer.place_large(topic, letter.value, letter.key, letter.headers))
                else:
                    await producer.send(topic, letter.value, letter.key, headers=letter.headers)
            except errors.MessageTooLargeError as refusal:
                if needs_copy and letter is copies[-1]:
                    raise
                why = said(refusal)
            else:
                return
        await producer.send(topic, headers=bare.headers)
        log.warning(
            "%sits dead letter has no copy, so a redrive works only while the record is kept: %s",
            *(format_place(where, fetched.offset), why),
        )

    async def write_together(
        self, topic: str, undecodable: Sequence[DecodeError], stored: list[DecodeError], *, needs_copy: bool = True
    ) -> None:
        """``write`` for these records, in order. Adds each to ``stored`` once its letter is, also if another fails."""
        left = deque(undecodable)
        while left:
            alone = await self._write_fitting(topic, left, stored) if len(left) > 1 else [left.pop()]
            for error in alone:
                await self.write(topic, error.where, error.raw, error, needs_copy=needs_copy)
                stored.append(error)

    async def _write_fitting(
        self, topic: str, left: deque[DecodeError], stored: list[DecodeError]
    ) -> list[DecodeError]:
        """Takes letters from ``left`` while they surely fit the topic. Returns those that must go alone next.

        Later letters would overtake one that is refused for its size. And a broker refuses a batch for one record.
        """
        producer = await self._producer_for(topic)
        if topic not in self._limits:
            self._limits[topic] = await fetch_max_message_bytes(self._cluster, topic) or DEFAULT_BYTES
        await producer.look_up(topic, None)
        sent: list[tuple[DecodeError, OutgoingBatch, int]] = []
        alone: list[DecodeError] = []
        limit, now_ms = min(self._limits[topic], DEFAULT_BYTES), time.time_ns() // 1_000_000
        while left and not alone:
            letter = next(self._iter_forms((error := left[0]).where, error.raw, error, None))
            if may_be_too_large(letter.key, letter.value, letter.headers, limit):
                alone.append(error)
            else:
                try:
                    sent.append((error, *producer.place(topic, letter.value, letter.key, letter.headers, None, now_ms)))
                except BufferFullError:
                    alone.append(error)
            left.popleft()
        await producer.settle()
        refused: dict[DecodeError, errors.LogeionError] = {}
        for error, batch, index in sent:
            if (failure := batch.get_error_and_mark_seen(index)) is None:
                stored.append(error)
            else:
                refused[error] = failure
        for failure in refused.values():
            if not isinstance(failure, errors.KafkaError):
                raise failure  # no refusal: the letter may be stored, and another try would take as long
        return [*refused, *alone]

    async def _producer_for(self, topic: str) -> Producer:
        if clock.now() >= self._known_until.get(topic, -math.inf):
            await try_to_create_letters_topic(self._cluster, topic)
            self._known_until[topic] = clock.now() + KNOWN_S if topic == self._prepared else math.inf
        if self._producer is None:
            size = self._cluster.settings.get("max_request_size", LETTER_BYTES)
            producer = Producer(self._cluster, linger_ms=0, max_request_size=size, raise_on_failure=False)
            producer.is_held = False  # only the letter's own record waits for it
            self._producer = await producer.__aenter__()
        return self._producer

    def _iter_forms(
        self, where: TopicPartition, fetched: RawRecord, error: BaseException | str, attempts: int | None
    ) -> Iterator[RawRecord]:
        if isinstance(error, DecodeError) and (error.where, error.raw.offset) == (where, fetched.offset):
            exception, text = name_exception(type(error)), remove_address_secrets(str(error))
        else:
            exception, text = acknowledgement_reason(error) or ("", "")
            if isinstance(error, RejectError) and text:
                exception = ""  # a reason that the handler gave, as for ``job.reject``
            text = format_place(where, fetched.offset) + ": ".join(filter(None, (exception, text)))
        source = self._cluster.metadata.topics.get(where.topic)
        death = Death(self._group, text, exception, attempts, len(source.partitions) if source else 0)
        return iter_letter_forms(where, fetched, death)

    async def close(self) -> None:
        """A letter that is still under way fails. Its record was not committed."""
        if self._producer is not None:
            await self._producer.close(flush=False)
