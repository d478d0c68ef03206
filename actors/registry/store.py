"""The state that the records of ``_schemas`` add up to, and the look-ups in it. Pure.

``apply_record`` checks no rule, because compaction removes the earlier steps. The look-ups raise ``RegistryError``.
"""

from __future__ import annotations

from collections.abc import Hashable
from operator import attrgetter
from typing import Any

import msgspec

from logeion.schemas import LEVELS
from logeion.schemas.limits import REFERENCES_MAX

from ..messages import SchemaSource
from .errors import Code, RegistryError
from .guids import encode_extras_for_hash
from .records import (
    CLEAR_SUBJECT,
    CONFIG,
    DELETE_SUBJECT,
    HIGHEST_ID,
    MODE,
    SCHEMA,
    Content,
    Key,
    Record,
    Reference,
    SchemaFields,
    Version,
)

LATEST = -1
LEVEL, POLICY, NORMALIZE = "compatibilityLevel", "compatibilityPolicy", "normalize"
VALIDATE = "validateNewSchemas"
READWRITE, READONLY, IMPORT = MODES = ("READWRITE", "READONLY", "IMPORT")
# The subjects of Confluent's contexts begin like this. Each context has ids of its own.
CONTEXT = ":."
# The most schemas that one schema refers to, directly or not, and their characters.
SOURCES_MAX, SOURCES_SIZE_MAX = REFERENCES_MAX, 4 * 1024 * 1024

# In the index, this marks a GUID that a version had in an earlier release or in another registry.
_FORMER = object()

_key = msgspec.json.Decoder(Key)
_schema = msgspec.json.Decoder(SchemaFields)
_table = msgspec.json.Decoder(dict[str, Any])
_number = attrgetter("number")


