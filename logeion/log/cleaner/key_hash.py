"""The hash of a record's key: 128 bits that depend on a secret, so that a producer cannot choose colliding keys.

Python's ``hash`` would not do: it has 64 bits, and ``PYTHONHASHSEED`` can fix its secret.
"""

from __future__ import annotations

import struct
from hashlib import blake2b
from types import FunctionType
from typing import Final, final

from logeion.wire.native import i64, u64

SECRET_BYTES: Final = 16
# Compiled arithmetic wraps by itself. Plain Python needs this mask.
_WORD: Final = 0xFFFFFFFFFFFFFFFF
_unpack_words: Final = struct.Struct("<QQ").unpack


@final
class KeyHash:
    """The two methods give different hashes, so a key's length must decide which one it gets."""

    def __init__(self, secret: bytes) -> None:
        self._k0: u64 = _read_word(secret, 0, 8)
        self._k1: u64 = _read_word(secret, 8, 16)
        self._blake = blake2b(digest_size=16, salt=secret)

    def hash_short_key(self, key: bytes) -> tuple[u64, u64]:
        """Compiled, SipHash costs less than the calls of ``hashlib``."""
        return siphash(self._k0, self._k1, key) if _COMPILED else self.hash_long_key(key)

    def hash_long_key(self, key: bytes | memoryview) -> tuple[u64, u64]:
        """BLAKE2, which lets other threads run meanwhile."""
        state = self._blake.copy()
        state.update(key)
        first, second = _unpack_words(state.digest())
        return first, second


def siphash(k0: u64, k1: u64, data: bytes) -> tuple[u64, u64]:
    """SipHash-2-4 with 128 bits of output (Aumasson and Bernstein). Key and result are little-endian words."""
    v0, v1 = k0 ^ 0x736F6D6570736575, k1 ^ 0x646F72616E646F6D ^ 0xEE
    v2, v3 = k0 ^ 0x6C7967656E657261, k1 ^ 0x7465646279746573
    size: i64 = len(data)
    at: i64 = 0
    while at <= size:
        word = _read_word(data, at, at + 8) if at + 8 <= size else _read_word(data, at, size) | u64(size & 255) << 56
        v0, v1, v2, v3 = _run_sip_rounds(v0, v1, v2, v3 ^ word, 2)
        v0 ^= word
        at += 8
    v0, v1, v2, v3 = _run_sip_rounds(v0, v1, v2 ^ 0xEE, v3, 4)
    first = v0 ^ v1 ^ v2 ^ v3
    v0, v1, v2, v3 = _run_sip_rounds(v0, v1 ^ 0xDD, v2, v3, 4)
    return first, v0 ^ v1 ^ v2 ^ v3


def _run_sip_rounds(v0: u64, v1: u64, v2: u64, v3: u64, rounds: i64) -> tuple[u64, u64, u64, u64]:
    while rounds:
        v0 = (v0 + v1) & _WORD
        v2 = (v2 + v3) & _WORD
        v1 = (v1 << 13 | v1 >> 51) & _WORD ^ v0
        v3 = (v3 << 16 | v3 >> 48) & _WORD ^ v2
        v0 = ((v0 << 32 | v0 >> 32) + v3) & _WORD
        v2 = (v2 + v1) & _WORD
        v1 = (v1 << 17 | v1 >> 47) & _WORD ^ v2
        v3 = (v3 << 21 | v3 >> 43) & _WORD ^ v0
        v2 = (v2 << 32 | v2 >> 32) & _WORD
        rounds -= 1
    return v0, v1, v2, v3


def _read_word(data: bytes, start: i64, stop: i64) -> u64:
    word: u64 = 0
    while stop > start:
        stop -= 1
        word = word << 8 | data[stop]
    return word


_COMPILED: Final = not isinstance(siphash, FunctionType)
