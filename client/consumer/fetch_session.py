"""A fetch session with one broker (KIP-227): after the first fetch, requests list only what has changed. Pure.

A broker that keeps no sessions answers with id 0. Each fetch then lists all partitions.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from logeion.wire.apis import FetchPartition, FetchTopic, ForgottenTopic
from logeion.wire.errors import FetchSessionIdNotFoundError, InvalidFetchSessionEpochError
from logeion.wire.fields import ZERO_UUID

from ..positions import TopicPartition

FIRST_EPOCH, LAST_EPOCH = 0, 2**31 - 1
# After these errors the broker no longer has the session, or missed a request: a new session begins at once.
LOST = (FetchSessionIdNotFoundError.code, InvalidFetchSessionEpochError.code)


class Asked(NamedTuple):
    """The fields of a fetch request that depend on the session."""

    session_id: int
    session_epoch: int
    topics: list[FetchTopic]
    forgotten: list[ForgottenTopic]


class FetchSession:
    """The client's side of a session.

    Call ``build_request_fields``, send the request, then call ``on_response`` or ``reset``.
    """

    def __init__(self) -> None:
        self.session_id: int = 0
        self.epoch: int = FIRST_EPOCH
        self._known: dict[TopicPartition, tuple[int, int, int]] = {}
        self._ids: Mapping[str, str] = {}

    def build_request_fields(
        self, wanted: Mapping[TopicPartition, tuple[int, int, int]], ids: Mapping[str, str] | None = None
    ) -> Asked:
        """The fields of the next request. ``wanted`` maps each partition to (offset, most bytes, leader epoch).

        ``ids`` has the id of every wanted topic, by name; without it the request has only names. A new session begins
        if the broker knows a topic in another way: by name, or by the id of a deleted topic.
        """
        ids, before = ids or {}, self._ids
        if bool(ids) != bool(before) or any(before.get(name, topic_id) != topic_id for name, topic_id in ids.items()):
            self.reset()
        self._ids = ids
        changed, gone = dict(wanted), set[TopicPartition]()
        if self.epoch != FIRST_EPOCH:
            changed = {tp: what for tp, what in wanted.items() if self._known.get(tp) != what}
            gone = self._known.keys() - wanted.keys()
        self._known = dict(wanted)
        topics: dict[str, list[FetchPartition]] = {}
        for tp, (offset, most, epoch) in changed.items():
            topics.setdefault(tp.topic, []).append(
                FetchPartition(
                    partition=tp.partition, current_leader_epoch=epoch, fetch_offset=offset, partition_max_bytes=most
                )
            )
        forgotten: dict[str, list[int]] = {}
        for tp in sorted(gone):
            forgotten.setdefault(tp.topic, []).append(tp.partition)
        return Asked(
            self.session_id,
            self.epoch,
            [FetchTopic(name, ids.get(name, ZERO_UUID), rows) for name, rows in topics.items()],
            [ForgottenTopic(name, before.get(name, ZERO_UUID), rows) for name, rows in forgotten.items()],
        )

    def on_response(self, code: int, session_id: int) -> bool:
        """Whether the answer is valid. False if ``code`` is one of LOST: fetch again, in a new session."""
        if code in LOST:
            self.reset()
            return False
        if code:
            self.reset()
        elif self.epoch == FIRST_EPOCH:
            self.session_id = session_id
            self.epoch = 1 if session_id else FIRST_EPOCH
        else:
            self.epoch = 1 if self.epoch == LAST_EPOCH else self.epoch + 1
        return True

    def reset(self) -> None:
        """Begins a new session: what the broker knows of the old one is uncertain."""
        self.session_id, self.epoch = 0, FIRST_EPOCH
        self._known.clear()
