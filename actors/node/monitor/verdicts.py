"""The verdicts on a group's partitions, from the gathered offsets and as far as a user may see them. Pure."""

from __future__ import annotations

from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from logeion.console.progress import NO_HISTORY, Verdict, assess_progress

from ...messages import GroupPositions, LogEnds
from ...metadata.image import Key, MetadataImage
from ...runtime.cluster.group_positions import committed_offsets_by_partition, members_by_partition
from ...runtime.cluster.permissions import DESCRIBE, READ, TOPIC, TRANSACTIONAL_ID, Permissions

# The most unwatched groups for which the age of the lag is looked up.
UNWATCHED_MAX = 200


class Offsets(msgspec.Struct, kw_only=True):
    """The gathered offsets: logs by (topic id, partition), and groups. Unanswered parts are missing."""

    logs: dict[Key, LogEnds] = {}
    groups: list[GroupPositions] = []
    all_groups: bool = True
    # The number of unused groups that the indexes do not list.
    left_out: int = 0
    at_ms: int = 0
    # The timestamps of records, by topic id, partition and offset.
    timestamps: dict[tuple[str, int, int], int] = {}
    # The transactional ids that block groups, by producer id.
    transactions: dict[int, str] = {}

    def groups_to_detail(self) -> list[GroupPositions]:
        """The groups that get all figures: the watched ones, and the others if they are few."""
        watched = [group for group in self.groups if group.histories or group.members]
        return self.groups if len(self.groups) - len(watched) <= UNWATCHED_MAX else watched


def assess_group_progress(image: MetadataImage, offsets: Offsets, group: GroupPositions) -> list[Verdict]:
    """A verdict for each partition in which the group has an offset or a member, or in which its members failed."""
    committed, owners = committed_offsets_by_partition(group, image), members_by_partition(group.assignees, image)
    histories = {(topic_id, partition): history for topic_id, partition, history in group.histories}
    failed = (key for key, history in histories.items() if history.members_left_stuck and key[0] in image.topics)
    unassigned = group.members > 0 and not group.assignees
    verdicts = []
    for key in {*committed, *owners, *failed}:
        log, name, history = offsets.logs.get(key), image.topics[key[0]].name, histories.get(key, NO_HISTORY)
        bounds = log.bounds if log else None
        verdict = assess_progress(
            name, key[1], committed.get(key), bounds, owners.get(key), history, unassigned=unassigned
        )
        if verdict.lag and (timestamp := offsets.timestamps.get((*key, verdict.position or 0), -1)) >= 0:
            verdict.lag_ms = max(0, offsets.at_ms - timestamp)
        if log and history.at_transaction:
            verdict.transaction = offsets.transactions.get(log.open_producer)
        verdicts.append(verdict)
    return sorted(verdicts, key=lambda row: (row.topic, row.partition))


class Visible(NamedTuple):
    """The verdicts that a user may see, whether others are ``hidden``, and whether the group's members are."""

    verdicts: list[Verdict]
    hidden: bool = False
    members_hidden: bool = False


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
            row = replace(row, member=None, standstill_ms=0, progress="unknown" if row.lag else row.progress)
        if denied:
            row = replace(row, history=NO_HISTORY if members_hidden else replace(row.history, last_member=None))
        if row.transaction and not (
            rights.allows(READ, TOPIC, row.topic) and rights.allows(DESCRIBE, TRANSACTIONAL_ID, row.transaction)
        ):
            row = replace(row, transaction=None)
        shown.append(row)
    return Visible(shown, bool(denied), members_hidden)
