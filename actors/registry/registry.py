"""The requests that bring a schema: find it, check it, register it. All raise ``RegistryError``."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Hashable
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

import msgspec
from msgspec.structs import replace

from ..gateway.core.requests import Deadline
from . import changes, machine
from .checkers import Checkers
from .errors import Code, RegistryError
from .jobs import Compare, Print, Printed, Serialize
from .records import Content, Version
from .replica import Replica
from .store import LATEST, LEVEL, NORMALIZE, POLICY, Store

# How long the checks of one request may take. A transitive level compares with every version.
CHECKS_S = 30.0
FINGERPRINTS_MAX = 50_000
SERIALIZED_SIZE_MAX = 16 * 1024 * 1024


class Registry:
    """One node's side of these requests. The node parses and compares, and the writer only decides."""

    def __init__(self, replica: Replica, checkers: Checkers) -> None:
        self.replica = replica
        self.checkers = checkers
        # The digests of schemas as printed and as normalized. With these a known schema needs no checker.
        self._fingerprints: dict[Hashable, tuple[bytes, bytes]] = {}
        self._serialized: dict[Hashable, str] = {}
        self._serialized_size = 0
        # Registrations of one subject would make each other's comparisons outdated.
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    # Finding

    async def find(self, store: Store, subject: str, content: Content, normalize: bool, deleted: bool) -> Version:
        """The subject's version that differs from this content in spelling at most.

        Another registry may have printed that version. So both texts are printed again, and their digests compared.
        """
        versions = store.existing(subject, deleted=deleted)
        content = _resolved(store, content)
        if (exact := store.find(subject, content, deleted=deleted)) is not None:
            return exact
        deadline, normalize, rest = Deadline(CHECKS_S), _normalizes(store, subject, normalize), _beside_text(content)
        alike = [version for version in reversed(versions) if _beside_text(version.content) == rest]
        wanted = await self._fingerprint(store, content, _digest(store.sources(content))) if alike else (b"", b"")
        # A version that this registry has printed is found first, and without a checker for the other versions.
        for version in sorted(
            alike, key=lambda candidate: (candidate.deleted, _digest(candidate.content.text) not in wanted)
        ):
            _check_time(deadline)
            try:
                theirs = await self._fingerprint(store, version.content, (version.id, version.guid))
            except RegistryError as error:
                # An imported version need not be valid.
                if error.code not in (Code.BAD_SCHEMA, Code.TOO_LARGE):
                    raise
            else:
                if theirs[normalize] == wanted[normalize]:
                    return version
        raise RegistryError(Code.NO_SCHEMA, f"no version of subject {subject!r} has this schema")

    async def _fingerprint(self, store: Store, content: Content, key: Hashable) -> tuple[bytes, bytes]:
        return self._fingerprints.get(key) or self._remember(
            key, await self.checkers.run(Print(store.sources(content)))
        )

    def _remember(self, key: Hashable, printed: Printed) -> tuple[bytes, bytes]:
        if len(self._fingerprints) >= FINGERPRINTS_MAX:
            self._fingerprints.clear()
        self._fingerprints[key] = _digest(printed.text), _digest(printed.normalized)
        return self._fingerprints[key]

    async def serialized(self, store: Store, version: Version) -> str:
        """The version's text for ``?format=serialized``."""
        if version.content.type != "PROTOBUF":
            return version.content.text
        text = self._serialized.get((version.id, version.guid))
        if text is None:
            text = await self.checkers.run(Serialize(store.sources(version.content)))
            if self._serialized_size > SERIALIZED_SIZE_MAX:
                self._serialized, self._serialized_size = {}, 0
            self._serialized[version.id, version.guid] = text
            self._serialized_size += len(text)
        return text

    # Checking

    async def check(self, store: Store, subject: str, content: Content, versions: list[Version]) -> list[str]:
        """Why this content may not follow these versions, by the subject's level. The newest version is the first."""
        content, config = await self._printed(store, content, normalize=False), store.config(subject)
        return await self._reasons(store, config, content, versions, Deadline(CHECKS_S))

    async def _printed(self, store: Store, content: Content, normalize: bool) -> Content:
        content = _resolved(store, content)
        printed = await self.checkers.run(Print(store.sources(content)))
        if printed.flaw:
            raise RegistryError(Code.BAD_SCHEMA, printed.flaw)
        if not normalize:
            return replace(content, text=printed.text)
        references = tuple(sorted(content.references, key=lambda reference: reference.name))
        return replace(content, text=printed.normalized, references=references)

    async def _reasons(
        self, store: Store, config: dict[str, Any], content: Content, versions: list[Version], deadline: Deadline
    ) -> list[str]:
        compare = partial(Compare, config[LEVEL], config.get(POLICY) == "LENIENT", store.sources(content))
        for version in versions:
            _check_time(deadline)
            if reasons := await self.checkers.run(compare(version.number, store.sources(version.content))):
                return reasons
        return []

    # Registering

    async def register(self, subject: str, content: Content, normalize: bool, number: int) -> Version:
        """The subject's version with this content, which is added if there is none. ``number`` is 0, or the next."""
        try:
            return await self.replica.read(lambda store: self.find(store, subject, content, normalize, False))
        except RegistryError as error:
            if error.code not in (Code.NO_SUBJECT, Code.NO_SCHEMA):
                raise
        machine.check_registering(self.replica.store, subject)
        content = await self._printed(self.replica.store, content, _normalizes(self.replica.store, subject, normalize))
        deadline = Deadline(CHECKS_S)
        async with self._turns.setdefault(subject, asyncio.Lock()):
            while True:
                _check_time(deadline)
                try:
                    return await self._add(subject, content, number, deadline)
                except RegistryError as refusal:
                    if refusal.code != Code.OUTDATED:
                        raise
                await self.replica.refresh()

    async def _add(self, subject: str, content: Content, number: int, deadline: Deadline) -> Version:
        store = self.replica.store
        if (known := store.find(subject, content)) is not None:
            return known
        basis, config = machine.basis(store, subject, content), store.config(subject)
        if reasons := await self._reasons(store, config, content, machine.compared(store, subject), deadline):
            head = f"the schema is incompatible with subject {subject!r}, whose level is {basis.level}."
            raise RegistryError(Code.INCOMPATIBLE, " ".join([head, *reasons]))
        return await self.write(changes.Register(subject, content, basis, number))

    async def write(self, change: changes.Register | changes.Import) -> Version:
        """The version that the writer has added, or found."""
        result = await self.replica.change(change)
        return Version(change.subject, result["version"], result["id"], result["guid"], change.content)


def _normalizes(store: Store, subject: str, asked: bool) -> bool:
    return asked or store.config(subject).get(NORMALIZE) is True


def _resolved(store: Store, content: Content) -> Content:
    """The content with a number in place of each reference to a latest version."""
    references = [
        replace(reference, version=store.referred(reference, deleted=False).number)
        if reference.version == LATEST
        else reference
        for reference in content.references
    ]
    return replace(content, references=tuple(references))


def _beside_text(content: Content) -> object:
    return content.type, frozenset(content.references), content.metadata, content.rules


def _digest(item: object) -> bytes:
    return hashlib.sha256(msgspec.msgpack.encode(item)).digest()


def _check_time(deadline: Deadline) -> None:
    if not deadline.left:
        raise RegistryError(
            Code.TIMED_OUT,
            f"the subject's versions were not compared within {CHECKS_S:.0f} s; try again, or delete old versions",
        )
