"""Kafka's errors for requests that an actor refused, or did not answer because it ended, was late or busy. Pure."""

from __future__ import annotations

from typing import NamedTuple

from logeion.wire.errors import (
    CoordinatorLoadInProgressError,
    CoordinatorNotAvailableError,
    KafkaError,
    NotControllerError,
    NotCoordinatorError,
    NotLeaderOrFollowerError,
    RequestTimedOutError,
    ShareSessionNotFoundError,
    UnknownServerError,
    for_code,
)

from ...lanes.lane import LaneBusy, LaneError, LaneTimeout, RefusedError
from ...messages import AnyMessage, Message


class Peer(NamedTuple):
    """One kind of actor, and Kafka's error when it has ended, is late, or has too many requests that wait."""

    name: str
    ended: type[KafkaError]
    late: type[KafkaError]
    busy: type[KafkaError]


CONTROLLER = Peer("controller", NotControllerError, RequestTimedOutError, RequestTimedOutError)
PARTITION = Peer("partition", NotLeaderOrFollowerError, RequestTimedOutError, RequestTimedOutError)
QUEUE = Peer("queue", NotLeaderOrFollowerError, RequestTimedOutError, RequestTimedOutError)
GATEWAY = Peer("gateway", ShareSessionNotFoundError, ShareSessionNotFoundError, ShareSessionNotFoundError)
MIRROR = Peer("mirror process", RequestTimedOutError, RequestTimedOutError, RequestTimedOutError)
COORDINATOR = Peer("coordinator", NotCoordinatorError, CoordinatorNotAvailableError, CoordinatorLoadInProgressError)


def to_kafka_error(error: Message | LaneError, peer: Peer) -> KafkaError:
    """Kafka's error for a request to which this came instead of the peer's answer.

    A refusal keeps its code, its reason and the numbers of bad records.
    """
    if isinstance(error, RefusedError):
        refusal = for_code(error.code)(error.reason)
        refusal.records = error.records
        return refusal
    if isinstance(error, LaneTimeout):
        return peer.late(f"the {peer.name} did not answer in time")
    if isinstance(error, LaneBusy):
        return peer.busy(f"too many requests wait for the {peer.name}")
    return peer.ended(f"the {peer.name} ended during the request")


def check_reply_type[Reply: Message](reply: AnyMessage, expected: type[Reply]) -> Reply:
    """The reply, if it is of the kind that the request is answered with; raises ``UnknownServerError`` otherwise."""
    if not isinstance(reply, expected):
        raise UnknownServerError(f"{type(reply).__name__} was answered, but {expected.__name__} was expected")
    return reply
