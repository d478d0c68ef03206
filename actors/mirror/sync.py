"""Makes a mirror's topics, partitions, settings, group offsets, queues and ACLs follow its source.

Each round reads both clusters, and changes what differs. So a round may be cut off or repeated, also on another node.
``client/admin/mirror_rules.py`` decides what follows.
"""

from __future__ import annotations

import asyncio
import contextlib
import heapq
import logging
import math
import zlib
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping

from logeion.client.acls import Acl
from logeion.client.admin import mirror_reads as reads
from logeion.client.admin import mirror_rules as rules
from logeion.client.admin.admin import Admin
from logeion.client.admin.copies import wait_for_mirror_mark
from logeion.client.admin.groups import GroupListing, list_groups
from logeion.client.admin.mirror_rules import TopicState, format_first_names
from logeion.client.admin.queues import ALTER_OFFSETS, SHARE
from logeion.client.consumer.group_offsets import OFFSET_COMMIT, CommittedOffset, GroupOffsets
from logeion.client.consumer.scan import for_each_concurrently
from logeion.client.errors import ClientError, error_from_code, said
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.wire import errors
from logeion.wire.copies import MARK, SOURCE_ID
from logeion.wire.fields import Struct
from logeion.wire.mirrors import MirrorDefinition

from . import queues
from .idle_groups import IdleGroups
from .memory import Memory

log: logging.Logger = logging.getLogger(__name__)

# The pause between two rounds. Within these limits it is PAUSE_FACTOR times as long as the last round.
ROUND_S, ROUND_MAX_S, PAUSE_FACTOR = 2.0, 30.0, 4
# The time between two rounds while a pass through the idle groups uses that time.
PASS_S = 1.0
# How long one group may hold up a round.
GROUP_S = 5.0
# A node handles a connection's requests one by one, and a commit waits for its Coordinator's start and for the disk.
GROUPS_AT_ONCE, CONNECTIONS = 64, 16
PROBLEMS_MAX = 50
# Unchanged offsets are committed again after this time, so that they do not expire right after a promotion. One round
# does that for at most ``RENEWALS_MAX`` groups.
RENEW_S, RENEW_IDLE_S, RENEWALS_MAX = 3600.0, 86_400.0, 200
# For more groups than these, a round lists all groups of this cluster.
AMONG_MAX = 10_000
# The most partitions that the final round names in its questions about all groups together.
NAMED_MAX = 50_000
# The notes about applications that would not go on. They name more than five.
UNREADY = "groups or queues would skip or repeat work after a promotion"
NO_WRITE = (
    "the source has revoked these write permissions, so they are gone here too: grant them again if they are needed"
)
DENIED = "the source denies these users to write, and so does this cluster"
ONLY_HERE = "ACLs that the source lacks are kept"
HANDED = (
    "these ACLs of the source are missing here, because they may belong to applications that have moved; "
    "those on topics are set on each copy by its name"
)
LISTED = (UNREADY, NO_WRITE, DENIED, ONLY_HERE, HANDED)

Offsets = dict[TopicPartition, CommittedOffset]


class _CheckedOffsets(GroupOffsets):
    """Awaits ``check`` before each attempt to commit. A retry may come long after a promotion."""

    def __init__(self, cluster: Cluster, check: Callable[[], Awaitable[None]]) -> None:
        super().__init__(cluster)
        self._check = check

    async def call_coordinator_once[R: Struct](self, group: str, api_key: int, request: Struct, kind: type[R]) -> R:
        if api_key in (OFFSET_COMMIT, ALTER_OFFSETS):
            # All that may take long comes before the check.
            node = self.coordinators.pop(group) if group in self.coordinators else await self._find_coordinator(group)
            await self._cluster.connection(node, self._connection_purpose(group))
            self.coordinators[group] = node
            await self._check()
        return await super().call_coordinator_once(group, api_key, request, kind)

    def _connection_purpose(self, group: str) -> str:
        return f"groups {zlib.crc32(group.encode()) % CONNECTIONS}"


