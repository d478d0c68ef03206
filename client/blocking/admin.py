"""The blocking admin client: the calls of the asyncio ``Admin``, each of which waits for its answer."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Unpack

from logeion.wire import scram
from logeion.wire.mirrors import MirrorDefinition, MirrorDescription, PromotionReport, Secrets, Source

from ..acls import Acl, AclFilter
from ..admin.access import MECHANISMS, Quota, User
from ..admin.admin import SETTINGS_BY_NAME, ClusterInfo, Configs, ConfigValue
from ..admin.groups import GroupInfo, GroupListing
from ..admin.queues import Backlog
from ..admin.transaction_info import (
    HANGING_AFTER_S,
    HangingTransaction,
    ProducerInfo,
    TransactionInfo,
    TransactionListing,
)
from ..letters.admin import Admin as Core
from ..letters.listing import DeadLetter
from ..letters.redrive import Redriven
from ..net.cluster import Cluster
from ..net.metadata import TopicInfo
from ..positions import TopicPartition
from ..settings import ClientSettings, validate_settings
from ..topics import TopicName
from .background import Background, start_own_cluster


class Admin:
    """Administrative calls. Each raises the broker's error as a KafkaError, or a ClientError."""

    def __init__(
        self,
        cluster: Cluster | None = None,
        background: Background | None = None,
        *,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[ClientSettings],
    ) -> None:
        """An admin client with its own connection. Raises ConfigError, ConnectError.

        With ``cluster`` and its ``background`` instead of settings it shares that connection, as ``Client.admin`` does.
        """
        self._own_cluster: Cluster | None = None
        if cluster is None:
            background, cluster = start_own_cluster(validate_settings(ClientSettings, settings, config))
            self._own_cluster = cluster
        elif background is None or config or settings:
            raise TypeError(SETTINGS_BY_NAME)
        self._core = Core(cluster)
        self._run, self._end = background.run_and_wait, background.run_close_unless_forked

    @classmethod
    def of(cls, cluster: Cluster, background: Background) -> Admin:
        """Internal: an admin client on a shared connection."""
        return cls(cluster, background)

    def __enter__(self) -> Admin:
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        self.close()

    def close(self) -> None:
        """Disconnects, unless the connection is shared."""
        if self._own_cluster is not None:
            self._end(self._own_cluster.close())

    # `make blocking-admin` generates the rest of this file from the asyncio Admin.

    def dead_letters(self, name: str, *, limit: int = 100, source: TopicName | None = None) -> list[DeadLetter]:
        """The newest dead letters of a queue, a group or a processor, the newest first. Raises ConfigError.

        ``source`` is the letters' topic. The default is the topic in the setting ``errors.deadletterqueue.topic.name``
        of ``name``, or else ``dlq.<name>``. In a shared topic, the call looks past 10,000 dead letters of others.
        A group or a queue whose ``dlq.<name>`` is not made yet has none. If the default ``limit`` leaves letters out,
        a warning is logged.
        """
        return self._run(self._core.dead_letters(name, limit=limit, source=source))

    def redrive(
        self,
        name: str,
        *,
        source: TopicName | None = None,
        to: TopicName | None = None,
        limit: int | None = None,
        dry_run: bool = False,
    ) -> Redriven:
        """Sends the new dead letters of a queue, a group or a processor back, or ``to`` another topic.

        Every other group of these topics gets the records a second time. Unlike the command, this call does not check
        for other groups or for a compacted topic. ``dry_run`` only counts the letters. ``source`` is the letters'
        topic, as for ``dead_letters``. Raises ConfigError.

        Each record goes to the end of its key's partition, with the current time and the header
        ``logeion.redrive.group``. What a dead letter lacks is read from the original record.

        A name has one redrive at a time. A killed redrive blocks the next for 10 seconds, or longer if the brokers'
        ``group.min.session.timeout.ms`` is above that. If the topic refuses a record, the redrive stops there, and the
        error says how to skip it. After such a stop or an interruption, up to 500 records may be sent twice.
        """
        return self._run(self._core.redrive(name, source=source, to=to, limit=limit, dry_run=dry_run))

    def create_topic(
        self,
        name: TopicName,
        *,
        partitions: int = -1,
        replication_factor: int = -1,
        configs: Configs | None = None,
        validate_only: bool = False,
        exist_ok: bool = False,
    ) -> None:
        """Creates a topic and returns once all of its partitions have leaders.

        -1 stands for the broker's default (KIP-464). ``validate_only`` checks the request and creates nothing.
        Raises TopicAlreadyExistsError, unless ``exist_ok``: an existing topic then stays as it is. If it lacks the
        partitions, replicas or settings that are given here, a warning is logged.
        """
        self._run(
            self._core.create_topic(
                name,
                partitions=partitions,
                replication_factor=replication_factor,
                configs=configs,
                validate_only=validate_only,
                exist_ok=exist_ok,
            )
        )

    def delete_topic(self, name: TopicName) -> None:
        """Deletes a topic and its records. Raises UnknownTopicOrPartitionError."""
        self._run(self._core.delete_topic(name))

    def grow_topic(self, name: TopicName, partitions: int) -> None:
        """Increases the topic's number of partitions to ``partitions``. Raises InvalidPartitionsError.

        New records of a key may then go to another partition than its old ones.
        """
        self._run(self._core.grow_topic(name, partitions))

    def topics(self) -> list[TopicInfo]:
        """All topics, sorted by name, including internal ones."""
        return self._run(self._core.topics())

    def topic(self, name: TopicName) -> TopicInfo:
        """One topic with its partitions.

        Raises UnknownTopicOrPartitionError at once, without retries: the name may be misspelled.
        """
        return self._run(self._core.topic(name))

    def topic_configs(self, name: TopicName, *, node: int | None = None) -> list[ConfigValue]:
        """The topic's settings, sorted by name, as broker ``node`` or any broker knows them."""
        return self._run(self._core.topic_configs(name, node=node))

    def broker_configs(self, node: int, keys: Iterable[str] | None = None) -> list[ConfigValue]:
        """The settings of broker ``node``, sorted by name: those in ``keys``, or all. That broker itself is asked."""
        return self._run(self._core.broker_configs(node, keys))

    def alter_topic(self, name: TopicName, *, set_values: Configs | None = None, unset: Iterable[str] = ()) -> None:
        """Sets some settings of a topic and resets others to their defaults (KIP-339). Raises InvalidConfigError."""
        self._run(self._core.alter_topic(name, set_values=set_values, unset=unset))

    def delete_records(self, topic: TopicName, partition: int, before: int) -> int:
        """Deletes the records below offset ``before`` (-1: the high watermark). Returns the new log start offset."""
        return self._run(self._core.delete_records(topic, partition, before))

    def cluster(self) -> ClusterInfo:
        """The cluster's id, controller and current brokers."""
        return self._run(self._core.cluster())

    def queue_configs(self, name: str, *, node: int | None = None) -> list[ConfigValue]:
        """The queue's settings, sorted by name, as broker ``node`` or any broker knows them."""
        return self._run(self._core.queue_configs(name, node=node))

    def alter_queue(self, name: str, *, set_values: Configs | None = None, unset: Iterable[str] = ()) -> None:
        """Sets some settings of a queue, which need not exist yet, and resets others. Raises InvalidConfigError."""
        self._run(self._core.alter_queue(name, set_values=set_values, unset=unset))

    def queues(self) -> list[GroupListing]:
        """The queues (share groups) of all brokers, sorted by name."""
        return self._run(self._core.queues())

    def queue(self, name: str) -> GroupInfo:
        """One queue with its workers. Raises GroupIdNotFoundError."""
        return self._run(self._core.queue(name))

    def queue_backlog(self, name: str) -> dict[TopicPartition, Backlog]:
        """The queue's start offset and its unfinished records, by partition."""
        return self._run(self._core.queue_backlog(name))

    def reset_queue(self, name: str, offsets: Mapping[TopicPartition, int]) -> None:
        """Makes all records from these offsets on new jobs. Raises NonEmptyGroupError if the queue has workers."""
        self._run(self._core.reset_queue(name, offsets))

    def delete_queue(self, name: str, *, topics: Iterable[TopicName] | None = None) -> None:
        """Deletes a queue, or only its state in ``topics``. Raises GroupIdNotFoundError, NonEmptyGroupError."""
        self._run(self._core.delete_queue(name, topics=topics))

    def groups(self) -> list[GroupListing]:
        """The consumer groups of all brokers, sorted by name."""
        return self._run(self._core.groups())

    def group(self, name: str) -> GroupInfo:
        """One group with its members. Raises GroupIdNotFoundError."""
        return self._run(self._core.group(name))

    def group_offsets(self, name: str) -> dict[TopicPartition, int]:
        """The group's committed offsets by partition."""
        return self._run(self._core.group_offsets(name))

    def commit_group_offsets(self, name: str, offsets: Mapping[TopicPartition, int]) -> None:
        """Sets committed offsets of a group without members. Raises UnknownMemberIdError if the group has members."""
        self._run(self._core.commit_group_offsets(name, offsets))

    def delete_group_offsets(self, name: str, partitions: Iterable[TopicPartition]) -> None:
        """Deletes the group's committed offsets in these partitions. Raises GroupIdNotFoundError.

        Raises GroupSubscribedToTopicError for a topic that a member reads. The other offsets are still deleted.
        """
        self._run(self._core.delete_group_offsets(name, partitions))

    def delete_group(self, name: str) -> None:
        """Deletes a group and its committed offsets. Raises GroupIdNotFoundError, NonEmptyGroupError."""
        self._run(self._core.delete_group(name))

    def users(self) -> list[User]:
        """The users that have SCRAM credentials, sorted by name."""
        return self._run(self._core.users())

    def set_user(
        self,
        name: str,
        password: str,
        *,
        mechanisms: Iterable[str] = MECHANISMS,
        iterations: int = scram.ITERATIONS_MIN,
    ) -> None:
        """Creates a user, or replaces the user's password. The old password ends for other mechanisms too."""
        self._run(self._core.set_user(name, password, mechanisms=mechanisms, iterations=iterations))

    def delete_user(self, name: str) -> None:
        """Deletes the user's credentials, which closes its connections. ACLs and quotas stay.

        Raises ResourceNotFoundError. Logs a warning if the user has a password in ``sasl.users_file``, which then
        applies again.
        """
        self._run(self._core.delete_user(name))

    def acls(self, **selection: Unpack[AclFilter]) -> list[Acl]:
        """The selected ACLs, sorted. Raises SecurityDisabledError if the broker has no authorizer."""
        return self._run(self._core.acls(**selection))

    def create_acls(self, acls: Iterable[Acl]) -> None:
        """Creates the ACLs that do not exist yet. After an error, some of the other ACLs may have been created.

        Logs a warning for an ACL that Logeion will never apply, such as a denial for a super user.
        """
        self._run(self._core.create_acls(acls))

    def delete_acls(self, acls: Iterable[Acl]) -> list[Acl]:
        """Deletes exactly these ACLs, and returns those that existed. ``acls(…)`` finds ACLs to delete."""
        return self._run(self._core.delete_acls(acls))

    def quotas(self) -> list[Quota]:
        """All quotas, sorted by user, client id and address."""
        return self._run(self._core.quotas())

    def set_quota(
        self,
        values: Mapping[str, float | None],
        *,
        user: str | None = None,
        client_id: str | None = None,
        ip: str | None = None,
    ) -> None:
        """Sets quotas by Kafka's names, such as ``producer_byte_rate``; the value None removes a quota.

        The name ``"<default>"`` stands for each user, client id or address without a quota of its own.
        """
        self._run(self._core.set_quota(values, user=user, client_id=client_id, ip=ip))

    def transactions(self, *, states: Iterable[str] = ()) -> list[TransactionListing]:
        """The transactional ids of all brokers, sorted: those in ``states``, such as "Ongoing", or all."""
        return self._run(self._core.transactions(states=states))

    def transaction(self, transactional_id: str) -> TransactionInfo:
        """The current or last transaction of this id. Raises TransactionalIdNotFoundError."""
        return self._run(self._core.transaction(transactional_id))

    def abort_transaction(self, transactional_id: str) -> None:
        """Aborts the open transaction of this id, and fences its producer. Raises TransactionalIdNotFoundError.

        A transaction whose commit has reached the coordinator stays committed.
        """
        self._run(self._core.abort_transaction(transactional_id))

    def producers(self, partitions: Iterable[TopicPartition]) -> list[ProducerInfo]:
        """The producers that the leaders of these partitions remember. Raises UnknownTopicOrPartitionError."""
        return self._run(self._core.producers(partitions))

    def hanging_transactions(self, *, older_than_s: float = HANGING_AFTER_S) -> list[HangingTransaction]:
        """The transactions that block a partition's ``read_committed`` readers, and that no timeout will end.

        Looks at the open transactions whose last record is older than ``older_than_s``. Raises an authorization
        error if the user's permissions hide what the search needs.
        """
        return self._run(self._core.hanging_transactions(older_than_s=older_than_s))

    def abort_hanging_transaction(self, found: HangingTransaction) -> None:
        """Writes an abort marker into the partition of a transaction from ``hanging_transactions``.

        Raises ConfigError if a coordinator still has the transaction: that coordinator may commit it elsewhere.
        """
        self._run(self._core.abort_hanging_transaction(found))

    def create_mirror(self, definition: MirrorDefinition, secrets: Secrets | None = None) -> None:
        """Stores a mirror, and the cluster begins to copy. Raises DuplicateResourceError.

        Unlike ``logeion mirror create``, this does not try the source first. The types are in ``logeion.wire.mirrors``.
        """
        self._run(self._core.create_mirror(definition, secrets))

    def alter_mirror(
        self,
        name: str,
        *,
        source: Source | None = None,
        secrets: Secrets | None = None,
        bytes_per_second: int | None = None,
        follow_start: bool | None = None,
    ) -> None:
        """Changes how the source is reached, the limit (0 for none), or whether the source's deletions follow.

        A new ``source`` drops the stored secrets.
        """
        self._run(
            self._core.alter_mirror(
                name, source=source, secrets=secrets, bytes_per_second=bytes_per_second, follow_start=follow_start
            )
        )

    def mirrors(self) -> list[MirrorDescription]:
        """All mirrors, sorted by name, without their progress."""
        return self._run(self._core.mirrors())

    def describe_mirror(self, name: str) -> MirrorDescription:
        """A mirror with the progress of each partition."""
        return self._run(self._core.describe_mirror(name))

    def pause_mirror(self, name: str) -> None:
        """Stops copying. The topics stay read-only."""
        self._run(self._core.pause_mirror(name))

    def resume_mirror(self, name: str) -> None:
        """Copies again. Stopped partitions are checked again, unless their source was truncated or compacted."""
        self._run(self._core.resume_mirror(name))

    def promote_mirror(self, name: str, *, force: bool = False) -> PromotionReport:
        """Ends a mirror for good, and makes its topics writable. Raises PolicyViolationError unless all is copied.

        ``force`` works without the source, and aborts the open transactions.
        """
        return self._run(self._core.promote_mirror(name, force=force))

    def delete_mirror(self, name: str) -> None:
        """Removes a mirror. Its topics are kept, and stay read-only unless it was promoted."""
        self._run(self._core.delete_mirror(name))
