"""The client's side of SASL: SaslHandshake, then SaslAuthenticate until the mechanism is through."""

from __future__ import annotations

import asyncio
import inspect
import secrets
from collections.abc import Awaitable, Callable
from typing import cast

from logeion.wire.apis import (
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)
from logeion.wire.errors import SaslAuthenticationFailedError, for_code
from logeion.wire.fields import Struct
from logeion.wire.sasl import PLAIN, Conversation, bearer_client_exchange, plain_client_exchange
from logeion.wire.scram import scram_client_exchange

from .. import clock
from ..errors import ClientError
from ..security import Login, TokenProvider

SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
# How long a program's token provider may take.
TOKEN_S = 30.0


class NoTokenError(ClientError):
    """A token provider that has worked before gives no token now."""


async def authenticate(ask: Callable[[int, Struct], Awaitable[Struct]], login: Login, peer: str) -> float:
    """Authenticates a connection to ``peer``. Returns the seconds that the session lasts, 0 if it has no end.

    Raises SaslAuthenticationFailedError, UnsupportedSaslMechanismError, IllegalSaslStateError, and what ``ask`` raises.
    Raises NoTokenError only after an accepted login.
    """
    conversation = await _start_sasl_exchange(login)
    offered = cast(SaslHandshakeResponse, await ask(SASL_HANDSHAKE, SaslHandshakeRequest(mechanism=login.mechanism)))
    if offered.error_code:
        mechanisms = ", ".join(offered.mechanisms) or "no SASL"
        raise for_code(offered.error_code)(f"{peer} refuses {login.mechanism}: this listener offers {mechanisms}")
    message = next(conversation)
    while True:
        answer = cast(
            SaslAuthenticateResponse, await ask(SASL_AUTHENTICATE, SaslAuthenticateRequest(auth_bytes=message))
        )
        if answer.error_code:
            raise for_code(answer.error_code)(f"{peer}: {answer.error_message or 'the credentials were refused'}")
        try:
            message = conversation.send(bytes(answer.auth_bytes))
        except StopIteration:
            login.accepted = True
            return max(answer.session_lifetime_ms, 0) / 1000


async def _start_sasl_exchange(login: Login) -> Conversation:
    if login.tokens is not None:
        return await _start_oauth_exchange(
            login.tokens, NoTokenError if login.accepted else SaslAuthenticationFailedError
        )
    if login.mechanism == PLAIN:
        return plain_client_exchange(login.user, login.password)
    return scram_client_exchange(login.mechanism, login.user, login.password, secrets.token_urlsafe())


async def _start_oauth_exchange(tokens: TokenProvider, failure: Callable[[str], Exception]) -> Conversation:
    try:
        async with clock.timeout(TOKEN_S):
            token = await asyncio.to_thread(tokens.token)
            if inspect.isawaitable(token):
                token = await token
        return bearer_client_exchange(token, getattr(tokens, "extensions", dict)())
    except Exception as cause:
        why = f"{type(cause).__name__}: {cause}"
        raise failure(f"sasl_oauth_token_provider gave no token: {why}") from cause
