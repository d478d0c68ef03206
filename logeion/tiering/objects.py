"""Object format 1: how objects are encoded, and how one names another. Pure.

A chunk has only record batches. Any other object has two lines of text:

    logeion-tier <format> <checksum of the second line, 8 hex digits>
    <JSON>

A reference has the size and the checksum of its object, so checksums chain from the manifest to each byte.
"""

from __future__ import annotations

import re

import msgspec
from fastcrc import crc32

from .stores import StoreError

FORMAT = 1
_HEAD = re.compile(rb"logeion-tier (\d{1,9}) ([0-9a-f]{8})\n")


class DamagedObjectError(StoreError):
    """An object does not have the bytes that were written."""


class Ref(msgspec.Struct, frozen=True, gc=False):
    """An immutable object. Its name is relative to the partition's prefix."""

    name: str
    size: int
    checksum: int

    @staticmethod
    def from_data(name: str, data: bytes) -> Ref:
        """The reference to an object with these bytes."""
        return Ref(name, len(data), checksum(data))

    def matches_size_and_checksum(self, data: bytes | memoryview) -> bool:
        """Whether these are the object's bytes."""
        return len(data) == self.size and checksum(data) == self.checksum


def checksum(data: bytes | memoryview) -> int:
    """The CRC-32 of zlib. Batches have a CRC with another polynomial, so the two checks are independent."""
    return crc32.iso_hdlc(data)


def encode_object(value: object) -> bytes:
    """The object that holds this value."""
    body = msgspec.json.encode(value, order="deterministic") + b"\n"
    return b"logeion-tier %d %08x\n%b" % (FORMAT, checksum(body), body)


def decode_object[T](data: bytes | memoryview, kind: type[T], key: str) -> T:
    """The value in the object ``key``. Raises ``DamagedObjectError``, or ``StoreError`` for an unknown format."""
    head = _HEAD.match(data)
    if head is not None and int(head[1]) != FORMAT:
        raise StoreError(f"{key} has object format {int(head[1])}, but this release reads {FORMAT}: upgrade Logeion")
    if head is None or checksum(body := data[head.end() :]) != int(head[2], 16):
        raise damaged_object_error(key, "its checksum is wrong")
    try:
        return msgspec.json.decode(body, type=kind)
    except msgspec.DecodeError as error:
        raise damaged_object_error(key, str(error)) from None


def damaged_object_error(key: str, reason: str) -> DamagedObjectError:
    """The error for a damaged object."""
    return DamagedObjectError(f"the object {key} is damaged: {reason}. If this lasts, bring back its last good version")
