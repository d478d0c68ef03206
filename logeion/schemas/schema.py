"""What a schema of any format can do."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, ClassVar, NamedTuple, Self

from .errors import shorten_text


@dataclass(frozen=True, slots=True)
class Incompatibility:
    """One reason why a reader's schema cannot read what a writer's schema wrote."""

    field: str  # empty for the whole schema
    rule: str
    what: str
    remedy: str
    direction: str = ""  # who reads and who writes, in versions

    def __str__(self) -> str:
        where = f"field {shorten_text(self.field, 300)}" if self.field else "the schema"
        return f"{self.direction}{where}: {self.what} ({self.rule}). {self.remedy}."


def prepend_path(step: str, reasons: Iterable[Incompatibility]) -> Iterator[Incompatibility]:
    """Puts a field's name, or ``[]`` for items, in front of each path."""
    for reason in reasons:
        yield replace(reason, field=step + ("" if reason.field[:1] in ("", "[") else ".") + reason.field)


@dataclass(frozen=True, slots=True)
class Roles:
    """Which of two schemas is the new one. A refusal speaks of old and new, and only the new one can be changed."""

    new_reads: bool

    @property
    def reader_label(self) -> str:
        return "the new schema" if self.new_reads else "the old schema"

    @property
    def writer_label(self) -> str:
        return "the old schema" if self.new_reads else "the new schema"

    def make_incompatibility(
        self, rule: str, what: str, as_reader: str, as_writer: str = "", field: str = ""
    ) -> Incompatibility:
        """``as_reader`` and ``as_writer`` are the remedies for a new schema that reads, and for one that writes."""
        return Incompatibility(field, rule, what, as_reader if self.new_reads else as_writer or as_reader)


class Spellings(NamedTuple):
    """The texts by which a request finds a version: one that it ``seeks`` must be one that the version ``offers``."""

    offers: list[str]
    seeks: list[str]
    # These serve only a request that adds no version.
    accepts: list[str]


class Schema(ABC):
    """A parsed schema. ``indexes`` is Protobuf's path to a message of the file; the other formats ignore it."""

    format: ClassVar[str]
    text: str  # as printed: two spellings of one schema have the same text
    is_descriptor: bool = False  # it came as Protobuf's descriptor

    def __init__(self, references: Mapping[str, Schema]) -> None:
        self.references: dict[str, Schema] = dict(references)

    @abstractmethod
    def normalized_text(self) -> str:
        """The text without the differences of order that mean nothing."""

    def equivalent_texts(self, normalize: bool) -> Spellings:
        """The texts that mean this schema."""
        text = self.normalized_text() if normalize else self.text
        return Spellings([text], [text], [])

    def with_maps_last(self) -> Self:
        """The schema for clients that do not count the entries of Protobuf's maps in a path."""
        return self

    def serialized_text(self) -> str:
        """What ``?format=serialized`` asks for: Protobuf's descriptor in base64, and the text of other formats."""
        return self.text

    @abstractmethod
    def record_name(self, indexes: Sequence[int] = (0,)) -> str | None:
        """The name that the subject strategies use: a full name, or a JSON Schema's title."""

    def candidate_record_names(self, indexes: Sequence[int], payload: bytes | None = None) -> Sequence[str | None]:
        """The names that a record with this path and payload may have, the likeliest first."""
        return [self.record_name(indexes)]

    def ambiguity_warning(self, payload: bytes, indexes: Sequence[int]) -> str:
        """A warning if ``decode`` may read this record as another Protobuf message than was written."""
        return ""

    def record_index_paths(self) -> list[tuple[int, ...]]:
        """All values of ``indexes`` that lead to a record."""
        return [(0,)]

    @cached_property
    def message_index_paths(self) -> frozenset[tuple[int, ...]]:
        """``record_index_paths``, kept for readers: ``Framed.payload_and_indexes`` takes them with each record."""
        return frozenset(self.record_index_paths())

    @abstractmethod
    def incompatibilities_with(self, writer: Self, roles: Roles, lenient: bool) -> list[Incompatibility]:
        """Why this schema cannot read all that ``writer`` allows."""

    @abstractmethod
    def decode(self, payload: bytes, indexes: Sequence[int] = (0,)) -> Any:
        """The payload as a value that JSON can hold. Raises PayloadError."""

    @abstractmethod
    def encode(self, value: Any, indexes: Sequence[int] = (0,)) -> bytes:
        """The payload for a value from JSON. Raises PayloadError."""

    def prepare_validation(self) -> None:  # noqa: B027
        """Does the work that the first ``validate_payload`` would do once, so that no payload is charged for it."""

    def validate_payload(self, payload: bytes, indexes: Sequence[int] = (0,)) -> None:
        """Raises PayloadError unless the payload fits."""
        self.decode(payload, indexes)


def transitive_references(references: Mapping[str, Schema]) -> list[tuple[str, Schema]]:
    """The references and the references of these: each once, and each after those that it needs."""
    found: dict[tuple[str, str], Schema] = {}

    def collect_references(named: Mapping[str, Schema]) -> None:
        for name, reference in named.items():
            if (name, reference.text) not in found:
                collect_references(reference.references)
                found[name, reference.text] = reference

    collect_references(references)
    return [(name, reference) for (name, _), reference in found.items()]
