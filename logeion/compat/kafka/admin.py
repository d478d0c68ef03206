"""KafkaAdminClient: topics, configurations, groups. Answers are dictionaries with the protocol's field names."""

from __future__ import annotations

import enum
import time
import uuid
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import msgspec

from logeion.client import clock
from logeion.client.admin.admin import (
    CREATE_PARTITIONS,
    CREATE_TOPICS,
    DELETE,
    DELETE_TOPICS,
    DESCRIBE_CONFIGS,
    INCREMENTAL_ALTER_CONFIGS,
    SET,
    Admin,
)
from logeion.client.admin.groups import Groups
from logeion.client.arguments import with_argument_checks
from logeion.client.blocking.background import start_own_cluster
from logeion.client.consumer.group_offsets import GroupOffsets
from logeion.client.net.cluster import METADATA
from logeion.client.permissions import Operation, add_missing_permission
from logeion.client.settings import ClientSettings, validate_settings
from logeion.wire import apis
from logeion.wire.errors import KafkaError, for_code
from logeion.wire.fields import Struct

from .access import ACL as ACL
from .access import AccessCalls
from .access import ACLFilter as ACLFilter
from .access import ACLOperation as ACLOperation
from .access import ACLPermissionType as ACLPermissionType
from .access import ACLResourcePatternType as ACLResourcePatternType
from .access import ResourcePattern as ResourcePattern
from .access import ResourcePatternFilter as ResourcePatternFilter
from .access import ResourceType as ResourceType
from .access import ScramMechanism as ScramMechanism
from .access import UserScramCredentialDeletion as UserScramCredentialDeletion
from .access import UserScramCredentialUpsertion as UserScramCredentialUpsertion
from .configs import select_supported_configs
from .errors import KafkaTimeoutError, translated
from .structs import OffsetAndMetadata, TopicPartition
from .transactions import AbortTransactionSpec as AbortTransactionSpec
from .transactions import PartitionProducerState as PartitionProducerState
from .transactions import ProducerState as ProducerState
from .transactions import TransactionCalls
from .transactions import TransactionDescription as TransactionDescription
from .transactions import TransactionListing as TransactionListing
from .transactions import TransactionState as TransactionState

__all__ = [
    "ACL",
    "ACLFilter",
    "ACLOperation",
    "ACLPermissionType",
    "ACLResourcePatternType",
    "AbortTransactionSpec",
    "ConfigResource",
    "ConfigResourceType",
    "KafkaAdminClient",
    "KafkaError",
    "KafkaTimeoutError",
    "NewPartitions",
    "NewTopic",
    "OffsetAndMetadata",
    "PartitionProducerState",
    "ProducerState",
    "ResourcePattern",
    "ResourcePatternFilter",
    "ResourceType",
    "ScramMechanism",
    "TopicPartition",
    "TransactionDescription",
    "TransactionListing",
    "TransactionState",
    "UserScramCredentialDeletion",
    "UserScramCredentialUpsertion",
]

ZEROS = "0" * 32


class ConfigResourceType(enum.IntEnum):
    """The type of resource that a configuration belongs to."""

    TOPIC = 2
    BROKER = 4


class ConfigResource:
    """A topic's or broker's configuration. ``configs`` lists the keys to describe, or maps the keys to alter."""

    def __init__(
        self,
        resource_type: ConfigResourceType | str | int,
        name: str,
        configs: Sequence[str] | Mapping[str, Any] | None = None,
    ) -> None:
        if isinstance(resource_type, str):
            resource_type = ConfigResourceType[resource_type.upper()]
        self.resource_type: ConfigResourceType = ConfigResourceType(resource_type)
        self.name = name
        self.configs = configs


class NewTopic:
    """A topic to create."""

    def __init__(
        self,
        name: str,
        num_partitions: int = -1,
        replication_factor: int = -1,
        replica_assignments: Mapping[int, Sequence[int]] | None = None,
        topic_configs: Mapping[str, str] | None = None,
    ) -> None:
        self.name = name
        self.num_partitions = num_partitions
        self.replication_factor = replication_factor
        self.replica_assignments: dict[int, Sequence[int]] = dict(replica_assignments or {})
        self.topic_configs: dict[str, str] = dict(topic_configs or {})


