"""SASL (17, 36): answered with the errors of a Kafka port without SASL.

A client that is configured for a secured cluster learns the cause from the answer and stops at once. Without an answer
it would try until its own time-out.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from logeion.wire.apis import (
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)
from logeion.wire.errors import IllegalSaslStateError

if TYPE_CHECKING:
    from logeion.wire.codec import RequestHeader

    from .connection import Connection
    from .state import GatewayState

NO_SASL = "this port takes clients without authentication: set security.protocol to PLAINTEXT"


async def sasl_handshake(
    gateway: GatewayState, connection: Connection, header: RequestHeader, request: SaslHandshakeRequest
) -> SaslHandshakeResponse:
    """Handler of SaslHandshake: there is no mechanism to choose."""
    return SaslHandshakeResponse(error_code=IllegalSaslStateError.code, mechanisms=[])


async def sasl_authenticate(
    gateway: GatewayState, connection: Connection, header: RequestHeader, request: SaslAuthenticateRequest
) -> SaslAuthenticateResponse:
    """Handler of SaslAuthenticate."""
    return SaslAuthenticateResponse(error_code=IllegalSaslStateError.code, error_message=NO_SASL)
