"""The one table of Kafka's APIs: which versions are decoded, dispatched and advertised.

ApiVersions and the Gateway's dispatch both read this table, so that each advertised API is also served. The message
classes can be imported from here by Kafka's names.
"""

from __future__ import annotations

import msgspec

from .fields import ZERO_UUID as ZERO_UUID
from .fields import Struct as Struct
from .schema.cluster import *
from .schema.configs import *
from .schema.consumer_groups import *
from .schema.copies import *
from .schema.data import *
from .schema.groups import *
from .schema.log_dirs import *
from .schema.mirrors import *
from .schema.offsets import *
from .schema.quorum import *
from .schema.security import *
from .schema.share_groups import *
from .schema.share_records import *
from .schema.telemetry import *
from .schema.tiers import *
from .schema.topics import *
from .schema.transactions import *
from .schema.users import *


class Api(msgspec.Struct, frozen=True):
    """One API: its key, its messages and the supported versions (both ends included).

    ``flexible_from`` is the first version with compact lengths and tagged fields (KIP-482); None if there is none.
    ``advertised_min`` is the lowest version in ApiVersions. It differs from ``min_version`` only for Produce:
    librdkafka up to 2.11.0 uses compression only if version 0 is advertised (KAFKA-18659). An API that is not
    ``advertised`` has no handler in the broker yet, or is answered only to clients that send it although it is not
    advertised.
    """

    key: int
    name: str
    request: type[Struct]
    response: type[Struct]
    min_version: int
    max_version: int
    advertised_min: int = -1
    flexible_from: int | None = None
    advertised: bool = True

    def __post_init__(self) -> None:
        if self.advertised_min < 0:
            msgspec.structs.force_setattr(self, "advertised_min", self.min_version)

    def is_flexible(self, version: int) -> bool:
        """Whether this version has compact lengths and tagged fields."""
        return self.flexible_from is not None and version >= self.flexible_from


# Keys from this number on are Logeion's own. They are not advertised: a node with ``mirror.version`` serves them.
OWN_KEYS_FROM = 32_000
# This key also needs a node with ``tiering.version``.
DESCRIBE_TIERS = 32_002

