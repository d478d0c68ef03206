"""Events and records, as nodes send them to each other and to the console. New releases only add fields."""

from __future__ import annotations

from typing import Literal

import msgspec

from .selection import Selection

Level = Literal["debug", "info", "warning", "error"]


class Event(msgspec.Struct, frozen=True, gc=False):
    """One change of state, as ``node`` saw it. ``kind`` is for programs, such as ``partition.leader``."""

    at_ms: int
    node: int
    level: Level
    kind: str
    text: str
    fields: dict[str, int | str | list[int]]


class Shown(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """Bytes as text, or as ``hex`` digits if they are not UTF-8. ``cut``: this is only the start of ``size`` bytes.

    ``whole`` has all bytes that may name a schema, and the header for that; it goes only from node to node. The text
    of bytes that name a ``subject``'s ``version`` is JSON, unless there is a ``problem``.
    """

    text: str
    size: int
    hex: bool
    cut: bool
    whole: tuple[bytes, bytes | None] | None = None
    subject: str = ""
    version: int = 0
    problem: str = ""
    # Why the decoded text may be wrong.
    warning: str = ""


class ShownRecord(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One record. ``note`` describes a marker, or a batch that cannot be read.

    ``transaction`` is ``aborted``; or else ``committed``, and ``unstable`` from the last stable offset on.
    """

    partition: int
    offset: int
    timestamp: int
    key: Shown | None = None
    value: Shown | None = None
    headers: list[tuple[str, Shown | None]] = []
    more_headers: int = 0
    note: str = ""
    transaction: str = ""


class Search(Selection, frozen=True, kw_only=True):
    """A search for up to ``limit`` records of one partition, at the offsets from ``low`` to below ``high``.

    ``cut`` limits the bytes that are shown of a key or value. ``share`` is this search's part of a request's budget.
    Keys and values that may name a schema are sent whole, up to ``whole_bytes`` in all. The node that asks decodes
    them, and so takes up to ``undecided_max`` records beyond ``limit``, of which only a schema tells whether they
    match. It compares decoded keys with ``key`` only if it says ``decodes_key``; a node of 0.6.0 does not.
    """

    partition: int
    low: int = 0
    high: int = 2**63 - 1
    backward: bool = False
    limit: int = 50
    cut: int = 256
    share: float = 1.0
    whole_bytes: int = 0
    undecided_max: int = 0
    decodes_key: bool = False


class Found(msgspec.Struct, kw_only=True):
    """The result of a search, in its direction. The offsets from ``low`` to below ``high`` are not searched yet.

    ``by_field``, ``by_text`` and ``by_selection`` are for a node of 0.6.0, which takes a result without them for
    unfiltered. Without ``by_decoded_key`` the search has left out the keys that only their schema makes equal.

    ``unsure`` counts the records of which only a schema tells whether they match, and ``too_large`` those of that kind
    that were left out. ``undecided`` has the offsets of the records that may lack the text.
    """

    low: int
    high: int
    records: list[ShownRecord] = []
    searched: int = 0
    whole_bytes: int = 0
    by_field: bool = False
    by_text: bool = False
    undecided: list[int] = []
    too_large: int = 0
    by_selection: bool = False
    by_decoded_key: bool = False
    unsure: int = 0


class RecentProducer(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """What the connections with one client id, user and host have appended to a topic.

    ``records`` and ``bytes`` count since the producer was first listed. ``idle_ms`` is the time since its last batch.
    """

    client_id: str
    user: str
    host: str
    records_per_s: float
    bytes_per_s: float
    records: int
    bytes: int
    idle_ms: int


class ProducerList(msgspec.Struct, frozen=True, kw_only=True):
    """A topic's recent producers. ``more``: a limit has left some out. ``problems`` name the nodes that are missing."""

    rows: list[RecentProducer] = []
    more: bool = False
    problems: list[str] = []
