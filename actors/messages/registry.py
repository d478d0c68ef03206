"""Messages to the schema registry: from the other actors of its node, and from the registries of other nodes."""

from __future__ import annotations

import msgspec

from .base import Message

# The name under which a node's registry listens.
REGISTRY = "registry"


class SchemaSource(msgspec.Struct, frozen=True, kw_only=True):
    """A schema's text. Each reference is the name that the text uses, and the place of an earlier source."""

    type: str
    text: str
    references: list[tuple[str, int]] = []


class SchemaUse(msgspec.Struct, frozen=True):
    """A record's "key" or "value" names the schema of this id or GUID. ``strategy`` says which subject must have it."""

    part: str
    strategy: str
    schema_id: int | str


class SchemaVerdict(msgspec.Struct, frozen=True):
    """Why the schema may not be used; empty if it may. The Protobuf messages at ``paths`` may be used all the same."""

    refusal: str
    paths: frozenset[tuple[int, ...]] = frozenset()


class JudgeSchemas(Message, frozen=True, kw_only=True):
    """Partition to its node's registry: may records of this topic name these schemas?

    With ``fresh`` the answer has all changes that any node has answered. It is refused while that cannot be known.
    """

    topic: str
    uses: list[SchemaUse]
    fresh: bool = False


class SchemasJudged(Message, frozen=True, kw_only=True):
    """The registry to a Partition: a verdict for each use."""

    verdicts: list[SchemaVerdict]


class CheckPayloads(Message, frozen=True, kw_only=True):
    """Partition to its node's registry: do the records of the batch in the payload fit the schemas they name?"""

    topic: str
    uses: list[SchemaUse]


class PayloadsChecked(Message, frozen=True, kw_only=True):
    """The registry to a Partition: why the batch is refused, and which of its records; empty if all fit."""

    refusal: str = ""
    records: tuple[tuple[int, str], ...] = ()


class ForUser(Message, frozen=True, kw_only=True):
    """The base of the console's questions. With a ``principal``, the answer obeys that user's ACLs at this address."""

    principal: str = ""
    host: str = ""


class ListSubjects(ForUser, frozen=True, kw_only=True):
    """Node to its registry: a page of the subjects whose names contain ``match``, for the console."""

    match: str
    skip: int
    limit: int


class ShowSubject(ForUser, frozen=True, kw_only=True):
    """Node to its registry: a version (0: the latest), compared with the version ``against`` (0: the one before)."""

    subject: str
    version: int
    against: int


class DecodeParts(ForUser, frozen=True, kw_only=True):
    """Node to its registry: decode these keys and values, each with the header that may name its schema.

    ``cut`` limits the characters of each. A schema of several subjects is named by one of ``subjects``, if possible.
    Without a ``cut``, all parts are decoded in full, or the question is refused.
    """

    parts: list[tuple[bytes, bytes | None]]
    subjects: list[str]
    cut: int | None


class DecodedPart(msgspec.Struct, frozen=True, kw_only=True, gc=False, array_like=True):
    """A key or value as JSON, which is longer than ``cut`` only if it is not whole; or else the ``problem``."""

    subject: str
    version: int
    schema_id: int | str
    text: str
    problem: str


class PartsDecoded(Message, frozen=True, kw_only=True):
    """The registry to Node: the parts that name a known schema, by their places in the question."""

    parts: dict[int, DecodedPart]


class EncodePart(ForUser, frozen=True, kw_only=True):
    """Node to its registry: encode this JSON by the subject's latest schema; for Protobuf as this ``message``."""

    subject: str
    text: str
    message: str = ""


class PartEncoded(Message, frozen=True, kw_only=True):
    """The registry to Node: an HTTP status, with the key or value or else the ``problem``. 404: no such subject."""

    status: int
    data: bytes | None = None
    problem: str = ""


class RegistryAnswered(Message, frozen=True, kw_only=True):
    """The registry to Node: an HTTP status, with JSON for the console or else the reason."""

    status: int
    body: bytes


class ReadSchemas(Message, frozen=True, kw_only=True):
    """A registry to the writer of this leader epoch: the committed records from ``offset`` on, once there are any."""

    topic_id: str
    epoch: int
    offset: int


class SchemasRead(Message, frozen=True, kw_only=True):
    """The writer to a registry: the keys and values of the records below ``next_offset``."""

    records: list[tuple[bytes, bytes | None]]
    next_offset: int


class ChangeSchemas(Message, frozen=True, kw_only=True):
    """A registry to the writer of this leader epoch: make this change (``registry/changes.py``, as msgpack).

    Without a change, the writer only tells how far its log is committed. ``Refused`` says that nothing was done.
    """

    topic_id: str
    epoch: int
    change: bytes = b""


class SchemasChanged(Message, frozen=True, kw_only=True):
    """The writer to a registry: the result as JSON, or an error of the REST API. The log is committed up to ``end``."""

    end: int
    result: bytes = b"null"
    error_code: int = 0
    reason: str = ""


AnyRegistryMessage = (
    JudgeSchemas
    | SchemasJudged
    | CheckPayloads
    | PayloadsChecked
    | ListSubjects
    | ShowSubject
    | DecodeParts
    | PartsDecoded
    | EncodePart
    | PartEncoded
    | RegistryAnswered
    | ReadSchemas
    | SchemasRead
    | ChangeSchemas
    | SchemasChanged
)
