"""Tells which dead letters in a topic are those of a queue, a group or a processor."""

from __future__ import annotations

import contextlib
from typing import NamedTuple

from logeion.wire import errors
from logeion.wire.letter_topics import default_dead_letter_topic

from ..admin.admin import Admin
from ..admin.queues import DEAD_LETTER_TOPIC, Queues
from .headers import Origin

# How a broker without settings of groups, or without queues, refuses a question about them.
UNKNOWN_REQUEST = (errors.InvalidRequestError, errors.UnsupportedVersionError)


class LetterSource(NamedTuple):
    """The letters of ``name`` in ``topic``. ``reads`` has the topics that it reads, as far as they are known."""

    name: str
    topic: str
    is_queue: bool
    reads: frozenset[str]
    has_topic: bool = True  # the default topic is made at the first letter

    @property
    def owner(self) -> str:
        """For messages."""
        return f"{'queue' if self.is_queue else 'group'} {self.name!r}"

    @property
    def noun(self) -> str:
        """What its records are called."""
        return "job" if self.is_queue else "record"

    def owns(self, origin: Origin) -> bool:
        """Several may share the topic. A letter that names no group belongs to each reader of its record's topic."""
        if origin.group is not None:
            return origin.group == self.name
        return origin.place.topic in self.reads or not self.reads or origin.offset < 0


async def describe_letter_source(admin: Queues, name: str, topic: str, *, to_list: bool = False) -> LetterSource:
    """A group that does not exist reads nothing. ``to_list`` needs no permission on it. Raises LogeionError."""
    with contextlib.suppress(*[errors.GroupAuthorizationFailedError] * to_list):
        with contextlib.suppress(errors.GroupIdNotFoundError):
            reads = frozenset(await fetch_topics_of_group(admin, name))
            return LetterSource(name, topic, False, reads, not await is_before_first_letter(admin, name, topic))
        with contextlib.suppress(errors.GroupIdNotFoundError, *UNKNOWN_REQUEST):
            await admin.queue(name)
            reads = frozenset(at.topic for at in await admin.queue_backlog(name))
            return LetterSource(name, topic, True, reads, not await is_before_first_letter(admin, name, topic))
    return LetterSource(name, topic, False, frozenset())


async def is_before_first_letter(admin: Queues, name: str, topic: str, *, or_queue: bool = True) -> bool:
    """Whether this is the default topic of a group or a queue, and is not made yet. Raises LogeionError."""
    if topic != default_dead_letter_topic(name):
        return False
    with contextlib.suppress(errors.GroupIdNotFoundError, errors.TopicAuthorizationFailedError, *UNKNOWN_REQUEST):
        try:
            await admin._cluster.topic(topic, fresh=True)
        except errors.UnknownTopicOrPartitionError:
            try:
                await admin.group(name)
            except errors.GroupIdNotFoundError:
                if not or_queue:
                    return False
                await admin.queue(name)
            return True
    return False


async def fetch_topics_of_group(admin: Queues, name: str) -> set[str]:
    """The topics in which a consumer group has members or offsets. Raises GroupIdNotFoundError."""
    assigned = [where for member in (await admin.group(name)).members for where in member.partitions]
    return {where.topic for where in (*await admin.group_offsets(name), *assigned)}


async def find_letters_topic(admin: Admin, name: str) -> str:
    """The topic that the queue's setting names; else the default one, if it exists or may come. Raises ConfigError."""
    topic, told = default_dead_letter_topic(name), None
    with contextlib.suppress(*UNKNOWN_REQUEST):
        for setting in await admin.queue_configs(name):
            if setting.name == DEAD_LETTER_TOPIC:
                told = setting.value
                if told and (setting.source == "group" or told != topic):
                    return told
    # A queue whose setting is empty drops its dead jobs, so its topic will never come.
    if await is_before_first_letter(admin, name, topic, or_queue=bool(told)):
        return topic
    try:
        await admin.topic(topic)
    except errors.UnknownTopicOrPartitionError, errors.TopicAuthorizationFailedError:
        raise errors.ConfigError(
            f"{name!r} keeps no dead letters in {topic!r}, or this user may not see that topic. "
            "If a program names another topic for them, give it (--from TOPIC, or source=)"
        ) from None
    return topic
