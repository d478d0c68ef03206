"""What the table of refused clients learns of the members of groups and queues."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

from logeion.admin_api import refusals
from logeion.wire import errors

from ..port.connection import Connection
from ..port.refused_clients import NAME_MAX

# The errors that the next rebalance does not mend. The ACLs count their denials themselves.
_LASTING = {
    refusals.MEMBER: (
        errors.InconsistentGroupProtocolError,
        errors.InvalidSessionTimeoutError,
        errors.InvalidGroupIdError,
        errors.InvalidRequestError,
        errors.InvalidRegularExpressionError,
        errors.UnsupportedAssignorError,
        errors.UnreleasedInstanceIdError,
        errors.GroupIdNotFoundError,
    ),
    refusals.COMMITS: (
        errors.UnknownMemberIdError,
        errors.FencedInstanceIdError,
        errors.OffsetMetadataTooLargeError,
        errors.InvalidCommitOffsetSizeError,
        errors.GroupIdNotFoundError,
    ),
}
# The most groups of one connection whose missing topics are kept, the most such topics of each, and the most topics of
# a subscription that are looked up.
GROUPS_MAX, MISSING_MAX, SEARCHED_MAX = 8, 8, 500


def record_group_error(connection: Connection, kind: str, group: str, code: int, message: str | None = "") -> None:
    """Count the error of a join or a commit, unless the client recovers from it."""
    if code and (error := errors.for_code(code)) in _LASTING[kind]:
        connection.clients.refused.record_refusal(connection, kind, error.name, message or "", group=group)


def record_missing_topics(connection: Connection, group: str, subscribed: Iterable[str] | None = None) -> None:
    """Count a heartbeat of a member that waits for topics. A member tells its subscription only when that changes."""
    if subscribed is None and not connection.missing_topics:
        return
    group, image = group[:NAME_MAX], connection.cluster.image
    known = connection.missing_topics.pop(group, ())
    names = known if subscribed is None else islice(subscribed, SEARCHED_MAX)
    absent = (name[:NAME_MAX] for name in names if image.topic(name) is None)
    if (missing := list(islice(absent, MISSING_MAX))) and len(connection.missing_topics) < GROUPS_MAX:
        connection.missing_topics[group] = missing
    for name in missing:
        connection.clients.refused.record_refusal(connection, refusals.MISSING_TOPIC, "", topic=name, group=group)