APIS: dict[int, Api] = {
    api.key: api
    for api in (
        Api(0, "Produce", ProduceRequest, ProduceResponse, 3, 13, flexible_from=9, advertised_min=0),
        Api(1, "Fetch", FetchRequest, FetchResponse, 4, 18, flexible_from=12),
        Api(2, "ListOffsets", ListOffsetsRequest, ListOffsetsResponse, 1, 11, flexible_from=6),
        Api(3, "Metadata", MetadataRequest, MetadataResponse, 0, 13, flexible_from=9),
        Api(8, "OffsetCommit", OffsetCommitRequest, OffsetCommitResponse, 2, 10, flexible_from=8),
        Api(9, "OffsetFetch", OffsetFetchRequest, OffsetFetchResponse, 1, 10, flexible_from=6),
        Api(10, "FindCoordinator", FindCoordinatorRequest, FindCoordinatorResponse, 0, 6, flexible_from=3),
        Api(11, "JoinGroup", JoinGroupRequest, JoinGroupResponse, 0, 9, flexible_from=6),
        Api(12, "Heartbeat", HeartbeatRequest, HeartbeatResponse, 0, 4, flexible_from=4),
        Api(13, "LeaveGroup", LeaveGroupRequest, LeaveGroupResponse, 0, 5, flexible_from=4),
        Api(14, "SyncGroup", SyncGroupRequest, SyncGroupResponse, 0, 5, flexible_from=4),
        Api(15, "DescribeGroups", DescribeGroupsRequest, DescribeGroupsResponse, 0, 6, flexible_from=5),
        Api(16, "ListGroups", ListGroupsRequest, ListGroupsResponse, 0, 5, flexible_from=3),
        Api(17, "SaslHandshake", SaslHandshakeRequest, SaslHandshakeResponse, 0, 1, flexible_from=None),
        Api(18, "ApiVersions", ApiVersionsRequest, ApiVersionsResponse, 0, 4, flexible_from=3),
        Api(19, "CreateTopics", CreateTopicsRequest, CreateTopicsResponse, 2, 7, flexible_from=5),
        Api(20, "DeleteTopics", DeleteTopicsRequest, DeleteTopicsResponse, 1, 6, flexible_from=4),
        Api(21, "DeleteRecords", DeleteRecordsRequest, DeleteRecordsResponse, 0, 2, flexible_from=2),
        Api(22, "InitProducerId", InitProducerIdRequest, InitProducerIdResponse, 0, 5, flexible_from=2),
        Api(
            23, "OffsetForLeaderEpoch", OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, 2, 4, flexible_from=4
        ),
        Api(24, "AddPartitionsToTxn", AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, 0, 5, flexible_from=3),
        Api(25, "AddOffsetsToTxn", AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, 0, 4, flexible_from=3),
        Api(26, "EndTxn", EndTxnRequest, EndTxnResponse, 0, 5, flexible_from=3),
        Api(27, "WriteTxnMarkers", WriteTxnMarkersRequest, WriteTxnMarkersResponse, 1, 2, flexible_from=1),
        Api(28, "TxnOffsetCommit", TxnOffsetCommitRequest, TxnOffsetCommitResponse, 0, 5, flexible_from=3),
        Api(29, "DescribeAcls", DescribeAclsRequest, DescribeAclsResponse, 1, 3, flexible_from=2),
        Api(30, "CreateAcls", CreateAclsRequest, CreateAclsResponse, 1, 3, flexible_from=2),
        Api(31, "DeleteAcls", DeleteAclsRequest, DeleteAclsResponse, 1, 3, flexible_from=2),
        Api(32, "DescribeConfigs", DescribeConfigsRequest, DescribeConfigsResponse, 1, 4, flexible_from=4),
        Api(33, "AlterConfigs", AlterConfigsRequest, AlterConfigsResponse, 0, 2, flexible_from=2),
        Api(34, "AlterReplicaLogDirs", AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, 1, 2, flexible_from=2),
        Api(35, "DescribeLogDirs", DescribeLogDirsRequest, DescribeLogDirsResponse, 1, 5, flexible_from=2),
        Api(36, "SaslAuthenticate", SaslAuthenticateRequest, SaslAuthenticateResponse, 0, 2, flexible_from=2),
        Api(37, "CreatePartitions", CreatePartitionsRequest, CreatePartitionsResponse, 0, 3, flexible_from=2),
        Api(42, "DeleteGroups", DeleteGroupsRequest, DeleteGroupsResponse, 0, 2, flexible_from=2),
        Api(43, "ElectLeaders", ElectLeadersRequest, ElectLeadersResponse, 0, 2, flexible_from=2),
        Api(
            44,
            "IncrementalAlterConfigs",
            IncrementalAlterConfigsRequest,
            IncrementalAlterConfigsResponse,
            0,
            1,
            flexible_from=1,
        ),
        Api(
            45,
            "AlterPartitionReassignments",
            AlterPartitionReassignmentsRequest,
            AlterPartitionReassignmentsResponse,
            0,
            1,
            flexible_from=0,
        ),
        Api(
            46,
            "ListPartitionReassignments",
            ListPartitionReassignmentsRequest,
            ListPartitionReassignmentsResponse,
            0,
            0,
            flexible_from=0,
        ),
        Api(47, "OffsetDelete", OffsetDeleteRequest, OffsetDeleteResponse, 0, 0, flexible_from=None),
        Api(
            48, "DescribeClientQuotas", DescribeClientQuotasRequest, DescribeClientQuotasResponse, 0, 1, flexible_from=1
        ),
        Api(49, "AlterClientQuotas", AlterClientQuotasRequest, AlterClientQuotasResponse, 0, 1, flexible_from=1),
        Api(
            50,
            "DescribeUserScramCredentials",
            DescribeUserScramCredentialsRequest,
            DescribeUserScramCredentialsResponse,
            0,
            0,
            flexible_from=0,
        ),
        Api(
            51,
            "AlterUserScramCredentials",
            AlterUserScramCredentialsRequest,
            AlterUserScramCredentialsResponse,
            0,
            0,
            flexible_from=0,
        ),
        Api(55, "DescribeQuorum", DescribeQuorumRequest, DescribeQuorumResponse, 0, 2, flexible_from=0),
        Api(57, "UpdateFeatures", UpdateFeaturesRequest, UpdateFeaturesResponse, 0, 2, flexible_from=0),
        Api(60, "DescribeCluster", DescribeClusterRequest, DescribeClusterResponse, 0, 2, flexible_from=0),
        Api(61, "DescribeProducers", DescribeProducersRequest, DescribeProducersResponse, 0, 0, flexible_from=0),
        Api(64, "UnregisterBroker", UnregisterBrokerRequest, UnregisterBrokerResponse, 0, 0, flexible_from=0),
        Api(
            65, "DescribeTransactions", DescribeTransactionsRequest, DescribeTransactionsResponse, 0, 0, flexible_from=0
        ),
        Api(66, "ListTransactions", ListTransactionsRequest, ListTransactionsResponse, 0, 2, flexible_from=0),
        Api(
            68,
            "ConsumerGroupHeartbeat",
            ConsumerGroupHeartbeatRequest,
            ConsumerGroupHeartbeatResponse,
            0,
            1,
            flexible_from=0,
        ),
        Api(
            69,
            "ConsumerGroupDescribe",
            ConsumerGroupDescribeRequest,
            ConsumerGroupDescribeResponse,
            0,
            1,
            flexible_from=0,
        ),
        Api(74, "ListConfigResources", ListConfigResourcesRequest, ListConfigResourcesResponse, 0, 1, flexible_from=0),
        Api(
            71,
            "GetTelemetrySubscriptions",
            GetTelemetrySubscriptionsRequest,
            GetTelemetrySubscriptionsResponse,
            0,
            0,
            flexible_from=0,
            advertised=False,
        ),
        Api(72, "PushTelemetry", PushTelemetryRequest, PushTelemetryResponse, 0, 0, flexible_from=0, advertised=False),
        Api(
            75,
            "DescribeTopicPartitions",
            DescribeTopicPartitionsRequest,
            DescribeTopicPartitionsResponse,
            0,
            0,
            flexible_from=0,
        ),
        Api(76, "ShareGroupHeartbeat", ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, 1, 1, flexible_from=0),
        Api(77, "ShareGroupDescribe", ShareGroupDescribeRequest, ShareGroupDescribeResponse, 1, 1, flexible_from=0),
        Api(78, "ShareFetch", ShareFetchRequest, ShareFetchResponse, 1, 2, flexible_from=0),
        Api(79, "ShareAcknowledge", ShareAcknowledgeRequest, ShareAcknowledgeResponse, 1, 2, flexible_from=0),
        Api(80, "AddRaftVoter", AddRaftVoterRequest, AddRaftVoterResponse, 0, 1, flexible_from=0),
        Api(81, "RemoveRaftVoter", RemoveRaftVoterRequest, RemoveRaftVoterResponse, 0, 0, flexible_from=0),
        Api(
            90,
            "DescribeShareGroupOffsets",
            DescribeShareGroupOffsetsRequest,
            DescribeShareGroupOffsetsResponse,
            0,
            1,
            flexible_from=0,
        ),
        Api(
            91,
            "AlterShareGroupOffsets",
            AlterShareGroupOffsetsRequest,
            AlterShareGroupOffsetsResponse,
            0,
            0,
            flexible_from=0,
        ),
        Api(
            92,
            "DeleteShareGroupOffsets",
            DeleteShareGroupOffsetsRequest,
            DeleteShareGroupOffsetsResponse,
            0,
            0,
            flexible_from=0,
        ),
        Api(
            COPY_RECORDS,
            "CopyRecords",
            CopyRecordsRequest,
            CopyRecordsResponse,
            0,
            0,
            flexible_from=0,
            advertised=False,
        ),
        Api(32_001, "Mirrors", MirrorsRequest, MirrorsResponse, 0, 0, flexible_from=0, advertised=False),
        Api(
            DESCRIBE_TIERS,
            "DescribeTiers",
            DescribeTiersRequest,
            DescribeTiersResponse,
            0,
            0,
            flexible_from=0,
            advertised=False,
        ),
    )
}
