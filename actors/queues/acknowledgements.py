"""The form of a member's acknowledgements, by Kafka's rules. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator

from logeion.wire.errors import InvalidRecordStateError, InvalidRequestError
from logeion.wire.reasons import Reason
from logeion.wire.schema.share_records import ACK_RELEASE, ACK_RENEW

from ..messages import Acknowledge

_SAME_TYPES = re.compile(rb"\x00+|\x01+|\x02+|\x03+|\x04+")
_TYPES = bytes(range(ACK_RENEW + 1))
# Kafka lacks these types of a release: the program never got the records, or it wants them again later.
UNSTARTED, POSTPONED = -1, -2


def check_well_formed(message: Acknowledge, *, may_renew: bool) -> None:
    """Raises ``KafkaError`` for acknowledgements that are wrong in any state of the records."""
    previous = -1
    for first, last, types in message.ranges:
        if not previous < first <= last:
            raise InvalidRequestError(f"the acknowledged offsets {first} to {last} are not in ascending order")
        if len(types) not in (1, last - first + 1):
            raise InvalidRequestError(f"{len(types)} types for the offsets {first} to {last}: send one, or one each")
        if unknown := types.translate(None, _TYPES):
            raise InvalidRequestError(f"{unknown[0]} is no type of acknowledgement")
        if ACK_RENEW in types and not message.renews:
            raise InvalidRequestError("a request that renews locks must set IsRenewAck")
        if ACK_RENEW in types and not may_renew:
            raise InvalidRecordStateError("this group renews no locks: set share.renew.acknowledge.enable=true")
        previous = last


def split_ranges_by_type(message: Acknowledge, start: int) -> Iterator[tuple[int, int, int, Reason | None]]:
    """The well-formed acknowledgements as (first, last, type, reason), without those far below ``start``."""
    for first, last, types in message.ranges:
        reason = message.reasons.get(first)
        if len(types) == 1:
            kind = types[0]
            if kind == ACK_RELEASE:
                kind = POSTPONED if first in message.postponed_ms else UNSTARTED if first in message.unstarted else kind
            yield first, last, kind, reason
        else:
            for same in _SAME_TYPES.finditer(types, max(0, start - first)):
                yield first + same.start(), first + same.end() - 1, types[same.start()], reason
