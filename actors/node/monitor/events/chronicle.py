"""One event for each change of state, and the gaps after failures of actors. Pure.

Every node sees the changes of the metadata log. Only an actor's own node sees the changes of that actor.
"""

from __future__ import annotations

import bisect
import heapq
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable
from itertools import islice
from typing import get_args

import msgspec

from logeion.admin_api.shapes import Event, Level

from .... import messages as m
from ....kinds import kind_of
from ....messages.exit_codes import EXIT_LOST, EXIT_MOVED
from ....metadata import image as md
from ....metadata import safety
from ....metadata.mirrors import MirrorChanged, MirrorDeleted, MirrorStop
from ....metadata.reach import parse_link
from ....metadata.security import AclChanged, CredentialChanged, QuotaChanged
from ....runtime.output.recent import Recent
from .group_events import GroupEvents
from .rebalances import REBALANCE, LineLimit, format_rebalance, rebalance_fields

# The events that are kept of each kind. So a storm of one kind does not push out its cause.
KEPT = 500
# Of a kind about groups, that many are kept for each group. These are the bytes for all groups.
REBALANCE_BYTES, GROUP_BYTES = 2_000_000, 300_000
# The kinds that tell who has done what, in the console or at the Kafka port.
ACTS = ("console.", "client.")
# The most characters of such an event.
ACT_MAX = 2_000
# The kinds that only this node knows.
OWN = ("actor.", "group.", "replica.", *ACTS)
# The upper bounds of the histogram of gaps, in seconds.
GAPS = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)
# The most expiries of groups that are logged in a minute.
EXPIRY_LINES = 100
FAILED_MAX = 20_000
_PACKS = msgspec.msgpack.Decoder(list[tuple[int, tuple[int, Event]]])
_LEVELS: tuple[Level, ...] = get_args(Level)
_SECURITY: dict[type, str] = {AclChanged: "an ACL", CredentialChanged: "a user's credential", QuotaChanged: "a quota"}


def matches_query(event: Event, asked: m.ListEvents) -> bool:
    """Whether the event has the question's text and group."""
    return (asked.match in event.kind or asked.match in event.text) and asked.group in ("", event.fields.get("group"))


