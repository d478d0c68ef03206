"""Fetch sessions (KIP-227): a client names its partitions once, and then only what changes. Pure: no I/O, no clock.

A full fetch (epoch 0) begins a session with all partitions that it names. Each later fetch carries the session's next
epoch, and only the partitions that are new, changed or forgotten. Epoch -1 ends the session, or asks for none.

A response within a session leaves out partitions without news. A partition whose records were sent moves to the end of
the queue, so that a busy one does not take all the room of the next response. A partition without news may
*sleep*: no fetch reads it until its source wakes it, or the client names it.

The number of sessions and the number of their partitions are limited. If there is no room, the response has session id
0, "no session", which every client accepts. As in Kafka, a session that was idle for two minutes is removed to make
room; if there is none, the smallest one that is older than two minutes and smaller than the new one.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from logeion.wire import errors
from logeion.wire.quick_fetch import AskedPartition, Fetch, Fetched, FetchedPartition

from .wait_lists import Waiter, WaitList

# Kafka's max.incremental.fetch.session.cache.slots, and Kafka's time after which a session may be removed.
SLOTS = 1000
EVICTION_MS = 120_000
# The most partitions of all sessions together; one takes about 0.3 KB.
PARTITIONS = 100_000

# The longest name that a topic can have. Sessions keep no longer ones, which could take much memory.
NAME_MAX: Final = 249

NONE: Final = 0
FIRST: Final = 0
LAST: Final = -1
HIGHEST: Final = 2**31 - 1

Place = tuple[str, int]
"""A partition as the client names it: by its topic's name or id."""


class SessionPart:
    """One partition of a session: what the client asks for, and what it was told last (-1: nothing that holds)."""

    __slots__ = ("asked", "high_watermark", "last_stable", "log_start", "name", "wait_list")

    def __init__(self, name: str, asked: AskedPartition) -> None:
        self.name: str = name
        self.asked: AskedPartition = asked
        self.high_watermark: int = -1
        self.log_start: int = -1
        self.last_stable: int = -1
        # The wait list of its source, while the partition sleeps.
        self.wait_list: WaitList | None = None

    def update_last_sent(self, result: FetchedPartition) -> bool:
        """Remember this result as told to the client; False if it holds no news for the client."""
        news = bool(result.records) or result.error_code != 0 or result.preferred_read_replica >= 0
        high_watermark = -1 if result.error_code else result.high_watermark
        log_start, last_stable = result.log_start_offset, result.last_stable_offset
        moved = high_watermark != self.high_watermark or log_start != self.log_start or last_stable != self.last_stable
        self.high_watermark, self.log_start, self.last_stable = high_watermark, log_start, last_stable
        return news or moved


class FetchSession(Waiter):
    """One client's partitions. Each is ``due`` or in its source's wait list. ``epoch`` is the next request's."""

    __slots__ = (
        "by_id",
        "created_ms",
        "due",
        "ended",
        "epoch",
        "number",
        "on_due",
        "parts",
        "used_ms",
        "version",
        "visit",
    )

    def __init__(self, number: int, by_id: bool, now_ms: int) -> None:
        self.number: int = number
        self.by_id: bool = by_id
        self.epoch: int = 1
        self.created_ms: int = now_ms
        self.used_ms: int = now_ms
        self.parts: dict[Place, SessionPart] = {}
        # In the order in which they are served.
        self.due: dict[SessionPart, None] = {}
        # The version of the metadata by which the sleeping partitions were judged.
        self.version: int = -1
        self.ended: bool = False
        # The newest fetch, and what tells it of a partition that has woken.
        self.visit: Visit | None = None
        self.on_due: Callable[[None], object] | None = None

    def wake(self, part: SessionPart, /) -> None:
        """Read this sleeping partition again."""
        self.mark_for_reading(part)
        if self.on_due is not None:
            self.on_due(None)

    def wake_all(self) -> None:
        """Read all partitions again."""
        if len(self.due) < len(self.parts):
            for part in self.parts.values():
                self.mark_for_reading(part)
            if self.on_due is not None:
                self.on_due(None)

    def mark_for_reading(self, part: SessionPart) -> None:
        """Have the next attempt read this partition. One that is due already keeps its place."""
        if part.wait_list:
            part.wait_list.pop(self, None)
        part.wait_list = None
        self.due[part] = None