class Store:
    """All subjects. In ``configs`` and ``modes``, the subject None stands for all subjects."""

    def __init__(self) -> None:
        self.subjects: dict[str, dict[int, Version]] = {}
        self.configs: dict[str | None, dict[str, Any]] = {}
        self.modes: dict[str | None, str] = {}
        # The highest id that any record has had, and the id in the record ``HIGHEST_ID``.
        self.highest_id: int = 0
        self.noted_id: int = 0
        # The sum of the versions' sizes.
        self.size: int = 0
        # The records that could not be read, and those of other contexts.
        self.skipped: int = 0
        # The versions by their id, by their GUID, by their content, and by each (subject, version) that they refer to.
        self._index: dict[Hashable, list[Version]] = {}
        # The keys that another registry has spelled in another way than ``Key.encode``.
        self._spellings: dict[Key, set[bytes]] = {}

    # Records

    def apply_record(self, key_bytes: bytes, value: bytes | None) -> None:
        """Take the next record of the log."""
        try:
            key = _key.decode(key_bytes)
            if key.subject is not None and key.subject.startswith(CONTEXT):
                raise ValueError("the record is of another context")
            self._apply_by_key_type(key, value)
        except msgspec.DecodeError, ValueError, LookupError, TypeError, RecursionError:
            self.skipped += 1
            return
        if key_bytes == key.encode():
            return
        spellings = self._spellings.setdefault(key, set())
        if value is None:
            spellings.discard(key_bytes)
        else:
            spellings.add(key_bytes)
        if not spellings:
            del self._spellings[key]

    def _apply_by_key_type(self, key: Key, value: bytes | None) -> None:
        subject = key.subject
        if key.keytype == SCHEMA:
            self._apply_schema_record(key, value)
        elif value is None:
            if key.keytype in (CONFIG, MODE):
                (self.configs if key.keytype == CONFIG else self.modes).pop(subject, None)
        elif key.keytype == CONFIG:
            fields = _table.decode(value)
            if fields.get(LEVEL) not in (None, *LEVELS):
                raise ValueError("the level is unknown")
            fields.pop("subject", None)
            self.configs[subject] = {name: item for name, item in fields.items() if item is not None}
        elif key.keytype == MODE:
            self.modes[subject] = str(_table.decode(value)["mode"])
        elif key.keytype == DELETE_SUBJECT:
            last = _table.decode(value)["version"]
            for version in self.subjects.get(subject or "", {}).values():
                version.deleted |= version.number <= last
        elif key.keytype == CLEAR_SUBJECT:
            for name in list(self.subjects) if subject is None else [subject]:
                for version in self.list_versions(name, deleted=True):
                    if version.deleted:
                        self._remove_version(version)
        elif key == HIGHEST_ID:
            self.noted_id = msgspec.convert(_table.decode(value)["id"], int)
            self.highest_id = max(self.highest_id, self.noted_id)

    def _apply_schema_record(self, key: Key, value: bytes | None) -> None:
        if key.subject is None or key.version is None:
            raise ValueError("the key lacks the subject or the version")
        new, entries = None, []
        if value is not None:
            fields = _schema.decode(value)
            if fields.id is None:
                raise ValueError("the schema has no id")
            # Payloads may carry this id, even if the record is skipped below.
            self.highest_id = max(self.highest_id, fields.id)
            content = fields.to_content()
            # Many subjects may have one content, which then takes its memory once.
            content = same[0].content if (same := self._index.get(content)) else content
            guid = fields.guid or content.guid_with_extras(encode_extras_for_hash(fields.metadata, fields.rule_set))
            new = Version(key.subject, key.version, fields.id, guid, content, bool(fields.deleted))
            entries = _index_keys(new)  # may raise, so it comes before any version changes
        if (old := self.subjects.get(key.subject, {}).get(key.version)) is not None:
            self._remove_version(old)
        if new is not None:
            self._add_version(new, entries)

    def _add_version(self, version: Version, entries: list[Hashable]) -> None:
        self.subjects.setdefault(version.subject, {})[version.number] = version
        for entry in entries:
            self._index.setdefault(entry, []).append(version)
        self.size += version.memory_bytes

    def _remove_version(self, version: Version) -> None:
        entries = _index_keys(version)
        del self.subjects[version.subject][version.number]
        if not self.subjects[version.subject]:
            del self.subjects[version.subject]
        for entry in entries:
            self._index[entry].remove(version)
            if not self._index[entry]:
                del self._index[entry]
        self.size -= version.memory_bytes

    def tombstones_for_key(self, key: Key) -> list[Record]:
        """The records that remove this key in all its spellings."""
        return [(spelling, None) for spelling in (*sorted(self._spellings.get(key, ())), key.encode())]

    # Look-ups

    def versions_by_identity(self, identity: int | str | Content) -> list[Version]:
        """The versions with this id, GUID or content, also soft-deleted ones."""
        return self._index.get(identity) or self._index.get((_FORMER, identity), [])

    def referencing_versions(self, version: Version) -> list[Version]:
        """The versions that refer to this one, also soft-deleted ones."""
        return self._index.get((version.subject, version.number), [])

    def list_versions(self, subject: str, *, deleted: bool = False) -> list[Version]:
        """The subject's live versions, oldest first; with ``deleted`` also the soft-deleted ones."""
        every = self.subjects.get(subject, {}).values()
        return sorted((version for version in every if deleted or not version.deleted), key=_number)

    def require_versions(self, subject: str, *, deleted: bool = False) -> list[Version]:
        """``list_versions``, of a subject that must have some."""
        if not (versions := self.list_versions(subject, deleted=deleted)):
            raise RegistryError(Code.NO_SUBJECT, f"there is no subject {subject!r}")
        return versions

    def require_version(self, subject: str, number: int, *, deleted: bool = False) -> Version:
        """The version with this number, or the ``LATEST`` one."""
        found = self.subjects.get(subject, {}).get(number)
        if found is not None and (deleted or not found.deleted):
            return found
        versions = self.require_versions(subject, deleted=deleted)
        if number != LATEST:
            raise RegistryError(Code.NO_VERSION, f"subject {subject!r} has no version {number}")
        return versions[-1]

    def find_version_by_content(self, subject: str, content: Content, *, deleted: bool = False) -> Version | None:
        """The subject's version with this very content. A live version is preferred, and then a newer one."""
        found = [
            version
            for version in self.versions_by_identity(content)
            if version.subject == subject and (deleted or not version.deleted)
        ]
        return max(found, key=lambda version: (not version.deleted, version.number), default=None)

    def effective_config(self, subject: str | None) -> dict[str, Any]:
        """The config in force: the subject's own fields, and for the rest those of all subjects."""
        return {LEVEL: "BACKWARD", **self.configs.get(None, {}), **self.configs.get(subject, {})}

    def effective_mode(self, subject: str | None) -> str:
        """The mode in force."""
        return self.modes.get(subject) or self.modes.get(None, READWRITE)

    def resolve_reference(self, reference: Reference, *, deleted: bool = True) -> Version:
        try:
            return self.require_version(reference.subject, reference.version, deleted=deleted)
        except RegistryError as error:
            message = f"the reference {reference.name!r} leads nowhere: {error}; register that schema first"
            raise RegistryError(Code.BAD_SCHEMA, message) from None

    def collect_schema_sources(self, content: Content) -> list[SchemaSource]:
        """All that this content refers to, and last the content itself. Each source stands behind its references."""
        sources: list[SchemaSource] = []
        places: dict[Version, int] = {}
        size = 0
        # The way from the content to the source in work. Each step has the references that are done.
        path: list[tuple[Version | None, Content, list[tuple[str, int]]]] = [(None, content, [])]
        entered: set[Version] = set()
        while path:
            version, current, done = path[-1]
            if len(done) == len(current.references):
                path.pop()
                if version is not None:
                    places[version] = len(sources)
                sources.append(SchemaSource(type=current.type, text=current.text, references=done))
                continue
            reference = current.references[len(done)]
            target = self.resolve_reference(reference)
            if target in places:
                done.append((reference.name, places[target]))
                continue
            if target in entered:
                raise RegistryError(Code.BAD_SCHEMA, f"{target} refers to itself, by way of its references")
            entered.add(target)
            size += len(target.content.text)
            if len(entered) > SOURCES_MAX or size > SOURCES_SIZE_MAX:
                raise RegistryError(
                    Code.TOO_LARGE,
                    f"a schema may refer to {SOURCES_MAX} schemas with {SOURCES_SIZE_MAX} characters in all",
                )
            path.append((target, target.content, []))
        return sources


def _index_keys(version: Version) -> list[Hashable]:
    targets = {(reference.subject, reference.version) for reference in version.content.references}
    former = {version.content.guid(), version.content.legacy_guid()} - {version.guid}
    return [version.id, version.guid, version.content, *targets, *((_FORMER, guid) for guid in former)]
