"""SASL on one connection: the first authentication, and each re-authentication (KIP-368)."""

from __future__ import annotations

import asyncio
import math
import secrets
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from logeion.wire import sasl
from logeion.wire.apis import SaslAuthenticateResponse, SaslHandshakeResponse
from logeion.wire.errors import IllegalSaslStateError, SaslAuthenticationFailedError, UnsupportedSaslMechanismError
from logeion.wire.scram import ScramServer

if TYPE_CHECKING:
    from ...runtime.cluster.cluster_view import ClusterView
    from ...settings.listeners import Listener
    from .identities import Identities
    from .passwords import Account

HANDSHAKE, AUTHENTICATE = 17, 36

# The most bytes of one SASL message. Tokens with many claims have some kilobytes.
MESSAGE_MAX = 65_536
# Kafka's connection.failed.authentication.delay.ms.
REFUSAL_DELAY_S = 0.1

# What Kafka tells its clients. The true cause is only logged.
_INVALID_TOKEN = '{"status":"invalid_token"}'
_REFUSAL_TEXTS = {sasl.PLAIN: "Authentication failed: Invalid username or password", sasl.OAUTHBEARER: _INVALID_TOKEN}


class SaslSession:
    """One connection's state. After a ``failure`` no request is allowed, and the connection must be closed."""

    def __init__(self, cluster: ClusterView, identities: Identities, listener: Listener) -> None:
        # Empty until the first authentication has succeeded. The user never changes afterwards.
        self.user: str = ""
        # The user that the client says it is.
        self.claimed: str = ""
        # Why the client is refused, for the log.
        self.failure: str = ""
        # Why a token was refused. Some clients never acknowledge that, so no failure follows.
        self.bad_token: str = ""
        # The credential that the client has proved last. A token has none.
        self.account: Account | None = None
        self._cluster = cluster
        self._identities = identities
        self._thread = identities.first_thread
        self._offered = list(identities.sasl_mechanisms(listener))
        self._mechanism = ""
        # Takes the client's next message; None outside of an exchange.
        self._step: Callable[[bytes], Awaitable[bytes]] | None = None
        self._lifetime_ms = 0
        self._ends = -math.inf

    @property
    def has_expiry(self) -> bool:
        """Whether the client must authenticate itself again in time."""
        return self._ends < math.inf

    def is_revoked(self) -> bool:
        """Whether the password that the client has proved was changed or deleted since."""
        if self.account is None:
            return False
        current = self._identities.passwords.find_account(self._cluster.image, self.user, self.account.mechanism)
        return current.stamp != self.account.stamp

    def refusal_reason(self, api_key: int) -> str:
        """Why an authenticated client may not send this request now; empty if it may."""
        if self.failure:
            return self.failure
        if self._step is not None:
            return "" if api_key == AUTHENTICATE else "the client did not finish its re-authentication"
        if api_key == HANDSHAKE or self._cluster.loop.time() < self._ends:
            return ""
        return f"the SASL session has expired: {self.user!r} did not authenticate again in time"

    def handle_sasl_handshake(self, mechanism: str) -> SaslHandshakeResponse:
        """Begin an exchange."""
        code = 0
        if self._step is not None:
            code, self.failure = IllegalSaslStateError.code, "the client sent SaslHandshake twice"
        elif mechanism not in self._offered:
            code = UnsupportedSaslMechanismError.code
            self.failure = f"the client's SASL mechanism is not in sasl.mechanisms: {mechanism[:40]!r}"
        elif self.user and mechanism != self._mechanism:
            self._step = partial(self._fail_authentication, "a re-authentication cannot change the mechanism")
        else:
            self._mechanism = mechanism
            self._step = {sasl.PLAIN: self._authenticate_plain, sasl.OAUTHBEARER: self._authenticate_oauthbearer}.get(
                mechanism, self._handle_scram_first
            )
        return SaslHandshakeResponse(error_code=code, mechanisms=self._offered)

    async def handle_sasl_authenticate(self, message: bytes) -> SaslAuthenticateResponse:
        """Answer the client's next message."""
        step, self._step, self._lifetime_ms = self._step, None, 0
        if step is None:
            self.failure = "SaslAuthenticate needs a SaslHandshake before it"
            return SaslAuthenticateResponse(error_code=IllegalSaslStateError.code, error_message=self.failure)
        try:
            if len(message) > MESSAGE_MAX:
                raise SaslAuthenticationFailedError(f"the message has more than {MESSAGE_MAX} bytes")
            answer = await step(bytes(message))
        except SaslAuthenticationFailedError as error:
            who = f" (user {self.claimed[:80]!r})" if self.claimed else ""
            self.failure = f"authentication with {self._mechanism} failed: {error}{who}"
            await asyncio.sleep(REFUSAL_DELAY_S)
            return SaslAuthenticateResponse(error_code=error.code, error_message=self._auth_failure_message())
        return SaslAuthenticateResponse(auth_bytes=answer, session_lifetime_ms=self._lifetime_ms)

    def _auth_failure_message(self) -> str:
        return _REFUSAL_TEXTS.get(self._mechanism) or (
            f"Authentication failed during {'re-' if self.user else ''}authentication "
            f"due to invalid credentials with SASL mechanism {self._mechanism}"
        )

    def _complete_authentication(self, user: str, valid_ms: int = 0) -> None:
        """The client has proved to be this user, with a credential that is valid for ``valid_ms`` (0: for ever)."""
        if self.user and user != self.user:
            raise SaslAuthenticationFailedError("a re-authentication cannot change the user")
        self.user, self._thread = user, self._identities.again_thread
        self._lifetime_ms = min(filter(None, (valid_ms, self._cluster.config.sasl.max_reauth_ms)), default=0)
        self._ends = self._cluster.loop.time() + (self._lifetime_ms / 1000 or math.inf)

    # The steps of the mechanisms

    async def _authenticate_plain(self, message: bytes) -> bytes:
        self.claimed, password = sasl.parse_plain_message(message)
        account = self._identities.passwords.find_account(self._cluster.image, self.claimed)
        if not await self._cluster.loop.run_in_executor(self._thread, account.verify_password, password):
            raise SaslAuthenticationFailedError("the user is unknown or the password is wrong")
        self._complete_authentication(self.claimed)
        self.account = account
        return b""

    async def _handle_scram_first(self, message: bytes) -> bytes:
        server = ScramServer(self._mechanism, message, secrets.token_hex(24))
        self.claimed, self._step = server.user, partial(self._handle_scram_final, server)
        account = self._scram_account(server)
        return server.build_challenge(account.salt, account.iterations)

    async def _handle_scram_final(self, server: ScramServer, message: bytes) -> bytes:
        # The account is looked up again: a client must not outlive its password by waiting between its two messages.
        account = self._scram_account(server)
        keys = await self._cluster.loop.run_in_executor(self._thread, account.keys)
        answer = server.verify_client_proof(message, keys)
        self._complete_authentication(server.user)
        self.account = account
        return answer

    def _scram_account(self, server: ScramServer) -> Account:
        return self._identities.passwords.find_account(self._cluster.image, server.user, self._mechanism)

    async def _authenticate_oauthbearer(self, message: bytes) -> bytes:
        token, acts_as = sasl.parse_bearer_message(message)
        assert self._identities.tokens is not None
        try:
            bearer = await self._identities.tokens.validate_token(token, self._thread)
        except SaslAuthenticationFailedError as error:
            # RFC 7628, section 3.2.2: the client acknowledges the refusal, and only then does the exchange fail.
            self._step = partial(self._fail_authentication, str(error))
            self.bad_token = f"authentication with {self._mechanism} failed: {error}"
            return _INVALID_TOKEN.encode()
        sasl.check_authorization_id(acts_as, bearer.user)
        left = bearer.expires_ms - self._cluster.system.now_ms()
        self._complete_authentication(
            bearer.user, left if left > 0 else max(1, left + self._cluster.config.sasl.clock_skew_ms)
        )
        return b""

    async def _fail_authentication(self, cause: str, message: bytes) -> bytes:
        raise SaslAuthenticationFailedError(cause)
