"""Messages for the console: events, and the search for records."""

from __future__ import annotations

from logeion.console.shapes import Event, Found, Level, Search

from .base import Message

# The socket at which Node answers other Nodes. A release that does not know these messages has no such socket.
MONITOR = "monitor"


class ListEvents(Message, frozen=True, kw_only=True):
    """Node to Node: send the newest events of your own actors, from this level on, with ``match`` in kind or text."""

    since_ms: int = 0
    level: Level = "info"
    match: str = ""
    limit: int = 200


class EventsListed(Message, frozen=True, kw_only=True):
    """Node to Node: events, oldest first."""

    events: list[Event]


class GroupChanged(Message, frozen=True, kw_only=True):
    """Coordinator to Node: the group has a new state, in Kafka's words."""

    group: str
    state: str


class SearchLog(Message, frozen=True, kw_only=True):
    """Node to the Node of a partition's leader: search the committed records, from ``time_ms`` on if that is given."""

    topic_id: str
    search: Search
    time_ms: int | None = None


class LogSearched(Message, frozen=True, kw_only=True):
    """Node to Node: the result, and the partition's high watermark."""

    found: Found
    end: int


AnyMonitorMessage = ListEvents | EventsListed | GroupChanged | SearchLog | LogSearched
