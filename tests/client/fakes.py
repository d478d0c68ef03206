"""A cluster without sockets: a log in memory for each partition, and a coordinator of one-member groups."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, cast

from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.wire import apis
from logeion.wire.errors import UnknownTopicOrPartitionError
from logeion.wire.fields import ZERO_UUID, Struct
from logeion.wire.records import Record, build_batch

FETCH, LIST_OFFSETS, OFFSET_COMMIT, OFFSET_FETCH, FIND_COORDINATOR = 1, 2, 8, 9, 10
JOIN_GROUP, HEARTBEAT, LEAVE_GROUP, SYNC_GROUP = 11, 12, 13, 14
OFFSET_FOR_LEADER_EPOCH = 23
OUT_OF_RANGE, FENCED, UNKNOWN_EPOCH, UNKNOWN_ID = 1, 74, 75, 100


class FakeLetters:
    """The base of the stand-ins for ``LetterWriter``, which have their own ``write``."""

    write: Callable[..., Awaitable[None]]

    async def write_together(self, topic: str, undecodable: list[Any], stored: list[Any], **options: Any) -> None:
        for error in undecodable:
            await self.write(topic, error.where, error.raw, error, **options)
            stored.append(error)

    async def close(self) -> None: ...


class FakeCluster(Cluster):
    """Node 1 leads everything; ``coordinator`` looks after all groups. ``before`` may refuse or watch any request."""

    def __init__(self, **partitions: int) -> None:
        super().__init__("fake:9092", deadline_s=20.0)
        self.counts = dict(partitions)
        self.logs: dict[TopicPartition, list[tuple[int, bytes]]] = {}
        self.starts: dict[TopicPartition, int] = {}
        self.aborted: dict[TopicPartition, list[tuple[int, int]]] = {}
        self.refusals: dict[TopicPartition, int] = {}
        self.committed: dict[TopicPartition, int] = {}
        self.committed_epochs: dict[TopicPartition, int] = {}
        self.committed_metadata: dict[TopicPartition, str] = {}
        self.commits: list[dict[TopicPartition, int]] = []
        self.refreshes = 0
        self.coordinator = 1
        self.epoch = 1
        self.epochs: dict[TopicPartition, list[tuple[int, int]]] = {}  # (first offset, leader epoch)
        self.ids: dict[str, str] = {}
        self.takes_ids = True  # False: an old broker, whose fetches and commits have only the names of topics
        self.generation = 0
        self.codes: dict[int, list[int]] = {}
        self.asked: list[tuple[int, int | None]] = []
        self.before: Callable[[int, int | None], Awaitable[None]] | None = None

    def count(self, api_key: int) -> int:
        """How often this was asked."""
        return sum(key == api_key for key, _ in self.asked)

    def write(self, topic: str, partition: int, values: Iterable[bytes | None], *, timestamp: int = 1) -> None:
        """One batch."""
        tp = TopicPartition(topic, partition)
        at = self.end(tp)
        records = [Record(at + n, timestamp, None, value) for n, value in enumerate(values)]
        if not self.epochs.get(tp) or self.epochs[tp][-1][1] != self.epoch:
            self.epochs.setdefault(tp, []).append((at, self.epoch))
        self.put(tp, build_batch(records, leader_epoch=self.epoch), len(records))

    def put(self, tp: TopicPartition, batch: bytes, count: int) -> None:
        """These bytes are a batch of ``count`` records."""
        self.logs.setdefault(tp, []).append((self.end(tp) + count, batch))

    def end(self, tp: TopicPartition) -> int:
        """The next offset."""
        log = self.logs.get(tp)
        return log[-1][0] if log else self.starts.get(tp, 0)

    def elect(self, tp: TopicPartition, end: int) -> None:
        """Somebody else leads, whose log ends there."""
        self.epoch += 1
        self.logs[tp] = [entry for entry in self.logs[tp] if entry[0] <= end]
        self.epochs[tp] = [entry for entry in self.epochs[tp] if entry[0] < end]

    def make_again(self, topic: str, partitions: int) -> None:
        """Deletes the topic and makes another one of that name."""
        self.logs = {tp: log for tp, log in self.logs.items() if tp.topic != topic}
        self.epochs = {tp: epochs for tp, epochs in self.epochs.items() if tp.topic != topic}
        self.committed = {tp: offset for tp, offset in self.committed.items() if tp.topic != topic}
        self.counts[topic] = partitions
        self.ids[topic] = f"another {topic}".ljust(32)

    async def refresh(self, topics: Iterable[str] | None = None, *, auto_create: bool = False) -> None:
        self.refreshes += 1
        names = self.counts if topics is None else topics
        rows = []
        for name in names:
            code = 0 if name in self.counts else UnknownTopicOrPartitionError.code
            entries = [
                apis.MetadataResponsePartition(partition_index=index, leader_id=1, leader_epoch=self.epoch)
                for index in range(self.counts.get(name, 0))
            ]
            topic_id = self.ids.get(name, name.ljust(32))
            rows.append(apis.MetadataResponseTopic(error_code=code, name=name, topic_id=topic_id, partitions=entries))
        brokers = [apis.MetadataResponseBroker(node_id=node, host="fake", port=node) for node in (1, 2)]
        self.metadata.apply_response(apis.MetadataResponse(brokers=brokers, topics=rows), everything=topics is None)

    async def call(
        self,
        api_key: int,
        body: Struct,
        *,
        node: int | None = None,
        timeout_s: float | None = None,
        purpose: str = "",
        by_id: bool = False,
    ) -> Struct:
        self.asked.append((api_key, node))
        await asyncio.sleep(0)
        if self.before is not None:
            await self.before(api_key, node)
        request = cast(Any, body)
        by_id = by_id and self.takes_ids
        match api_key:
            case 1:
                return await self._fetch(request, by_id)
            case 2:
                return self._offsets(request)
            case 8:
                return self._commit(request, by_id)
            case 9:
                return self._committed(request)
            case 10:
                return apis.FindCoordinatorResponse(node_id=self.coordinator, host="fake", port=self.coordinator)
            case 11:
                return self._join(request)
            case 12:
                codes = self.codes.get(HEARTBEAT)
                return apis.HeartbeatResponse(error_code=codes.pop(0) if codes else 0)
            case 13:
                return apis.LeaveGroupResponse()
            case 14:
                return self._sync(request)
            case 15:  # a static member asks whether partitions lack an owner
                return apis.DescribeGroupsResponse(groups=[apis.DescribedGroup(group_id="g", group_state="Empty")])
            case 23:
                return self._epoch_ends(request)
        raise AssertionError(f"nobody expected request {api_key}")

    def _is_gone(self, name: str, topic_id: str) -> bool:
        return name not in self.counts or topic_id != self.ids.get(name, name.ljust(32))

    async def _fetch(self, request: apis.FetchRequest, by_id: bool) -> apis.FetchResponse:
        answers = []
        for topic in request.topics:
            named: dict[str, Any] = {"topic_id": topic.topic_id} if by_id else {"topic": topic.topic}
            for partition in topic.partitions:
                tp = TopicPartition(topic.topic, partition.partition)
                code = self.refusals.get(tp, 0)
                if not self.starts.get(tp, 0) <= partition.fetch_offset <= self.end(tp):
                    code = OUT_OF_RANGE
                if 0 <= partition.current_leader_epoch != self.epoch:
                    code = FENCED if partition.current_leader_epoch < self.epoch else UNKNOWN_EPOCH
                if by_id and self._is_gone(topic.topic, topic.topic_id):
                    code = UNKNOWN_ID
                records = b"".join(batch for end, batch in self.logs.get(tp, ()) if end > partition.fetch_offset)
                if code or records:
                    aborted = self.aborted.get(tp, ())
                    gone = [apis.AbortedTransaction(producer_id=pid, first_offset=at) for pid, at in aborted]
                    data = apis.PartitionData(
                        partition_index=tp.partition,
                        error_code=code,
                        high_watermark=self.end(tp),
                        aborted_transactions=gone,
                        records=None if code else memoryview(records),
                    )
                    answers.append(apis.FetchableTopicResponse(partitions=[data], **named))
        if not answers:
            await asyncio.sleep(0.01)
        return apis.FetchResponse(responses=answers)

    def _offsets(self, request: apis.ListOffsetsRequest) -> apis.ListOffsetsResponse:
        rows = []
        for topic in request.topics:
            entries = []
            for partition in topic.partitions:
                tp = TopicPartition(topic.name, partition.partition_index)
                offset = self.end(tp) if partition.timestamp == -1 else self.starts.get(tp, 0)
                entries.append(apis.ListOffsetsPartitionResponse(partition_index=tp.partition, offset=offset))
                entries[-1].error_code = codes.pop(0) if (codes := self.codes.get(LIST_OFFSETS)) else 0
            rows.append(apis.ListOffsetsTopicResponse(name=topic.name, partitions=entries))
        return apis.ListOffsetsResponse(topics=rows)

    def _commit(self, request: apis.OffsetCommitRequest, by_id: bool) -> apis.OffsetCommitResponse:
        codes = self.codes.get(OFFSET_COMMIT)
        code = codes.pop(0) if codes else 0
        if by_id and any(self._is_gone(topic.name, topic.topic_id) for topic in request.topics):
            code = UNKNOWN_ID
        news = {
            TopicPartition(topic.name, partition.partition_index): partition.committed_offset
            for topic in request.topics
            for partition in topic.partitions
        }
        if not code:
            self.committed |= news
            for topic in request.topics:
                for partition in topic.partitions:
                    tp = TopicPartition(topic.name, partition.partition_index)
                    self.committed_epochs[tp] = partition.committed_leader_epoch
                    self.committed_metadata[tp] = partition.committed_metadata or ""
            self.commits.append(news)
        return apis.OffsetCommitResponse(
            topics=[
                apis.OffsetCommitResponseTopic(
                    name="" if by_id else topic.name,
                    topic_id=topic.topic_id if by_id else ZERO_UUID,
                    partitions=[
                        apis.OffsetCommitResponsePartition(partition_index=partition.partition_index, error_code=code)
                        for partition in topic.partitions
                    ],
                )
                for topic in request.topics
            ]
        )

    def _committed(self, request: apis.OffsetFetchRequest) -> apis.OffsetFetchResponse:
        codes = self.codes.get(OFFSET_FETCH) if request.require_stable else None
        code = codes.pop(0) if codes else 0
        rows = [
            apis.OffsetFetchResponseTopics(
                name=tp.topic,
                partitions=[
                    apis.OffsetFetchResponsePartitions(
                        partition_index=tp.partition,
                        committed_offset=-1 if code else offset,
                        committed_leader_epoch=-1 if code else self.committed_epochs.get(tp, -1),
                        metadata=self.committed_metadata.get(tp, ""),
                        error_code=code,
                    )
                ],
            )
            for tp, offset in self.committed.items()
        ]
        return apis.OffsetFetchResponse(groups=[apis.OffsetFetchResponseGroup(group_id=request.group_id, topics=rows)])

    def _epoch_ends(self, request: apis.OffsetForLeaderEpochRequest) -> apis.OffsetForLeaderEpochResponse:
        rows = []
        for topic in request.topics:
            entries = []
            for partition in topic.partitions:
                tp = TopicPartition(topic.topic, partition.partition)
                assert partition.current_leader_epoch == self.epoch
                known = self.epochs.get(tp, [])
                later = [first for first, epoch in known if epoch > partition.leader_epoch]
                before = [epoch for _, epoch in known if epoch <= partition.leader_epoch]
                found = apis.OffsetForLeaderPartitionResult(partition=tp.partition)
                if before:
                    found.leader_epoch, found.end_offset = before[-1], min(later, default=self.end(tp))
                entries.append(found)
            rows.append(apis.OffsetForLeaderTopicResult(topic=topic.topic, partitions=entries))
        return apis.OffsetForLeaderEpochResponse(topics=rows)

    def _join(self, request: apis.JoinGroupRequest) -> apis.JoinGroupResponse:
        self.generation += 1
        protocol = request.protocols[0]
        member = apis.JoinGroupResponseMember(member_id="m", metadata=protocol.metadata)
        return apis.JoinGroupResponse(
            generation_id=self.generation,
            protocol_type="consumer",
            protocol_name=protocol.name,
            leader="m",
            member_id="m",
            members=[member],
        )

    def _sync(self, request: apis.SyncGroupRequest) -> apis.SyncGroupResponse:
        return apis.SyncGroupResponse(assignment=request.assignments[0].assignment)
