"""The small files beside the segments: their contents, and how they are read after a crash.

Recovery point and clean-shutdown marker are msgspec JSON; ``partition.metadata`` and ``log-start-offset-checkpoint``
are Kafka's text. The state file is overwritten in place, without sync, at each advance of the high watermark. This
costs one system call, and survives a crash of the process but not of the host: after a host crash the file may be older
than the log, or fail its CRC and be ignored.
"""

from __future__ import annotations

import base64
import struct

import fastcrc
import msgspec

from logeion.wire.errors import MalformedError

LIMIT = 1 << 20
# The mount id of a recovery point whose log is known to have lost its page cache.
LOST_MOUNT = "lost"

_STATE = struct.Struct(">Iqqq")
_TIERED_STATE = struct.Struct(">Iqqqq")
_STATE_CRC = struct.Struct(">I")
_SYNCED_END = struct.Struct(">Iq")


class Indexed(msgspec.Struct, frozen=True):
    """The first entries of a segment's offset index and time index: their numbers and their CRC-32C."""

    segment: int
    offsets: int = 0
    offsets_crc: int = 0
    times: int = 0
    times_crc: int = 0


class RecoveryPoint(msgspec.Struct, frozen=True, kw_only=True):
    """All records below ``offset`` are on the device; the others were written during the boot ``boot_id``.

    ``indexed`` describes the index entries below ``offset``. ``mount_id`` names the mount of the file system, and is
    empty if unknown. Earlier releases neither write nor read these two.
    """

    offset: int
    boot_id: str
    version: int = 0
    indexed: Indexed | None = None
    mount_id: str = ""


class CleanShutdown(msgspec.Struct, frozen=True, kw_only=True):
    """Everything was synced when the log ended at ``end``, with ``size`` bytes in its last segment."""

    end: int
    segment: int
    size: int
    version: int = 0


class Failure(msgspec.Struct, frozen=True, kw_only=True):
    """A sync failed: pages that look clean may not be on the device.

    With flush=ack no record from ``synced_end`` on was acknowledged. A torn marker has no ``boot_id`` and no such end.
    """

    cause: str
    synced_end: int
    boot_id: str
    version: int = 0


class State(msgspec.Struct, frozen=True, kw_only=True):
    """The leader epoch, the high watermark and the log start, as of the last advance.

    Only version 2, of a tiered log, has a ``floor``: the segments below that offset are only in the store.
    """

    epoch: int
    high_watermark: int
    log_start: int
    floor: int = -1

    @classmethod
    def decode(cls, data: bytes) -> State:
        """The state from the file's bytes; raises ``MalformedError`` for a torn or foreign file."""
        body = data[: -_STATE_CRC.size]
        layout = _TIERED_STATE if len(body) == _TIERED_STATE.size else _STATE
        if len(body) != layout.size or fastcrc.crc32.iscsi(body) != _STATE_CRC.unpack_from(data, len(body))[0]:
            raise MalformedError("the partition state is torn")
        version, epoch, high_watermark, log_start, *floor = layout.unpack(body)
        if version != (2 if floor else 1):
            raise MalformedError(f"partition state of version {version}")
        return cls(epoch=epoch, high_watermark=high_watermark, log_start=log_start, floor=floor[0] if floor else -1)


def encode_partition_state(epoch: int, high_watermark: int, log_start: int, floor: int) -> bytes:
    """The bytes of ``partition-state``: of fixed size, with a CRC-32C at the end."""
    if floor < 0:
        body = _STATE.pack(1, epoch, high_watermark, log_start)
    else:
        body = _TIERED_STATE.pack(2, epoch, high_watermark, log_start, floor)
    return body + _STATE_CRC.pack(fastcrc.crc32.iscsi(body))


def encode_synced_end(offset: int) -> bytes:
    """The bytes of ``synced-end``: of fixed size, with a CRC-32C at the end, to be overwritten in place.

    The synced end is no field of the state file, because an older release overwrites that file and cannot read a longer
    one.
    """
    body = _SYNCED_END.pack(1, offset)
    return body + _STATE_CRC.pack(fastcrc.crc32.iscsi(body))


def decode_synced_end(data: bytes) -> int:
    """The offset in ``synced-end``; raises ``MalformedError`` for a torn or foreign file."""
    body = data[: _SYNCED_END.size]
    if len(data) != _SYNCED_END.size + 4 or fastcrc.crc32.iscsi(body) != _STATE_CRC.unpack_from(data, len(body))[0]:
        raise MalformedError("the synced end is torn")
    version, offset = _SYNCED_END.unpack(body)
    if version != 1:
        raise MalformedError(f"synced end of version {version}")
    return int(offset)


def encode_json(value: RecoveryPoint | CleanShutdown | Failure) -> bytes:
    """The file's content: one line of JSON."""
    return msgspec.json.encode(value) + b"\n"


def decode_recovery_point(data: bytes) -> RecoveryPoint:
    """The recovery point from its file's bytes; raises ``MalformedError``."""
    try:
        return msgspec.json.decode(data, type=RecoveryPoint)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise MalformedError(f"not a recovery point: {error}") from None


def decode_clean_shutdown(data: bytes) -> CleanShutdown:
    """The clean-shutdown marker from its file's bytes; raises ``MalformedError``."""
    try:
        return msgspec.json.decode(data, type=CleanShutdown)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise MalformedError(f"not a clean shutdown marker: {error}") from None


def decode_sync_failure(data: bytes) -> Failure:
    """The marker of a failed sync. Never raises: a torn marker still says that a sync failed."""
    try:
        return msgspec.json.decode(data, type=Failure)
    except msgspec.DecodeError, UnicodeDecodeError:
        return Failure(cause="unknown", synced_end=0, boot_id="")


def encode_topic_id(topic_id: str) -> bytes:
    """Kafka's ``partition.metadata``: the id (32 hex digits here) as unpadded URL-safe base64."""
    text = base64.urlsafe_b64encode(bytes.fromhex(topic_id)).rstrip(b"=")
    return b"version: 0\ntopic_id: " + text + b"\n"


def is_torn_topic_id(data: bytes) -> bool:
    """Whether a host crash has left only the beginning of the file, or zeros: it came before the log's first sync."""
    begin, kept = encode_topic_id("0" * 32), data.rstrip(b"\0")
    fixed = begin.index(b"AAAA")
    return len(kept) < len(begin) and kept[:fixed] == begin[: min(fixed, len(kept))]


def decode_topic_id(data: bytes) -> str:
    """The topic id as 32 hex digits; raises ``MalformedError``."""
    try:
        fields = dict(line.split(": ", 1) for line in data.decode("ascii").splitlines())
        if fields["version"] != "0":
            raise ValueError
        raw = base64.urlsafe_b64decode(fields["topic_id"] + "==")
        if len(raw) != 16:
            raise ValueError
    except ValueError, KeyError, UnicodeDecodeError:
        raise MalformedError("not a partition.metadata file") from None
    return raw.hex()


def encode_offset_checkpoint(offset: int) -> bytes:
    """A checkpoint that holds one offset: Kafka's version line, then the offset."""
    return f"0\n{offset}\n".encode("ascii")


def decode_offset_checkpoint(data: bytes) -> int:
    """The offset in a checkpoint of one offset; raises ``MalformedError``."""
    lines = data.split()
    if len(lines) != 2 or lines[0] != b"0" or not lines[1].isdigit() or len(lines[1]) > 19:
        raise MalformedError("not an offset checkpoint")
    return int(lines[1])
