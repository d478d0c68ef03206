"""The share sessions of a gateway (KIP-932): which partitions a member fetches, and which request comes next. Pure.

A session belongs to one member of one group, and to the connection of its latest request. A refused request changes
nothing. ``Served`` is what the gateway keeps beside each session.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable

from logeion.wire import errors
from logeion.wire.apis import CLOSE_SHARE_SESSION, OPEN_SHARE_SESSION

from ...metadata.image import Key

# A gateway looks at all partitions of a session in one step.
PARTITIONS_MAX = 4_096
# The partitions of all sessions together.
ALL_PARTITIONS_MAX = 1_000_000
MEMBER_ID_MAX = 255
SESSIONS_LIMIT = "groups.share_max_sessions"
LAST_EPOCH = 2**31 - 1
NO_SESSION = "this member has no session here: open one with epoch 0"


def validate_group_and_member_ids(group: str, member: str) -> None:
    """Raises ``InvalidRequestError`` unless a member of a share group can have these ids."""
    if not group:
        raise errors.InvalidRequestError("a group's id is empty")
    if not 0 < len(member) <= MEMBER_ID_MAX:
        raise errors.InvalidRequestError(f"a member's id must have 1 to {MEMBER_ID_MAX} characters")


class ShareSession[Served]:
    """One session. ``epoch`` is that of the next request."""

    __slots__ = ("connection", "epoch", "group", "member", "partitions", "served")

    def __init__(self, group: str, member: str, serve: Callable[[ShareSession[Served]], Served]) -> None:
        self.group: str = group
        self.member: str = member
        self.epoch: int = OPEN_SHARE_SESSION
        self.connection: Hashable = None
        # A change replaces this dictionary, so its identity shows whether the partitions have changed.
        self.partitions: dict[Key, None] = {}
        self.served: Served = serve(self)


class Sessions[Served]:
    """At most ``most`` sessions. ``serve`` makes the gateway's part of a new session.

    ``count`` tells the number of sessions of the whole node.
    """

    def __init__(
        self, most: int, serve: Callable[[ShareSession[Served]], Served], count: Callable[[], int] | None = None
    ) -> None:
        self._count = count or self.__len__
        self._most = most
        self._serve = serve
        self._sessions: dict[tuple[str, str], ShareSession[Served]] = {}
        self._of_connection: dict[Hashable, dict[ShareSession[Served], None]] = {}
        self._partitions = 0

    def __len__(self) -> int:
        return len(self._sessions)

    def find(self, group: str, member: str) -> ShareSession[Served] | None:
        """This member's session, if it has one at this gateway."""
        return self._sessions.get((group, member))

    def open_or_continue(
        self,
        group: str,
        member: str,
        epoch: int,
        connection: Hashable,
        named: Collection[Key] = (),
        forgotten: Collection[Key] = (),
    ) -> tuple[ShareSession[Served], list[Key]]:
        """Count a request. Returns its session, and the partitions that are new in it. Raises ``KafkaError``.

        After the closing epoch the caller must ``remove_session`` the session.
        """
        session = self._sessions.get((group, member))
        opens = epoch == OPEN_SHARE_SESSION
        if opens and session is None:
            self._check_new_session(group, member)
        elif session is None:
            raise errors.ShareSessionNotFoundError(NO_SESSION)
        elif epoch not in (session.epoch, OPEN_SHARE_SESSION, CLOSE_SHARE_SESSION):
            raise errors.InvalidShareSessionEpochError(f"the request has session epoch {epoch}, not {session.epoch}")
        before = {} if session is None else session.partitions
        partitions = {} if opens else before
        new = [key for key in named if key not in partitions]
        if new or forgotten:
            partitions = partitions | dict.fromkeys(new)
            for key in forgotten:
                partitions.pop(key, None)
            self._check_partition_limits(len(partitions), len(before))
            new = [key for key in new if key in partitions]
        if session is None:
            session = self._sessions[group, member] = ShareSession(group, member, self._serve)
        self._partitions += len(partitions) - len(before)
        session.partitions = partitions
        session.epoch = epoch % LAST_EPOCH + 1
        if session.connection is not connection:
            self._detach_from_connection(session)
            session.connection = connection
            self._of_connection.setdefault(connection, {})[session] = None
        return session, new

    def _check_new_session(self, group: str, member: str) -> None:
        validate_group_and_member_ids(group, member)
        if self._count() >= self._most:
            raise errors.ShareSessionLimitReachedError(
                f"this node has {self._most} share sessions, and may not have more ({SESSIONS_LIMIT})"
            )

    def _check_partition_limits(self, partitions: int, before: int) -> None:
        if partitions > PARTITIONS_MAX:
            raise errors.InvalidRequestError(f"{partitions} partitions in one session; {PARTITIONS_MAX} are allowed")
        if self._partitions + partitions - before > ALL_PARTITIONS_MAX:
            raise errors.ShareSessionLimitReachedError(f"all share sessions may have {ALL_PARTITIONS_MAX} partitions")

    def sessions_of_connection(self, connection: Hashable) -> list[ShareSession[Served]]:
        """The sessions that end with this connection."""
        return list(self._of_connection.get(connection, ()))

    def remove_session(self, session: ShareSession[Served]) -> None:
        """Forget an open session."""
        del self._sessions[session.group, session.member]
        self._partitions -= len(session.partitions)
        self._detach_from_connection(session)

    def _detach_from_connection(self, session: ShareSession[Served]) -> None:
        if (neighbours := self._of_connection.get(session.connection)) is not None:
            del neighbours[session]
            if not neighbours:
                del self._of_connection[session.connection]
