"""Encoding of messages as msgpack, with their tags, and decoding."""

from __future__ import annotations

import msgspec

from .base import Message
from .bundle import Bundle
from .controller import AnyControllerMessage
from .every_lane import AnyPlainMessage
from .gateways import LimitsUsed
from .groups import AnyGroupMessage
from .host import AnyHostMessage
from .monitor import AnyMonitorMessage
from .offsets import AnyOffsetMessage
from .partition import AnyPartitionMessage
from .processes import AnyProcessMessage
from .queues import AnyQueueMessage
from .quorum import Told
from .registry import AnyRegistryMessage
from .repair import AnyRepairMessage
from .replication import AnyReplicationMessage
from .requests import AnyControllerRequest
from .security import AnySecurityMessage
from .steering import AnySteeringMessage
from .transactions import AnyTransactionMessage

AnyMessage = (
    AnyPlainMessage
    | AnyProcessMessage
    | AnyHostMessage
    | AnyControllerMessage
    | AnyControllerRequest
    | AnySecurityMessage
    | AnyPartitionMessage
    | AnyReplicationMessage
    | AnyGroupMessage
    | AnyMonitorMessage
    | AnyRepairMessage
    | AnyRegistryMessage
    | AnyOffsetMessage
    | AnyTransactionMessage
    | AnyQueueMessage
    | AnySteeringMessage
    | Bundle
    | LimitsUsed
    | Told
)

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[AnyMessage] = msgspec.msgpack.Decoder(AnyMessage)


def encode(message: Message) -> bytes:
    """The message as msgpack, with its tag."""
    return _encoder.encode(message)


def decode(data: bytes | bytearray | memoryview) -> AnyMessage:
    """The message that ``encode`` made these bytes of; raises ``msgspec.DecodeError`` on anything else."""
    return _decoder.decode(data)
