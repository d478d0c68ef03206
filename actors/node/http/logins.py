"""``/api/login`` and ``/api/logout``. This node checks the password itself, as its Kafka listeners would."""

from __future__ import annotations

import asyncio
import logging
import math
import secrets
from concurrent.futures import Executor
from functools import cached_property
from typing import Annotated

import msgspec
from msgspec import Meta

from logeion.admin_api.access import LOGIN, Caller, Need
from logeion.console.logins import Attempts, Login, Logins
from logeion.console.routes import Call, HttpError, Route
from logeion.wire import scram
from logeion.wire.errors import ConfigError

from ...gateway.port.passwords import Passwords
from ...runtime.output.log_limit import LogLimit
from ...settings.config import Config
from ..monitor.routes.user_rights import UserRights
from ..monitor.service import Monitor

log: logging.Logger = logging.getLogger(__name__)

# The passwords that wait for the one thread.
CHECKS_MAX = 32
REFUSAL_DELAY_S = 0.1


class Credentials(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of a login."""

    user: Annotated[str, Meta(min_length=1, max_length=1_000)]
    password: Annotated[str, Meta(min_length=1, max_length=4_096)]


def password_mechanisms(config: Config) -> list[str]:
    """The mechanisms by which a password alone lets a client in at some listener."""
    listeners = (listener for listener in config.listeners.all_listeners() if listener.uses_sasl)
    enough = (listener for listener in listeners if not (listener.uses_tls and listener.client_auth == "required"))
    return sorted(
        {name for listener in enough for name in listener.mechanisms or config.sasl.mechanisms} - {"OAUTHBEARER"}
    )


class LoginsApi:
    """The two routes, and the console's ``Users``."""

    def __init__(self, monitor: Monitor, rights: UserRights, config: Config) -> None:
        self._monitor, self._rights, self._config = monitor, rights, config
        self._system = monitor.peers.system
        self._mechanisms = password_mechanisms(config) if config.http.login_ms else []
        self._logins, self._attempts = Logins(), Attempts()
        self._log_limit = LogLimit(self._system.loop.time)
        self._checks = 0
        self.routes: list[Route] = [
            Route("/api/login", Need.NOTHING, self._login, post=True),
            Route("/api/logout", Need.NOTHING, self._logout, post=True),
        ]

    @cached_property
    def _passwords(self) -> Passwords:
        return Passwords(self._config.sasl.users_file)

    @cached_property
    def _executor(self) -> Executor:
        return self._system.create_executor(1, "logins")

    def _find_valid_login(self, token: str) -> Login | None:
        login = self._logins.find(token, self._system.loop.time())
        if login is not None and login.stamp != self._passwords.credential_fingerprint(
            self._monitor.node_state.image, login.user
        ):
            self._logins.remove(token)
            return None
        return login

    def user_for_login_token(self, login: str) -> str:
        found = self._find_valid_login(login)
        return found.user if found else ""

    def access_info(self, caller: Caller) -> dict[str, object]:
        login = self._find_valid_login(caller.login) if caller.user else None
        return {
            "user": login and login.user,
            "expires_ms": login and self._expires_ms(login),
            "ended": bool(caller.login) and login is None,
            "login": bool(self._mechanisms) and not caller.exposure,
            "no_login": caller.exposure if self._mechanisms else "",
            "may": self._rights.allowed_cluster_actions(caller),
        }

    def _expires_ms(self, login: Login) -> int:
        return self._system.unskewed_now_ms() + round((login.until - self._system.loop.time()) * 1000)

    async def _login(self, call: Call) -> object:
        host, source, loop = call.caller.host, call.caller.source, self._system.loop
        if not self._mechanisms:
            hint = "a listener must take passwords, and http.login_ms must not be 0"
            raise HttpError(403, "users cannot log in at this node", hint)
        if call.caller.exposure:
            raise HttpError(403, call.caller.exposure)
        given = call.parse_body(Credentials)
        if self._checks >= CHECKS_MAX or not self._monitor.node_state.caught_up:
            raise HttpError(503, "this node cannot check a password now", "try again")
        if wait_s := self._attempts.admit_or_delay(source, given.user, loop.time()):
            raise HttpError(429, f"too many logins have failed: wait {math.ceil(wait_s)} s")
        stamp = await self._verify_password(given)
        if stamp is None:
            if self._log_limit.should_log(source, "login"):
                log.warning("a login to the console from %s has failed for the user %r", source, given.user[:80])
            await asyncio.sleep(REFUSAL_DELAY_S)
            raise HttpError(401, "the user is unknown or the password is wrong")
        self._attempts.on_login_succeeded(source, given.user)
        token = LOGIN + secrets.token_urlsafe(32)
        login = Login(given.user, stamp, loop.time() + self._config.http.login_ms / 1000)
        self._logins.add(token, login, loop.time())
        self._monitor.chronicle.record_user_action("info", "login", given.user, host, "has logged in")
        return {"token": token, "user": given.user, "expires_ms": self._expires_ms(login)}

    async def _verify_password(self, given: Credentials) -> bytes | None:
        """The stamp of the password, if the password is right."""
        image, user = self._monitor.node_state.image, given.user
        offered = list(scram.HASHES) if "PLAIN" in self._mechanisms else self._mechanisms
        mechanism = next((name for name in offered if image.security.credential(user, name)), offered[0])
        try:
            account, stamp = (
                self._passwords.find_account(image, user, mechanism),
                self._passwords.credential_fingerprint(image, user),
            )
        except ConfigError as error:
            log.error("no user can log in to the console: %s", error)
            raise HttpError(503, "this node cannot read its users", "look into its log") from error
        self._checks += 1
        try:
            right = await self._system.loop.run_in_executor(self._executor, account.verify_password, given.password)
        finally:
            self._checks -= 1
        return stamp if right else None

    async def _logout(self, call: Call) -> object:
        self._logins.remove(call.caller.login)
        return {}