class Visit:
    """One fetch of the partitions in ``topics``. ``finalize_response`` fits the response to the session, if any."""

    __slots__ = ("_by_id", "_number", "_opens", "_session", "_sessions", "empty", "session_size", "topics")

    def __init__(
        self,
        sessions: Sessions,
        topics: list[tuple[str, list[AskedPartition]]],
        by_id: bool,
        *,
        opens: bool = False,
        session: FetchSession | None = None,
    ) -> None:
        self.topics: list[tuple[str, list[AskedPartition]]] = topics
        self._sessions = sessions
        self._by_id = by_id
        self._opens = opens
        self._session = session
        self.session_size: int = len(session.parts) if session is not None else 0
        self._number = session.number if session is not None else NONE
        # Whether the fetch has no partition at all.
        self.empty: bool = not topics and session is None

    def detach_from_session(self) -> None:
        """A newer request continues the session, so the client has given up the connection of this one."""
        self._session = None

    def set_wake_callback(self, on_due: Callable[[None], object] | None) -> None:
        """Call ``on_due`` whenever a partition of the session wakes; None ends that."""
        if self._session is not None:
            self._session.on_due = on_due

    def refresh_due_partitions(self, version: int) -> None:
        """Bring ``topics`` up to date for an attempt. No partition sleeps past a ``version`` of the metadata, or -1."""
        session = self._session
        if session is not None:
            if version != session.version or version < 0:
                session.wake_all()
                session.version = version
            self.topics = _group_by_topic(session.due)

    def park_partition_if_unchanged(self, name: str, result: FetchedPartition, wait_list: WaitList) -> bool:
        """Let this partition of a session sleep, if the client knows this result without records already."""
        session = self._session
        if session is None or session.ended:
            return False
        part = session.parts[name, result.partition_index]
        if part.high_watermark != result.high_watermark or part.last_stable != result.last_stable_offset:
            return False
        if part.log_start != result.log_start_offset:
            return False
        del session.due[part]
        part.wait_list, wait_list[session] = wait_list, part
        return True

    def finalize_response(self, response: Fetched, now_ms: int) -> None:
        """Set the response's session id, and leave out what the client knows already."""
        if self._opens:
            response.session_id = self._sessions.open(self._by_id, self._build_session_partitions(response), now_ms)
            return
        session = self._session
        response.session_id = self._number
        if session is None:
            if self._number:
                response.responses, response.error_code = [], errors.InvalidFetchSessionEpochError.code
            return
        due, with_news = session.due, []
        for at, topic in enumerate(response.responses):
            name, kept = self.topics[at][0], []
            for result in topic.partitions:
                part = session.parts.get((name, result.partition_index))
                if part is None or part.update_last_sent(result):
                    kept.append(result)
                    if part is not None and result.records:
                        # The next fetch reads the other partitions first.
                        del due[part]
                        due[part] = None
            if kept:
                topic.partitions = kept
                with_news.append(topic)
        response.responses = with_news

    def _build_session_partitions(self, response: Fetched) -> dict[Place, SessionPart]:
        parts: dict[Place, SessionPart] = {}
        for topic, (name, wanted) in zip(response.responses, self.topics, strict=True):
            for asked, result in zip(wanted, topic.partitions, strict=True):
                part = parts[name, asked.partition] = SessionPart(name, asked)
                part.update_last_sent(result)
        return parts


