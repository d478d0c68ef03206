"""Reads the objects of one partition. Nothing is returned before its checksum is compared."""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Sequence
from typing import Any, cast
from weakref import WeakValueDictionary

from . import manifest, names, objects
from .chunks import Index
from .manifest import Manifest, SetAside, Span
from .objects import Ref
from .stores import ObjectStore

DECODED_BYTES = 4 << 20


class Decoded:
    """The pages and indexes that were used last: ``DECODED_BYTES`` of stored bytes, or a single larger object."""

    def __init__(self) -> None:
        self._values: OrderedDict[tuple[str, Ref], Any] = OrderedDict()
        self._size = 0

    def get(self, prefix: str, ref: Ref) -> Any:
        """The value, or None."""
        if (prefix, ref) in self._values:
            self._values.move_to_end((prefix, ref))
        return self._values.get((prefix, ref))

    def put(self, prefix: str, ref: Ref, value: object) -> None:
        if (prefix, ref) not in self._values:
            self._size += ref.size
            self._values[prefix, ref] = value
        while self._size > DECODED_BYTES and len(self._values) > 1:
            (_, oldest), _ = self._values.popitem(last=False)
            self._size -= oldest.size


class RemoteLog:
    """The objects below a partition's prefix. All methods raise ``StoreError``."""

    def __init__(self, store: ObjectStore, prefix: str, decoded: Decoded | None = None) -> None:
        """The partitions of a process share ``decoded``."""
        self.store = store
        self.prefix = prefix
        self._decoded = decoded or Decoded()
        # A reader and its read-ahead often want the same index at the same time.
        self._loading: WeakValueDictionary[Ref, asyncio.Lock] = WeakValueDictionary()

    async def read_manifest(self) -> tuple[Manifest, str]:
        """The manifest and its version tag. Raises ``MissingObjectError``."""
        key = self.prefix + names.MANIFEST
        data, version = await self.store.get(key, bytes_max=manifest.BYTES_MAX)
        found = objects.decode_object(data, Manifest, key)
        if found.source.key_prefix != self.prefix:
            raise objects.damaged_object_error(key, f"it belongs to {found.source.key_prefix}")
        return found, version

    async def read_verified_object(self, ref: Ref) -> bytes | memoryview:
        """The bytes of a chunk, or of another immutable object."""
        data, _ = await self.store.get(self.prefix + ref.name, bytes_max=ref.size)
        if not ref.matches_size_and_checksum(data):
            raise objects.damaged_object_error(self.prefix + ref.name, "its checksum is wrong")
        return data

    async def read_index(self, segment: Span) -> Index:
        """The index of a span of level 0."""
        return await self._read_and_decode_cached(segment.ref, Index)

    async def read_manifest_page(self, span: Span) -> list[Span]:
        """The spans inside a span above level 0."""
        return await self._read_and_decode_cached(span.ref, list[Span])

    async def read_set_aside_manifest(self, aside: SetAside) -> Manifest:
        """The manifest of segments that were set aside."""
        return await self._read_and_decode_cached(aside.ref, Manifest)

    async def find_segment(self, spans: Sequence[Span], offset: int, timestamp: int | None = None) -> Span | None:
        """The first segment that ends above ``offset``, and whose largest timestamp is at least ``timestamp``."""
        for span in spans:
            if span.end > offset and (timestamp is None or span.max_timestamp >= timestamp):
                found = (
                    await self.find_segment(await self.read_manifest_page(span), offset, timestamp)
                    if span.level
                    else span
                )
                if found is not None:
                    return found
        return None

    async def unpack_pages_at(self, spans: Sequence[Span], offset: int) -> list[Span]:
        """The same segments, without a page that has records on both sides of ``offset``."""
        found: list[Span] = []
        for span in spans:
            if span.level and span.start < offset < span.end:
                found += await self.unpack_pages_at(await self.read_manifest_page(span), offset)
            else:
                found.append(span)
        return found

    async def spans_contain_stem(self, spans: Sequence[Span], stem: names.Stem) -> bool:
        """Whether the objects of this stem belong to the spans."""
        for span in spans:
            if span.start <= stem.start < span.end:
                if names.parse_stem(span.ref.name) == stem:
                    return True
                return span.level > 0 and await self.spans_contain_stem(await self.read_manifest_page(span), stem)
        return False

    async def _read_and_decode_cached[T](self, ref: Ref, kind: type[T]) -> T:
        async with self._loading.setdefault(ref, asyncio.Lock()):
            value = self._decoded.get(self.prefix, ref)
            if value is None:
                value = objects.decode_object(await self.read_verified_object(ref), kind, self.prefix + ref.name)
                self._decoded.put(self.prefix, ref, value)
        return cast(T, value)
