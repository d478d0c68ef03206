"""SaslHandshake (17) and SaslAuthenticate (36) on a connection that is open already: re-authentication (KIP-368).

The first login is in ``authentication``. A connection without a session that expires gets Kafka's error, from which
a client that is configured for another listener learns the cause.
"""

from __future__ import annotations

from logeion.wire import apis
from logeion.wire.errors import IllegalSaslStateError

from .connection import Clients, Exchange


async def sasl_handshake(
    clients: Clients, exchange: Exchange, request: apis.SaslHandshakeRequest
) -> apis.SaslHandshakeResponse:
    """Handler of SaslHandshake."""
    connection = exchange.connection
    if connection.sasl is None or exchange.header.api_version == 0:
        return apis.SaslHandshakeResponse(error_code=IllegalSaslStateError.code, mechanisms=[])
    response = connection.sasl.handle_sasl_handshake(request.mechanism)
    if connection.sasl.failure:
        clients.failed_logins[connection.listener.effective_name] += 1
        clients.cluster.loop.call_soon(connection.close_with_warning, connection.sasl.failure)
    return response


async def sasl_authenticate(
    clients: Clients, exchange: Exchange, request: apis.SaslAuthenticateRequest
) -> apis.SaslAuthenticateResponse:
    """Handler of SaslAuthenticate."""
    connection = exchange.connection
    if connection.sasl is None:
        listener = connection.listener
        without = f"this port takes clients without SASL: set security.protocol to {listener.protocol}"
        cause = "the client is authenticated already" if listener.uses_sasl else without
        return apis.SaslAuthenticateResponse(error_code=IllegalSaslStateError.code, error_message=cause)
    response = await connection.sasl.handle_sasl_authenticate(request.auth_bytes)
    if connection.sasl.failure:
        clients.failed_logins[connection.listener.effective_name] += 1
        clients.cluster.loop.call_soon(connection.close_with_warning, connection.sasl.failure)
    return response
