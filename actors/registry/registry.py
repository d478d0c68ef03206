"""The requests that bring a schema: find it, check it, register it. All raise ``RegistryError``."""

from __future__ import annotations

import asyncio
import hashlib
import logging
from collections.abc import Callable, Hashable
from functools import partial
from typing import Any, NamedTuple
from weakref import WeakValueDictionary

import msgspec
from msgspec.structs import replace

from ..gateway.core.requests import Deadline
from . import changes, machine
from .checkers import Checkers
from .errors import Code, RegistryError
from .jobs import Compare, Fingerprint, Print, Serialize, sha256_digest
from .records import AVRO, Content, Version
from .replica import Replica
from .store import LATEST, LEVEL, NORMALIZE, POLICY, READWRITE, VALIDATE, Store

log: logging.Logger = logging.getLogger(__name__)

# How long the checks of one request may take. A transitive level compares with every version.
CHECKS_S = 30.0
FINGERPRINTS_MAX = 50_000
SERIALIZED_SIZE_MAX = 16 * 1024 * 1024


class Asked(NamedTuple):
    """The schema of a request, and whether the request has ``?normalize``, ``metadata`` and ``ruleSet``."""

    content: Content
    normalize: bool
    has_metadata: bool
    has_rules: bool

    def effective_metadata_and_rules(self, metadata: bytes, rules: bytes) -> tuple[bytes, bytes]:
        """The request's metadata and rules, with these in the place of what it has left out."""
        return self.content.metadata if self.has_metadata else metadata, self.content.rules if self.has_rules else rules


