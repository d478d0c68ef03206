"""The ids of the last deleted topics. They prove a deletion to a node that was away. Pure."""

from __future__ import annotations

from collections.abc import Container, Iterator

DELETED_MAX = 20_000


class DeletedTopics:
    """The ids of the last ``DELETED_MAX`` deletions, oldest first, without those that are ``existing`` again.

    They are one text with a space around each id. As objects they would take four times as much, in each process.
    """

    def __init__(self, existing: Container[str]) -> None:
        self._existing = existing
        self._text = bytearray(b" ")
        self._count = 0

    def add(self, topic_id: str) -> None:
        self._text += f"{topic_id} ".encode()
        if self._count < DELETED_MAX:
            self._count += 1
        else:
            del self._text[: self._text.index(b" ", 1)]

    def clear(self) -> None:
        del self._text[1:]
        self._count = 0

    def __contains__(self, topic_id: object) -> bool:
        # Nearly all searches are for a topic that has just been deleted, so they begin at the end.
        return topic_id not in self._existing and self._text.rfind(f" {topic_id} ".encode()) >= 0

    def __iter__(self) -> Iterator[str]:
        return (topic_id for topic_id in self._text.decode().split() if topic_id not in self._existing)
