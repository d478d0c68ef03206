"""Who a client of the REST API is. It proves itself as it would at a Kafka listener of this node.

Basic stands for PLAIN and SCRAM, Bearer for OAUTHBEARER. Without either, a client's certificate names the user.
"""

from __future__ import annotations

import asyncio
import base64
import logging

from logeion.wire.errors import SaslAuthenticationFailedError
from logeion.wire.sasl import OAUTHBEARER

from ..gateway.port.identities import Identities
from ..gateway.port.sasl_session import REFUSAL_DELAY_S
from ..gateway.port.subjects import certificate_subject, map_subject_to_user
from ..runtime.cluster.cluster_view import ClusterView
from ..runtime.cluster.permissions import Permissions
from ..runtime.output.log_limit import LogLimit
from ..settings.listeners import ANONYMOUS
from .errors import Code, RegistryError

log: logging.Logger = logging.getLogger(__name__)


class Logins:
    """The constructor raises ``ConfigError``."""

    def __init__(self, cluster: ClusterView) -> None:
        config = cluster.config
        self._cluster = cluster
        self._identities = Identities(config)
        self._log_limit = LogLimit(cluster.loop.time)
        with_sasl = [listener for listener in config.listeners.all_listeners() if listener.uses_sasl]
        offered = {mechanism for listener in with_sasl for mechanism in self._identities.sasl_mechanisms(listener)}
        self._schemes = sorted({"Bearer" if mechanism == OAUTHBEARER else "Basic" for mechanism in offered})

    @property
    def www_authenticate_header(self) -> str:
        """The header WWW-Authenticate."""
        return ", ".join(f'{scheme} realm="logeion"' for scheme in self._schemes)

    async def authenticate(self, authorization: str, certificate: bytes | None, host: str) -> Permissions:
        """The rights of the client with this header and this certificate. Raises ``RegistryError``."""
        try:
            user = await self._identify_user(authorization, certificate)
        except SaslAuthenticationFailedError as error:
            if self._log_limit.should_log(host, "login"):
                log.warning("a client at %s is refused: %s", host, error)
            await asyncio.sleep(REFUSAL_DELAY_S)
            raise RegistryError(Code.NO_LOGIN, "authentication failed: the credentials are not valid") from None
        except ConnectionError as error:
            raise RegistryError(Code.TIMED_OUT, str(error)) from None
        if not user and self._cluster.config.registry_needs_login():
            ways = " or ".join(f"Authorization: {scheme}" for scheme in self._schemes) or "a certificate"
            raise RegistryError(Code.NO_LOGIN, f"this registry needs a user of the cluster: send {ways}")
        return Permissions(self._cluster.access, f"User:{user}" if user else ANONYMOUS, host)

    async def _identify_user(self, authorization: str, certificate: bytes | None) -> str:
        """The user's name; empty if the client has shown nothing that this node checks."""
        scheme, _, secret = authorization.partition(" ")
        identities, scheme = self._identities, scheme.capitalize()
        if scheme == "Basic" and scheme in self._schemes:
            return await self._verify_basic_auth(secret)
        if scheme == "Bearer" and identities.tokens is not None:
            return (await identities.tokens.validate_token(secret.strip(), identities.first_thread)).user
        if certificate is None or not self._cluster.config.listeners.any_takes_user_from_cert:
            return ""
        try:
            subject = await self._cluster.loop.run_in_executor(
                identities.first_thread, certificate_subject, certificate
            )
        except ValueError as error:
            raise SaslAuthenticationFailedError(f"the certificate's subject cannot be read: {error}") from error
        if not (user := map_subject_to_user(identities.rules, subject)):
            raise SaslAuthenticationFailedError(f"tls.principal_rules give no user for the certificate: {subject!r}")
        return user

    async def _verify_basic_auth(self, secret: str) -> str:
        try:
            user, _, password = base64.b64decode(secret.strip(), validate=True).decode().partition(":")
        except ValueError:
            raise SaslAuthenticationFailedError("the header is not USER:PASSWORD in base64") from None
        account = self._identities.passwords.find_account(self._cluster.image, user)
        if not await self._cluster.loop.run_in_executor(
            self._identities.first_thread, account.verify_password, password
        ):
            raise SaslAuthenticationFailedError(f"the user {user[:80]!r} is unknown or the password is wrong")
        return user
