"""Makes a mirror's topics, partitions, settings, group offsets and ACLs follow its source.

Each round reads both clusters, and changes what differs. So a round may be cut off or repeated, also on another node.
``client/admin/mirror_rules.py`` decides what follows.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping

from logeion.client.acls import Acl
from logeion.client.admin import mirror_reads as reads
from logeion.client.admin import mirror_rules as rules
from logeion.client.admin.admin import Admin
from logeion.client.admin.copies import until_marked
from logeion.client.admin.groups import GroupListing
from logeion.client.admin.mirror_rules import TopicState, some
from logeion.client.consumer.group_offsets import OFFSET_COMMIT, CommittedOffset, GroupOffsets, R
from logeion.client.consumer.scan import for_each
from logeion.client.errors import ClientError, refusal, said
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.wire import errors
from logeion.wire.copies import MARK, SOURCE_ID
from logeion.wire.fields import Struct
from logeion.wire.mirrors import MirrorDefinition

log: logging.Logger = logging.getLogger(__name__)

# The pause between two rounds. Within these limits it is PAUSE_FACTOR times as long as the last round.
ROUND_S, ROUND_MAX_S, PAUSE_FACTOR = 2.0, 30.0, 4
# How long one group may hold up a round.
GROUP_S = 5.0
PROBLEMS_MAX = 50

Offsets = dict[TopicPartition, CommittedOffset]


class _CheckedOffsets(GroupOffsets):
    """Awaits ``check`` before each attempt to commit. A retry may come long after a promotion."""

    def __init__(self, cluster: Cluster, check: Callable[[], Awaitable[None]]) -> None:
        super().__init__(cluster)
        self._check = check

    async def ask_once(self, group: str, api_key: int, request: Struct, kind: type[R]) -> R:
        if api_key == OFFSET_COMMIT:
            # All that may take long comes before the check.
            node = self.coordinators.pop(group) if group in self.coordinators else await self._find(group)
            await self._cluster.connection(node)
            self.coordinators[group] = node
            await self._check()
        return await super().ask_once(group, api_key, request, kind)


class Sync:
    """``problems`` says what did not follow in the last round, and ``notes`` what differs without harm.

    ``active`` is false once the mirror is promoted. Group offsets do not follow in ``stopped`` partitions: the same
    offset may name another record at the source. ``confirm`` waits until both are current, and is false if that fails.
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
    ) -> None:
        self.problems: list[str] = []
        self.notes: list[str] = []
        self._definition, self._name = definition, definition.name
        self._source, self._target, self._admin = source, target, Admin(target)
        self._source_groups, self._groups = GroupOffsets(source), _CheckedOffsets(target, self._check_current)
        self._active, self._stopped, self._confirm = active, stopped, confirm
        self._one_round = asyncio.Lock()
        # The findings of the present round. Each note has the names that it is about.
        self._problems: list[str] = []
        self._notes: dict[str, list[str]] = {}
        # Only an ACL that was seen at the source is ever deleted here.
        self._seen_acls: set[Acl] = set()

    async def run(self) -> None:
        """Makes rounds until it is cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            began, before, pause_s = loop.time(), self.problems, ROUND_S
            try:
                await self.once()
                pause_s = min(max(ROUND_S, PAUSE_FACTOR * (loop.time() - began)), ROUND_MAX_S)
            except errors.LogeionError as error:
                self.problems = [f"topics and group offsets do not follow: {said(error)}"]
            for problem in self.problems:
                if problem not in before:
                    log.warning("mirror %s: %s", self._name, problem)
            await asyncio.sleep(pause_s)

    async def once(self, final: bool = False) -> None:
        """One round. Raises LogeionError if a cluster does not answer.

        The ``final`` round before a promotion accepts no offsets that a transaction may still change. It also commits
        unchanged offsets, so that they do not expire right after the promotion.
        """
        async with self._one_round:
            self._problems, self._notes = [], {}
            topics = await self._source_topics()
            acls = None
            if self._definition.acls:
                with self._trying("the ACLs do not follow, so new topics wait"):
                    acls = await self._deny_first(topics)
            copies = await self._follow_topics(topics, may_add=acls is not None or not self._definition.acls)
            if acls is not None:
                with self._trying("the ACLs do not follow"):
                    await self._follow_acls(acls, copies)
            with self._trying("group offsets do not follow"):
                await self._follow_groups(copies, final)
            self.problems = sorted(self._problems)
            if (more := len(self.problems) - PROBLEMS_MAX) > 0:
                self.problems[PROBLEMS_MAX:] = [f"there are {more} more problems"]
            self.notes = [f"{text} ({some(names)})" for text, names in sorted(self._notes.items())]

    @contextlib.contextmanager
    def _trying(self, what: str) -> Iterator[None]:
        """One topic or group must not hold up the others."""
        try:
            yield
        except errors.LogeionError as error:
            self._problems.append(f"{what}: {said(error)}")

    def _note(self, text: str, name: str) -> None:
        self._notes.setdefault(text, []).append(name)

    def _check_active(self) -> None:
        if not self._active():
            raise ClientError("the mirror has ended")

    async def _check_current(self) -> None:
        if self._confirm is not None and not await self._confirm():
            raise ClientError("the metadata quorum does not answer, so the mirror may have been promoted")
        self._check_active()

    # Topics

    async def _source_topics(self) -> dict[str, TopicState]:
        topics, failed = await reads.topic_states(self._source, self._definition)
        self._problems += [f"{name} cannot be described at the source: {error}" for name, error in failed.items()]
        return await self._unchanged(topics)

    async def _unchanged(self, topics: Mapping[str, TopicState]) -> dict[str, TopicState]:
        """Settings and offsets are read by name. They count only if the source still has the same topic afterwards."""
        ids = {topic.name: topic.topic_id for topic in await reads.selected_topics(self._source, self._definition)}
        if self._definition.source_cluster_id not in ("", self._source.metadata.cluster_id):
            raise ClientError(f"another cluster, {self._source.metadata.cluster_id}, answers at the source's address")
        kept = {name: topic for name, topic in topics.items() if ids.get(name) == topic.topic_id}
        self._problems += [f"{name} has just been deleted at the source" for name in topics if name not in kept]
        return kept

    async def _follow_topics(self, topics: Mapping[str, TopicState], *, may_add: bool) -> dict[str, TopicState]:
        """Returns those of the source's topics that have a copy now."""
        here, failed = await reads.topic_states(self._target, self._definition)
        defaults = await reads.default_settings(self._target)
        copies, new = {}, []
        for name, topic in topics.items():
            with self._trying(f"{name} does not follow"):
                if name in failed:
                    raise failed[name]
                if not may_add and not (name in here and rules.is_copy(self._name, here[name])):
                    continue
                if name in here:
                    await self._take_over(topic, here[name], defaults)
                    copies[name] = topic
                    await self._adjust(topic, here[name], defaults)
                else:
                    marks = {MARK: self._name, SOURCE_ID: topic.topic_id}
                    new.append(reads.new_topic(topic, rules.first_settings(topic, defaults) | marks))
        self._check_active()
        for result in await reads.create_topics(self._target, new):
            if result.error_code:
                error = refusal(result.error_code, f"{result.name} cannot be created", result.error_message)
                self._problems.append(str(error))
            else:
                log.info("mirror %s: created %s", self._name, result.name)
                copies[result.name] = topics[result.name]
        for name, topic in here.items():
            if name not in self._source.metadata.topics and rules.is_copy(self._name, topic):
                self._note("topics that the source no longer shows are kept", name)
        return copies

    async def _take_over(self, topic: TopicState, here: TopicState, defaults: Mapping[str, str]) -> None:
        """Makes an empty topic a copy, unless it is one. Raises LogeionError if it cannot be one.

        A client may write until the leaders know the mark. So the ends are checked again before the source's id lets
        the copying begin.
        """
        if rules.is_copy(self._name, here):
            self._check(topic, here, ())
            return
        self._check(
            topic, here, (await reads.all_offsets(self._target, reads.partitions_of([here]), reads.END)).values()
        )
        self._check_active()
        await self._admin.alter_topic(topic.name, set_values={MARK: self._name}, unset=here.own & {SOURCE_ID})
        self._check(topic, here, (await until_marked(self._target, self._name, [topic.name])).values())
        # The topic's old retention must not meet the first copied records.
        changes, unset = rules.setting_changes(topic, here, defaults)
        await self._admin.alter_topic(topic.name, set_values=changes | {SOURCE_ID: topic.topic_id}, unset=unset)
        log.info("mirror %s: took over the empty topic %s", self._name, topic.name)

    def _check(self, topic: TopicState, here: TopicState, ends: Collection[int]) -> None:
        if reason := rules.obstacle(self._name, topic, here, has_records=any(ends)):
            raise ClientError(reason)

    async def _adjust(self, topic: TopicState, here: TopicState, defaults: Mapping[str, str]) -> None:
        self._check_active()
        if here.partitions < topic.partitions:
            await self._admin.grow_topic(topic.name, topic.partitions)
        changes, unset = rules.setting_changes(topic, here, defaults)
        if changes or unset:
            # The source's new retention would delete the records that only the copy still has.
            if any(name == topic.name for name, _ in self._stopped()):
                raise ClientError(f"a partition has stopped, so the topic keeps its {some([*changes, *unset])}")
            await self._admin.alter_topic(topic.name, set_values=changes, unset=unset)
            log.info("mirror %s: changed %s of %s", self._name, ", ".join([*changes, *unset]), topic.name)

    # Groups

    async def _follow_groups(self, copies: Mapping[str, TopicState], final: bool) -> None:
        offsets = await self._source_offsets(copies, final)
        if not offsets:
            return
        copies, stopped = await self._unchanged(copies), set(self._stopped())
        used = {where for committed in offsets.values() for where in committed}
        partitions = [where for where in reads.partitions_of(copies.values()) if where in used and where not in stopped]
        await self._target.refresh(copies)
        ends = await (reads.all_offsets if final else reads.known_offsets)(self._target, partitions, reads.END)
        here = {group.group: group for group in await self._admin.groups()}

        async def follow(group: str) -> None:
            with self._trying(f"the offsets of the group {group} do not follow"):
                try:
                    await self._commit(group, offsets[group], here.get(group), ends, final)
                except errors.UnknownMemberIdError:
                    self._note("groups with members here keep their own offsets", group)

        await for_each(sorted(offsets), follow)
        self._groups.coordinators = {name: node for name, node in self._groups.coordinators.items() if name in offsets}

    async def _source_offsets(self, copies: Mapping[str, TopicState], final: bool) -> dict[str, Offsets]:
        groups = {group.group: group for group in await Admin(self._source).groups()}
        calls, offsets = self._source_groups, {}
        calls.coordinators = {name: node for name, node in calls.coordinators.items() if name in groups}
        # Kafka tells of a first commit in an open transaction only if the request names its partition.
        asked = reads.partitions_of(copies.values()) if final else None

        async def read(group: GroupListing) -> None:
            if group.kind.lower() == "share":
                self._note("the progress of queues is not copied", group.group)
                return
            with self._trying(f"the offsets of the group {group.group} cannot be read at the source"):
                committed = await calls.committed(group.group, asked, stable=final, deadline_s=GROUP_S)
                if followed := {where: offset for where, offset in committed.items() if where.topic in copies}:
                    offsets[group.group] = followed
                    if final and _has_members(group):
                        self._note("groups still have members at the source, whose later commits are lost", group.group)

        await for_each(groups.values(), read)
        return offsets

    async def _commit(
        self, group: str, theirs: Offsets, listed: GroupListing | None, ends: Mapping[TopicPartition, int], final: bool
    ) -> None:
        """Raises UnknownMemberIdError for a group with members. Its coordinator does so if one has just joined."""
        if listed is not None and _has_members(listed):
            raise errors.UnknownMemberIdError(group)
        ours = await self._groups.committed(group, deadline_s=GROUP_S)
        wanted = rules.followed_offsets(theirs, ours, ends, had_members=bool(listed and listed.protocol_type))
        if any(where in ends and where not in wanted for where in theirs):
            self._note("groups have read further here than at the source, and are not moved back", group)
        changed = {where: offset for where, offset in wanted.items() if final or offset != ours.get(where)}
        self._check_active()
        await self._groups.commit(
            group,
            {where: committed.offset for where, committed in changed.items()},
            {where: committed.metadata for where, committed in changed.items()},
        )

    # ACLs

    async def _deny_first(self, topics: Mapping[str, TopicState]) -> set[Acl]:
        """Returns the source's ACLs. Without this step, an ACL with * would open a new topic before its denial."""
        theirs = set(await Admin(self._source).acls())
        denials = {acl for acl in theirs if acl.deny and rules.is_followed(acl, topics)}
        new = denials.difference(await self._admin.acls(deny=True))
        self._check_active()
        self._seen_acls |= denials
        await self._admin.create_acls(sorted(new))
        return theirs

    async def _follow_acls(self, theirs: set[Acl], copies: Mapping[str, TopicState]) -> None:
        ours = set(await self._admin.acls())
        wanted = {acl for acl in theirs if rules.is_followed(acl, copies)}
        self._seen_acls |= wanted
        # A copy outlives its source's topic. Without its denials, an ACL with * would open it.
        kept = {acl for acl in self._seen_acls & ours if acl.deny and not rules.is_followed(acl, copies)}
        new, revoked = sorted(wanted - ours), sorted((self._seen_acls & ours) - theirs - kept)
        self._check_active()
        # Denials go last, so that they outlive the permissions which they limit.
        await self._admin.delete_acls(acl for acl in revoked if not acl.deny)
        await self._admin.create_acls(new)
        await self._admin.delete_acls(acl for acl in revoked if acl.deny)
        if new or revoked:
            log.info("mirror %s: created %d ACLs, and deleted %d", self._name, len(new), len(revoked))
        for acl in sorted(ours - theirs - self._seen_acls):
            if rules.is_followed(acl, copies):
                self._note("ACLs that the source lacks are kept", f"{acl.principal} {acl.operation} {acl.name}")
        self._seen_acls &= theirs | kept


def _has_members(group: GroupListing) -> bool:
    return group.state.lower() not in ("", "empty", "dead")
