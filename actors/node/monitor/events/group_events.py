"""The newest events of one kind about groups, kept so that a busy group does not push out those of others. Pure."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from logeion.admin_api.shapes import Event

# A group keeps this many events for as long as a quieter group has any.
SPARED = 20
# What Python takes for a group and for an event, besides their texts.
_GROUP_BYTES, _EVENT_BYTES = 200, 150
_decoder = msgspec.msgpack.Decoder(Event)


class GroupEvents:
    """Keeps up to ``most`` events of each group, and ``most_bytes`` of all.

    At the limit, the group with the most events loses its oldest. If none has more than ``SPARED``, the group that has
    been quiet for longest does. So many groups with random names do not shorten the history of a service.
    """

    def __init__(self, most: int, most_bytes: int) -> None:
        self._most, self._room = most, most_bytes
        # Number, time and bytes of each event. The group with the newest event is the last.
        self._groups: dict[str, list[tuple[int, int, bytes]]] = {}
        # The groups with more than ``SPARED`` events.
        self._busy: set[str] = set()

    def add(self, number: int, event: Event) -> None:
        """Keep the event. Numbers rise."""
        group, data = str(event.fields["group"]), msgspec.msgpack.encode(event)
        kept = self._groups[group] = self._groups.pop(group, [])
        self._room -= len(data) + _EVENT_BYTES + (0 if kept else len(group) + _GROUP_BYTES)
        kept.append((number, event.at_ms, data))
        if len(kept) > SPARED:
            self._busy.add(group)
        if len(kept) > self._most:
            self._drop_oldest(group)
        while self._room < 0:
            busiest = max(self._busy, key=lambda name: (len(self._groups[name]), name), default=None)
            self._drop_oldest(next(iter(self._groups)) if busiest is None else busiest)

    def _drop_oldest(self, group: str) -> None:
        kept = self._groups[group]
        self._room += len(kept.pop(0)[2]) + _EVENT_BYTES
        if len(kept) <= SPARED:
            self._busy.discard(group)
        if not kept:
            del self._groups[group]
            self._room += len(group) + _GROUP_BYTES

    def newest_first(self, since_ms: int, group: str, match: str) -> Iterator[tuple[int, Event]]:
        """The events from this time on, with their numbers. It leaves out most that lack ``group`` or ``match``."""
        lists = [self._groups.get(group, [])] if group else self._groups.values()
        text = match.encode(errors="replace")
        found = [item for kept in lists for item in kept if item[1] >= since_ms and text in item[2]]
        return ((number, _decoder.decode(data)) for number, _, data in sorted(found, reverse=True))