class Sync:
    """``problems`` says what did not follow in the last round, and ``notes`` what differs without harm.

    ``active`` is false once the mirror is promoted. Group offsets do not follow in ``stopped`` partitions: the same
    offset may name another record at the source. ``confirm`` waits until both are current, and is false if that fails.
    ``promoted`` has the topics here that other mirrors have handed over.
    """

    def __init__(
        self,
        definition: MirrorDefinition,
        source: Cluster,
        target: Cluster,
        *,
        active: Callable[[], bool] = lambda: True,
        stopped: Callable[[], Collection[tuple[str, int]]] = tuple,
        confirm: Callable[[], Awaitable[bool]] | None = None,
        promoted: Callable[[], Collection[str]] = tuple,
        memory: Memory | None = None,
    ) -> None:
        self.problems: list[str] = []
        self.notes: list[str] = []
        # The groups that had members at the source in the final round, and unread records, with their offsets.
        self.reading: dict[str, Offsets] = {}
        self._definition, self._name = definition, definition.name
        self._source, self._target, self._admin = source, target, Admin(target)
        self._source_groups, self._groups = GroupOffsets(source), _CheckedOffsets(target, self._confirm_still_active)
        self._active, self._stopped, self._confirm = active, stopped, confirm
        self._one_round = asyncio.Lock()
        # The findings of the present round. Each note has the names that it is about.
        self._problems: list[str] = []
        self._notes: dict[str, list[str]] = {}
        self._promoted, self._memory = promoted, memory or Memory()
        self._idle = IdleGroups()
        # The topics that had a copy in the last round.
        self._copies: Mapping[str, TopicState] = {}

    async def run(self) -> None:
        """Makes rounds until it is cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            began, before, pause_s = loop.time(), self.problems, ROUND_S
            try:
                was_passing = self._idle.is_passing
                await self.run_sync_round()
                pause_s = min(max(ROUND_S, PAUSE_FACTOR * (loop.time() - began)), ROUND_MAX_S)
                if was_passing or self._idle.is_passing:
                    until = loop.time() + PASS_S
                    while self._idle.is_passing and loop.time() < until:
                        await self._sync_next_idle_groups()
                    pause_s = max(0.0, until - loop.time())
            except errors.LogeionError as error:
                self.problems = [f"topics and group offsets do not follow: {said(error)}"]
            for problem in self.problems:
                if problem not in before:
                    log.warning("mirror %s: %s", self._name, problem)
            await asyncio.sleep(pause_s)

    async def run_sync_round(self, final: bool = False, *, groups: bool = True) -> None:
        """One round. Raises LogeionError if a cluster does not answer.

        The ``final`` round before a promotion accepts no offsets that a transaction may still change. In that round,
        a group or queue that would skip or repeat work is a problem.
        """
        async with self._one_round:
            self._problems, self._notes = [], {}
            topics = await self._fetch_source_topics()
            acls = None
            if self._definition.acls:
                with self._record_errors("the ACLs do not follow, so new topics wait"):
                    acls = await self._copy_deny_acls(topics)
            copies = await self._sync_topics(topics, may_add=acls is not None or not self._definition.acls)
            if acls is not None:
                with self._record_errors("the ACLs do not follow"):
                    await self._sync_acls(acls, copies)
            if not groups:
                return
            with self._record_errors("group offsets do not follow"):
                await self._sync_groups(copies, final)
            self.problems = sorted(self._problems)
            if (more := len(self.problems) - PROBLEMS_MAX) > 0:
                self.problems[PROBLEMS_MAX:] = [f"there are {more} more problems"]
            self.notes = [
                f"{text} ({format_first_names(names, PROBLEMS_MAX if text in LISTED else 5)})"
                for text, names in sorted(self._notes.items())
            ]

    @contextlib.contextmanager
    def _record_errors(self, what: str) -> Iterator[None]:
        """One topic or group must not hold up the others."""
        try:
            yield
        except errors.LogeionError as error:
            self._problems.append(f"{what}: {said(error)}")

    def _add_note(self, text: str, name: str) -> None:
        self._notes.setdefault(text, []).append(name)

    def _report_not_ready(self, name: str, problem: str, final: bool) -> None:
        if final:
            self._problems.append(problem)
        else:
            self._add_note(UNREADY, name)

    def _check_mirror_active(self) -> None:
        if not self._active():
            raise ClientError("the mirror has ended")

    async def _confirm_still_active(self) -> None:
        if self._confirm is not None and not await self._confirm():
            raise ClientError("the metadata quorum does not answer, so the mirror may have been promoted")
        self._check_mirror_active()

    # Topics

    async def _fetch_source_topics(self) -> dict[str, TopicState]:
        topics, failed = await reads.fetch_topic_states(self._source, self._definition)
        self._problems += [f"{name} cannot be described at the source: {error}" for name, error in failed.items()]
        return await self._drop_recreated_topics(topics)

    async def _drop_recreated_topics(self, topics: Mapping[str, TopicState]) -> dict[str, TopicState]:
        """Settings and offsets are read by name. They count only if the source still has the same topic afterwards."""
        ids = {
            topic.name: topic.topic_id for topic in await reads.fetch_selected_topics(self._source, self._definition)
        }
        if self._definition.source_cluster_id not in ("", self._source.metadata.cluster_id):
            raise ClientError(f"another cluster, {self._source.metadata.cluster_id}, answers at the source's address")
        kept = {name: topic for name, topic in topics.items() if ids.get(name) == topic.topic_id}
        self._problems += [f"{name} has just been deleted at the source" for name in topics if name not in kept]
        return kept

    async def _sync_topics(self, topics: Mapping[str, TopicState], *, may_add: bool) -> dict[str, TopicState]:
        """Returns those of the source's topics that have a copy now."""
        here, failed = await reads.fetch_topic_states(self._target, self._definition)
        defaults = await reads.fetch_topic_defaults(self._target)
        copies, new = {}, []
        for name, topic in topics.items():
            with self._record_errors(f"{name} does not follow"):
                if name in failed:
                    raise failed[name]
                if not may_add and not (name in here and rules.is_mirrored_topic(self._name, here[name])):
                    continue
                if note := rules.format_short_default_note(topic, here.get(name), defaults):
                    self._add_note(note, name)
                if name in here:
                    # Only a retention that the mirror is known to have set may become shorter.
                    by_operator = rules.retention_overrides(here[name]) not in ({}, self._memory.retention.get(name))
                    wanted = self._keep_longer_retention(topic, here[name], defaults) if by_operator else topic
                    await self._mark_as_copy(wanted, here[name], defaults)
                    copies[name] = topic
                    await self._grow_and_configure_topic(wanted, here[name], defaults)
                    if not by_operator:
                        self._remember_retention(topic, defaults)
                else:
                    marks = {MARK: self._name, SOURCE_ID: topic.topic_id}
                    self._remember_retention(topic, defaults)
                    new.append(reads.build_creatable_topic(topic, rules.initial_copy_settings(topic, defaults) | marks))
        self._check_mirror_active()
        for result in await reads.create_topics(self._target, new):
            if result.error_code:
                error = error_from_code(result.error_code, f"{result.name} cannot be created", result.error_message)
                self._problems.append(str(error))
            else:
                log.info("mirror %s: created %s", self._name, result.name)
                copies[result.name] = topics[result.name]
        for name, topic in here.items():
            if name not in self._source.metadata.topics and rules.is_mirrored_topic(self._name, topic):
                self._add_note("topics that the source no longer shows are kept", name)
        self._memory.retention = {name: set_ for name, set_ in self._memory.retention.items() if name in topics}
        return copies

    def _keep_longer_retention(self, topic: TopicState, here: TopicState, defaults: Mapping[str, str]) -> TopicState:
        self._memory.retention.pop(topic.name, None)
        kept = rules.retention_to_keep(topic, here, defaults)
        for name in kept:
            self._add_note(rules.format_retention_note(name, topic, kept), topic.name)
        return rules.with_settings(topic, kept)

    def _remember_retention(self, topic: TopicState, defaults: Mapping[str, str]) -> None:
        followed = rules.settings_to_mirror(topic, defaults)
        self._memory.retention[topic.name] = {name: followed[name] for name in rules.RETENTION if name in followed}

    async def _mark_as_copy(self, topic: TopicState, here: TopicState, defaults: Mapping[str, str]) -> None:
        """Makes an empty topic a copy, unless it is one. Raises LogeionError if it cannot be one.

        A client may write until the leaders know the mark. So the ends are checked again before the source's id lets
        the copying begin.
        """
        if rules.is_mirrored_topic(self._name, here):
            self._check_can_be_copy(topic, here, ())
            return
        self._check_can_be_copy(
            topic,
            here,
            (await reads.fetch_all_offsets(self._target, reads.all_topic_partitions([here]), reads.END)).values(),
        )
        self._check_mirror_active()
        await self._admin.alter_topic(topic.name, set_values={MARK: self._name}, unset=here.own & {SOURCE_ID})
        self._check_can_be_copy(
            topic, here, (await wait_for_mirror_mark(self._target, self._name, [topic.name])).values()
        )
        # The topic's old retention must not meet the first copied records.
        changes, unset = rules.setting_changes(topic, here, defaults)
        await self._admin.alter_topic(topic.name, set_values=changes | {SOURCE_ID: topic.topic_id}, unset=unset)
        log.info("mirror %s: took over the empty topic %s", self._name, topic.name)

    def _check_can_be_copy(self, topic: TopicState, here: TopicState, ends: Collection[int]) -> None:
        if reason := rules.topic_conflict_reason(self._name, topic, here, has_records=any(ends)):
            raise ClientError(reason)

    async def _grow_and_configure_topic(self, topic: TopicState, here: TopicState, defaults: Mapping[str, str]) -> None:
        self._check_mirror_active()
        if here.partitions < topic.partitions:
            await self._admin.grow_topic(topic.name, topic.partitions)
        changes, unset = rules.setting_changes(topic, here, defaults)
        if changes or unset:
            # The source's new retention would delete the records that only the copy still has.
            if any(name == topic.name for name, _ in self._stopped()):
                raise ClientError(
                    f"a partition has stopped, so the topic keeps its {format_first_names([*changes, *unset])}"
                )
            await self._admin.alter_topic(topic.name, set_values=changes, unset=unset)
            log.info("mirror %s: changed %s of %s", self._name, ", ".join([*changes, *unset]), topic.name)

    # Groups

    async def _sync_groups(self, copies: Mapping[str, TopicState], final: bool) -> None:
        loop, idle, memory, self._copies = asyncio.get_running_loop(), self._idle, self._memory, copies
        sizes = {name: topic.partitions for name, topic in copies.items()}
        begins = not final and idle.is_pass_due(sizes, loop.time())
        groups = await list_groups(self._source, omit_idle=not (final or begins))
        listed = {group.group: group for group in groups if final or not group.idle}
        if begins:
            idle.begin_pass([group.group for group in groups if group.idle], sizes, loop.time())
            memory.renewed = {each.group: memory.renewed[each.group] for each in groups if each.group in memory.renewed}
        memory.queues = {name: known for name, known in memory.queues.items() if name in listed}
        self.reading = {}
        # A round reports the findings about the idle groups that differ. The later portions come between rounds.
        names = [] if final else idle.list_some_behind()
        names += idle.take_next(loop.time()) if begins else []
        await self._sync_listed_groups(_as_idle_listings(names) | listed, copies, final)

    async def _sync_next_idle_groups(self) -> None:
        """Continues the pass between two rounds. Under the lock, older offsets never overwrite those of a round."""
        async with self._one_round:
            names = self._idle.take_next(asyncio.get_running_loop().time())
            await self._sync_listed_groups(_as_idle_listings(names), self._copies, final=False)

    async def _sync_listed_groups(
        self, listed: Mapping[str, GroupListing], copies: Mapping[str, TopicState], final: bool
    ) -> None:
        offsets = await self._fetch_source_offsets(
            [group for group in listed.values() if not _is_share_group(group)], copies, final
        )
        progress = await self._fetch_source_progress(
            [name for name, group in listed.items() if _is_share_group(group)], copies
        )
        if not offsets and not progress:
            return
        copies, stopped = await self._drop_recreated_topics(copies), set(self._stopped())
        used = set[TopicPartition]().union(*offsets.values(), *progress.values())
        partitions = [
            where for where in reads.all_topic_partitions(copies.values()) if where in used and where not in stopped
        ]
        await self._target.refresh(copies)
        ends = await (reads.fetch_all_offsets if final else reads.fetch_available_offsets)(
            self._target, partitions, reads.END
        )
        among = [*offsets, *progress] if len(offsets) + len(progress) <= AMONG_MAX else []
        here = {group.group: group for group in await list_groups(self._target, among=among)}
        found = await self._groups.committed_for_groups(offsets.keys() & here.keys(), deadline_s=GROUP_S)
        now = asyncio.get_running_loop().time()
        renewed = self._memory.renewed
        # After a restart, the idle groups are not all committed again at once, if their copies are recent.
        renewed |= {
            group: now for group in found if listed[group].idle and not here[group].idle and group not in renewed
        }
        due_at = {
            group: renewed.get(group, -math.inf) + (RENEW_IDLE_S if listed[group].idle else RENEW_S)
            for group in offsets
        }
        oldest = heapq.nsmallest(RENEWALS_MAX, due_at, key=due_at.__getitem__)
        due = {group for group in oldest if final or due_at[group] < now}

        async def sync_group(group: str) -> None:
            with self._record_errors(f"the offsets of the group {group} do not follow"):
                ours = found.get(group, {})
                if isinstance(ours, errors.LogeionError):
                    raise ours
                if group in due or group not in here:
                    renewed[group] = now
                ours = await self._commit_group_offsets(
                    group, offsets[group], ours, here.get(group), ends, group in due
                )
                if place := rules.find_offset_mismatch(offsets[group], ours, ends):
                    advice = "stop its members here" if _has_members(here.get(group)) else "see `logeion group reset`"
                    self._report_not_ready(group, f"the group {group} has {place}: {advice}", final)
                elif any(
                    where in ends and ours[where].offset > theirs.offset for where, theirs in offsets[group].items()
                ):
                    self._add_note("groups have read further here than at the source, and are not moved back", group)
                if all(where in ours and ours[where].offset == each.offset for where, each in offsets[group].items()):
                    self._idle.mark_copied(group)
                if final and _has_members(listed[group]):
                    self._add_note("groups still have members at the source, whose later commits are lost", group)
                    if any(theirs.offset < ends.get(where, 0) for where, theirs in offsets[group].items()):
                        self.reading[group] = offsets[group]

        async def sync_queue(name: str) -> None:
            with self._record_errors(f"the progress of the queue {name} does not follow"):
                known = self._memory.queues.setdefault(name, {})
                queue = queues.Follower(
                    name, self._source, self._target, self._groups, known, self._confirm_still_active
                )
                await queue.sync_progress(progress[name], ends, has_workers=_has_members(here.get(name)))
                if final and _has_members(listed[name]):
                    await queue.check_no_workers_at_source(progress[name], ends)
                if queue.unready:
                    self._report_not_ready(name, f"the queue {name} {queue.unready}", final)
                for text in queue.notes:
                    self._add_note(text, name)

        await for_each_concurrently(sorted(offsets), sync_group, at_once=GROUPS_AT_ONCE)
        await for_each_concurrently(sorted(progress), sync_queue)
        self._groups.coordinators = {name: node for name, node in self._groups.coordinators.items() if name in listed}

    async def _fetch_source_offsets(
        self, groups: list[GroupListing], copies: Mapping[str, TopicState], final: bool
    ) -> dict[str, Offsets]:
        calls, names, offsets = self._source_groups, {group.group for group in groups}, {}
        calls.coordinators = {name: node for name, node in calls.coordinators.items() if name in names}
        found = {}
        if final:
            # Kafka tells of a first commit in an open transaction only if the request names its partition. With many
            # groups that takes too long for all, and such a transaction is most likely that of a member.
            asked = reads.all_topic_partitions(copies.values())
            first = sorted(groups, key=_has_members, reverse=True)[: NAMED_MAX // max(len(asked), 1)]
            found = await calls.committed_for_groups(
                [group.group for group in first], asked, stable=True, deadline_s=GROUP_S
            )
        found |= await calls.committed_for_groups(names - found.keys(), stable=final, deadline_s=GROUP_S)
        for group, committed in found.items():
            if isinstance(committed, errors.LogeionError):
                self._problems.append(
                    f"the offsets of the group {group} cannot be read at the source: {said(committed)}"
                )
            elif followed := {where: offset for where, offset in committed.items() if where.topic in copies}:
                offsets[group] = followed
            else:
                self._idle.mark_copied(group)
        return offsets

    async def _fetch_source_progress(self, names: list[str], copies: Collection[str]) -> dict[str, queues.Progresses]:
        progress = {}

        async def read_queue_progress(name: str) -> None:
            with self._record_errors(f"the progress of the queue {name} cannot be read at the source"):
                found = await queues.fetch_progress(self._source, self._source_groups, name)
                if followed := {where: each for where, each in found.items() if where.topic in copies}:
                    progress[name] = followed

        await for_each_concurrently(names, read_queue_progress)
        return progress

    async def _commit_group_offsets(
        self,
        group: str,
        theirs: Offsets,
        ours: Offsets,
        listed: GroupListing | None,
        ends: Mapping[TopicPartition, int],
        renew: bool,
    ) -> Offsets:
        """Returns the offsets that the group has here afterwards. A group with members keeps its own."""
        had_members = bool(listed and listed.protocol_type)

        def offsets_to_commit() -> Offsets:
            wanted = rules.group_offsets_to_mirror(theirs, ours, ends, had_members=had_members)
            return {where: offset for where, offset in wanted.items() if renew or offset != ours.get(where)}

        try:
            if _has_members(listed):
                raise errors.UnknownMemberIdError(group)
            if ours and offsets_to_commit():
                # With many groups, ``ours`` is seconds old. A consumer here may have committed since.
                ours = await self._groups.fetch_offsets_with_metadata(group, deadline_s=GROUP_S)
            changed = offsets_to_commit()
            self._check_mirror_active()
            await self._groups.commit(
                group,
                {where: committed.offset for where, committed in changed.items()},
                {where: committed.metadata for where, committed in changed.items()},
            )
        except errors.UnknownMemberIdError:
            self._add_note("groups with members here keep their own offsets", group)
            return ours
        return ours | changed

    async def find_groups_moved_since(self, before: Mapping[str, Offsets]) -> list[str]:
        """Those of these groups that have other offsets at the source now. Raises LogeionError."""
        moved = []
        for group, now in (await self._source_groups.committed_for_groups(before, deadline_s=GROUP_S)).items():
            if isinstance(now, errors.LogeionError):
                raise now
            if any(where in now and now[where].offset != then.offset for where, then in before[group].items()):
                moved.append(group)
        return moved

    # ACLs

    async def _copy_deny_acls(self, topics: Mapping[str, TopicState]) -> set[Acl]:
        """Returns the source's ACLs. Without this step, an ACL with * would open a new topic before its denial."""
        theirs, ours = set(await Admin(self._source).acls()), set(await self._admin.acls())
        await self._confirm_still_active()
        promoted = self._promoted()
        # A mirror may select a topic that another one has promoted. The source's denials must not lock its users out.
        copies = topics.keys() - promoted
        handed = rules.acls_of_migrated_apps(theirs, ours, promoted, copies)
        denials = {acl for acl in rules.desired_target_acls(theirs, ours, handed, copies) if acl.deny}
        self._memory.acls |= denials
        await self._admin.create_acls(sorted(denials - ours))
        return theirs

    async def _sync_acls(self, theirs: set[Acl], copies: Mapping[str, TopicState]) -> None:
        ours, memory = set(await self._admin.acls()), self._memory
        # A promotion that came before these ACLs were read must be known.
        await self._confirm_still_active()
        handed = rules.acls_of_migrated_apps(theirs, ours, self._promoted(), copies)
        wanted = rules.desired_target_acls(theirs, ours, handed, copies)
        # This has the ACLs that stand for one with a prefix, too.
        granted = theirs | rules.desired_target_acls(theirs, set(), handed, copies)
        memory.acls = (memory.acls | wanted) - handed
        # A copy outlives its source's topic. Without its denials, an ACL with * would open it.
        kept = {acl for acl in memory.acls & ours if acl.deny and not rules.should_mirror_acl(acl, copies)}
        new, revoked = sorted(wanted - ours), sorted((memory.acls & ours) - granted - kept)
        memory.writers = (memory.writers - ours - wanted) | {
            acl for acl in revoked if not acl.deny and acl.operation in ("write", "all")
        }
        # New ACLs come first, because ``acls.allow_if_no_acl`` opens a resource that has none. Their failure holds up
        # no revocation. Denials go last, so that they outlive the permissions which they limit.
        allowed = [acl for acl in revoked if not acl.deny]
        try:
            await self._admin.create_acls(new)
        except errors.LogeionError:
            await self._admin.delete_acls(allowed)
            raise
        await self._admin.delete_acls(allowed)
        await self._admin.delete_acls(acl for acl in revoked if acl.deny)
        if new or revoked:
            log.info("mirror %s: created %d ACLs, and deleted %d", self._name, len(new), len(revoked))
        for text, acls in (
            (ONLY_HERE, ours - granted - memory.acls),
            (HANDED, (theirs & handed) - ours),
            (NO_WRITE, memory.writers),
            (DENIED, {acl for acl in wanted if acl.deny and acl.operation in ("write", "all")}),
        ):
            for acl in acls:
                if rules.should_mirror_acl(acl, copies):
                    self._add_note(
                        text, f"{acl.principal} {acl.operation} {acl.resource} {acl.name}{'*' * acl.prefixed}"
                    )
        memory.acls &= granted | kept


def _as_idle_listings(names: list[str]) -> dict[str, GroupListing]:
    return {name: GroupListing(name, "classic", "Empty", "", idle=True) for name in names}


def _is_share_group(group: GroupListing) -> bool:
    return group.kind.lower() == SHARE


def _has_members(group: GroupListing | None) -> bool:
    return group is not None and group.state.lower() not in ("", "empty", "dead")
