"""One or more requests for every API. Few of them change anything, even for a client that may do everything."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Any

from logeion.wire import apis as a
from tests.harness.raw_client import batch

# The clients of the table have rights only on names that begin with "my-".
MINE, OTHER, ABSENT, DOOMED = "my-topic", "other-topic", "my-absent", "my-doomed"
GROUP, OTHER_GROUP, NO_GROUP, LIVE_GROUP = "my-group", "other-group", "my-no-group", "my-live-group"
QUEUE, LIVE_QUEUE = "my-queue", "my-live-queue"
TRANSACTION, OTHER_TRANSACTION = "my-transaction", "other-transaction"
TOPICS, GROUPS = [MINE, OTHER, ABSENT], [GROUP, OTHER_GROUP]
NO_ID, NO_PARTITION, NO_NODE = "7" * 32, 99, 99

Question = tuple[str, int, Any]
"""What is special about the request, its version, and the request."""


def questions(ids: dict[str, str], fresh: str) -> Iterator[Question]:
    """``ids`` are the ids of the topics. ``fresh`` is the name of a topic that does not exist yet."""
    both = [(name, ids.get(name, NO_ID)) for name in TOPICS]
    for part in (_records(both), _topics(both, fresh), _groups(), _offsets(both), _transactions(), _cluster()):
        yield from part
    yield from _queues(ids, fresh)
    yield (
        "",
        6,
        a.DeleteTopicsRequest([a.DeleteTopicState(None, topic_id) for topic_id in (ids[DOOMED], NO_ID)], [], 10_000),
    )


def _records(both: list[tuple[str, str]]) -> Iterator[Question]:
    plain = batch(1, b"value")
    flagged = bytearray(plain)
    struct.pack_into(">h", flagged, 21, 0x10)
    for label, version, transaction, records in (
        ("", 9, None, plain),
        ("", 13, None, plain),
        ("in a transaction", 9, TRANSACTION, bytes(flagged)),
    ):
        data = [a.PartitionProduceData(NO_PARTITION, records)]
        yield (
            label,
            version,
            a.ProduceRequest(transaction, -1, 1000, [a.TopicProduceData(*name, data) for name in both]),
        )
    for version in (12, 17):
        yield "", version, a.FetchRequest(topics=[a.FetchTopic(*name, [a.FetchPartition()]) for name in both])
    latest = [a.ListOffsetsPartition(timestamp=-1)]
    yield "", 7, a.ListOffsetsRequest(-1, topics=[a.ListOffsetsTopic(name, latest) for name in TOPICS])
    epochs = [a.OffsetForLeaderTopic(name, [a.OffsetForLeaderPartition()]) for name in TOPICS]
    yield "", 4, a.OffsetForLeaderEpochRequest(topics=epochs)
    trimmed = [a.DeleteRecordsTopic(name, [a.DeleteRecordsPartition(NO_PARTITION)]) for name in TOPICS]
    yield "", 2, a.DeleteRecordsRequest(trimmed, 1000)


def _topics(both: list[tuple[str, str]], fresh: str) -> Iterator[Question]:
    yield "of all topics", 10, a.MetadataRequest(None, False, True, True)
    yield "by name", 12, a.MetadataRequest([a.MetadataRequestTopic(name=name) for name in TOPICS], False)
    yield "by id", 12, a.MetadataRequest([a.MetadataRequestTopic(topic_id, None) for _, topic_id in both], False)
    yield "that creates", 9, a.MetadataRequest([a.MetadataRequestTopic(name=fresh)], True)
    yield "of all topics", 0, a.DescribeTopicPartitionsRequest()
    yield "by name", 0, a.DescribeTopicPartitionsRequest([a.TopicRequest(name) for name in (MINE, OTHER)])
    yield "", 6, a.CreateTopicsRequest([a.CreatableTopic(name, 1, 1) for name in TOPICS], validate_only=True)
    yield "", 3, a.CreatePartitionsRequest([a.CreatePartitionsTopic(name, 2, None) for name in TOPICS], 10_000, True)
    yield "", 5, a.DeleteTopicsRequest([], [ABSENT, "other-absent", fresh], 10_000)
    for kind, name in ((2, MINE), (2, OTHER), (4, "1"), (8, "1"), (16, "metrics"), (32, GROUP)):
        label = f"of type {kind} {name}"
        yield label, 4, a.DescribeConfigsRequest([a.DescribeConfigsResource(kind, name, ["none"])])
        yield label, 1, a.IncrementalAlterConfigsRequest([a.IncrementalAlterConfigsResource(kind, name)], True)
        if kind != 8:
            yield label, 2, a.AlterConfigsRequest([a.AlterConfigsResource(kind, name)], True)


def _groups() -> Iterator[Question]:
    for kind, keys in enumerate((GROUPS, [TRANSACTION, OTHER_TRANSACTION])):
        for version in (2, 4):
            yield f"of type {kind}", version, a.FindCoordinatorRequest(keys[0], kind, keys)
    yield "", 5, a.JoinGroupRequest(GROUP, session_timeout_ms=1)
    yield "", 3, a.SyncGroupRequest(GROUP, member_id="none")
    yield "", 4, a.HeartbeatRequest(GROUP, member_id="none")
    yield "", 4, a.LeaveGroupRequest(GROUP, members=[a.MemberIdentity("none")])
    for names in (None, [MINE], [MINE, OTHER]):
        yield f"for {names}", 1, a.ConsumerGroupHeartbeatRequest(LIVE_GROUP, "none", 5, subscribed_topic_names=names)
    yield "", 1, a.ConsumerGroupDescribeRequest([LIVE_GROUP, OTHER_GROUP], True)
    yield "", 5, a.DescribeGroupsRequest(GROUPS, True)
    yield "", 4, a.ListGroupsRequest()
    yield "", 2, a.DeleteGroupsRequest([NO_GROUP, OTHER_GROUP])


def _offsets(both: list[tuple[str, str]]) -> Iterator[Question]:
    for version in (8, 10):
        topics = [a.OffsetCommitRequestTopic(*name, [a.OffsetCommitRequestPartition(NO_PARTITION)]) for name in both]
        yield "", version, a.OffsetCommitRequest(GROUP, topics=topics)
        for label, asked in (("", [a.OffsetFetchRequestTopics(*name, [0]) for name in both]), ("of all topics", None)):
            groups = [a.OffsetFetchRequestGroup(group, topics=asked) for group in GROUPS]
            yield label, version, a.OffsetFetchRequest(groups=groups)
    yield "", 1, a.OffsetFetchRequest(GROUP, [a.OffsetFetchRequestTopic(name, [0]) for name in TOPICS])
    yield "of all topics", 7, a.OffsetFetchRequest(GROUP, None)
    gone = [a.OffsetDeleteRequestTopic(name, [a.OffsetDeleteRequestPartition(NO_PARTITION)]) for name in TOPICS]
    yield "", 0, a.OffsetDeleteRequest(GROUP, gone)


def _queues(ids: dict[str, str], member: str) -> Iterator[Question]:
    for names in (None, [MINE], [MINE, OTHER]):
        yield f"for {names}", 1, a.ShareGroupHeartbeatRequest(LIVE_QUEUE, "none", 5, subscribed_topic_names=names)
    yield "", 1, a.ShareGroupDescribeRequest([LIVE_QUEUE, OTHER_GROUP], True)
    named = [a.ShareTopic(ids[name], [a.SharePartition(NO_PARTITION)]) for name in (MINE, OTHER)]
    yield "", 2, a.ShareFetchRequest(LIVE_QUEUE, member, 0, max_records=1, batch_size=1, topics=named)
    accept = [a.SharePartition(0, [a.AcknowledgementBatch(0, 0, [a.ACK_ACCEPT])])]
    accepted = [a.ShareTopic(ids[name], accept) for name in (MINE, OTHER)]
    yield "", 2, a.ShareAcknowledgeRequest(LIVE_QUEUE, member, -1, topics=accepted)
    topics = [a.DescribeShareGroupOffsetsRequestTopic(name, [0]) for name in TOPICS]
    for label, asked in (("", topics), ("of all topics", None)):
        groups = [a.DescribeShareGroupOffsetsRequestGroup(group, asked) for group in (QUEUE, OTHER_GROUP)]
        yield label, 1, a.DescribeShareGroupOffsetsRequest(groups)
    nowhere = [a.AlterShareGroupOffsetsRequestPartition(NO_PARTITION)]
    altered = [a.AlterShareGroupOffsetsRequestTopic(name, nowhere) for name in ("other-absent", ABSENT)]
    yield "", 0, a.AlterShareGroupOffsetsRequest(QUEUE, altered)
    yield (
        "",
        0,
        a.DeleteShareGroupOffsetsRequest(
            QUEUE, [a.DeleteShareGroupOffsetsRequestTopic(name) for name in ("other-absent", ABSENT)]
        ),
    )


def _transactions() -> Iterator[Question]:
    stranger = TRANSACTION, 987_654, 0
    yield "", 4, a.InitProducerIdRequest(None)
    yield "with an id", 4, a.InitProducerIdRequest(TRANSACTION, -5)
    topics = [a.AddPartitionsToTxnTopic(name, [0]) for name in (MINE, OTHER)]
    yield "", 3, a.AddPartitionsToTxnRequest([], *stranger, topics)
    yield "", 4, a.AddPartitionsToTxnRequest([a.AddPartitionsToTxnTransaction(*stranger, True, topics)])
    yield "", 3, a.AddOffsetsToTxnRequest(*stranger, GROUP)
    yield "", 3, a.EndTxnRequest(*stranger)
    yield (
        "",
        1,
        a.WriteTxnMarkersRequest([a.WritableTxnMarker(topics=[a.WritableTxnMarkerTopic(MINE, [NO_PARTITION])])]),
    )
    offsets = [
        a.TxnOffsetCommitRequestTopic(name, [a.TxnOffsetCommitRequestPartition(NO_PARTITION)]) for name in TOPICS
    ]
    yield "", 3, a.TxnOffsetCommitRequest(TRANSACTION, GROUP, topics=offsets)
    yield "", 0, a.DescribeProducersRequest([a.DescribeProducersTopic(name, [0]) for name in TOPICS])
    yield "", 0, a.DescribeTransactionsRequest([TRANSACTION, OTHER_TRANSACTION])
    yield "", 0, a.ListTransactionsRequest()


def _cluster() -> Iterator[Question]:
    nameless = 2, "", 3, "User:none", "*", 3, 3
    yield "", 0, a.ApiVersionsRequest()
    yield "", 1, a.SaslHandshakeRequest("PLAIN")
    yield "", 1, a.SaslAuthenticateRequest()
    yield "", 1, a.DescribeClusterRequest(True)
    yield "", 3, a.DescribeAclsRequest(*nameless)
    yield "", 3, a.CreateAclsRequest([a.AclCreation(*nameless)])
    yield "", 3, a.DeleteAclsRequest([a.DeleteAclsFilter(*nameless)])
    yield "", 1, a.DescribeClientQuotasRequest()
    yield "", 1, a.AlterClientQuotasRequest([a.QuotaAlteration([a.QuotaEntity("user", "none")])], True)
    yield "", 0, a.DescribeUserScramCredentialsRequest()
    yield "", 0, a.AlterUserScramCredentialsRequest([a.ScramCredentialDeletion("none", 1)])
    yield "", 1, a.ListConfigResourcesRequest([4])
    yield "", 4, a.DescribeLogDirsRequest([a.DescribableLogDirTopic(MINE, [0])])
    yield "", 2, a.AlterReplicaLogDirsRequest([a.AlterReplicaLogDir("/none", [a.AlterReplicaLogDirTopic(MINE, [0])])])
    yield "", 2, a.ElectLeadersRequest(0, [a.TopicPartitionsToElect(MINE, [0])])
    yield "", 0, a.ListPartitionReassignmentsRequest()
    yield "", 0, a.AlterPartitionReassignmentsRequest()
    yield "", 1, a.DescribeQuorumRequest([a.QuorumTopic("__cluster_metadata", [a.QuorumPartition()])])
    yield "", 0, a.AddRaftVoterRequest("another-cluster", 1000, NO_NODE)
    yield "", 0, a.RemoveRaftVoterRequest("another-cluster", NO_NODE)
    yield "", 2, a.UpdateFeaturesRequest(feature_updates=[a.FeatureUpdate("none", 1)], validate_only=True)
    yield "", 0, a.UnregisterBrokerRequest(NO_NODE)


def administration() -> Iterator[tuple[str, Any]]:
    """Requests that change and read ACLs, users and quotas, good and bad, in this order."""
    for fields in (
        (2, "t", 3, "User:ada", "*", 3, 3),
        (2, "t", 4, "User:ada", "127.0.0.9", 4, 2),
        (2, "", 3, "User:ada", "*", 3, 3),
        (4, "cluster", 3, "User:ada", "*", 7, 3),
        (2, "t", 3, "ada", "*", 3, 3),
    ):
        yield f"{fields} twice", a.CreateAclsRequest([a.AclCreation(*fields)] * 2)
    for label, pattern_type, name in (("by match", 2, "tt"), ("by name", 1, "t"), ("again", 1, None)):
        yield label, a.DescribeAclsRequest(1, name, pattern_type, "User:ada", None, 1, 1)
        yield label, a.DeleteAclsRequest([a.DeleteAclsFilter(1, name, pattern_type, "User:ada", None, 1, 1)])
    for users in (
        [("ada", 1, 4096)],
        [("", 1, 4096)],
        [("bob", 3, 4096)],
        [("bob", 1, 4095), ("eve", 1, 16385)],
        [("bob", 1, 4096)] * 2,
    ):
        new = [a.ScramCredentialUpsertion(*user, b"salt", bytes(32)) for user in users]
        yield f"{users}", a.AlterUserScramCredentialsRequest([], new)
    for names in ([], ["ada", "bob"], ["ada", "ada"]):
        yield f"{names}", a.DescribeUserScramCredentialsRequest([*map(a.UserName, names)])
    for mechanism in (2, 1):
        yield f"delete {mechanism}", a.AlterUserScramCredentialsRequest([a.ScramCredentialDeletion("ada", mechanism)])
    yield from _quotas()


def _quotas() -> Iterator[tuple[str, Any]]:
    ada, rate = [("user", "ada")], "producer_byte_rate"
    for entity, key, value in (
        *((ada, rate, value) for value in (1000, 0, -1, 1.5)),
        (ada, "request_percentage", 1.5),
        (ada, "connection_creation_rate", 1),
        (ada, "none", 1),
        ([*ada, ("client-id", None)], rate, 2000),
        ([("user", None), ("client-id", "shop")], rate, 3000),
        ([("client-id", "shop")], "consumer_byte_rate", 4000),
        ([("ip", "127.0.9.9")], "connection_creation_rate", 5),
        ([("ip", "127.0.9.9")], rate, 5),
        ([*ada, ("ip", None)], rate, 5),
        ([("group", "ada")], rate, 5),
        ([], rate, 5),
    ):
        change = a.QuotaAlteration([a.QuotaEntity(*part) for part in entity], [a.QuotaOperation(key, value)])
        yield f"{entity} {key}={value}", a.AlterClientQuotasRequest([change])
    for parts in (
        [],
        *([("user", match_type, name)] for match_type in range(3) for name in ("ada", None)),
        [("user", 2, None), ("client-id", 1, None)],
        [("ip", 2, None)],
        [("ip", 2, None), ("user", 2, None)],
        [("group", 2, None)],
    ):
        for strict in (False, True):
            yield (
                f"{parts} {strict=}",
                a.DescribeClientQuotasRequest([a.QuotaComponent(*part) for part in parts], strict),
            )
