"""Encoding of messages as msgpack, with their tags, and decoding."""

from __future__ import annotations

from collections.abc import Callable
from typing import get_args

import msgspec

from .base import Message
from .bundle import Bundle
from .controller import AnyControllerMessage
from .every_lane import AnyPlainMessage
from .gateways import ContinueShareSession, LimitsUsed
from .groups import AnyGroupMessage
from .host import AnyHostMessage
from .mirror_changes import AnyMirrorChange
from .mirrors import AnyMirrorMessage
from .monitor import AnyMonitorMessage
from .offsets import AnyOffsetMessage
from .old_records import AnyOldRecordsMessage
from .partition import AnyPartitionMessage
from .processes import AnyProcessMessage
from .queues import AnyQueueMessage
from .quorum import Told
from .registry import AnyRegistryMessage
from .remote_reads import AnyRemoteReadMessage
from .repair import AnyRepairMessage
from .replication import AnyReplicationMessage
from .requests import AnyControllerRequest
from .security import AnySecurityMessage
from .steering import AnySteeringMessage
from .tiering import AnyTieringMessage
from .tiering_status import AnyTieringStatus
from .transactions import AnyTransactionMessage

AnyMessage = (
    AnyPlainMessage
    | AnyProcessMessage
    | AnyHostMessage
    | AnyControllerMessage
    | AnyControllerRequest
    | AnySecurityMessage
    | AnyMirrorChange
    | AnyPartitionMessage
    | AnyReplicationMessage
    | AnyGroupMessage
    | AnyMirrorMessage
    | AnyMonitorMessage
    | AnyRemoteReadMessage
    | AnyRepairMessage
    | AnyRegistryMessage
    | AnyOffsetMessage
    | AnyOldRecordsMessage
    | AnyTransactionMessage
    | AnyQueueMessage
    | AnySteeringMessage
    | AnyTieringMessage
    | AnyTieringStatus
    | Bundle
    | ContinueShareSession
    | LimitsUsed
    | Told
)

# The message as msgpack, with its tag.
encode: Callable[[Message], bytes] = msgspec.msgpack.Encoder().encode
# The message that ``encode`` made these bytes of; raises ``msgspec.DecodeError`` on anything else.
decode: Callable[[bytes | bytearray | memoryview], AnyMessage] = msgspec.msgpack.Decoder(AnyMessage).decode

# The most characters of an unknown type that are told.
_NAME_MAX = 100


class _Tagged(msgspec.Struct):
    type: str


_KNOWN_TYPES = frozenset(kind.__struct_config__.tag for kind in get_args(AnyMessage))


def find_unknown_type(data: bytes | bytearray | memoryview) -> str | None:
    """The type of a message that this release does not know. None for a known type, and for damaged bytes."""
    try:
        name = msgspec.msgpack.decode(data, type=_Tagged).type
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None
    return None if name in _KNOWN_TYPES else name[:_NAME_MAX]
