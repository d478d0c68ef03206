"""The file ``remote.log.state`` of a tiered log: MessagePack, then a CRC-32C. It belongs to data format 6. Pure.

The file has what the removed segments would tell a start. All but the tier id and ``newest_ms`` is in other files too.
"""

from __future__ import annotations

import fastcrc
import msgspec

from logeion.wire.errors import MalformedError

LIMIT = 1 << 30


class TierState(msgspec.Struct, frozen=True, kw_only=True):
    """The records from ``log_start`` up to ``floor`` are only in the store. An empty ``tier_id`` was lost.

    ``epochs`` and the producer ``snapshot`` are as of ``floor``. ``newest_ms`` is the largest timestamp below it, if
    known. ``resetting``: the log is empty at ``floor``, whatever the other files say.
    """

    tier_id: str = ""
    log_start: int = 0
    floor: int = 0
    epochs: list[tuple[int, int]] = []
    snapshot: bytes = b""
    newest_ms: int | None = None
    resetting: bool = False


def encode(state: TierState) -> bytes:
    """The file's bytes."""
    body = msgspec.msgpack.encode(state)
    return body + fastcrc.crc32.iscsi(body).to_bytes(4)


def decode(data: bytes) -> TierState:
    """The state in the file's bytes. Raises ``MalformedError``."""
    if fastcrc.crc32.iscsi(data[:-4]).to_bytes(4) != data[-4:]:
        raise MalformedError("the CRC of the tier state is wrong")
    try:
        return msgspec.msgpack.decode(data[:-4], type=TierState)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise MalformedError(f"not a tier state: {error}") from None
