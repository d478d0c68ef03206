"""Kafka's errors about groups, transactions, security and telemetry."""

from __future__ import annotations

from .error_base import KafkaError


class OffsetMetadataTooLargeError(KafkaError, code=12):
    """The metadata of a committed offset is too long."""

    hint = "shorten the metadata or raise offset.metadata.max.bytes"


class CoordinatorLoadInProgressError(KafkaError, code=14, retriable=True):
    """The coordinator is still reading its log."""

    hint = "try again in a moment"


class CoordinatorNotAvailableError(KafkaError, code=15, retriable=True):
    """There is no coordinator at this moment."""

    hint = "find the coordinator again"


class NotCoordinatorError(KafkaError, code=16, retriable=True):
    """This broker does not coordinate the group."""

    hint = "find the coordinator again"


class IllegalGenerationError(KafkaError, code=22):
    """The group has moved to another generation."""

    hint = "join the group again"


class InconsistentGroupProtocolError(KafkaError, code=23):
    """The member shares no protocol with the group."""

    hint = "give all members of the group one assignor in common"


class InvalidGroupIdError(KafkaError, code=24):
    """The group id is not valid."""

    hint = "set a group id that is not empty"


class UnknownMemberIdError(KafkaError, code=25):
    """The coordinator does not know this member."""

    hint = "join the group again with an empty member id"


class InvalidSessionTimeoutError(KafkaError, code=26):
    """The session timeout is outside the broker's bounds."""

    hint = "stay within group.min.session.timeout.ms and group.max.session.timeout.ms"


class RebalanceInProgressError(KafkaError, code=27):
    """The group is rebalancing."""

    hint = "join the group again"


class InvalidCommitOffsetSizeError(KafkaError, code=28):
    """The commit is too large to be one batch."""

    hint = "commit fewer partitions at once"


class TopicAuthorizationFailedError(KafkaError, code=29):
    """The client may not do this with the topic."""

    hint = "ask for the permission on this topic"


class GroupAuthorizationFailedError(KafkaError, code=30):
    """The client may not do this with the group."""

    hint = "ask for the permission on this group"


class ClusterAuthorizationFailedError(KafkaError, code=31):
    """The client may not do this with the cluster."""

    hint = "ask for the permission on the cluster"


class UnsupportedSaslMechanismError(KafkaError, code=33):
    """The broker does not offer this SASL mechanism."""

    hint = "choose a mechanism that the broker lists"


class IllegalSaslStateError(KafkaError, code=34):
    """The request is not allowed in this state of the authentication."""

    hint = "authenticate exactly once, before all other requests"


class InvalidTxnStateError(KafkaError, code=48):
    """The transaction is not in a state that allows this."""

    hint = "abort the transaction and begin a new one"


class InvalidProducerIdMappingError(KafkaError, code=49):
    """The producer id does not belong to this transactional id."""

    hint = "initialise the producer again"


class InvalidTransactionTimeoutError(KafkaError, code=50):
    """The transaction timeout is above the broker's limit."""

    hint = "stay below transaction.max.timeout.ms"


class ConcurrentTransactionsError(KafkaError, code=51, retriable=True):
    """The transaction's previous step is still under way."""

    hint = "try again in a moment"


class TransactionCoordinatorFencedError(KafkaError, code=52):
    """The sender no longer coordinates this transaction."""

    hint = "wait for the new coordinator"


class TransactionalIdAuthorizationFailedError(KafkaError, code=53):
    """The client may not use this transactional id."""

    hint = "ask for the permission on this transactional id"


class SecurityDisabledError(KafkaError, code=54):
    """The broker's security features are off."""

    hint = "configure an authorizer first"


class SaslAuthenticationFailedError(KafkaError, code=58):
    """The credentials were not accepted."""

    hint = "check user and password"


class DelegationTokenAuthDisabledError(KafkaError, code=61):
    """The broker's delegation tokens are off."""

    hint = "enable delegation tokens at the broker"


class DelegationTokenNotFoundError(KafkaError, code=62):
    """The broker does not know this delegation token."""

    hint = "create a new token"


class DelegationTokenOwnerMismatchError(KafkaError, code=63):
    """The client is neither owner nor renewer of this delegation token."""

    hint = "connect as the token's owner"


class DelegationTokenRequestNotAllowedError(KafkaError, code=64):
    """This connection does not allow requests about delegation tokens."""

    hint = "authenticate by SASL or mutual TLS"


class DelegationTokenAuthorizationFailedError(KafkaError, code=65):
    """The client may not do this with the token."""

    hint = "ask for the permission on this token"


