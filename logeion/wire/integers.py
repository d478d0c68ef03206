"""Big-endian, signed integers in bytes. Compiled, these reads cost less than a call of ``struct``.

Each raises ``IndexError`` beyond the end.
"""

from __future__ import annotations


def int16_at(data: bytes, at: int) -> int:
    value = data[at] << 8 | data[at + 1]
    return value if value < 0x8000 else value - 0x10000


def uint32_at(data: bytes, at: int) -> int:
    return data[at] << 24 | data[at + 1] << 16 | data[at + 2] << 8 | data[at + 3]


def int32_at(data: bytes, at: int) -> int:
    value = uint32_at(data, at)
    return value if value < 0x80000000 else value - 0x100000000


def int64_at(data: bytes, at: int) -> int:
    return int32_at(data, at) << 32 | uint32_at(data, at + 4)
