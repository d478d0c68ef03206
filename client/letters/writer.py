"""Stores the dead letters of a consumer or a worker."""

from __future__ import annotations

import logging
import math
import shlex
from typing import Any, cast

from logeion.wire import apis, errors
from logeion.wire.acls import Operation
from logeion.wire.letter_topics import LETTER_BYTES, LETTERS_KEPT_MS
from logeion.wire.records import Record as RawRecord

from .. import clock
from ..address_secrets import remove_address_secrets
from ..errors import RejectError, said
from ..net.cluster import METADATA, Cluster
from ..positions import TopicPartition
from ..producer.producer import Producer
from ..producer.too_large import may_be_too_large
from ..topics import DecodeError, Record
from .headers import Death, format_place, iter_letter_forms
from .reasons import acknowledgement_reason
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
        if clock.now() >= self._known_until.get(topic, -math.inf):
            await try_to_create_letters_topic(self._cluster, topic)
            self._known_until[topic] = clock.now() + KNOWN_S if topic == self._prepared else math.inf
        if self._producer is None:
            size = self._cluster.settings.get("max_request_size", LETTER_BYTES)
            producer = Producer(self._cluster, linger_ms=0, max_request_size=size, raise_on_failure=False)
            producer.is_held = False  # only the letter's own record waits for it
            self._producer = await producer.__aenter__()
        source = self._cluster.metadata.topics.get(where.topic)
        exception, text = acknowledgement_reason(error) or ("", "")
        if isinstance(error, RejectError) and text:
            exception = ""  # a reason that the handler gave, as for ``job.reject``
        if isinstance(error, DecodeError) and (error.where, error.raw.offset) == (where, fetched.offset):
            text = remove_address_secrets(str(error))
        else:
            text = format_place(where, fetched.offset) + ": ".join(filter(None, (exception, text)))
        death = Death(self._group, text, exception, attempts, len(source.partitions) if source else 0)
        *copies, bare = iter_letter_forms(where, fetched, death)
        # A letter gets the current time. With the record's own, retention might delete it at once.
        for letter in copies:
            try:
                if may_be_too_large(letter.key, letter.value, letter.headers):
                    await self._producer.prepare(topic)
                    await (await self._producer.place_large(topic, letter.value, letter.key, letter.headers))
                else:
                    await self._producer.send(topic, letter.value, letter.key, headers=letter.headers)
            except errors.MessageTooLargeError as refusal:
                if needs_copy and letter is copies[-1]:
                    raise
                why = said(refusal)
            else:
                return
        await self._producer.send(topic, headers=bare.headers)
        log.warning(
            "%sits dead letter has no copy, so a redrive works only while the record is kept: %s",
            *(format_place(where, fetched.offset), why),
        )

    async def close(self) -> None:
        """A letter that is still under way fails. Its record was not committed."""
        if self._producer is not None:
            await self._producer.close(flush=False)