class DelegationTokenExpiredError(KafkaError, code=66):
    """The delegation token has expired."""

    hint = "create a new token"


class InvalidPrincipalTypeError(KafkaError, code=67):
    """The principal's type is not supported."""

    hint = "use the type User"


class NonEmptyGroupError(KafkaError, code=68):
    """The group still has members."""

    hint = "stop the group's members first"


class GroupIdNotFoundError(KafkaError, code=69):
    """There is no such group."""

    hint = "check the group id"


class MemberIdRequiredError(KafkaError, code=79):
    """The coordinator has given the member an id, and the member must join with it."""

    hint = "join again with that id"


class GroupMaxSizeReachedError(KafkaError, code=81):
    """The group is full."""

    hint = "raise group.max.size, or stop a member"


class FencedInstanceIdError(KafkaError, code=82):
    """Another member has taken this group.instance.id."""

    hint = "give each instance an id of its own"


class GroupSubscribedToTopicError(KafkaError, code=86):
    """The group is subscribed to the topic whose offsets are to be deleted."""

    hint = "stop the group's members first"


class UnstableOffsetCommitError(KafkaError, code=88, retriable=True):
    """A transaction that commits these offsets is still open."""

    hint = "try again in a moment"


class ProducerFencedError(KafkaError, code=90):
    """A newer producer has the same transactional id."""

    hint = "stop this producer"


class UnacceptableCredentialError(KafkaError, code=93):
    """The broker does not accept this credential."""

    hint = "choose a longer password or more iterations"


class PrincipalDeserializationFailureError(KafkaError, code=97):
    """The principal of a forwarded request cannot be read."""

    hint = "give all brokers the same security settings"


class TransactionalIdNotFoundError(KafkaError, code=105):
    """There is no such transactional id."""

    hint = "check the transactional id"


class FencedMemberEpochError(KafkaError, code=110):
    """The coordinator has fenced the member's epoch."""

    hint = "give up all partitions and join again"


class UnreleasedInstanceIdError(KafkaError, code=111):
    """Another member still holds this instance id."""

    hint = "wait until that member has left"


class UnsupportedAssignorError(KafkaError, code=112):
    """The group's coordinator does not have this assignor."""

    hint = "choose an assignor that the coordinator has"


class StaleMemberEpochError(KafkaError, code=113):
    """The member's epoch is old."""

    hint = "send a heartbeat to learn the new epoch, then try again"


class UnknownSubscriptionIdError(KafkaError, code=117):
    """The telemetry subscription is unknown or old."""

    hint = "ask for a new subscription"


class TelemetryTooLargeError(KafkaError, code=118):
    """The telemetry is too large."""

    hint = "push fewer metrics at once"


class TransactionAbortableError(KafkaError, code=120):
    """The transaction failed but can be aborted."""

    hint = "abort the transaction and begin a new one"


class InvalidRecordStateError(KafkaError, code=121):
    """The record's delivery is not in a state that allows this."""

    hint = "fetch the record again"


class ShareSessionNotFoundError(KafkaError, code=122, retriable=True):
    """The broker has forgotten the share session."""

    hint = "begin a new session"


class InvalidShareSessionEpochError(KafkaError, code=123, retriable=True):
    """The request does not have the next epoch of the share session."""

    hint = "begin a new session"


class FencedStateEpochError(KafkaError, code=124):
    """The share group's state has a newer epoch."""

    hint = "read the state again"


class InvalidRegularExpressionError(KafkaError, code=128):
    """The regular expression is not valid."""

    hint = "write the expression in RE2 syntax"


class StreamsInvalidTopologyError(KafkaError, code=130):
    """The topology of the streams group is not valid."""

    hint = "correct the topology"


class StreamsInvalidTopologyEpochError(KafkaError, code=131):
    """The topology's epoch is not valid."""

    hint = "use the current epoch"


class StreamsTopologyFencedError(KafkaError, code=132):
    """The topology's epoch is old."""

    hint = "use the current epoch"


class ShareSessionLimitReachedError(KafkaError, code=133, retriable=True):
    """The broker has no room for another share session."""

    hint = "try again later"


class GroupDeletionFailedError(KafkaError, code=134):
    """The broker could not finish the deletion of the group."""

    hint = "read the broker's message for the cause"


class StreamsTopologyDescriptionUpdateFailedError(KafkaError, code=135):
    """The broker could not store the description of the topology."""

    hint = "read the broker's message for the cause"
