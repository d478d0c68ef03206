"""Controller: one member of the metadata quorum, or an observer of it, as a process."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from functools import partial
from itertools import count
from pathlib import Path
from typing import get_args

from logeion.log.disk.store import is_disk_full
from logeion.wire.errors import ConfigError, KafkaStorageError, NotControllerError, StorageError

from .. import messages as m
from ..component import handles
from ..lanes.alarm import Alarm
from ..lanes.errors import LaneBusy, NotReached
from ..lanes.lane import Lane, LaneError, OnClosed, OnMessage, RefusedError, refuse_unknown_message
from ..lanes.stream import PEER_CLOSED, Frame
from ..messages.quorum import AppendEntries, Elapsed, InstallSnapshot, LeaderGone, Resign, Restarted, Told
from ..metadata.features import WAY_TO_UPGRADE, format_too_old
from ..metadata.image import MetadataImage
from ..runtime.shell import Shell
from ..settings.group_settings import group_setting_ranges
from ..storage import identity
from . import machine, voters
from .cluster_id import ClusterIdCheck, Seen
from .entries import Commit, pack_records, pack_snapshot
from .events import Acts, Ask, Asks, Compacted, Event, HostSeen, Learned, NotRelayed, Question, Relay, Relayed
from .history_file import HistoryFile
from .machine import ControllerMachine
from .member import Member, Surroundings
from .observer import Observer
from .peers import PeerLanes
from .probe import Probe
from .raft.state import RaftSettings
from .releases import Releases
from .storage import VoterStorage
from .subscribers import Subscribers
from .topics import Defaults

log: logging.Logger = logging.getLogger(__name__)

FULL_AGAIN_S = 1.0
# How long to wait for the leader's answer to a relayed request, and after how long a waiting subscriber is logged.
RELAYED_S, BEHIND_S = 10.0, 10.0
# For this long after a start no node counts as missing: the nodes of a starting cluster come one after the other.
STARTING_S = 5.0
# How long a majority of empty voters waits for the other voters before it founds a cluster.
FOUNDING_S = 5.0
# Limit for the steps in one turn of the event loop, so that the lanes get their time, too.
STEPS = 64
# How often a node with forked metadata is reported.
FORK_AGAIN_S = 10.0


class ControllerShell(Shell):
    """Runs a ``Member``: carries out its acts in their order, and holds the lanes to clients, subscribers and other
    voters.

    A disk that fails ends the process, because only a new start reads what the disk really holds. While the disk is
    only full, requests are relayed to another leader, or refused.
    """

    machine_class: type[ControllerMachine] = ControllerMachine
    stopping: bool = False

    async def start(self) -> None:
        """Recover what this voter stored, take part in the quorum, listen."""
        spec, config = self.spec, self.config
        self.voters: dict[int, tuple[str, int]] = config.voter_addresses() or {spec.node: ("", 0)}
        # The voters as this node last read them in the metadata log.
        if config.cluster.voters:
            # A file that cannot be read ends the start, not the first lane to another host.
            self.system.cluster_secret()
        files = self.system.files
        self._known: voters.Addresses = (
            voters.load_voter_addresses(Path(spec.data_dir), files) if config.cluster.voters else {}
        )
        stored = identity.read_identity(Path(spec.data_dir), spec.node, files) if config.cluster.voters else None
        self._history: HistoryFile | None = None
        if config.cluster.voters:
            self._history = HistoryFile(self.system, Path(spec.data_dir), config.cluster.generation)
        seen = Seen() if self._history is None else self._history.load()
        self._belonging = ClusterIdCheck("" if stored is None else stored.cluster_id, seen)
        # When each node with forked metadata is reported again.
        self._forks: dict[int, float] = {}
        self.storage: VoterStorage | None = None
        self._events: deque[Event] = deque()
        self._asks: list[Ask] = []
        self._tickets: dict[int, tuple[Lane | None, int]] = {}
        self._ticket = 0
        self._turning = self._due = self._decided = self._wait_logged = False
        self._leader = -1
        self._missing_from = self.loop.time() + STARTING_S
        self._alarm = Alarm(self.loop, self._process_events)
        self.member: Member = self._new_member()
        self.subscribers: Subscribers = Subscribers(
            lambda: self.member.image.snapshot_records(),
            lambda: self.member.applied,
            lambda: self.member.is_active_controller,
        )
        # Lanes on which other nodes' Controllers send messages as voters. One that only subscribes takes no such
        # messages.
        self._callers: dict[int, Lane] = {}
        # All lanes that other Controllers have dialled, with their nodes.
        self._accepted: dict[Lane, int] = {}
        self._releases = Releases(self._on_node_too_old)
        self.peers: PeerLanes = PeerLanes(
            self.loop,
            self._dial_controller,
            self._node_addresses,
            self._callers.get,
            self._on_dialled_lane_message,
            self._on_peer_lane_closed,
        )
        self.probe: Probe = Probe(
            self.loop,
            partial(self.system.has_remote_process_ended, target="controller"),
            self._node_addresses,
            led_by=lambda node: self.member.term_under_leader(node),
            has_lane=lambda node: self.peers.get(node) is not None or node in self._accepted.values(),
            on_ended=lambda node, term: self._post_event(Restarted(term=term, voter=node)),
            on_killed=self._on_peer_killed,
            on_gone=lambda node: self._post_event(HostSeen(node, running=False)),
        )
        self._rounds = count()
        self.observer: Observer = Observer(
            self.loop,
            self._dial_controller,
            self._voter_addresses,
            lambda: self.member.image,
            lambda: self.member.applied,
            lambda committed: self._post_event(Learned(committed)),
            lambda: (self._belonging.known_cluster_id(self.member), self._belonging.stamp),
            silent_s=2 * config.controller.election_ms / 1000,
        )
        storage = self._new_storage()
        if self._founding_voters() or storage.exists:
            await self._join_quorum(storage)
        # A voter that is alone elects itself here, so it knows what is committed before the first request comes.
        self._process_events()
        log.info(
            "controller serves cluster=%s offset=%d topics=%d voters=%s",
            self.member.image.cluster_id,
            self.member.applied,
            len(self.member.image.topics),
            list(self.voters),
        )
        self.listen("controller")

    async def stop(self) -> None:
        """Hand over the leadership, stop serving, and close the log cleanly."""
        if self._history is not None:
            await self._history.close()
        self._post_event(Resign())
        self.stopping = True
        if self.listener is not None:
            self.listener.close()
        self._alarm.cancel()
        self.observer.start_or_stop_following(False)
        self.probe.cancel_tasks()
        self.peers.close()
        if self.storage is not None:
            self.storage.close()

    # What stands around the member -----------------------------------------------------------------------------------

    def _new_member(self, closed: m.Refused | None = None) -> Member:
        config = self.config
        around = Surroundings(
            machine=self.new_controller_machine,
            reachable=lambda node: bool(self._node_addresses(node)),
            cluster_id=lambda: config.cluster.id or self._new_id()[:22],
            pack=lambda records: pack_records(records, self.system.now_ms()),
            pack_image=lambda records: pack_snapshot(records, self.system.now_ms()),
            snapshot_bytes=config.storage.metadata_snapshot_bytes,
        )
        return Member(self.spec.node, MetadataImage(config.topic_defaults(), self.spec.node), around, closed)

    def new_controller_machine(self, image: MetadataImage) -> ControllerMachine:
        """What decides while this node leads the quorum."""
        config = self.config
        defaults = Defaults(
            partitions=config.topics.partitions,
            replication_factor=config.topics.replication_factor,
            partitions_max=config.limits.partitions,
            voters=tuple(self.voters),
            ignores_case=self.system.files.is_case_insensitive(self.spec.data_dir),
            groups=group_setting_ranges(config.groups),
        )
        settings = machine.Settings(
            session_s=config.heartbeat_and_session_s()[1],
            rebalance_s=config.controller.rebalance_ms / 1000,
            dns_cache_s=config.controller.dns_cache_ms / 1000,
        )
        return self.machine_class(defaults, self._new_id, image, settings)

    def raft_settings(self) -> RaftSettings:
        """The times of the quorum's elections."""
        election_s = self.config.controller.election_ms / 1000
        return RaftSettings(
            heartbeat_s=election_s / 5,
            election_min_s=election_s,
            election_max_s=2 * election_s,
            lease_s=0.9 * election_s,
            answer_s=0.4 * election_s,
            gather_s=2 * election_s,
            founding_s=FOUNDING_S,
        )

    def _new_storage(self) -> VoterStorage:
        return VoterStorage(Path(self.spec.data_dir), now_ms=self.system.now_ms, files=self.system.files)

    def _new_id(self) -> str:
        return self.system.new_id().replace("-", "")

    def _node_addresses(self, node: int) -> list[tuple[str, int]]:
        """Possible addresses of this node's cluster port: from ``cluster.voters``, the saved voters and its
        registration."""
        found = [known[node] for known in (self.voters, self._known) if node in known and known[node][1]]
        registered = self.member.cluster_port_address(node)
        if registered is not None:
            found.append(registered)
        return list(dict.fromkeys(found))

    def _voter_addresses(self) -> list[tuple[str, int]]:
        """The addresses at which a node without a vote may follow the metadata log, in the order to try them."""
        nodes = voters.nodes_to_follow(
            self.spec.node, self._known, self.voters, self.member.image.brokers, next(self._rounds)
        )
        return [address for node in nodes for address in self._node_addresses(node)]

    def _save_voters(self) -> None:
        """Save the voters that the metadata log names: by the next start, all of ``cluster.voters`` may be replaced."""
        found = self.member.image.voters
        if found and found != self._known:
            self._known = dict(found)
            voters.save_voter_addresses(Path(self.spec.data_dir), self._known, self.system.files)
            log.info("the voters of the metadata quorum are %s", list(self._known))

    # The disk --------------------------------------------------------------------------------------------------------

    def _founding_voters(self) -> tuple[int, ...]:
        """The voters with which an empty metadata log begins here; none if this node waits to be made a voter.

        After a recovery, most nodes of ``cluster.voters`` have empty disks. They must not found a second cluster.
        """
        founds = self.spec.node in self.voters and not self.config.cluster.generation
        return tuple(sorted(self.voters)) if founds else ()

    async def _join_quorum(self, storage: VoterStorage) -> None:
        """Open the disk and join the quorum.

        While the disk is full this waits for room: a process that ends again and again would take down the whole tree.
        """
        node = self.spec.node
        while True:
            try:
                stored = self._belonging.reconcile_stored_state(storage.open(node, self._founding_voters()))
                break
            except StorageError as error:
                if not is_disk_full(error):
                    raise
                log.error("the controller waits for disk space: %s", error)
                storage.close(clean=False)
            await asyncio.sleep(FULL_AGAIN_S)
            storage = self._new_storage()
        self.storage = storage
        seed = self.system.chance.getrandbits(64)
        for commit in self.member.join_quorum(stored, self.raft_settings(), seed, self.loop.time()):
            self.publish_commit(commit)
        raft = self.member.raft
        if raft is not None and set(raft.log.voters) != set(self.voters):
            log.warning(
                "the metadata log knows other voters than cluster.voters, and counts: %s, not %s",
                list(raft.log.voters),
                list(self.voters),
            )

    def _on_disk_full(self, error: StorageError) -> None:
        """Drop the failed step and refuse the waiting requests.

        The process goes on from what the disk holds, once there is room. Meanwhile it follows another voter like an
        observer, so that this node's gateways name the right leaders and its heartbeats reach the quorum's leader.
        """
        assert self.storage is not None
        log.error("the controller decides nothing until there is disk space: %s", error)
        self.storage.close(clean=False)
        self.storage = None
        refusal = m.Refused(code=KafkaStorageError.code, reason=str(error))
        # The new member knows nothing, so it needs a subscription from the start.
        self.observer.start_or_stop_following(False)
        self.member = self._new_member(refusal)
        self._events.clear()
        # Requests that the member has not seen yet are answered with the others below.
        self._asks.clear()
        for ticket in list(self._tickets):
            self._send_reply(ticket, refusal)
        self.spawn(self._rejoin_quorum())

    async def _rejoin_quorum(self) -> None:
        await asyncio.sleep(FULL_AGAIN_S)
        await self._join_quorum(self._new_storage())
        self._process_events()

    # Steps -----------------------------------------------------------------------------------------------------------

    def _post_event(self, event: Event) -> None:
        """Pass this event to the member, now or after the step under way."""
        self._events.append(event)
        if not self._turning:
            self._process_events()

    def _process_events(self) -> None:
        self._turning, self._due = True, False
        try:
            for _ in range(STEPS):
                event = self._next_event()
                if event is None:
                    break
                self._apply_effects(self.member.step(event, self.loop.time()))
        finally:
            self._turning = False
        self.observer.start_or_stop_following(
            self.member.should_observe and (self.member.closed is None or bool(self.config.cluster.voters))
        )
        self._probe_nodes_if_new_leader()
        self._log_if_awaiting_log()
        self._schedule_next_step()

    def _log_if_awaiting_log(self) -> None:
        """Say once why an empty voter stays without a leader."""
        raft = self.member.raft
        if raft is not None and raft.awaits_log and self.member.should_observe and not self._wait_logged:
            self._wait_logged = True
            log.warning(
                "this voter's metadata log is empty, but the cluster exists: it waits for a leader to copy the log "
                "from. If most voters have lost their disks, see docs/operate/backup.md, 'Recover from quorum loss'"
            )

    def _probe_nodes_if_new_leader(self) -> None:
        """When this controller begins to lead, probe all nodes that should run.

        It may never have had a lane to a node that has died meanwhile, so no closed lane has reported that node. While
        a whole cluster starts, no node counts as missing yet.
        """
        if self.member.is_active_controller and not self._decided and self.loop.time() >= self._missing_from:
            image = self.member.image
            for node in image.brokers.keys() - image.fenced - {self.spec.node}:
                self.probe.broken(node)
        self._decided = self.member.is_active_controller

    def _next_event(self) -> Event | None:
        """The next event. Messages come before timeouts: after a pause many timeouts are due, and some are settled by
        messages that have already arrived."""
        if self._events:
            return self._events.popleft()
        if self._asks:
            asks, self._asks = self._asks, []
            return Asks(asks)
        return Elapsed() if self.member.deadline <= self.loop.time() else None

    def _schedule_next_step(self) -> None:
        self._alarm.cancel()
        deadline = self.member.deadline
        if self._events or self._asks or deadline <= self.loop.time():
            self._process_events_soon()
        else:
            self._alarm.set_if_earlier(deadline)

    def _process_events_soon(self) -> None:
        """Take a turn once everything that has arrived is read: requests that wait together share one sync."""
        if not self._due:
            self._due = True
            self.loop.call_soon(self._process_events)

    def _apply_effects(self, acts: Acts) -> None:
        for send in acts.raft.before:
            self.peers.tell(send.to, self._belonging.stamp_cluster_id_and_history(self.member, send.message))
        if acts.raft.writes:
            assert self.storage is not None
            try:
                self.storage.apply_writes(acts.raft.writes)
            except StorageError as error:
                if not is_disk_full(error) or self.storage.log.fatal_error is not None:
                    raise
                self._on_disk_full(error)
                return
        if acts.publish and self._history is not None and self._belonging.update_seen_history(self.member):
            self._history.save_soon(self._belonging.seen)
        for send in acts.raft.after:
            self.peers.tell(send.to, self._belonging.stamp_cluster_id_and_history(self.member, send.message))
        self._announce_leader()
        for commit in acts.publish:
            self.publish_commit(commit)
        if acts.publish:
            self._save_voters()
        for answer in acts.answers:
            self._send_reply(answer.ticket, answer.message)
        for relay in acts.relays:
            self._relay_request(relay)
        self._store_snapshot_if_due()

    def publish_commit(self, commit: Commit) -> None:
        """Tell the subscribers what is committed."""
        self.subscribers.publish_commit(commit)

    def _announce_leader(self) -> None:
        leader, raft = self.member.leader, self.member.raft
        if leader != self._leader:
            self._leader = leader
            who = "nobody" if leader < 0 else f"node {leader}"
            log.info("%s leads the metadata quorum term=%s", who, "?" if raft is None else raft.term)
        self.subscribers.announce_leader(leader)

    def _store_snapshot_if_due(self) -> None:
        snapshot = self.member.make_snapshot_if_due()
        if snapshot is None:
            return
        assert self.storage is not None
        try:
            self.storage.store_snapshot(snapshot)
        except StorageError as error:
            if not is_disk_full(error):
                raise
            log.warning("no snapshot of the metadata log: %s", error)
        else:
            self._events.appendleft(Compacted(snapshot))

    def _send_reply(self, ticket: int, message: m.Message) -> None:
        lane, request = self._tickets.pop(ticket)
        if lane is not None:
            lane.reply(request, message)

    def _relay_request(self, relay: Relay) -> None:
        ticket = relay.ticket

        def on_reply(reply: m.AnyMessage | LaneError) -> None:
            if isinstance(reply, NotReached | LaneBusy):
                self._post_event(NotRelayed(ticket))
            elif isinstance(reply, RefusedError):
                if reply.code == NotControllerError.code:
                    self._post_event(NotRelayed(ticket))
                else:
                    self._post_event(Relayed(ticket, m.Refused(code=reply.code, reason=reply.reason)))
            else:
                self._post_event(Relayed(ticket, None if isinstance(reply, LaneError) else reply))

        self.peers.call(relay.to, relay.question, on_reply, RELAYED_S)

    # Lanes -----------------------------------------------------------------------------------------------------------

    async def _dial_controller(
        self, host: str, port: int, *, on_message: OnMessage | None = None, on_closed: OnClosed | None = None
    ) -> Lane:
        lane = await self._releases.verify(await self.system.dial_host(host, port, "controller", on_message=on_message))
        lane.on_closed = on_closed
        return lane

    def _on_node_too_old(self, node: int) -> None:
        """That node is kept out. This node ends instead if the voters that are new enough are no majority."""
        raft, too_old = self.member.raft, self._releases.too_old
        known = set((raft.log.voters if raft is not None else ()) or self._known or self.voters)
        if 2 * len(known - too_old) <= len(known):
            self.log_error_and_exit(ConfigError(f"{format_too_old(known & too_old)}: {WAY_TO_UPGRADE}"))
        log.error("%s, and is kept out: %s", format_too_old([node]), WAY_TO_UPGRADE)

    def accept_lane(self, lane: Lane) -> None:
        super().accept_lane(lane)
        if lane.peer is not None and lane.peer.kind == "controller":
            self._accepted[lane] = lane.peer.node
            self._post_event(HostSeen(lane.peer.node, running=True))

    def on_lane_closed(self, lane: Lane, reason: str) -> None:
        self.subscribers.unsubscribe(lane)
        self._accepted.pop(lane, None)
        if lane.peer is not None and lane.peer.kind == "controller":
            node = lane.peer.node
            # A voter that has dialled a stale address hangs up at once. Its real lane shows whether it still runs.
            if node != self.spec.node and self._callers.get(node, lane) is lane:
                self._callers.pop(node, None)
                self._on_peer_lane_closed(node, reason)

    def _on_peer_lane_closed(self, node: int, reason: str) -> None:
        """A lane to or from this node's Controller has closed."""
        if self.stopping:
            return
        self.subscribers.report_lost_lane()
        self._post_event(LeaderGone(node))
        self.probe.broken(node, by_peer=reason == PEER_CLOSED)

    def _on_peer_killed(self, node: int) -> None:
        log.info("node %d has closed its lanes, and its cluster port refuses connections", node)
        self._post_event(LeaderGone(node, killed=True))
        self._post_event(HostSeen(node, running=False))

    @handles(*get_args(Told))
    def on_raft_message(self, lane: Lane, request: int, message: Told) -> None:
        self._releases.admit(lane, request, partial(self._on_message_of_caller, lane, message))

    def _on_message_of_caller(self, lane: Lane, message: Told) -> None:
        assert lane.peer is not None
        self._callers[lane.peer.node] = lane
        refusal = self._belonging.refuse_empty_candidate(self.member, message)
        if refusal is None:
            self._receive_raft_message(message)
        elif not lane.congested:
            # On the caller's lane: a replaced host has a new address, which DNS may not give to this node yet.
            lane.tell(refusal)

    @handles(m.Subscribe)
    def on_subscribe(self, lane: Lane, request: int, message: m.Subscribe) -> None:
        assert lane.peer is not None
        self._is_forked(lane.peer.node, message)
        if lane.peer.kind == "controller" and (
            refusal := self._belonging.subscribe_refusal_reason(self.member, message)
        ):
            lane.reply(request, m.Refused(code=NotControllerError.code, reason=refusal))
        elif not self.subscribers.subscribe(lane, request, message.from_offset, message.packed):
            self.start_timer(BEHIND_S, self.subscribers.log_wait_reason, lane)

    @handles(*get_args(Question))
    def on_request(self, lane: Lane, request: int, message: Question) -> None:
        assert lane.peer is not None
        relayed = lane.peer.kind == "controller"
        self._releases.admit(lane, request, partial(self._queue_request, message, lane, request, relayed=relayed))

    @handles(m.Ping)
    def on_ping(self, lane: Lane, request: int, message: m.Ping) -> m.Pong:
        return m.Pong()

    def _queue_request(
        self, question: Question, lane: Lane | None = None, request: int = 0, *, relayed: bool = False
    ) -> None:
        self._ticket += 1
        self._tickets[self._ticket] = (lane, request)
        self._asks.append(Ask(self._ticket, question, relayed=relayed))
        self._process_events_soon()

    def _is_forked(self, node: int, message: m.Message) -> bool:
        """Whether this node's metadata contradicts ours. The side that has a quorum puts the other side out."""
        if not self._belonging.is_forked(message):
            return False
        if self.loop.time() >= self._forks.get(node, 0.0):
            self._forks[node] = self.loop.time() + FORK_AGAIN_S
            log.error(
                "node %d has committed other metadata than this node, and is ignored: a voter's disk was rolled back. "
                "See docs/internals/reliability.md, 'After a loss'", node,
            )  # fmt: skip
            # A follower may be the odd one itself: a leader's fork shows only with that leader's first commit.
            if self.member.leader == self.spec.node:
                self._queue_request(m.UnregisterNode(node=node, forked=True))
        return True

    def _on_dialled_lane_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        """Take a message on a lane that this node has dialled: a voter that cannot dial this node sends it there."""
        if isinstance(message, Told):
            self._releases.admit(lane, request, partial(self._receive_raft_message, message))
        else:
            refuse_unknown_message(lane, request, message)

    def _receive_raft_message(self, message: Told) -> None:
        """Take a message of the quorum. A node without a metadata log takes only those that make it a voter."""
        if self._belonging.is_from_other_cluster(self.member, message) or self._is_forked(message.voter, message):
            return
        if self._belonging.would_truncate_committed(self.member, message):
            return
        if self.member.raft is not None:
            self._post_event(message)
        elif (
            self.storage is None and self.member.closed is None and isinstance(message, AppendEntries | InstallSnapshot)
        ):
            # Set here and not in the task: a second message that was read with this one would open the disk again.
            self.member.closed = m.Refused(code=NotControllerError.code, reason="this node becomes a voter just now")
            self.spawn(self._become_voter(message))

    async def _become_voter(self, message: Told) -> None:
        await self._join_quorum(self._new_storage())
        self._post_event(message)
