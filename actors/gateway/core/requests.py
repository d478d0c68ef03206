"""Requests to the Controller and to partitions on behalf of a client, with one deadline and with Kafka's errors."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any

import msgspec

from logeion.wire import errors

from ... import messages as m
from ...lanes.lane import LaneError
from ...runtime.cluster.cluster_view import ClusterView
from ...settings.config import Config
from .lane_errors import CONTROLLER, check_reply_type, to_kafka_error
from .pace import iter_yielding

# The limits of a client's timeout: with a shorter one no write to a log could succeed, and a longer one is a mistake.
SHORTEST_S, LONGEST_S = 1.0, 120.0

# The most bytes of a message to the Controller, which handles one message of the whole cluster at a time.
LARGEST = 4_194_304
# The most topics or partitions in one message to the Controller. Each process applies their records in one step.
PIECE = 250
# Clients also name what does not exist, so a low limits.partitions does not lower ``max_items_per_request``.
NAMED_MIN = 25_000

# How long an answer may wait for the leaders of new partitions; a Produce that comes before they run is held.
RUNNING_S = 5.0
# How long a new topic waits for a broker that may lead.
BROKER_S = 2.0

# The pause before a request is sent again after the controller went away.
AGAIN_S = 0.05

# The most lane requests that one client request has under way at once. It may need thousands; this many hide the round
# trip.
TOGETHER = 64


# The most characters of an error message: it may quote the client's request, and old versions have room for 32,767
# bytes.
REASON_MAX = 1_000


def truncated_error_message(reason: object) -> str | None:
    """The text of an error for a response, cut to ``REASON_MAX``; None if it is empty."""
    text = str(reason)
    return (text if len(text) <= REASON_MAX else text[:REASON_MAX] + "…") or None


class Deadline:
    """A moment that all waits of one request share."""

    def __init__(self, seconds: float) -> None:
        self._clock = asyncio.get_running_loop().time
        self._at = self._clock() + seconds

    @classmethod
    def from_request_timeout(cls, timeout_ms: int, longest_s: float = LONGEST_S) -> Deadline:
        """From a request's own ``timeout_ms``."""
        return cls(min(max(timeout_ms / 1000, SHORTEST_S), longest_s))

    @property
    def remaining_s(self) -> float:
        """The seconds left, never negative."""
        return max(0.0, self._at - self._clock())

    def seconds_per_item(self, items: int) -> float:
        """How long each item may hold back the next one, so that all begin in the first half of the time left."""
        return self.remaining_s / 2 / max(items, 1)


async def call_controller[Reply: m.Message](
    cluster: ClusterView, message: m.Message, expected: type[Reply], deadline: Deadline
) -> Reply:
    """The Controller's answer; raises KafkaError with the reason it gave, or RequestTimedOutError."""
    _check_request_size(len(m.encode(message)))
    try:
        reply = await cluster.call_controller(message, deadline.remaining_s)
    except LaneError as error:
        raise to_kafka_error(error, CONTROLLER) from error
    return check_reply_type(reply, expected)


def _check_request_size(size: int) -> None:
    if size > LARGEST:
        raise errors.PolicyViolationError(f"the request is larger than {LARGEST} bytes: split it into several")


def max_items_per_request(config: Config) -> int:
    """The most partitions or resources of a request whose cost needs a limit: all that the cluster can have."""
    return max(config.limits.partitions, NAMED_MIN)


def check_request_item_limit(cluster: ClusterView, count: int, what: str, most: int = 0) -> None:
    """Raise PolicyViolationError for more than ``most`` items in one request; by default, than the cluster can have."""
    most = most or cluster.config.limits.partitions
    if count > most:
        raise errors.PolicyViolationError(f"{count} {what} in one request, {most} are allowed: split it into several")


async def call_controller_with_retry[Reply: m.Message](
    cluster: ClusterView, message: m.Message, expected: type[Reply], deadline: Deadline
) -> tuple[Reply, bool]:
    """``call_controller``, repeated if the controller dies before it answers; True: it may have been carried out twice.

    In that case the caller must interpret an answer like "already exists": the lost first request may have caused it.

    The request is also repeated while a starting cluster waits for its nodes; then nothing was carried out before.
    """
    again = False
    while True:
        try:
            return await call_controller(cluster, message, expected, deadline), again
        except (errors.NotControllerError, errors.BrokerNotAvailableError) as error:
            if deadline.remaining_s < AGAIN_S:
                raise
            again |= isinstance(error, errors.NotControllerError)
        await asyncio.sleep(AGAIN_S)