class NewPartitions:
    """The number of partitions that a topic shall have in all, and the brokers of the new ones."""

    def __init__(self, total_count: int, new_assignments: Sequence[Sequence[int]] | None = None) -> None:
        self.total_count = total_count
        self.new_assignments = new_assignments


class KafkaAdminClient(AccessCalls, TransactionCalls):
    """The most used calls of kafka-python's admin client, which has about 45."""

    def __init__(self, **configs: Any) -> None:
        settings = select_supported_configs("KafkaAdminClient", set(), configs)
        with translated():
            self._background, self._cluster = start_own_cluster(validate_settings(ClientSettings, settings))
        self._admin = Admin(self._cluster)
        self._groups, self._offsets = Groups(self._cluster), GroupOffsets(self._cluster)
        self._closed = False

    def __enter__(self) -> KafkaAdminClient:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections."""
        if not self._closed:
            self._closed = True
            self._background.run_close_unless_forked(self._cluster.close())

    def _run(self, work: Any) -> Any:
        with translated():
            return self._background.run_and_wait(work)

    def _send_request(self, api_key: int, request: Struct) -> Any:
        return self._run(self._admin.call(api_key, request))

    def _request_as_dict(self, api_key: int, request: Struct) -> dict[str, Any]:
        answer = self._send_request(api_key, request)
        found: dict[str, Any] = _convert_topic_ids(msgspec.to_builtins(answer))
        found.pop("throttle_time_ms", None)
        return found

    # Topics

    def create_topics(
        self,
        new_topics: Mapping[str, Mapping[str, Any]] | Iterable[str | NewTopic],
        timeout_ms: int | None = None,
        validate_only: bool = False,
        raise_errors: bool = True,
        wait_for_metadata: bool = False,
    ) -> dict[str, Any]:
        """Creates topics. With ``raise_errors`` raises the first error that any topic has."""
        if isinstance(new_topics, Mapping):
            wanted = [
                NewTopic(
                    name,
                    topic.get("num_partitions", -1),
                    topic.get("replication_factor", -1),
                    topic.get("assignments"),
                    topic.get("configs"),
                )
                for name, topic in new_topics.items()
            ]
        else:
            wanted = [topic if isinstance(topic, NewTopic) else NewTopic(topic) for topic in new_topics]
        request = apis.CreateTopicsRequest(
            topics=[
                apis.CreatableTopic(
                    name=topic.name,
                    num_partitions=topic.num_partitions,
                    replication_factor=topic.replication_factor,
                    assignments=[
                        apis.CreatableReplicaAssignment(partition_index=index, broker_ids=list(brokers))
                        for index, brokers in topic.replica_assignments.items()
                    ],
                    configs=[
                        apis.CreatableTopicConfig(name=key, value=value) for key, value in topic.topic_configs.items()
                    ],
                )
                for topic in wanted
            ],
            timeout_ms=timeout_ms or 30_000,
            validate_only=validate_only,
        )
        answer = self._request_as_dict(CREATE_TOPICS, request)
        _raise_first_error(answer["topics"], raise_errors, "CREATE")
        for topic in answer["topics"]:
            configs = topic.pop("configs", None)
            if configs:
                topic["configs"] = {config.pop("name"): config for config in configs}
        if wait_for_metadata:
            self.wait_for_topics([topic.name for topic in wanted])
        return answer

    @with_argument_checks
    def wait_for_topics(self, topic_names: Iterable[str], timeout_ms: float = 10_000) -> None:
        """Waits until all partitions of these topics have leaders. Raises KafkaTimeoutError."""
        names, until = list(topic_names), clock.now() + timeout_ms / 1000
        while True:
            found = self.describe_topics(names)
            if all(
                not topic["error_code"] and all(row["leader_id"] >= 0 for row in topic["partitions"]) for topic in found
            ):
                return
            if clock.now() >= until:
                raise KafkaTimeoutError(f"topics {names} are not ready within {timeout_ms:g} ms")
            time.sleep(0.02)

    @with_argument_checks
    def delete_topics(
        self, topics: Iterable[str], timeout_ms: int | None = None, raise_errors: bool = True
    ) -> dict[str, Any]:
        """Deletes topics. With ``raise_errors`` raises the first error that any topic has."""
        names = list(topics)
        request = apis.DeleteTopicsRequest(
            topics=[apis.DeleteTopicState(name=name) for name in names],
            topic_names=names,
            timeout_ms=timeout_ms or 30_000,
        )
        answer = self._request_as_dict(DELETE_TOPICS, request)
        answer["topics"] = answer.pop("responses")
        _raise_first_error(answer["topics"], raise_errors, "DELETE")
        return answer

    def list_topics(self) -> list[str]:
        """The names of all topics."""
        return [topic["name"] for topic in self.describe_topics()]

    @with_argument_checks
    def describe_topics(self, topics: Iterable[str] | None = None) -> list[dict[str, Any]]:
        """These topics (None: all) with their partitions. A topic that does not exist has an error code."""
        wanted = None if topics is None else [apis.MetadataRequestTopic(name=name) for name in topics]
        answer = self._request_as_dict(METADATA, apis.MetadataRequest(topics=wanted, allow_auto_topic_creation=False))
        found: list[dict[str, Any]] = answer["topics"]
        for topic in found:
            topic.pop("topic_authorized_operations", None)
        return found

    def describe_cluster(self) -> dict[str, Any]:
        """The cluster's id, its brokers, and the id of the broker that takes administrative requests."""
        answer = self._request_as_dict(METADATA, apis.MetadataRequest(topics=[]))
        brokers = [
            {"broker_id": broker["node_id"], "host": broker["host"], "port": broker["port"], "rack": broker["rack"]}
            for broker in answer["brokers"]
        ]
        return {"cluster_id": answer["cluster_id"], "controller_id": answer["controller_id"], "brokers": brokers}

    def create_partitions(
        self,
        topic_partitions: Mapping[str, int | NewPartitions],
        timeout_ms: int | None = None,
        validate_only: bool = False,
        raise_errors: bool = True,
    ) -> dict[str, Any]:
        """Adds partitions to topics. With ``raise_errors`` raises the first error that any topic has."""
        topics = []
        for name, partition in topic_partitions.items():
            new = partition if isinstance(partition, NewPartitions) else NewPartitions(partition)
            given = new.new_assignments
            rows = None if given is None else [apis.CreatePartitionsAssignment(broker_ids=list(ids)) for ids in given]
            topics.append(apis.CreatePartitionsTopic(name=name, count=new.total_count, assignments=rows))
        request = apis.CreatePartitionsRequest(
            topics=topics, timeout_ms=timeout_ms or 30_000, validate_only=validate_only
        )
        answer = self._request_as_dict(CREATE_PARTITIONS, request)
        _raise_first_error(answer["results"], raise_errors, "ALTER")
        return answer

    def delete_records(
        self,
        records_to_delete: Mapping[TopicPartition, int],
        timeout_ms: int | None = None,
        partition_leader_id: int | None = None,
    ) -> dict[TopicPartition, dict[str, int]]:
        """Deletes the records below these offsets (-1: below the high watermark)."""
        found = {}
        for (topic, partition), before in records_to_delete.items():
            low = self._run(self._admin.delete_records(topic, partition, before))
            found[TopicPartition(topic, partition)] = {
                "partition_index": partition,
                "low_watermark": low,
                "error_code": 0,
            }
        return found

    # Configurations

    def describe_configs(
        self,
        config_resources: Iterable[ConfigResource],
        include_synonyms: bool = False,
        config_filter: str = "modified",
    ) -> dict[str, dict[str, dict[str, Any]]]:
        """{"topic": {name: {key: {"value": …}}}}; with ``config_filter="all"`` also the defaults."""
        found: dict[str, dict[str, dict[str, Any]]] = {}
        for given in config_resources:
            keys = list(given.configs) if given.configs else None
            resource = apis.DescribeConfigsResource(
                resource_type=given.resource_type, resource_name=given.name, configuration_keys=keys
            )
            answer = self._request_as_dict(DESCRIBE_CONFIGS, apis.DescribeConfigsRequest(resources=[resource]))
            _raise_first_error(answer["results"], True, "DESCRIBE_CONFIGS")
            rows = {row.pop("name"): row for row in answer["results"][0]["configs"]}
            if config_filter != "all" and keys is None:
                # 5 is Kafka's DEFAULT_CONFIG: a value that was never set (KIP-226).
                rows = {key: row for key, row in rows.items() if row["config_source"] != 5}
            found.setdefault(given.resource_type.name.lower(), {})[given.name] = rows
        return found

    def alter_configs(
        self,
        config_resources: Iterable[ConfigResource],
        validate_only: bool = False,
        raise_on_unknown: bool = True,
        incremental: bool | None = None,
    ) -> dict[str, dict[str, str]]:
        """Sets these keys. A value of None restores the default."""
        found: dict[str, dict[str, str]] = {}
        for given in config_resources:
            values = given.configs if isinstance(given.configs, Mapping) else {}
            changes = [
                apis.IncrementalAlterableConfig(
                    name=key,
                    config_operation=DELETE if value is None else SET,
                    value=None if value is None else str(value),
                )
                for key, value in values.items()
            ]
            resource = apis.IncrementalAlterConfigsResource(
                resource_type=given.resource_type, resource_name=given.name, configs=changes
            )
            request = apis.IncrementalAlterConfigsRequest(resources=[resource], validate_only=validate_only)
            answer = self._request_as_dict(INCREMENTAL_ALTER_CONFIGS, request)
            _raise_first_error(answer["responses"], True, "ALTER_CONFIGS")
            found.setdefault(given.resource_type.name.lower(), {})[given.name] = "OK"
        return found

    # Groups

    def list_groups(self) -> list[dict[str, str]]:
        """All groups of all brokers."""
        return [
            {
                "group_id": group.group,
                "protocol_type": group.protocol_type,
                "group_state": group.state,
                "group_type": group.kind,
            }
            for group in self._run(self._groups.groups())
        ]

    def list_group_offsets(
        self, group_specs: Mapping[str, Iterable[TopicPartition] | None] | Iterable[str]
    ) -> dict[str, dict[TopicPartition, OffsetAndMetadata]]:
        """The committed positions of each group, in all partitions or only in those given."""
        wanted = dict(group_specs) if isinstance(group_specs, Mapping) else dict.fromkeys(group_specs)
        found = {}
        for group, only in wanted.items():
            rows = self._run(self._offsets.fetch_offsets_with_metadata(group))
            kept = rows if only is None else {tp: rows[tp] for tp in map(_to_topic_partition, only) if tp in rows}
            found[group] = {
                tp: OffsetAndMetadata(offset.offset, offset.metadata, offset.leader_epoch)
                for tp, offset in kept.items()
            }
        return found

    def alter_group_offsets(
        self, group_id: str, offsets: Mapping[TopicPartition, Any], group_coordinator_id: int | None = None
    ) -> dict[TopicPartition, None]:
        """Sets the positions of a group that has no members. Raises KafkaError; the values returned are all None."""
        wanted = {_to_topic_partition(tp): int(getattr(offset, "offset", offset)) for tp, offset in offsets.items()}
        notes = {_to_topic_partition(tp): getattr(offset, "metadata", "") or "" for tp, offset in offsets.items()}
        self._run(self._offsets.commit(group_id, wanted, notes))
        return dict.fromkeys(wanted)

    @with_argument_checks
    def delete_groups(self, group_ids: Iterable[str], group_coordinator_id: int | None = None) -> dict[str, str]:
        """Deletes groups. Returns "OK" or the name of the error for each."""
        found = {}
        for group in group_ids:
            try:
                self._run(self._groups.delete_group(group))
                found[group] = "OK"
            except KafkaError as error:
                found[group] = type(error).__name__
        return found


def _to_topic_partition(tp: Iterable[Any]) -> TopicPartition:
    return TopicPartition(*tp)


def _raise_first_error(rows: Iterable[Mapping[str, Any]], really: bool, operation: Operation) -> None:
    for row in rows:
        if really and row["error_code"]:
            error = for_code(row["error_code"])(row.get("error_message") or f"{row}")
            name = row.get("name") or row.get("resource_name") or ""
            raise add_missing_permission(error, operation, topic=name, group=name)


def _convert_topic_ids(value: Any) -> Any:
    """The same value with topic ids as kafka-python writes them: None for a missing one."""
    if isinstance(value, dict):
        return {
            key: _format_topic_id(item) if key == "topic_id" else _convert_topic_ids(item)
            for key, item in value.items()
        }
    if isinstance(value, list):
        return [_convert_topic_ids(item) for item in value]
    return value


def _format_topic_id(text: str) -> str | None:
    return None if text == ZEROS else str(uuid.UUID(text))
