"""Which groups are idle, which are left out of metrics, and which exceed the limit. Pure.

See docs/design/groups.md#idle-groups.
"""

from __future__ import annotations

import heapq
import math
import sys
from collections.abc import Collection, Iterable
from functools import lru_cache

import msgspec

from logeion.log.steps import Steps
from logeion.progress.states import NEW_RUN_S
from logeion.wire.receipts import REDRIVE_PREFIX, is_receipt_group

from ..coordinator.classic import ClassicGroup
from ..coordinator.consumer import ConsumerGroup
from ..coordinator.kafka_schemas import plain_commit_time
from ..coordinator.machine import IDLE_MS, GroupMachine
from ..coordinator.share import SHARE
from ..coordinator.stored import Stored, assemble_group_records, is_msgpack
from ..coordinator.tenure import EPOCH_AFTER_ONE_RUN, describe_past
from ..messages import GroupDescribed
from ..settings.sections import GroupsSection

IDLE_MAX = 50_000
# A monthly job returns within this time.
MONTH_MS = 40 * 24 * 3600 * 1000
# For the limit, a group counts once for each ten offsets.
OFFSETS_PER_COUNT = 10
# Health warns above this share of the limit.
WARNING_SHARE = 0.8
# The most groups without members in metrics and in the console's list: idle ones of a partition, others of all.
LISTED_IDLE, LISTED_RECENT = 100, 20_000
# The most offsets of those others.
LISTED_OFFSETS = 200_000

# How often a group has run. A group that commits without members does not show that.
ONCE, UNKNOWN, REPEATEDLY = range(3)


class Traits(msgspec.Struct, frozen=True, gc=False):
    """The part of a summary that many groups have in common."""

    group_type: str
    state: str
    protocol_type: str
    has_members: bool
    has_pending: bool
    has_msgpack: bool
    runs: int
    offsets: int
    topic_ids: frozenset[str]
    # The group epoch and the assignment epoch of its description. None if the group has members, or is a queue.
    epochs: tuple[int, int] | None
    assignor: str


_shared_traits = lru_cache(maxsize=1024)(Traits)


class Summary(msgspec.Struct, frozen=True, gc=False):
    """What lists and upkeep need of a group, so that they need not decode it again."""

    traits: Traits
    # The last commit or change of members.
    used_ms: int
    # When the retention of the oldest offset began.
    oldest_ms: int
    # Whether its last run was too long for a trial.
    has_run_long: bool = False

    @property
    def in_use(self) -> bool:
        """Whether the group has members or an open transaction, or is a queue."""
        return self.traits.has_members or self.traits.has_pending or self.traits.group_type == SHARE

    @property
    def is_regular(self) -> bool:
        """Whether the group has run more than once, or for long."""
        return self.traits.runs != ONCE or self.has_run_long

    def is_idle(self, now_ms: int) -> bool:
        """Whether the group has not been used for over seven days."""
        return not self.in_use and now_ms - self.used_ms > IDLE_MS

    def describe(self, group: str) -> GroupDescribed | None:
        """What the group's machine would answer. None if only the machine can tell."""
        traits = self.traits
        if traits.epochs is None or traits.state == "Dead":
            return None
        return GroupDescribed(
            group=group,
            group_type=traits.group_type,
            state=traits.state,
            protocol_type=traits.protocol_type,
            protocol=traits.assignor,
            assignor=traits.assignor,
            group_epoch=traits.epochs[0],
            assignment_epoch=traits.epochs[1],
        )


