"""What the controller decides: a state machine without I/O, clock or randomness.

``handle(request)`` returns records and an answer; the records are applied to ``image`` at once, so that the next
request sees them, and the answer may go out only once they are committed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from typing import NamedTuple, assert_never

import msgspec

from logeion.wire import errors

from .. import messages as m
from ..metadata.features import (
    JOURNAL,
    MIRROR_VERSION,
    SHARE_VERSION,
    SUPPORTED,
    TIERING_VERSION,
    TRANSACTION_VERSION,
)
from ..metadata.image import (
    METADATA_VERSION,
    BrokerRegistered,
    ClusterCreated,
    MetadataImage,
    MetadataRecord,
    PartitionChanged,
    ProducerIdsReserved,
    TopicCreated,
)
from ..metadata.safety import POLICY, SAFETY, SAFETY_VERSION
from ..metadata.security import AclChanged
from . import (
    brokers,
    configs,
    elections,
    features,
    history,
    isr,
    losses,
    mirrors,
    reassignments,
    safety,
    security,
    tiers,
    topics,
    voters,
)
from .dns_caches import DnsCaches
from .reach import Handovers
from .sessions import Sessions
from .stops import Stops

Request = (
    m.RegisterNode
    | m.GrantEpochs
    | m.Heartbeat
    | m.AlterPartition
    | m.ReplicasDown
    | m.CreateTopics
    | m.DeleteTopics
    | m.CreatePartitions
    | m.AlterConfigs
    | m.AlterSecurity
    | m.DeleteAcls
    | m.ChangeMirror
    | m.StopCopies
    | m.CommitPromotion
    | m.FinishRemoval
    | m.AllocateProducerIds
    | m.ElectLeaders
    | m.ReassignPartitions
    | m.UpdateFeatures
    | m.UnregisterNode
)

# Producer ids a gateway gets at a time, as in Kafka.
PRODUCER_IDS = 1_000
# Leaders that are moved back at a time: each move interrupts its partition for some milliseconds.
REBALANCED_AT_ONCE, REBALANCE_AGAIN_S = 20, 1.0
# How long a cluster's first topic waits for nodes that have never registered.
NODES_AWAITED_S = 5.0


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """``session_s``: the time without a heartbeat that fences a node; ``rebalance_s``: how often leaders are moved
    back to preferred replicas (0: never); ``together_s``: how long a node that stops waits for another one;
    ``dns_cache_s``: how long leaders avoid a node that has started."""

    session_s: float = 1.0
    rebalance_s: float = 30.0
    together_s: float = 0.5
    dns_cache_s: float = 0.0


class Decision(NamedTuple):
    """Records to commit together, and the answer that is true once they are."""

    records: list[MetadataRecord]
    reply: m.Message


class ControllerMachine:
    """The controller's decisions (see the module). ``new_id`` returns an unused topic id of 32 hex digits. ``now`` is a
    monotonic clock in seconds."""

    def __init__(
        self,
        defaults: topics.Defaults,
        new_id: Callable[[], str],
        image: MetadataImage,
        settings: Settings = Settings(),  # noqa: B008 - frozen
    ) -> None:
        self.defaults = defaults
        self.new_id = new_id
        self.image: MetadataImage = image
        self.settings = settings
        # The offset that the next record gets.
        self.next_offset: int = 0
        self._sessions = Sessions(settings.session_s)
        self._stops = Stops(settings.together_s)
        self._dns = DnsCaches(settings.dns_cache_s)
        self.handovers: Handovers = Handovers()
        self._rebalance_at: float | None = None
        # How far each node has read the metadata log, and when it said so.
        self.followed: dict[int, tuple[int, float]] = {}
        # Until when new topics wait for nodes that have never registered.
        self._early_until: float | None = None

    def make_initial_records(self, cluster_id: str) -> list[MetadataRecord]:
        """A new leader's first records: those of a new cluster, or else the next part of the log's history."""
        if self.image.cluster_id:
            several = len(self.image.brokers) > 1 or len(self.defaults.voters) > 1
            return self._apply_records(
                history.next_part_records(self.image, self.next_offset, self.new_id()) if several else []
            )
        _, level = SUPPORTED[METADATA_VERSION]
        names = (TRANSACTION_VERSION, JOURNAL, SHARE_VERSION, SAFETY_VERSION, MIRROR_VERSION, TIERING_VERSION)
        others = {name: SUPPORTED[name][1] for name in names}
        created = ClusterCreated(cluster_id=cluster_id, metadata_version=level, features=others)
        return self._apply_records([created, *safety.new_cluster_defaults(len(self.defaults.voters))])

    def begin_leading(self, now: float, silent: int | None = None) -> None:
        """Begin to lead, and begin every node's session. ``silent`` is the old leader, if it fell silent."""
        self._sessions.begin(self.image.brokers, now, silent)
        self.followed.clear()
        self.handovers.on_leading(self.image, now)
        # The log does not say when a node has started.
        self._dns.record_node_starts(self.image.brokers, now)
        self._rebalance_at = now + self.settings.rebalance_s

    def reset_to_image(self, image: MetadataImage, next_offset: int) -> None:
        """Go on from this image, because the last decision will not be committed. Sessions are kept."""
        self.image = image
        self.next_offset = next_offset

    def end_session(self, node: int) -> None:
        """End the session of this node, which does not seem to run. A heartbeat would prove the contrary."""
        self._sessions.gone(node)

    def deadline(self, now: float) -> float:
        """When ``tick`` is due, at the latest."""
        due = min(self._sessions.deadline(self._unfenced_nodes(), now), self.handovers.due)
        return due if self._rebalance_at is None or not self.settings.rebalance_s else min(due, self._rebalance_at)

    def tick(self, now: float, slack_s: float = 0.0) -> list[MetadataRecord]:
        """Fence the nodes whose session has ended, replace unreachable leaders, and move leaders back when due."""
        records: list[MetadataRecord] = []
        self._sessions.slack_s = slack_s
        lapsed = self._sessions.find_expired_nodes(self._unfenced_nodes(), now)
        if lapsed:
            records += self._fence_nodes(lapsed)
        if now >= self.handovers.due:
            records += self._apply_records(self.handovers.change_leaders(self.image, now))
        if self._rebalance_at is None:
            self._rebalance_at = now + self.settings.rebalance_s
        if self.settings.rebalance_s and now >= self._rebalance_at:
            avoided = self._avoided_nodes(now)
            moved = list(islice(reassignments.elect_preferred_leaders(self.image, avoided), REBALANCED_AT_ONCE))
            records += self._apply_records(moved)
            again = len(moved) == REBALANCED_AT_ONCE
            self._rebalance_at = now + (REBALANCE_AGAIN_S if again else self.settings.rebalance_s)
        return records

    def record_voters(self, committed: Sequence[int]) -> list[MetadataRecord]:
        """Write the present voters and their addresses into the metadata log, for all nodes."""
        return self._apply_records(voters.voter_change_records(self.image, committed))

    def handle(self, request: Request, now: float) -> Decision:
        """Decide one request. A ``KafkaError`` is not raised: it becomes a ``Refused``, with nothing to commit."""
        try:
            match request:
                case m.Heartbeat():
                    return self._handle_heartbeat(request, now)
                case m.AlterPartition():
                    return self._alter_partition(request)
                case m.RegisterNode():
                    return self._register_broker(request, now)
                case m.GrantEpochs():
                    return self._grant_leader_epochs(request)
                case m.ReplicasDown():
                    self._check_broker_epoch(request.node, request.broker_epoch)
                    return self._handle_replicas_down(request)
                case m.CreateTopics():
                    return self._create_topics(request, now)
                case m.DeleteTopics():
                    return self._delete_topics(request)
                case m.CreatePartitions():
                    return self._create_partitions(request)
                case m.AlterConfigs():
                    return self._alter_configs(request)
                case m.AlterSecurity():
                    return self._alter_security(request)
                case m.DeleteAcls():
                    return self._delete_acls(request)
                case m.ChangeMirror():
                    return self._apply_and_acknowledge(mirrors.alter_mirror(self.image, request))
                case m.StopCopies():
                    return self._apply_and_acknowledge(mirrors.record_partition_stops(self.image, request))
                case m.CommitPromotion():
                    return self._apply_and_acknowledge(mirrors.promote_mirror(self.image, request))
                case m.FinishRemoval():
                    return self._apply_and_acknowledge(tiers.tier_removed_records(self.image, request.tier_id))
                case m.AllocateProducerIds():
                    return self._allocate_producer_ids(request)
                case m.ElectLeaders():
                    return self._elect_leaders(request, now)
                case m.ReassignPartitions():
                    return self._reassign_partitions(request)
                case m.UpdateFeatures():
                    return self._update_features(request)
                case m.UnregisterNode():
                    return self._unregister_broker(request, now)
                case _:
                    assert_never(request)
        except errors.KafkaError as error:
            return Decision([], m.Refused(code=error.code, reason=str(error)))

    def _apply_records(self, records: Iterable[MetadataRecord]) -> list[MetadataRecord]:
        applied = list(records)
        applied += losses.unclean_election_losses(self.image, applied)
        self.image.apply_all(applied)
        self.next_offset += len(applied)
        return applied

    def _apply_and_acknowledge(self, records: Iterable[MetadataRecord]) -> Decision:
        return Decision(self._apply_records(records), m.Recorded(committed=self.next_offset))

    def _update_features(self, request: m.UpdateFeatures) -> Decision:
        levels = features.update_features(self.image, request)
        before = [record for change in request.changes for record in safety.prepare_feature_change(self.image, change)]
        return self._apply_and_acknowledge([] if request.validate_only else [*before, *levels])

    # Nodes

    def _unfenced_nodes(self) -> list[int]:
        """The nodes that are expected to send heartbeats."""
        return [node for node in self.image.brokers if node not in self.image.fenced]

    def _avoided_nodes(self, now: float) -> list[int]:
        """The nodes that get no leaders back, and are the last choice for those of a node that stops."""
        doubted = self.handovers.doubted_nodes(self.image)
        return [node for node in self._dns.nodes_with_stale_dns(self.image, now) if node not in doubted] + doubted

    def _record_reach(self, node: int, report: m.Reach | None, now: float) -> list[MetadataRecord]:
        heard = [
            other
            for other in (report.unreachable if report else ())
            if other in self.followed and now < self.followed[other][1] + self.settings.session_s
        ]
        return self._apply_records(self.handovers.record_report(self.image, node, report, heard, now))

    def _check_broker_epoch(self, node: int, broker_epoch: int) -> BrokerRegistered:
        broker = self.image.brokers.get(node)
        if broker is None or broker.broker_epoch != broker_epoch:
            raise errors.StaleBrokerEpochError(f"node {node} is not registered with epoch {broker_epoch}")
        return broker

    def _register_broker(self, request: m.RegisterNode, now: float) -> Decision:
        """Register a node. A known incarnation keeps its broker epoch: only its Node process has restarted.

        The other fields of its registration may have changed all the same (its listeners are known only once they are
        bound). A new incarnation begins fenced, and its predecessor is first taken out of all ISRs and leaderships.
        """
        image, node = self.image, request.node
        features.check_node_supports_features(image, node, request.features)
        known = image.brokers.get(node)
        moved = known is not None and known.directory_id != request.directory_id
        if moved and node not in image.fenced and self._sessions.is_alive(node, now):
            raise errors.DuplicateBrokerRegistrationError(
                f"node {node} is there already, with another data directory: two nodes must not have one id"
            )
        same = known is not None and known.incarnation == request.incarnation and not moved
        records: list[MetadataRecord] = []
        if not same:
            self._check_node_file(request, now)
            records += self._fence_restarted_together(node)
            records += self._apply_records(
                brokers.remove_from_partitions(image, [node], brokers.surviving_log_state(known, request))
            )
            self._dns.record_node_starts([node], now)
        record = BrokerRegistered(
            node=node,
            incarnation=request.incarnation,
            directory_id=request.directory_id,
            host=request.host,
            port=request.port,
            broker_epoch=known.broker_epoch if same and known is not None else self.next_offset,
            rack=request.rack,
            admin=request.admin,
            cluster_host=request.cluster_host,
            cluster_port=request.cluster_port,
            boot_id=request.boot_id,
            mount_id=request.mount_id,
            features=request.features,
            listener=request.listener,
            more_listeners=request.more_listeners,
        )
        if record != known:
            records += self._apply_records([record])
        if request.safety and POLICY not in image.config_overrides(SAFETY, str(node)):
            # The next node may register before this one's first heartbeat, and must be compared with it.
            records += self._apply_records(safety.record_node_settings(image, node, request.safety))
        self._sessions.on_node_registered(node, now)
        return Decision(records, m.NodeRegistered(broker_epoch=record.broker_epoch, committed=self.next_offset))

    def _check_node_file(self, request: m.RegisterNode, now: float) -> None:
        """A refusal ends the node. So it waits for the first heartbeats of nodes that may start with mended files."""
        try:
            safety.check_node_file(self.image, request.node, request.safety, request.lacks_acls)
        except errors.InvalidConfigError as error:
            unheard = self.image.brokers.keys() - self.followed.keys() - {request.node}
            if any(self._sessions.is_alive(node, now) for node in unheard):
                raise errors.BrokerNotAvailableError("the other nodes have not reported their files yet") from error
            raise

    def _fence_restarted_together(self, node: int) -> list[MetadataRecord]:
        """Let the nodes of a starting cluster leave the ISRs together (docs/internals/replication.md, C2).

        One by one, the first node would leave a sufficient ISR and so miss the ELR. Partitions would then wait for the
        last node. Raises ``BrokerNotAvailableError`` while two other nodes may or may not run.
        """
        watched, returning = set(self._unfenced_nodes()), self._sessions.returning
        if node not in watched:
            return []
        returning.add(node)
        unheard = watched - returning - self.followed.keys()
        if len(unheard) > 1:
            raise errors.BrokerNotAvailableError(f"the cluster starts: nodes {sorted(unheard)} are awaited")
        return self._fence_nodes([]) if len(returning) > 1 else []

    def _fence_nodes(self, lapsed: list[int]) -> list[MetadataRecord]:
        returning = sorted(self._sessions.returning.intersection(self._unfenced_nodes()).difference(lapsed))
        self._sessions.returning.clear()
        return self._apply_records(brokers.fence_nodes(self.image, lapsed + returning))

    def _unregister_broker(self, request: m.UnregisterNode, now: float) -> Decision:
        image, node = self.image, request.node
        records = losses.metadata_fork_losses(image, node) if request.forked else []
        if node in image.brokers or not request.forked:
            records += brokers.unregister_node(image, node)
        records = self._apply_records(records)
        records += self._apply_records(safety.record_node_settings(image, node, {}))
        records += self._record_reach(node, None, now)
        return Decision(records, m.Recorded(committed=self.next_offset))

    def _unfence_node(self, node: int) -> list[MetadataRecord]:
        back = self._apply_records([brokers.broker_status_record(self.image, node, fenced=False, shutting_down=False)])
        return back + self._apply_records(brokers.elect_for_returned_node(self.image, node))

    def _handle_heartbeat(self, request: m.Heartbeat, now: float) -> Decision:
        """Take a heartbeat. It unfences a node that has read its own registration, and moves leaderships away from a
        node that stops."""
        node, image = request.node, self.image
        broker = self._check_broker_epoch(node, request.broker_epoch)
        self._sessions.on_heartbeat(node, now)
        self.followed[node] = (request.applied, now)
        records = (
            self._apply_records(safety.record_node_settings(image, node, request.safety)) if request.safety else []
        )
        records += self._record_reach(node, request.reach, now)
        if not request.stopping:
            self._stops.withdraw_stop_request(node, broker.broker_epoch)
            if (node in image.fenced and request.applied > broker.broker_epoch) or node in image.shutting_down:
                records += self._unfence_node(node)
        elif image.is_eligible_for_isr(node):
            leaving = self._stops.request_stop(image, node, now)
            records += self._apply_records(
                brokers.broker_status_record(image, other, shutting_down=True) for other in leaving
            )
            records += self._apply_records(brokers.hand_over_partitions(image, leaving, self._avoided_nodes(now)))
        stopping = request.stopping and brokers.may_stop(image, node)
        return Decision(records, m.HeartbeatAnswered(fenced=node in image.fenced, may_stop=stopping))

    # Partitions

    def _handle_replicas_down(self, request: m.ReplicasDown) -> Decision:
        records = self._apply_records(brokers.remove_offline_replicas(self.image, request))
        records += self._apply_records(brokers.apply_log_reports(self.image, request))
        records += self._apply_records(losses.follower_reported_losses(self.image, request))
        return Decision(records, m.Recorded(committed=self.next_offset))

    def _alter_partition(self, request: m.AlterPartition) -> Decision:
        self._check_broker_epoch(request.node, request.broker_epoch)
        after = isr.alter_isr(self.image, request)
        records = self._apply_records([] if after is None else [after])
        state = after or self.image.partition(request.topic_id, request.partition)
        assert state is not None, "it was just altered"
        answer = m.PartitionAltered(
            leader=state.leader,
            leader_epoch=state.leader_epoch,
            partition_epoch=state.partition_epoch,
            isr=state.isr,
            min_insync=elections.election_rules(self.image, request.topic_id).min_isr,
        )
        return Decision(records, answer)

    def _grant_leader_epochs(self, request: m.GrantEpochs) -> Decision:
        """Grant a new leader epoch for each partition that this broker leads, in one commit.

        The broker gets no new epoch for a partition whose leader epoch is newer than the one the broker has seen: it
        can use that newer epoch. It gets none either for a partition that it no longer leads; the metadata log tells it
        so. A fenced node leads nothing.
        """
        self._check_broker_epoch(request.node, request.broker_epoch)
        granted: dict[tuple[str, int], MetadataRecord] = {}
        for asked in request.partitions if request.node not in self.image.fenced else ():
            state = self.image.partition(asked.topic_id, asked.partition)
            if state is not None and state.leader == request.node and state.leader_epoch <= asked.seen_epoch:
                granted[asked.topic_id, asked.partition] = elections.bump_partition_epoch(state, new_leader_epoch=True)
        records = self._apply_records(granted.values())
        return Decision(records, m.EpochsGranted(committed=self.next_offset))

    def _elect_leaders(self, request: m.ElectLeaders, now: float) -> Decision:
        """Elect leaders. A request for all partitions is answered only for those that needed it, as in Kafka."""
        image = self.image
        wanted, doubted = request.partitions, self.handovers.doubted_nodes(image)
        if wanted is None:
            wanted = [
                m.PartitionToElect(topic=topic.name, partition=state.partition)
                for topic in image.topics.values()
                for state in topic.partitions.values()
                if (state.leader == elections.NOBODY if request.unclean else state.leader != state.replicas[0])
            ]
        if doubted and not request.unclean:
            self._refuse_while_probes_run(wanted, now)

        def elect_partition_leader(at: int) -> PartitionChanged:
            state = reassignments.require_partition(image, wanted[at].topic, wanted[at].partition)
            return reassignments.elect_leader(image, state, unclean=request.unclean, doubted=doubted)

        return self._decide_per_partition(
            [(partition.topic, partition.partition) for partition in wanted], elect_partition_leader
        )

    def _refuse_while_probes_run(self, wanted: Iterable[m.PartitionToElect], now: float) -> None:
        """Raise ``BrokerNotAvailableError`` while an election depends on a probe. The Gateway then asks again."""
        preferred: set[int] = set()
        for partition in wanted:
            topic = self.image.topic(partition.topic)
            state = None if topic is None else topic.partitions.get(partition.partition)
            if state is not None and state.replicas[0] != state.leader and state.replicas[0] in state.isr:
                preferred.add(state.replicas[0])
        if awaited := self.handovers.await_probes(self.image, preferred, now):
            raise errors.BrokerNotAvailableError(f"no other node has reached node {awaited[0]} yet: try again")

    def _reassign_partitions(self, request: m.ReassignPartitions) -> Decision:
        def reassign_partition(at: int) -> PartitionChanged | None:
            return reassignments.start_or_cancel_reassignment(
                self.image, request.partitions[at], allow_factor_change=request.allow_factor_change
            )

        return self._decide_per_partition(
            [(partition.topic, partition.partition) for partition in request.partitions], reassign_partition
        )

    def _decide_per_partition(
        self, asked: list[tuple[str, int]], decide: Callable[[int], PartitionChanged | None]
    ) -> Decision:
        """One result for each partition, in the order of the request; each decision sees the earlier ones."""
        records: list[MetadataRecord] = []
        results = []
        for at, (topic, partition) in enumerate(asked):
            try:
                after = decide(at)
            except errors.KafkaError as error:
                results.append(m.PartitionResult(topic=topic, partition=partition, code=error.code, reason=str(error)))
                continue
            results.append(m.PartitionResult(topic=topic, partition=partition))
            records += self._apply_records([] if after is None else [after])
        return Decision(records, m.PartitionsDecided(results=results, committed=self.next_offset))

    # Topics

    def _create_topics(self, request: m.CreateTopics, now: float) -> Decision:
        """Create each topic by itself: a topic that is refused does not keep the others from being created."""
        if any(topics.needs_more_nodes(self.image, self.defaults, topic, request.internal) for topic in request.topics):
            self._refuse_while_nodes_missing(request.internal, now)

        def create_topic(at: int) -> list[MetadataRecord]:
            return topics.create_topic(self.image, self.defaults, request.topics[at], request.internal, self.new_id)

        names = [topic.name for topic in request.topics]
        return self._decide_per_topic(names, [""] * len(names), create_topic, request.validate_only)

    def _refuse_while_nodes_missing(self, internal: bool, now: float) -> None:
        """Refuse new topics for a while when a cluster starts: the first node would lead all their partitions.

        The wait is limited, because a voter may be down for long. Its replicas then wait for it.
        """
        if self._early_until is None:
            self._early_until = now + NODES_AWAITED_S
        if now < self._early_until:
            reason = f"{len(self.image.brokers)} of {len(self.defaults.voters)} voters have registered yet: try again"
            raise errors.CoordinatorNotAvailableError(reason) if internal else errors.BrokerNotAvailableError(reason)

    def _delete_topics(self, request: m.DeleteTopics) -> Decision:
        names = [*request.names, *("" for _ in request.topic_ids)]
        ids = [*("" for _ in request.names), *request.topic_ids]
        return self._decide_per_topic(names, ids, lambda at: topics.delete_topic(self.image, names[at], ids[at]), False)

    def _create_partitions(self, request: m.CreatePartitions) -> Decision:
        names = [topic.name for topic in request.topics]
        return self._decide_per_topic(
            names,
            [""] * len(names),
            lambda at: topics.add_partitions(self.image, self.defaults, request.topics[at]),
            request.validate_only,
        )

    def _decide_per_topic(
        self, names: list[str], ids: list[str], decide: Callable[[int], list[MetadataRecord]], validate_only: bool
    ) -> Decision:
        """One result for each topic, in the order of the request."""
        records: list[MetadataRecord] = []
        results = []
        for at, name in enumerate(names):
            try:
                decided = decide(at)
            except errors.KafkaError as error:
                results.append(m.TopicResult(name=name, topic_id=ids[at], code=error.code, reason=str(error)))
                continue
            results.append(self._topic_result(name, ids[at], decided))
            if not validate_only:
                self._apply_records(decided)
                records += decided
        return Decision(records, m.TopicsChanged(results=results, committed=self.next_offset))

    def _topic_result(self, name: str, topic_id: str, decided: list[MetadataRecord]) -> m.TopicResult:
        """The result for a topic that these records create, grow or delete."""
        partitions = [record for record in decided if isinstance(record, PartitionChanged)]
        created = [record for record in decided if isinstance(record, TopicCreated)]
        known = self.image.topic(name) if name else self.image.topic_by_id(topic_id)
        if known is not None:
            name, topic_id = known.name, known.topic_id
        if not created:
            return m.TopicResult(
                name=name,
                topic_id=topic_id,
                partitions=partitions[-1].partition + 1 if partitions else -1,
                replication_factor=len(partitions[-1].replicas) if partitions else -1,
            )
        return m.TopicResult(
            name=name,
            topic_id=created[0].topic_id,
            partitions=len(partitions),
            replication_factor=len(partitions[0].replicas),
        )

    def _alter_configs(self, request: m.AlterConfigs) -> Decision:
        records = configs.alter_configs(self.image, request, self.defaults.groups, self.new_id)
        if request.validate_only:
            records = []
        return Decision(self._apply_records(records), m.ConfigsAltered(committed=self.next_offset))

    def _alter_security(self, request: m.AlterSecurity) -> Decision:
        records: list[MetadataRecord] = []
        results = [(0, "")] * len(request.changes)
        for at, change in sorted(enumerate(request.changes), key=lambda item: security.commit_sort_key(*item[1])):
            try:
                records += self._apply_records(security.alter_security(self.image, change))
            except errors.KafkaError as error:
                results[at] = error.code, str(error)
        return Decision(records, m.SecurityAltered(results=results, committed=self.next_offset))

    def _delete_acls(self, request: m.DeleteAcls) -> Decision:
        deleted = security.matching_acls(self.image, request.filters)
        once = dict.fromkeys(acl for acls in deleted for acl in acls)
        records = self._apply_records(
            sorted((AclChanged(acl=acl, removed=True) for acl in once), key=security.commit_sort_key)
        )
        return Decision(records, m.AclsDeleted(deleted=deleted, committed=self.next_offset))

    def _allocate_producer_ids(self, request: m.AllocateProducerIds) -> Decision:
        first = self.image.next_producer_id
        if first + PRODUCER_IDS > 2**63 - 1:
            raise errors.InvalidRequestError("there are no producer ids left")
        records: list[MetadataRecord] = [ProducerIdsReserved(next_id=first + PRODUCER_IDS)]
        self._apply_records(records)
        return Decision(records, m.ProducerIdsAllocated(first=first, count=PRODUCER_IDS))