class Chronicle:
    """``now_ms`` is the time of day. ``write`` gets the events that belong into this node's log."""

    def __init__(self, node: int, now_ms: Callable[[], int], write: Callable[[Event], None]) -> None:
        self._node, self._now_ms, self._write = node, now_ms, write
        self._kept: dict[str, Recent[tuple[int, Event]]] = defaultdict(lambda: Recent(KEPT, _PACKS))
        self._of_groups: dict[str, GroupEvents] = {}
        self._number = 0
        self._expiry_minute = self._expiries_in_minute = 0
        # The groups whose expiry has just been noted. Their end needs no further line.
        self._expired: deque[str] = deque(maxlen=64)
        self._rebalance_lines = LineLimit()
        # The nodes that are not fenced, and their broker epochs.
        self._inside: dict[int, int] = {}
        self._quorum_leader = -1
        self._safety = ""
        # The actors that have failed and do not run yet: the last incarnation, and the time of the first failure.
        self._failed: dict[str, tuple[int, float]] = {}
        self.counts: Counter[str] = Counter()
        # By the kind of actor: the failures, the gaps in each bucket of GAPS and above, and the sum of the gaps.
        self.failures: Counter[str] = Counter()
        self.gaps: dict[str, list[int]] = defaultdict(lambda: [0] * (len(GAPS) + 1))
        self.gaps_s: dict[str, float] = defaultdict(float)

    def list_events(self, asked: m.ListEvents, *, own: bool = False) -> list[Event]:
        """The newest matching events, oldest first; with ``own`` only those that other nodes do not know."""
        levels = _LEVELS[_LEVELS.index(asked.level) :]
        kinds: list[Iterable[tuple[int, Event]]] = [
            reversed(kept.items_since(asked.since_ms))
            for kind, kept in self._kept.items()
            if (not own or kind.startswith(OWN)) and (asked.acts or not kind.startswith(ACTS))
        ]
        kinds += (
            kept.newest_first(asked.since_ms, asked.group, asked.match)
            for kind, kept in self._of_groups.items()
            if asked.rebalances or kind != REBALANCE
        )
        newest = (event for _, event in heapq.merge(*kinds, reverse=True))
        wanted = (event for event in newest if event.level in levels and matches_query(event, asked))
        return list(islice(wanted, asked.limit or None))[::-1]

    def _add_event(
        self, level: Level, kind: str, text: str, logged: bool = True, /, **fields: int | str | list[int]
    ) -> Event:
        event = Event(self._now_ms(), self._node, level, kind, text, fields)
        self._number += 1
        if kind.startswith("group."):
            if kind not in self._of_groups:
                self._of_groups[kind] = GroupEvents(KEPT, REBALANCE_BYTES if kind == REBALANCE else GROUP_BYTES)
            self._of_groups[kind].add(self._number, event)
        else:
            self._kept[kind].add(event.at_ms, (self._number, event))
        self.counts[kind] += 1
        if logged:
            self._write(event)
        return event

    # The metadata log

    def record_membership_changes(self, image: md.MetadataImage, quorum_leader: int) -> None:
        """Note the changes of the nodes and of the quorum's leader. A new registration's fencing is no event."""
        if quorum_leader != self._quorum_leader:
            self._quorum_leader = quorum_leader
            who = f"node {quorum_leader}" if quorum_leader >= 0 else "no node"
            self._add_event("info", "quorum.leader", f"{who} leads the metadata quorum", leader=quorum_leader)
        inside = {node: broker.broker_epoch for node, broker in image.brokers.items() if node not in image.fenced}
        for node in sorted(inside.keys() - self._inside.keys()):
            self._add_event("info", "node.unfenced", f"node {node} is let in", node=node)
        for node in sorted(self._inside.keys() - inside.keys()):
            broker = image.brokers.get(node)
            if broker is None:
                self._add_event("info", "node.unregistered", f"node {node} is unregistered", node=node)
            elif broker.broker_epoch == self._inside[node]:
                level: Level = "info" if node in image.shutting_down else "warning"
                self._add_event(level, "node.fenced", f"node {node} is fenced", node=node)
        self._inside = inside
        self._record_safety_change(image)

    def _record_safety_change(self, image: md.MetadataImage) -> None:
        """Note the cluster's safety settings when they change. Those of a single node are its own, and no news."""
        settings = image.shared_settings()
        text = safety.format_settings(settings)
        if text and text != self._safety and (self._safety or len(image.brokers) > 1):
            self._safety = text
            level: Level = "warning" if any(setting.overruled for setting in settings.values()) else "info"
            self._add_event(level, "safety.adopted", f"all nodes use the safest settings that any node has: {text}")

    def on_metadata_record(self, image: md.MetadataImage, record: md.MetadataRecord) -> None:
        """Note a record that is about to be applied. Its event has no value of a setting, and no user's name."""
        logged = self._quorum_leader == self._node
        match record:
            case md.PartitionChanged():
                before = image.partition(record.topic_id, record.partition)
                if before is not None:
                    self._record_partition_change(
                        image.topics[record.topic_id].name, before, record, image.shutting_down
                    )
            case md.TopicCreated(name=name):
                self._add_event("info", "topic.created", f"topic {name} is created", logged, topic=name)
            case md.TopicDeleted() if record.topic_id in image.topics:
                name = image.topics[record.topic_id].name
                self._add_event("info", "topic.deleted", f"topic {name} is deleted", logged, topic=name)
            case md.ConfigChanged(resource=md.LOSS, key=subject, value=None):
                self._add_event(
                    "info", "loss.acknowledged", f"the loss of {subject} is acknowledged", logged, subject=subject
                )
            case md.ConfigChanged(resource=md.LOSS, key=subject, value=str(text)):
                self._add_event("error", "loss.found", text, logged, subject=subject)
            case md.ConfigChanged(resource=md.UNREACHABLE, key=key, value=value):
                witness, node = parse_link(key)
                if value is None:
                    text = f"node {witness} no longer reports node {node} as unreachable"
                    self._add_event("info", "node.reachable", text, logged, node=node)
                else:
                    text = f"node {witness} cannot connect to the cluster port of node {node}"
                    self._add_event("warning", "node.unreachable", text, logged, node=node)
            case md.ConfigChanged(resource=md.HISTORY | safety.SAFETY | "mute"):
                pass
            case md.ConfigChanged(resource=resource, name=name, key=key):
                text = f"{key} of {resource} {name or '(default)'} is {'reset' if record.value is None else 'set'}"
                loudness: Level = "debug" if name.startswith("__") else "info"
                self._add_event(loudness, "config.changed", text, logged, resource=resource, name=name, key=key)
            case md.BrokerRegistered(node=node):
                self._add_event("info", "node.registered", f"node {node} has registered", logged, node=node)
            case md.BrokerChanged(node=node, shutting_down=True, fenced=False):
                self._add_event("info", "node.stopping", f"node {node} is stopping", logged, node=node)
            case md.FeatureLevelSet(name=name, level=level):
                self._add_event("info", "feature.changed", f"{name} is {level}", logged, feature=name, level=level)
            case MirrorChanged(definition=definition, state=state):
                known = image.mirrors.get(definition.name)
                how = "created" if known is None else "changed" if known.state == state else state
                self._add_event(
                    "info", "mirror.changed", f"mirror {definition.name} is {how}", logged, name=definition.name
                )
            case MirrorDeleted(name=name):
                self._add_event("info", "mirror.changed", f"mirror {name} is deleted", logged, name=name)
            case MirrorStop(partition=partition, state=state) if state and record.topic_id in image.topics:
                name = image.topics[record.topic_id].name
                text = f"the copy of {name}-{partition} has stopped: {state}"
                self._add_event("error", "mirror.stopped", text, logged, topic=name, partition=partition)
            case _ if type(record) in _SECURITY:
                self._add_event("info", "security.changed", f"{_SECURITY[type(record)]} has changed", logged)

    def _record_partition_change(
        self, topic: str, before: md.PartitionChanged, now: md.PartitionChanged, stopping: set[int]
    ) -> None:
        """What a planned stop or a reassignment does to a partition is no warning."""
        name = f"{topic}-{now.partition}"
        logged = self._node == (now.leader if now.leader >= 0 else self._quorum_leader)

        def add_partition_event(level: Level, kind: str, text: str, **fields: int | list[int]) -> None:
            self._add_event(level, f"partition.{kind}", text, logged, topic=topic, partition=now.partition, **fields)

        if now.leader < 0 <= before.leader:
            add_partition_event("info" if before.leader in stopping else "error", "offline", f"{name} has no leader")
        elif now.leader >= 0 and now.leader_epoch != before.leader_epoch:
            unclean = now.recovering and not before.recovering
            text = f"node {now.leader} leads {name} in epoch {now.leader_epoch}" + " and may lack records" * unclean
            add_partition_event(
                "error" if unclean else "info", "leader", text, leader=now.leader, epoch=now.leader_epoch
            )
            # The actor of the other role does not come back.
            self._failed.pop(f"{'replica' if now.leader == self._node else 'partition'}/{name}", None)
        if now.needs_log_comparison and now.ends != before.ends:
            awaited = [node for node in now.elr if not now.has_reported_log_end(node)]
            text = (
                f"{name} waits for the log of node {' or '.join(map(str, awaited or now.elr))} before a replica leads"
            )
            add_partition_event("info", "waiting", text, nodes=awaited)
        for node in before.isr:
            if node not in now.isr:
                level: Level = "info" if node in stopping or node not in now.replicas else "warning"
                add_partition_event(
                    level, "isr_shrunk", f"node {node} has left the ISR of {name}", node=node, isr=now.isr
                )
        for node in now.isr:
            if node not in before.isr:
                add_partition_event(
                    "info", "isr_expanded", f"node {node} has joined the ISR of {name}", node=node, isr=now.isr
                )
        if now.replicas != before.replicas:
            add_partition_event("info", "replicas", f"{name} has the replicas {now.replicas}", replicas=now.replicas)

    # The actors of this node

    def on_actor_exited(self, exit: m.ActorExited, now: float, *, wanted: bool = False) -> None:
        """An actor has ended; ``wanted``: Node has asked for that. The same end may be reported twice."""
        actor, status = exit.actor, exit.status
        if wanted or status in (0, EXIT_MOVED):
            self._add_event("debug", "actor.ended", f"{actor} has ended on node {self._node}", actor=actor)
            return
        if status == EXIT_LOST:
            # At a change of the leader, a companion may notice the leader's end before Node asks for its own.
            text = f"{actor} has ended on node {self._node}, because it has lost touch with its partition"
            self._add_event("info", "actor.ended", text, actor=actor)
            return
        incarnation, since = self._failed.get(actor, (-1, now))
        if incarnation == exit.incarnation:
            return
        if len(self._failed) >= FAILED_MAX:
            self._failed.clear()
        self._failed[actor] = (exit.incarnation, since)
        self.failures[kind_of(actor)] += 1
        how = f"was killed by signal {-status}" if status < 0 else f"has failed with status {status}"
        self._add_event("warning", "actor.failed", f"{actor} {how} on node {self._node}", actor=actor, status=status)

    def on_actor_running(self, actor: str, now: float) -> None:
        """An actor reports that it serves."""
        if actor not in self._failed:
            self._add_event("debug", "actor.running", f"{actor} runs on node {self._node}", actor=actor)
            return
        kind, gap_s = kind_of(actor), now - self._failed.pop(actor)[1]
        self.gaps[kind][bisect.bisect_left(GAPS, gap_s)] += 1
        self.gaps_s[kind] += gap_s
        text = f"{actor} runs again on node {self._node} after {gap_s * 1000:.0f} ms"
        self._add_event("info", "actor.recovered", text, actor=actor, gap_ms=round(gap_s * 1000))

    def record_replica_event(self, level: Level, kind: str, name: str, text: str) -> None:
        """News of a damaged replica of this node, whose directory has this name."""
        topic, _, partition = name.rpartition("-")
        text = f"the replica of {name} on node {self._node} {text}"
        self._add_event(level, f"replica.{kind}", text, topic=topic, partition=int(partition))

    def on_offsets_missed(self, loss: m.OffsetsMissed) -> None:
        """A consumer group has lost records, has skipped them, or has gone back."""
        what = {
            "deleted_unread": f"has lost {loss.count:,} unread offsets of {loss.topic} to retention or a trim",
            "skipped": f"has skipped {loss.count:,} waiting offsets of {loss.topic} by its auto.offset.reset",
            "rewound": f"has gone back by {loss.count:,} offsets in {loss.topic}",
        }
        level: Level = "info" if loss.kind == "rewound" else "warning"
        text = f"group {loss.group!r} {what[loss.kind]}"
        self._add_event(level, f"group.{loss.kind}", text, group=loss.group, topic=loss.topic, offsets=loss.count)

    def on_jobs_deleted(self, loss: m.JobsDeleted) -> None:
        """Retention or a trim has deleted unfinished jobs of a queue."""
        text = f"queue {loss.group!r} has lost {loss.offsets:,} unfinished offsets of {loss.topic}-{loss.partition}"
        self._add_event(
            "warning", "group.jobs_deleted", f"{text} to retention or a trim", **msgspec.structs.asdict(loss)
        )

    def record_user_action(self, level: Level, kind: str, user: str, host: str, text: str, **fields: str) -> None:
        """A user at this address has done something in the console; without a user, the admin token's holder has."""
        who = f"user {user!r}" if user else "the admin token"
        self._add_event(level, f"console.{kind}", f"{who} at {host} {text}"[:ACT_MAX], user=user, host=host, **fields)

    def record_client_action(self, act: m.ClientActed) -> None:
        """A client has changed topics or settings through a Gateway of this node."""
        user = "" if act.user == "ANONYMOUS" else f" of user {act.user!r}"
        who = {"user": act.user, "host": act.host, "client_id": act.client_id}
        for text, fields in act.changes:
            text = f"client {act.client_id!r}{user} at {act.host} {text}"
            self._add_event("info", f"client.{act.kind}", text, **who, **fields)

    def record_rebalance(self, caused: m.RebalanceCaused) -> None:
        """A group rebalances. That is a warning if the coordinator had to remove a member, or has refused one."""
        level: Level = "warning" if caused.cause in ("expired", "late", "fenced", "refused") else "info"
        text = format_rebalance(caused, is_new=caused.cause == "left" and self._has_joined_lately(caused))
        event = self._add_event(level, REBALANCE, text, False, **rebalance_fields(caused))
        if line := self._rebalance_lines.rate_limit_event(event):
            self._write(line)

    def _has_joined_lately(self, caused: m.RebalanceCaused) -> bool:
        """Whether the member has joined within its timeout. A tenth of that is left for the delay of its join."""
        if (kept := self._of_groups.get(REBALANCE)) is None:
            return False
        events = kept.newest_first(self._now_ms() - caused.timeout_ms * 9 // 10, caused.group, caused.member_id)
        return any((own.fields["cause"], own.fields["member"]) == ("joined", caused.member_id) for _, own in events)

    def record_offset_expiry(self, expiry: m.OffsetsExpired) -> None:
        """Committed offsets of a group have expired."""
        text = f"the offsets of group {expiry.group!r} have expired ({expiry.offsets:,}): {expiry.cause}"
        event = self._add_event("warning", "group.expired", text, False, group=expiry.group, offsets=expiry.offsets)
        self._expired.append(expiry.group)
        minute = event.at_ms // 60_000
        self._expiries_in_minute = self._expiries_in_minute + 1 if minute == self._expiry_minute else 1
        self._expiry_minute = minute
        if self._expiries_in_minute < EXPIRY_LINES:
            self._write(event)
        elif self._expiries_in_minute == EXPIRY_LINES:
            self._write(msgspec.structs.replace(event, text=f"{text}. Further expiries of this minute are not logged"))

    def on_group_changed(self, change: m.GroupChanged) -> None:
        """A group has a new state."""
        group, state = change.group, change.state
        logged = state != "Dead" or group not in self._expired
        self._add_event("info", "group.state", f"group {group} is {state}", logged, group=group, state=state)