def summarise_group(machine: GroupMachine, settled: Iterable[Stored], pending: Collection[Stored]) -> Summary:
    """The summary of these records. ``machine`` is a new one, and gets only the records that must be decoded."""
    times, topic_ids, others = [], set(), []
    for record in settled:
        if (time_ms := plain_commit_time(record.key, record.value)) is None:
            others.append(record)
        else:
            times.append(time_ms)
            topic_ids.add(record.extra.hex())
    decoded = list(assemble_group_records(others))
    machine.restore_from_records(decoded, assemble_group_records(pending))
    times += [value.commit_time_ms for value in machine.offsets.committed.values()]
    group, entry, runs, left_ms = machine.membership, machine.to_list_groups_entry(), UNKNOWN, 0
    if isinstance(group, (ClassicGroup, ConsumerGroup)):
        epoch = group.generation if isinstance(group, ClassicGroup) else group.group_epoch
        runs, left_ms = ONCE if epoch <= EPOCH_AFTER_ONE_RUN else REPEATEDLY, group.empty_since_ms
        if runs == ONCE and machine.has_no_members and max(times, default=0) > left_ms:
            runs = UNKNOWN  # it has committed after its only run with members
    empty = machine.describe() if machine.has_no_members and entry.group_type != SHARE else None
    traits = _shared_traits(
        group_type=entry.group_type,
        state="Empty" if group is None and (times or others) else entry.state,
        protocol_type=entry.protocol_type,
        has_members=not machine.has_no_members,
        has_pending=bool(pending),
        has_msgpack=any(is_msgpack(record.key) for record in others),
        runs=runs,
        offsets=len(times),
        topic_ids=frozenset(topic_ids | machine.offsets.topic_ids),
        epochs=None if empty is None else (empty.group_epoch, empty.assignment_epoch),
        assignor="" if empty is None else empty.assignor,
    )
    past = describe_past(decoded, left_ms)
    has_run_long = not past.by_command and (past.run_s or 0) >= NEW_RUN_S
    return Summary(traits, max([left_ms, *times]), max(left_ms, min(times, default=0)), has_run_long)


def max_idle_groups(settings: GroupsSection) -> int:
    """The most idle groups of the cluster. A retention that the operator has chosen wins over the default limit."""
    is_default = settings.offsets_retention_ms == GroupsSection().offsets_retention_ms
    return settings.idle_max or (IDLE_MAX if is_default else sys.maxsize)


class Survey:
    """One pass over all groups at ``now_ms``. Call ``add_group`` for each, and then ``choose_surplus_groups``.

    Each of the offsets topic's ``partitions`` has an equal share of the limits.
    """

    def __init__(self, settings: GroupsSection, now_ms: int, partitions: int = 1) -> None:
        self.unlisted: dict[str, Summary] = {}
        """The groups that are left out of metrics, for as long as they have this summary."""
        self.surplus: dict[str, Summary] = {}
        """The groups that must go, if they still have this summary."""
        self.warning: str = ""
        self._limit, self._now_ms = math.ceil(max_idle_groups(settings) / partitions), now_ms
        self._recent_max = math.ceil(LISTED_RECENT / partitions)
        self._offsets_left = math.ceil(LISTED_OFFSETS / partitions)
        self._count = 0
        # Two heaps. The group that is least likely to return comes first.
        self._idle: list[tuple[bool, int, int, str, Summary]] = []
        self._recent: list[tuple[int, str, Summary]] = []

    def add_group(self, group: str, summary: Summary) -> None:
        """Count this group."""
        if summary.in_use:
            return
        if not summary.is_idle(self._now_ms):
            heapq.heappush(self._recent, (summary.used_ms, group, summary))
            self._offsets_left -= summary.traits.offsets
            while len(self._recent) > self._recent_max or self._offsets_left < 0:
                _, group, summary = heapq.heappop(self._recent)
                self._offsets_left += summary.traits.offsets
                self.unlisted[group] = summary
        elif is_receipt_group(group) or group.startswith(REDRIVE_PREFIX):
            self.unlisted[group] = summary
        else:
            self._count += _group_weight(summary)
            # One run of several members looks like several runs. Such old groups must not displace a monthly job.
            is_expected = summary.traits.runs != ONCE and self._now_ms - summary.used_ms <= MONTH_MS
            heapq.heappush(self._idle, (is_expected, summary.traits.runs, summary.used_ms, group, summary))

    def choose_surplus_groups(self) -> Steps[None]:
        """Choose among the idle groups."""
        if self._count > WARNING_SHARE * self._limit:
            self.warning = (
                f"idle groups fill {self._count:,} of the {self._limit:,} places of groups.idle_max in a partition of "
                "__consumer_offsets. Above that limit groups lose their offsets, first those that ran only once: "
                "run `logeion group delete --idle`, or raise the limit"
            )
        while self._count > self._limit or len(self._idle) > LISTED_IDLE:
            _, _, _, group, summary = heapq.heappop(self._idle)
            self.unlisted[group] = summary
            if self._count > self._limit:
                self.surplus[group] = summary
                self._count -= _group_weight(summary)
            yield None
        self._idle, self._recent = [], []


def _group_weight(summary: Summary) -> int:
    return math.ceil(summary.traits.offsets / OFFSETS_PER_COUNT)
