"""Messages for operators: events, limits, the search for records, and the console's connections to Gateways."""

from __future__ import annotations

import msgspec

from logeion.admin_api.shapes import Event, Found, Level, Search

from .base import Message

# The socket at which Node answers other Nodes.
MONITOR = "monitor"
# The socket at which a node's first Gateway takes Kafka's requests of consoles.
CONSOLE = "console"
# How long a limit must block clients before it is reported.
BLOCKED_S = 10.0


class ConsoleClient(msgspec.Struct, frozen=True, kw_only=True):
    """Node to a Gateway, before Kafka's requests: these come from this user at this address. None has all rights."""

    principal: str | None
    host: str


class ListEvents(Message, frozen=True, kw_only=True):
    """Node to Node: send the newest events of your own actors, from this level on, with ``match`` in kind or text.

    ``acts`` asks also for the events that name users. ``rebalances`` asks also for those that name members.
    """

    since_ms: int = 0
    level: Level = "info"
    match: str = ""
    limit: int = 200
    acts: bool = False
    rebalances: bool = False
    group: str = ""


class EventsListed(Message, frozen=True, kw_only=True):
    """Node to Node: events, oldest first."""

    events: list[Event]


class GroupChanged(Message, frozen=True, kw_only=True):
    """Coordinator to Node: the group has a new state, in Kafka's words."""

    group: str
    state: str


class OffsetsExpired(Message, frozen=True, kw_only=True):
    """Coordinator to Node: this number of the group's committed offsets is being deleted."""

    group: str
    offsets: int
    cause: str


class SearchLog(Message, frozen=True, kw_only=True):
    """Node to the Node of a partition's leader: search the committed records, from ``time_ms`` on if that is given."""

    topic_id: str
    search: Search
    time_ms: int | None = None


class LogSearched(Message, frozen=True, kw_only=True):
    """Node to Node: the result, and the offset at which this kind of search ends in the partition.

    ``open_from`` is the first offset of the oldest open transaction, or -1. A node of 0.6.0 does not tell it.
    """

    found: Found
    end: int
    open_from: int | None = None


class LimitReached(Message, frozen=True, kw_only=True):
    """An actor to its Node: this limit has refused a client, or a client has waited at it for ``waited_s``."""

    setting: str
    cause: str
    waited_s: float = 0.0


class ClientActed(Message, frozen=True, kw_only=True):
    """Gateway to its Node: a client has made these changes. Each is a phrase, with the fields of its event."""

    kind: str
    user: str
    host: str
    client_id: str
    changes: list[tuple[str, dict[str, str]]]


class DescribeLimits(Message, frozen=True, kw_only=True):
    """Gateway to its Node: tell which limits block clients, and the other warnings for health."""


class LimitsDescribed(Message, frozen=True, kw_only=True):
    """Node to Gateway: a sentence for each such limit, and for each node that is ``unreachable`` from here."""

    unreachable: list[str] = []
    warnings: list[str]
    disk_full: bool = False


AnyMonitorMessage = (
    ListEvents
    | EventsListed
    | GroupChanged
    | OffsetsExpired
    | SearchLog
    | LogSearched
    | LimitReached
    | ClientActed
    | DescribeLimits
    | LimitsDescribed
)
