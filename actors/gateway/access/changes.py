"""How the handlers of users, ACLs and quotas have their records committed."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence

from logeion.wire.errors import InvalidRequestError, KafkaError, PolicyViolationError

from ... import messages as m
from ...metadata.security import SecurityRecord
from ...runtime.cluster.cluster_view import ClusterView
from ..core.pace import iter_yielding
from ..core.requests import Deadline, commit_and_wait_applied, truncated_error_message
from ..port.connection import Exchange

log: logging.Logger = logging.getLogger(__name__)

Result = tuple[int, str | None]

# These requests carry no timeout; their clients wait 30 s or more.
TIMEOUT_S = 15.0
# The most items of one request, as in Kafka, and the most characters of a name.
ITEMS_MAX = 10_000
NAME_MAX = 4_096
# The most characters of a name in a warning.
SHOWN_MAX = 255


def check_name_length(what: str, name: str, error: type[KafkaError] = InvalidRequestError) -> None:
    """Raise ``error`` for a name that is empty or too long."""
    if not 0 < len(name) <= NAME_MAX:
        raise error(f"{what} has {len(name)} characters; 1 to {NAME_MAX} are allowed")


def check_request_item_limit(items: Sequence[object]) -> None:
    """Raise PolicyViolationError for too many items in one request."""
    if len(items) > ITEMS_MAX:
        raise PolicyViolationError(f"{len(items)} changes in one request, {ITEMS_MAX} are allowed: split the request")


def log_change(exchange: Exchange, change: str) -> None:
    """Log who has made this change. Names in ``change`` must be quoted, so that they cannot forge a line."""
    connection = exchange.connection
    log.info("%r at %s has %s", connection.principal, connection.peer[0], change)


async def commit_security_change[Reply: (m.SecurityAltered, m.AclsDeleted)](
    cluster: ClusterView, message: m.Message, expected: type[Reply]
) -> Reply:
    """The Controller's answer, once this gateway obeys the change. Raises KafkaError."""
    return await commit_and_wait_applied(cluster, message, expected, Deadline(TIMEOUT_S))


async def commit_item_changes[Item](
    cluster: ClusterView,
    items: Sequence[Item],
    records: Callable[[Item], list[SecurityRecord]],
    *,
    validate_only: bool = False,
) -> list[Result]:
    """Commit the records of each item; an error code and a text for each. ``records`` raises KafkaError to refuse."""
    results: list[Result] = [(0, None)] * len(items)
    changes: dict[int, list[SecurityRecord]] = {}
    try:
        check_request_item_limit(items)
        async for at, item in iter_yielding(enumerate(items)):
            try:
                changes[at] = records(item)
            except KafkaError as error:
                results[at] = error.code, truncated_error_message(error)
        if changes and not validate_only:
            reply = await commit_security_change(
                cluster, m.AlterSecurity(changes=[*changes.values()]), m.SecurityAltered
            )
            async for at, (code, reason) in iter_yielding(zip(changes, reply.results, strict=True)):
                results[at] = code, truncated_error_message(reason)
    except KafkaError as error:
        failure = error.code, truncated_error_message(error)
        return [result if result[0] else failure async for result in iter_yielding(results)]
    return results