class Registry:
    """One node's side of these requests. The node parses and compares, and the writer only decides."""

    def __init__(self, replica: Replica, checkers: Checkers) -> None:
        self.replica = replica
        self.checkers = checkers
        # With these a known schema needs no checker.
        self._fingerprints: dict[Hashable, Fingerprint] = {}
        self._serialized: dict[Hashable, str] = {}
        self._serialized_size = 0
        self._warned: set[int] = set()
        # Registrations of one subject would make each other's comparisons outdated.
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    # Finding

    async def find_version(
        self, store: Store, subject: str, asked: Asked, *, deleted: bool = False, may_add: bool = False
    ) -> Version:
        """The subject's version that differs from this schema in spelling at most.

        Another registry may have printed that version. So both texts are printed again, and their digests compared.
        """
        versions = store.require_versions(subject, deleted=deleted)
        content = _resolve_latest_references(store, asked.content)
        has_entries = content.type == "PROTOBUF" and "map_entry" in content.text
        exact = store.find_version_by_content(subject, content, deleted=deleted)
        if exact is not None and not (has_entries and asked.normalize):
            return exact
        alike = [
            version
            for version in reversed(versions)
            if _may_be_same_schema(content, version.content)
            and asked.effective_metadata_and_rules(*version.content.metadata_and_rules)
            == version.content.metadata_and_rules
        ]
        if alike:
            deadline, normalize = Deadline(CHECKS_S), _should_normalize(store, subject, asked.normalize)
            job = Print(store.collect_schema_sources(content), normalize, asked.normalize)
            wanted = await self._get_or_compute_fingerprint(
                hashlib.sha256(msgspec.msgpack.encode(job)).digest(), lambda: job
            )
            # A version that this registry has printed is found early, and without a checker for the other versions.
            alike.sort(
                key=lambda version: (
                    version.deleted,
                    version.content.metadata_and_rules != content.metadata_and_rules,
                    sha256_digest(version.content.text) not in wanted.seeks,
                )
            )
            # Only the latest version is added anew. A copy of an older one would be refused, or become the latest.
            kept = [version for version in alike if not may_add or version is not versions[-1]]
            for digests, among in ((wanted.seeks, alike), (wanted.accepts, kept)):
                for version in among if digests else ():
                    _check_deadline(deadline)
                    if set(digests).intersection(await self._version_digests(store, version, normalize)):
                        if among is kept:
                            self._warn_of_ambiguous_message_indexes(version)
                        return version
        message = f"no version of subject {subject!r} has this schema"
        if has_entries:
            hint = "with its nested messages at the same positions; let the client register it once"
            raise RegistryError(Code.NO_SCHEMA, f"Schema not found: {message}, {hint}", verbatim=True)
        raise RegistryError(Code.NO_SCHEMA, message)

    def _warn_of_ambiguous_message_indexes(self, version: Version) -> None:
        if version.id not in self._warned:
            self._warned.add(version.id)
            log.warning(
                "a client uses %s, and may count the messages behind a map unlike Java's consumers. If its records "
                "are such nested messages, let it register the subject's latest schema once",
                version,
            )

    async def _version_digests(self, store: Store, version: Version, normalize: bool) -> tuple[bytes, ...]:
        key = version.id, version.guid, normalize
        try:
            found = await self._get_or_compute_fingerprint(
                key, lambda: Print(store.collect_schema_sources(version.content), normalize, stored=True)
            )
        except RegistryError as error:
            # An imported version need not be valid.
            if error.code not in (Code.BAD_SCHEMA, Code.TOO_LARGE):
                raise
            return ()
        return found.offers

    async def _get_or_compute_fingerprint(self, key: Hashable, job: Callable[[], Print]) -> Fingerprint:
        if key not in self._fingerprints:
            printed = await self.checkers.run_job(job())
            if len(self._fingerprints) >= FINGERPRINTS_MAX:
                self._fingerprints.clear()
            self._fingerprints[key] = printed.fingerprint
        return self._fingerprints[key]

    async def serialize_schema(self, store: Store, version: Version) -> str:
        """The version's text for ``?format=serialized``."""
        if version.content.type != "PROTOBUF":
            return version.content.text
        text = self._serialized.get((version.id, version.guid))
        if text is None:
            text = await self.checkers.run_job(Serialize(store.collect_schema_sources(version.content)))
            if self._serialized_size > SERIALIZED_SIZE_MAX:
                self._serialized, self._serialized_size = {}, 0
            self._serialized[version.id, version.guid] = text
            self._serialized_size += len(text)
        return text

    # Checking

    async def check_compatibility(
        self, store: Store, subject: str, content: Content, versions: list[Version]
    ) -> list[str]:
        """Why this content may not follow these versions, by the subject's level. The newest version is the first."""
        content, config = (
            await self._canonicalize_content(store, subject, content, False),
            store.effective_config(subject),
        )
        return await self._find_incompatibilities(store, config, content, versions, Deadline(CHECKS_S))

    async def _canonicalize_content(
        self, store: Store, subject: str, content: Content, client_normalizes: bool
    ) -> Content:
        content, normalize = (
            _resolve_latest_references(store, content),
            _should_normalize(store, subject, client_normalizes),
        )
        printed = await self.checkers.run_job(
            Print(store.collect_schema_sources(content), normalize, client_normalizes)
        )
        if printed.flaw and not (content.type == AVRO and store.effective_config(subject).get(VALIDATE) is False):
            raise RegistryError(Code.BAD_SCHEMA, printed.flaw)
        if not normalize:
            return replace(content, text=printed.text)
        references = tuple(sorted(content.references, key=lambda reference: reference.name))
        return replace(content, text=printed.text, references=references)

    async def _find_incompatibilities(
        self, store: Store, config: dict[str, Any], content: Content, versions: list[Version], deadline: Deadline
    ) -> list[str]:
        compare = partial(
            Compare, config[LEVEL], config.get(POLICY) == "LENIENT", store.collect_schema_sources(content)
        )
        for version in versions:
            _check_deadline(deadline)
            if reasons := await self.checkers.run_job(
                compare(version.number, store.collect_schema_sources(version.content))
            ):
                return reasons
        return []

    # Registering

    async def register_schema(self, subject: str, asked: Asked, number: int) -> Version:
        """The subject's version with this content, which is added if there is none. ``number`` is 0, or the next."""
        try:
            return await self.replica.query_latest_store(
                lambda store: self.find_version(
                    store, subject, asked, may_add=store.effective_mode(subject) == READWRITE
                )
            )
        except RegistryError as error:
            if error.code not in (Code.NO_SUBJECT, Code.NO_SCHEMA):
                raise
        machine.check_may_register(self.replica.store, subject)
        content = await self._canonicalize_content(self.replica.store, subject, asked.content, asked.normalize)
        deadline = Deadline(CHECKS_S)
        async with self._turns.setdefault(subject, asyncio.Lock()):
            while True:
                _check_deadline(deadline)
                try:
                    return await self._add_version(subject, asked._replace(content=content), number, deadline)
                except RegistryError as refusal:
                    if refusal.code != Code.OUTDATED:
                        raise
                await self.replica.catch_up_with_writer()

    async def _add_version(self, subject: str, asked: Asked, number: int, deadline: Deadline) -> Version:
        store = self.replica.store
        inherited = machine.inherited_metadata_and_rules(store, subject)
        metadata, rules = asked.effective_metadata_and_rules(*inherited)
        content = replace(asked.content, metadata=metadata, rules=rules)
        if (known := store.find_version_by_content(subject, content)) is not None:
            return known
        basis, config = machine.compatibility_check_inputs(store, subject, content), store.effective_config(subject)
        if reasons := await self._find_incompatibilities(
            store, config, content, machine.versions_to_check(store, subject), deadline
        ):
            head = f"its level is {basis.level}."
            raise RegistryError(Code.INCOMPATIBLE, " ".join([head, *reasons]))
        return await self.write_version(changes.Register(subject, content, basis, number, inherited))

    async def write_version(self, change: changes.Register | changes.Import) -> Version:
        """The version that the writer has added, or found."""
        result = await self.replica.submit_change(change)
        return Version(change.subject, result["version"], result["id"], result["guid"], change.content)


def _should_normalize(store: Store, subject: str, asked: bool) -> bool:
    return asked or store.effective_config(subject).get(NORMALIZE) is True


def _resolve_latest_references(store: Store, content: Content) -> Content:
    """The content with a number in place of each reference to a latest version."""
    references = [
        replace(reference, version=store.resolve_reference(reference, deleted=False).number)
        if reference.version == LATEST
        else reference
        for reference in content.references
    ]
    return replace(content, references=tuple(references))


def _may_be_same_schema(asked: Content, stored: Content) -> bool:
    """An Avro schema without references may have their types written out."""
    written_out = asked.type == AVRO and not asked.references
    return asked.type == stored.type and (written_out or set(asked.references) == set(stored.references))


def _check_deadline(deadline: Deadline) -> None:
    if not deadline.remaining_s:
        raise RegistryError(
            Code.TIMED_OUT,
            f"the subject's versions were not compared within {CHECKS_S:.0f} s; try again, or delete old versions",
        )
