"""Where a client's schema registry is, and how the client logs in there."""

from __future__ import annotations

import asyncio
import inspect
import re
import ssl
from base64 import b64encode
from typing import cast
from urllib.parse import SplitResult, unquote, urlsplit

from logeion.wire import apis
from logeion.wire.errors import ConfigError, LogeionError

from .. import clock
from ..errors import ClosedError, RegistryUnavailableError, said
from ..net.cluster import Cluster
from ..net.retries import retry_advice
from ..security import STORE_PASSWORDS, TokenProvider, build_tls_context

# The broker's setting that names the broker's own registry, and how many brokers are asked for it.
URL_SETTING, BROKERS_ASKED = "logeion.registry.url", 5
_DESCRIBE_CONFIGS, _BROKER = 32, 4
_TLS_SETTINGS = ("ssl_cafile", "ssl_certfile", "ssl_keyfile", "ssl_password")


class NoRegistryError(ConfigError):
    """No URL of a registry is given, and the brokers run no registry."""


def format_url_without_login(url: SplitResult) -> str:
    """The URL without its user and password."""
    return url._replace(netloc=url.netloc.rpartition("@")[2]).geturl()


def _parse_registry_url(text: str) -> SplitResult:
    try:
        url = urlsplit(text)
        if url.scheme in ("http", "https") and url.hostname and url.port != 0 and not (url.query or url.fragment):
            url.hostname.encode("idna")
            if re.fullmatch(r"[!-~]+", format_url_without_login(url)):
                return url
    except ValueError:
        pass  # reported below, because the library's own text may show a part of a password
    hidden = re.sub(r"(?<=//).*@|^[^/]*@", "…@", text)
    raise ConfigError(f"{hidden!r} is not the URL of a schema registry: write http://HOST:PORT or https://HOST:PORT")


class Access:
    """The URLs, the TLS context and the login, from the settings of a cluster or from its brokers."""

    def __init__(self, cluster: Cluster) -> None:
        """Raises ConfigError."""
        self._cluster = cluster
        self._settings = settings = cluster.settings
        given = settings.get("schema_registry_url") or ""
        texts = given if isinstance(given, list | tuple) else str(given).split(",")
        self._given = [_parse_registry_url(str(text).strip()) for text in texts if str(text).strip()]
        self._tls: ssl.SSLContext | None = None
        if settings.get("basic_auth_user_info") and ":" not in settings["basic_auth_user_info"]:
            raise ConfigError("basic_auth_user_info must be USER:PASSWORD")

    async def discover_urls(self) -> list[SplitResult]:
        """The URLs to try. Raises NoRegistryError, and RegistryUnavailableError if no broker answers."""
        if self._given:
            return list(self._given)
        brokers = list(self._cluster.metadata.brokers)[:BROKERS_ASKED]
        answers = await asyncio.gather(*map(self._fetch_url_from_broker, brokers))
        if urls := [_parse_registry_url(answer) for answer in answers if answer and isinstance(answer, str)]:
            return urls
        if "" in answers:
            raise NoRegistryError(
                "no schema registry is known: set schema_registry_url, or start the brokers with --registry-port"
            )
        cause = next((said(answer) for answer in answers if isinstance(answer, Exception)), "no broker is known")
        raise RegistryUnavailableError(f"the brokers cannot be asked for their schema registry: {cause}")

    async def _fetch_url_from_broker(self, broker: int) -> str | Exception:
        resource = apis.DescribeConfigsResource(
            resource_type=_BROKER, resource_name=str(broker), configuration_keys=[URL_SETTING]
        )
        try:
            async with clock.timeout(self._cluster.connect_timeout_s):
                answer = await self._cluster.call(
                    _DESCRIBE_CONFIGS, apis.DescribeConfigsRequest(resources=[resource]), node=broker
                )
        except ClosedError:
            raise
        except LogeionError as error:
            return error if retry_advice(error).retry else ""
        except TimeoutError:
            return TimeoutError(f"broker {broker} does not answer")
        # Other brokers do not have this setting, or do not show their settings to this user.
        results = cast(apis.DescribeConfigsResponse, answer).results
        return next((each.value or "" for result in results for each in result.configs if each.name == URL_SETTING), "")

    async def tls_context_for(self, url: SplitResult) -> ssl.SSLContext | None:
        """The TLS context for this URL. Raises ConfigError."""
        if url.scheme == "https" and self._tls is None:
            self._tls = await asyncio.to_thread(self._new_tls_context)  # it reads files
        return self._tls if url.scheme == "https" else None

    def _new_tls_context(self) -> ssl.SSLContext:
        own = {name: self._settings.get(f"schema_registry_{name}") for name in _TLS_SETTINGS}
        if any(own.values()):
            own |= {name: self._settings.get(f"schema_registry_{name}") for name in STORE_PASSWORDS}
            try:
                return build_tls_context(own)
            except ConfigError as error:
                raise ConfigError(f"schema_registry_{error}") from error
        if (brokers := self._cluster.security.current_tls_context) and (
            not self._given or self._settings.get("ssl_context")
        ):
            return brokers
        # A registry of another maker may have a public certificate, while the brokers have a private one.
        context = build_tls_context(
            {name: self._settings.get(name) for name in (*_TLS_SETTINGS, *STORE_PASSWORDS, "ssl_cadata")}
        )
        context.load_default_certs()
        return context

    async def auth_headers(self, url: SplitResult) -> dict[str, str]:
        """The header that logs in at this URL, if there is a login. Raises ConfigError."""
        settings, security = self._settings, self._cluster.security
        user_info, token = settings.get("basic_auth_user_info"), settings.get("bearer_auth_token")
        if not user_info and url.username is not None:
            user_info = f"{unquote(url.username)}:{unquote(url.password or '')}"
        if not user_info and not token and (login := security.login) is not None:
            # Unasked, the brokers' login goes only to their own registry, and never less protected than to them.
            in_clear = security.current_tls_context is None and not login.mechanism.startswith("SCRAM")
            to_own = not self._given and (
                in_clear or (url.scheme == "https" and security.current_tls_context is not None)
            )
            if to_own or settings.get("basic_auth_credentials_source", "").upper() == "SASL_INHERIT":
                user_info, token = f"{login.user}:{login.password}", login.tokens
        if token:
            return {"authorization": f"Bearer {await _resolve_token(token)}"}
        return {"authorization": f"Basic {b64encode(user_info.encode()).decode()}"} if user_info else {}


async def _resolve_token(source: str | TokenProvider) -> str:
    token = source if isinstance(source, str) else await asyncio.to_thread(source.token)
    text = await token if inspect.isawaitable(token) else token
    if not isinstance(text, str) or not re.fullmatch(r"[!-~]+", text.strip()):
        raise ConfigError("the token for the schema registry must be one word of ASCII characters")
    return text.strip()
