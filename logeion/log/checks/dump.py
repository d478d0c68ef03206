"""A listing of a partition's log, batch by batch, for people and scripts. Takes no lock and changes nothing."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from logeion.wire.compression import CODECS
from logeion.wire.errors import CorruptMessageError, WireError
from logeion.wire.records import decode_batch_records

from ..disk.files import Files
from ..formats import names
from .at_rest import LogAtRest

_CODEC_NAMES = {number: name for name, number in CODECS.items()}
# A batch that decompresses to more bytes than this is shown without its records.
_MAX_DECOMPRESSED = 256 << 20
# In msgpack, the tag of the metadata record that holds a mirror's secrets. It follows the first byte.
_MIRROR_TAG = b"\xa4type\xadMirrorChanged"


def dump_batches(directory: Path, *, records: bool = False, files: Files | None = None) -> Iterator[dict[str, Any]]:
    """One object for each batch, in offset order; ``records`` adds its records (bytes as text, invalid UTF-8 escaped).

    The walk of a segment ends where it is damaged; the last object then has ``error``. Raises ``StorageError`` if the
    directory cannot be read or holds no segment.
    """
    log = LogAtRest(directory, files)
    log.check_has_segments()
    for segment in log.segments:
        name = names.segment_stem(segment.base) + names.LOG
        for position, header, _walk in log.walk_batches(segment, check=False):
            row: dict[str, Any] = {
                "segment": segment.base,
                "position": position,
                "size": header.size,
                "base_offset": header.base_offset,
                "last_offset": header.last_offset,
                "count": header.count,
                "leader_epoch": header.leader_epoch,
                "codec": _CODEC_NAMES.get(header.compression_codec, str(header.compression_codec)),
                "timestamp_type": "LogAppendTime" if header.has_log_append_time else "CreateTime",
                "base_timestamp": header.base_timestamp,
                "max_timestamp": header.max_timestamp,
                "producer_id": header.producer_id,
                "producer_epoch": header.producer_epoch,
                "base_sequence": header.base_sequence,
                "transactional": header.is_transactional,
                "control": header.is_control,
                "crc": f"{header.crc:08x}",
            }
            try:
                if (marker := log.read_marker_at(segment, position, header)) is not None:
                    row.update(
                        marker="COMMIT" if marker.commit else "ABORT", coordinator_epoch=marker.coordinator_epoch
                    )
            except CorruptMessageError as error:
                row["error"] = str(error)
            if records:
                data = memoryview(log.read_segment_bytes(segment, position, header.size))
                try:
                    row["records"] = [
                        {
                            "offset": record.offset,
                            "timestamp": record.timestamp,
                            "key": _format_record_bytes(record.key),
                            "value": _format_record_bytes(record.value),
                            "headers": [[key, _format_record_bytes(value)] for key, value in record.headers],
                        }
                        for record in decode_batch_records(data, header, max_bytes=_MAX_DECOMPRESSED)
                    ]
                except (CorruptMessageError, WireError) as error:
                    row["error"] = str(error)
            yield row
        if log.last_walk.fault:
            yield {
                "segment": segment.base,
                "position": log.last_walk.position,
                "error": f"{log.store.file_path(name)}: {log.last_walk.fault}",
            }


def _format_record_bytes(data: bytes | None) -> str | None:
    if data is not None and data.startswith(_MIRROR_TAG, 1):
        return "MirrorChanged (not shown: it has secrets)"
    return None if data is None else data.decode("utf-8", "backslashreplace")
