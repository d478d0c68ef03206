"""The Admin that programs get: that of ``client/admin/``, and the calls about dead letters, which are built on it."""

from __future__ import annotations

import logging

from logeion.wire import errors

from ..admin import admin
from ..arguments import with_argument_checks
from ..topics import TopicName, topic_name_of
from .listing import DeadLetter, newest_dead_letters
from .redrive import Redrive, Redriven
from .sources import describe_letter_source, find_letters_topic

LISTED = 100
log: logging.Logger = logging.getLogger("logeion.client")


@with_argument_checks
class Admin(admin.Admin):
    """Administrative calls. Each raises the broker's error as a KafkaError, or a ClientError."""

    async def dead_letters(self, name: str, *, limit: int = 100, source: TopicName | None = None) -> list[DeadLetter]:
        """The newest dead letters of a queue, a group or a processor, the newest first. Raises ConfigError.

        ``source`` is the letters' topic. The default is the topic in the setting ``errors.deadletterqueue.topic.name``
        of ``name``, or else ``dlq.<name>``. In a shared topic, the call looks past 10,000 dead letters of others.
        A group or a queue whose ``dlq.<name>`` is not made yet has none. If the default ``limit`` leaves letters out,
        a warning is logged.
        """
        if limit < 1:
            raise errors.ConfigError(f"limit={limit!r}: must be at least 1")
        topic = await find_letters_topic(self, name) if source is None else topic_name_of(source)
        letters = await describe_letter_source(self, name, topic, to_list=True)
        found = await newest_dead_letters(self._cluster, letters, limit + (limit == LISTED))
        if len(found) > limit:
            log.warning("%r has more than %d dead letters; pass a larger limit to get the older ones", name, limit)
        return found[:limit]

    async def redrive(
        self,
        name: str,
        *,
        source: TopicName | None = None,
        to: TopicName | None = None,
        limit: int | None = None,
        dry_run: bool = False,
    ) -> Redriven:
        """Sends the new dead letters of a queue, a group or a processor back, or ``to`` another topic.

        Every other group of these topics gets the records a second time. Unlike the command, this call does not check
        for other groups or for a compacted topic. ``dry_run`` only counts the letters. ``source`` is the letters'
        topic, as for ``dead_letters``. Raises ConfigError.

        Each record goes to the end of its key's partition, with the current time and the header
        ``logeion.redrive.group``. What a dead letter lacks is read from the original record.

        A name has one redrive at a time. A killed redrive blocks the next for 10 seconds, or longer if the brokers'
        ``group.min.session.timeout.ms`` is above that. If the topic refuses a record, the redrive stops there, and the
        error says how to skip it. After such a stop or an interruption, up to 500 records may be sent twice.
        """
        to = None if to is None else topic_name_of(to)
        topic = await find_letters_topic(self, name) if source is None else topic_name_of(source)
        letters = await describe_letter_source(self, name, topic)
        return await Redrive(self._cluster, letters, to).run(limit, dry_run=dry_run)