async def commit_and_wait_applied[Change: (m.Recorded, m.ConfigsAltered, m.SecurityAltered, m.AclsDeleted)](
    cluster: ClusterView, message: m.Message, expected: type[Change], deadline: Deadline
) -> Change:
    """``call_controller_with_retry`` and ``wait_until_applied``. The Controller may get the message twice."""
    reply, _ = await call_controller_with_retry(cluster, message, expected, deadline)
    await wait_until_applied(cluster, reply.committed, deadline)
    return reply


async def commit_in_chunks[Results: (m.TopicsChanged, m.PartitionsDecided)](
    cluster: ClusterView, message: m.Message, lists: Sequence[str], expected: type[Results], deadline: Deadline
) -> tuple[Results, bool]:
    """``call_controller_with_retry`` and ``wait_until_applied``, where the fields ``lists`` hold independent items.

    Each piece has the whole time-out, because a client that does not wait still wants all items carried out.
    """
    empty: dict[str, list[Any]] = {name: [] for name in lists}
    pieces = [
        msgspec.structs.replace(message, **(empty | {name: getattr(message, name)[at : at + PIECE]}))
        for name in lists
        for at in range(0, len(getattr(message, name) or ()), PIECE)
    ]
    size = 0
    async for piece in iter_yielding(pieces):
        size += len(m.encode(piece))
        _check_request_size(size)
    results, again, seconds = [], False, max(deadline.remaining_s, SHORTEST_S)
    for piece in pieces if len(pieces) > len(lists) else [message]:
        deadline = Deadline(seconds)
        reply, repeated = await call_controller_with_retry(cluster, piece, expected, deadline)
        await wait_until_applied(cluster, reply.committed, deadline)
        results += reply.results
        again |= repeated
    return expected(results=results, committed=reply.committed), again


async def wait_until_applied(cluster: ClusterView, committed: int, deadline: Deadline) -> None:
    """Wait until the image holds what was committed, so that a client reads its own writes.

    Raises RequestTimedOutError.
    """
    if not await cluster.wait_for_metadata_offset(committed, deadline.remaining_s):
        raise errors.RequestTimedOutError("the change is committed but not yet visible on this node")


async def wait_for_eligible_broker(cluster: ClusterView, deadline: Deadline) -> None:
    """Wait a little for a broker that may lead: a starting node takes clients before the controller lets it in."""
    await cluster.wait_until(
        lambda: any(map(cluster.image.is_eligible_for_isr, cluster.image.brokers)),
        min(BROKER_S, deadline.remaining_s / 2),
    )


async def wait_for_local_leaders(cluster: ClusterView, topic_ids: Iterable[str], deadline: Deadline) -> bool:
    """Wait until every leader of these topics that belongs on this node has run; False if that takes too long."""
    return await cluster.wait_leaders_running(topic_ids, min(deadline.remaining_s, RUNNING_S))


async def map_concurrently[Item, Result](
    items: Sequence[Item], work: Callable[[Item], Awaitable[Result]]
) -> list[Result]:
    """Run ``work`` for every item, at most ``TOGETHER`` at once; the results are in the items' order."""
    results: list[Any] = [None] * len(items)
    rest = iter_yielding(enumerate(items))

    async def process_items() -> None:
        async for at, item in rest:
            results[at] = await work(item)

    await asyncio.gather(*(process_items() for _ in range(min(TOGETHER, len(items)))))
    return results


async def map_deduplicated[Item, Result](
    items: Sequence[Item], work: Callable[[Item], Awaitable[Result]]
) -> list[Result]:
    """``map_concurrently`` for work that only reads. Equal items share one result, which saves memory."""
    keys = [
        msgspec.msgpack.encode(item) if isinstance(item, msgspec.Struct) else item
        async for item in iter_yielding(items)
    ]
    distinct = {key: item async for key, item in iter_yielding(zip(keys, items, strict=True))}
    results = await map_concurrently(list(distinct.values()), work)
    found = {key: result async for key, result in iter_yielding(zip(distinct, results, strict=True))}
    return [found[key] async for key in iter_yielding(keys)]