class Sessions:
    """All sessions of a gateway.

    ``chance`` gives a random number from 0 to below its argument. Session ids are random so that an id from an earlier
    gateway process does not match a session of this one.
    """

    def __init__(
        self,
        chance: Callable[[int], int],
        *,
        slots: int = SLOTS,
        partitions: int = PARTITIONS,
        largest: int = PARTITIONS,
        idle_ms: int = EVICTION_MS,
    ) -> None:
        self._chance = chance
        self._slots = slots
        self._room = partitions
        # The most partitions to which one session may grow.
        self._largest = largest
        self._idle_ms = idle_ms
        # By id; the session that was unused for the longest time comes first.
        self._sessions: OrderedDict[int, FetchSession] = OrderedDict()
        self.partitions: int = 0

    def __len__(self) -> int:
        return len(self._sessions)

    def begin_fetch(self, request: Fetch, by_id: bool, now_ms: int) -> Visit:
        """The partitions that this request reads, from the request and its session.

        Raises ``FetchSessionIdNotFoundError``, ``InvalidFetchSessionEpochError`` or ``FetchSessionTopicIdError``; the
        client then begins a new session.
        """
        epoch = request.session_epoch
        if epoch in (FIRST, LAST):
            self._close_session(request.session_id)
            return Visit(self, request.topics, by_id, opens=epoch == FIRST and bool(request.topics))
        session = self._sessions.get(request.session_id)
        if session is None:
            raise errors.FetchSessionIdNotFoundError(f"fetch session {request.session_id} does not exist, or has ended")
        if session.epoch != epoch:
            raise errors.InvalidFetchSessionEpochError(
                f"the fetch session's epoch is {epoch} in this request, but {session.epoch} is the next"
            )
        if session.by_id != by_id:
            raise errors.FetchSessionTopicIdError(
                "all requests of a fetch session must name topics in the same way: by name or by id"
            )
        # The client has given up the fetch that may still wait.
        session.on_due = None
        self._apply_incremental_request(session, request)
        if not session.parts:
            self._close_session(session.number)
            return Visit(self, [], by_id)
        if len(session.parts) > self._largest or (
            self.partitions > self._room and not self._evict_until_fits(0, 0, now_ms, spared=session)
        ):
            self._close_session(session.number)
            raise errors.FetchSessionIdNotFoundError(
                f"there is no room for the {len(session.parts)} partitions of the session"
            )
        session.epoch = session.epoch + 1 if session.epoch < HIGHEST else 1
        session.used_ms = now_ms
        self._sessions.move_to_end(session.number)
        if session.visit is not None:
            session.visit.detach_from_session()
        session.visit = Visit(self, [], by_id, session=session)
        return session.visit

    def _apply_incremental_request(self, session: FetchSession, request: Fetch) -> None:
        for name, _ in request.topics:
            if len(name) > NAME_MAX:
                self._close_session(session.number)
                raise errors.FetchSessionIdNotFoundError(f"a topic's name cannot have {len(name)} characters")
        parts, before = session.parts, len(session.parts)
        for name, partitions in request.topics:
            for asked in partitions:
                place = (name, asked.partition)
                part = parts.get(place)
                if part is None:
                    part = parts[place] = SessionPart(name, asked)
                part.asked = asked
                if part not in session.due:
                    session.mark_for_reading(part)
        for name, numbers in request.forgotten:
            for number in numbers:
                if (part := parts.pop((name, number), None)) is not None:
                    session.mark_for_reading(part)
                    del session.due[part]
        self.partitions += len(parts) - before

    def open(self, by_id: bool, parts: dict[Place, SessionPart], now_ms: int) -> int:
        """Begin a session with these partitions; its id, or 0 if there is no room."""
        if (
            not parts
            or any(len(name) > NAME_MAX for name, _ in parts)
            or not self._evict_until_fits(1, len(parts), now_ms)
        ):
            return NONE
        number = 0
        while not number or number in self._sessions:
            number = 1 + self._chance(HIGHEST)
        session = self._sessions[number] = FetchSession(number, by_id, now_ms)
        session.parts, session.due = parts, dict.fromkeys(parts.values())
        self.partitions += len(parts)
        return number

    def _evict_until_fits(
        self, sessions: int, partitions: int, now_ms: int, spared: FetchSession | None = None
    ) -> bool:
        """Remove sessions until this many more sessions and partitions fit; False if they cannot."""
        while len(self._sessions) + sessions > self._slots or self.partitions + partitions > self._room:
            size = partitions if spared is None else len(spared.parts)
            gone = self._eviction_candidate(size, now_ms, spared) if partitions <= self._room else None
            if gone is None:
                return False
            self._close_session(gone.number)
        return True

    def _eviction_candidate(self, size: int, now_ms: int, spared: FetchSession | None) -> FetchSession | None:
        """The session to remove in favour of one with ``size`` partitions; None if there is none."""
        longest = next((session for session in self._sessions.values() if session is not spared), None)
        if longest is None or now_ms - longest.used_ms > self._idle_ms:
            return longest
        old = [
            session
            for session in self._sessions.values()
            if session is not spared and now_ms - session.created_ms > self._idle_ms
        ]
        smallest = min(old, key=lambda session: len(session.parts), default=None)
        return smallest if smallest is not None and len(smallest.parts) < size else None

    def _close_session(self, number: int) -> None:
        session = self._sessions.pop(number, None)
        if session is not None:
            self.partitions -= len(session.parts)
            # A fetch that is under way goes on without sleeping partitions.
            session.ended, session.visit = True, None
            session.wake_all()


def _group_by_topic(parts: dict[SessionPart, None]) -> list[tuple[str, list[AskedPartition]]]:
    """The partitions in their order, with one entry for each run of partitions of the same topic."""
    topics: list[tuple[str, list[AskedPartition]]] = []
    last = None
    for part in parts:
        if part.name != last:
            last = part.name
            topics.append((last, []))
        topics[-1][1].append(part.asked)
    return topics
