"""GetTelemetrySubscriptions (71) and PushTelemetry (72): clients' own metrics (KIP-714), of which none are collected.

As in a Kafka without a telemetry reporter, ApiVersions does not list these two APIs, so most clients never use them.
The gateway keeps no state of a client: the number of its subscription is computed from its id.
"""

from __future__ import annotations

import uuid
import zlib

from logeion.wire import apis
from logeion.wire.errors import InvalidRequestError, TelemetryTooLargeError, UnknownSubscriptionIdError

from .connection import Exchange

# The time until a client asks again, the most bytes of a push, and the codecs, Kafka's preferred one first. All are
# Kafka's defaults.
PUSH_INTERVAL_MS = 300_000
MAX_BYTES = 1_048_576
ZSTD, LZ4, GZIP, SNAPPY = 4, 3, 1, 2


def subscription_id_for(client: str) -> int:
    """The number of a client's subscription, an int32."""
    return zlib.crc32(client.encode()) - (1 << 31)


async def get_telemetry_subscriptions(
    exchange: Exchange, request: apis.GetTelemetrySubscriptionsRequest
) -> apis.GetTelemetrySubscriptionsResponse:
    """Handler of GetTelemetrySubscriptions: a client without an id gets one."""
    client = uuid.uuid4().hex if request.client_instance_id == apis.ZERO_UUID else request.client_instance_id
    return apis.GetTelemetrySubscriptionsResponse(
        client_instance_id=client,
        subscription_id=subscription_id_for(client),
        accepted_compression_types=[ZSTD, LZ4, GZIP, SNAPPY],
        push_interval_ms=PUSH_INTERVAL_MS,
        telemetry_max_bytes=MAX_BYTES,
        delta_temporality=True,
        requested_metrics=[],
    )


async def push_telemetry(exchange: Exchange, request: apis.PushTelemetryRequest) -> apis.PushTelemetryResponse:
    """Handler of PushTelemetry: checks the request as Kafka does, and discards the metrics."""
    code = 0
    if request.client_instance_id == apis.ZERO_UUID:
        code = InvalidRequestError.code
    elif request.subscription_id != subscription_id_for(request.client_instance_id):
        code = UnknownSubscriptionIdError.code
    elif len(request.metrics) > MAX_BYTES:
        code = TelemetryTooLargeError.code
    return apis.PushTelemetryResponse(error_code=code)
