"""The verdicts on the partitions of a group or queue, as far as a user may see them. Pure."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from logeion.console.routes import Call
from logeion.findings.finding import Finding
from logeion.progress.verdict import NO_HISTORY, History, Verdict, assess_progress

from ....messages import GroupPositions, LogEnds, QueueEntry
from ....metadata.image import Key, MetadataImage
from ....rules.queue_letters import topic_to_read_letters
from ....runtime.cluster.group_positions import committed_offsets_by_partition, members_by_partition, queue_position
from ....runtime.cluster.permissions import (
    DESCRIBE,
    DESCRIBE_CONFIGS,
    GROUP,
    READ,
    TOPIC,
    TRANSACTIONAL_ID,
    Permissions,
)

# The most unwatched groups for which the age of the lag is looked up.
UNWATCHED_MAX = 200

# Turns the findings of a reader's verdicts into the fields of its page, with its other findings and its mutes.
DescribeReader = Callable[[Call, str, list[Finding]], Awaitable[dict[str, object]]]


class Offsets(msgspec.Struct, kw_only=True):
    """The gathered offsets: logs by (topic id, partition), and groups. Unanswered parts are missing."""

    logs: dict[Key, LogEnds] = {}
    groups: list[GroupPositions] = []
    # The queues, and their figures by name.
    queues: list[GroupPositions] = []
    entries: dict[str, list[QueueEntry]] = {}
    all_groups: bool = True
    # The number of unused groups that the indexes do not list.
    left_out: int = 0
    at_ms: int = 0
    # The timestamps of records, by topic id, partition and offset.
    timestamps: dict[tuple[str, int, int], int] = {}
    # The places whose timestamps a verdict has lacked.
    undated: set[tuple[str, int, int]] = set()
    # The transactional ids that block groups, by producer id.
    transactions: dict[int, str] = {}

    def groups_to_detail(self) -> list[GroupPositions]:
        """The groups that get all figures: the watched ones, and the others if they are few."""
        watched = [group for group in self.groups if group.histories or group.members]
        return self.groups if len(self.groups) - len(watched) <= UNWATCHED_MAX else watched

    def age_at(self, key: Key, offset: int) -> int | None:
        """The age in ms of the record at this offset, if it is known."""
        if (timestamp := self.timestamps.get((*key, offset))) is None:
            self.undated.add((*key, offset))
        return None if timestamp is None or timestamp < 0 else max(0, self.at_ms - timestamp)


def assess_group_progress(image: MetadataImage, offsets: Offsets, group: GroupPositions) -> list[Verdict]:
    """A verdict for each partition in which the group has an offset or a member, or in which records wait for it."""
    committed, owners = committed_offsets_by_partition(group, image), members_by_partition(group.assignees, image)
    histories = {(topic_id, partition): history for topic_id, partition, history in group.histories}
    left = (key for key, history in histories.items() if key[0] in image.topics and _is_awaited(key, history, group))
    unassigned = group.members > 0 and not group.assignees
    verdicts = []
    for key in {*committed, *owners, *left}:
        log, name, history = offsets.logs.get(key), image.topics[key[0]].name, histories.get(key, NO_HISTORY)
        bounds, age_at = log.bounds if log else None, partial(offsets.age_at, key)
        verdict = assess_progress(
            name, key[1], committed.get(key), bounds, owners.get(key), history, unassigned=unassigned, age_at=age_at
        )
        if log and history.at_transaction:
            verdict.transaction = offsets.transactions.get(log.open_producer)
        verdicts.append(verdict)
    return sorted(verdicts, key=lambda row: (row.topic, row.partition))


def _is_awaited(key: Key, history: History, group: GroupPositions) -> bool:
    """Whether a partition counts without a commit and a member: its members have failed, or it was quiet so far."""
    has_begun = history.began is not None and key[0] in group.topics
    return has_begun or history.activity in ("failing", "left_stuck", "standing")


def assess_queue_progress(image: MetadataImage, offsets: Offsets, queue: GroupPositions) -> list[Verdict]:
    """A verdict for each partition in which the queue has begun. Its lag is the jobs that wait or are locked."""
    workers = members_by_partition(queue.assignees, image)
    histories = {(topic_id, partition): history for topic_id, partition, history in queue.histories}
    verdicts = []
    for entry in offsets.entries.get(queue.group, ()):
        if topic := image.topics.get(entry.topic_id):
            key = entry.topic_id, entry.partition
            bounds, done = queue_position(entry, offsets.logs.get(key))
            verdict = assess_progress(
                topic.name,
                entry.partition,
                done,
                bounds,
                workers.get(key),
                histories.get(key, NO_HISTORY),
                unassigned=queue.members > 0 and not queue.assignees,
                age_at=partial(offsets.age_at, key),
                oldest=entry.oldest,
            )
            verdicts.append(verdict)
    return sorted(verdicts, key=lambda row: (row.topic, row.partition))


class Visible(NamedTuple):
    """The verdicts that a user may see, whether others are ``hidden``, and whether the group's members are."""

    verdicts: list[Verdict]
    hidden: bool = False
    members_hidden: bool = False


def has_readable_letters(image: MetadataImage, rights: Permissions, queue: str) -> bool:
    """Whether the queue keeps dead letters, and the user may find and read them."""
    topic = topic_to_read_letters(image, queue)
    return bool(topic and rights.allows(DESCRIBE_CONFIGS, GROUP, queue) and rights.allows(READ, TOPIC, topic))


def redact_verdicts_for_user(verdicts: list[Verdict], rights: Permissions) -> Visible:
    """Remove what the user could not learn at the Kafka port."""
    if rights.access is None:
        return Visible(verdicts)
    denied = {topic for topic in {row.topic for row in verdicts} if not rights.allows(DESCRIBE, TOPIC, topic)}
    # The Kafka port describes the members only to a user who may describe all their topics.
    members_hidden = any(row.member and row.topic in denied for row in verdicts)
    shown = []
    for row in verdicts:
        if row.topic in denied:
            continue
        if members_hidden:
            row = replace(row, member=None, standstill_ms=0, overdue_ms=0, fetched=None, skipped=0)
            row = replace(row, progress="unknown", activity="unknown") if row.lag else row
        if denied:
            history = replace(row.history, last_member=None, awaited=[], dead_share=None)
            row = replace(row, history=NO_HISTORY if members_hidden else history)
        if row.transaction and not (
            rights.allows(READ, TOPIC, row.topic) and rights.allows(DESCRIBE, TRANSACTIONAL_ID, row.transaction)
        ):
            row = replace(row, transaction=None)
        shown.append(row)
    return Visible(shown, bool(denied), members_hidden)
