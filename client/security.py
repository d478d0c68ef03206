"""How a client secures its connections: the settings of TLS and SASL, checked before any connection is made."""

from __future__ import annotations

import logging
import os
import ssl
import stat
from collections.abc import Awaitable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, Protocol, TypedDict

from logeion.spelling import expand_home
from logeion.trust import new_ssl_context
from logeion.wire.errors import ConfigError

from . import stores

log: logging.Logger = logging.getLogger("logeion.client")

_FILES = ("ssl_cafile", "ssl_crlfile", "ssl_certfile", "ssl_keyfile")
# A profile for PEM files, or without TLS, may have these too.
STORE_PASSWORDS = ("ssl_truststore_password", "ssl_keystore_password")


class TokenProvider(Protocol):
    """The source of tokens for OAUTHBEARER."""

    def token(self) -> str | Awaitable[str]:
        """A valid token. It is asked for at each authentication, in a thread.

        An exception fails the client's first login. Later ones are retried, like a broker that is down.
        """


class SecuritySettings(TypedDict, total=False):
    """Settings of TLS and SASL."""

    security_protocol: Literal["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]
    """The listener's protocol. The other TLS and SASL settings are refused without it. Default: plaintext."""
    ssl_context: ssl.SSLContext | None
    """Your own TLS context. It replaces all other ``ssl_*`` settings."""
    ssl_check_hostname: bool
    """Whether the broker's certificate must match its host name. Default: ``True``."""
    ssl_verify: bool
    """With ``False`` any certificate is accepted, so anybody can pose as the broker. Default: on."""
    ssl_min_version: Literal["TLSv1.2", "TLSv1.3"]
    """The oldest TLS version to accept. Default: TLS 1.2."""
    ssl_cafile: str | os.PathLike[str] | None
    """The trusted CAs: a PEM file, a PKCS12 store, or a folder after ``openssl rehash``. Default: the system's."""
    ssl_cadata: str | None
    """The trusted CAs, as PEM text."""
    ssl_certfile: str | os.PathLike[str] | None
    """The client's certificate: a PEM file, or a PKCS12 store with the key. A renewed file is read again."""
    ssl_keyfile: str | os.PathLike[str] | None
    """The private key of ``ssl_certfile``."""
    ssl_password: str | None
    """The password of an encrypted private key."""
    ssl_truststore_password: str | None
    """The password of a PKCS12 store in ``ssl_cafile``."""
    ssl_keystore_password: str | None
    """The password of a PKCS12 store in ``ssl_certfile``."""
    ssl_crlfile: str | os.PathLike[str] | None
    """A certificate revocation list in PEM format."""
    ssl_ciphers: str | None
    """The allowed ciphers, in OpenSSL's format. The list does not limit TLS 1.3."""
    sasl_mechanism: Literal["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"] | None
    """How the client logs in. Both SASL protocols need it."""
    sasl_plain_username: str | None
    """The user's name, for PLAIN and SCRAM."""
    sasl_plain_password: str | None
    """The user's password, for PLAIN and SCRAM."""
    sasl_oauth_token_provider: TokenProvider | None
    """For OAUTHBEARER: an object whose ``token()``, plain or async, returns a valid token."""


@dataclass
class Login:
    """A SASL mechanism and its credentials. ``accepted``: a broker has accepted them at least once."""

    mechanism: str
    user: str = ""
    password: str = field(default="", repr=False)
    tokens: TokenProvider | None = field(default=None, repr=False)
    accepted: bool = field(default=False, compare=False)


class TlsFiles:
    """The context for the ``ssl_*`` settings. It is made again when their files change. Raises ConfigError."""

    def __init__(self, settings: Mapping[str, Any]) -> None:
        self._settings = {name: value for name, value in settings.items() if name.startswith("ssl_")}
        self._context = build_tls_context(settings)
        # The program may change its working directory.
        paths = {name: Path(expand_home(settings[name])).absolute() for name in _FILES if settings.get(name)}
        self._settings.update(paths)
        self._paths = list(paths.values())
        self._stamps = self._stat_files()

    def current_context(self) -> ssl.SSLContext:
        """The last good context stays while a file is missing or unusable: certificate and key change one by one."""
        stamps = self._stat_files()
        if stamps and stamps != self._stamps:
            self._stamps = stamps
            try:
                self._context = build_tls_context(self._settings)
            except ConfigError as error:
                log.warning("the earlier TLS files stay in use: %s", error)
        return self._context

    def _stat_files(self) -> list[tuple[int, int, int]]:
        """Empty if a file is missing, or is a pipe, which can be read only once."""
        try:
            found = [path.stat() for path in self._paths]
        except OSError:
            return []
        if any(stat.S_ISFIFO(file.st_mode) for file in found):
            return []
        return [(file.st_ino, file.st_size, file.st_ctime_ns) for file in found]


@dataclass(frozen=True)
class Security:
    """What each connection does before its first request."""

    context: ssl.SSLContext | TlsFiles | None = None
    login: Login | None = None

    @property
    def current_tls_context(self) -> ssl.SSLContext | None:
        """The TLS context for the next connection."""
        return self.context.current_context() if isinstance(self.context, TlsFiles) else self.context

    @property
    def protocol(self) -> str:
        """The value of ``security_protocol``."""
        return ("SASL_" if self.login else "") + ("SSL" if self.context else "PLAINTEXT")


PLAINTEXT: Security = Security()


def security_from_settings(settings: Mapping[str, Any]) -> Security:
    """The security that these checked settings ask for. Reads the files that they name. Raises ConfigError."""
    protocol = settings.get("security_protocol")
    if protocol is None:
        # The records of a user who forgot the protocol would travel in the clear.
        for name in SecuritySettings.__annotations__:
            if settings.get(name) and name not in STORE_PASSWORDS:
                raise ConfigError(f"{name} needs security_protocol: set it to SSL, SASL_SSL or SASL_PLAINTEXT")
        return PLAINTEXT
    return Security(
        (settings.get("ssl_context") or TlsFiles(settings)) if protocol.endswith("SSL") else None,
        _login_from_settings(settings) if protocol.startswith("SASL") else None,
    )


def _login_from_settings(settings: Mapping[str, Any]) -> Login:
    mechanism = settings.get("sasl_mechanism")
    if mechanism is None:
        raise ConfigError("SASL needs sasl_mechanism: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER")
    if mechanism == "OAUTHBEARER":
        tokens = settings.get("sasl_oauth_token_provider")
        if not callable(getattr(tokens, "token", None)):
            raise ConfigError("OAUTHBEARER needs sasl_oauth_token_provider: an object with the method token()")
        return Login(mechanism, tokens=tokens)
    for name in ("sasl_plain_username", "sasl_plain_password"):
        if not settings.get(name) or not isinstance(settings[name], str):
            raise ConfigError(f"{mechanism} needs {name}, as text")
    return Login(mechanism, settings["sasl_plain_username"], settings["sasl_plain_password"])


def build_tls_context(settings: Mapping[str, Any]) -> ssl.SSLContext:
    """The context that the ``ssl_*`` settings ask for. Reads the files that they name. Raises ConfigError."""
    context = new_ssl_context(dials=True)
    context.check_hostname = settings.get("ssl_check_hostname", True)
    if settings.get("ssl_verify") is False:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if settings.get("ssl_min_version") == "TLSv1.3":
        context.minimum_version = ssl.TLSVersion.TLSv1_3
    elif context.minimum_version < ssl.TLSVersion.TLSv1_2:  # Debian's Python sets no minimum
        context.minimum_version = ssl.TLSVersion.TLSv1_2
    if settings.get("ssl_keyfile") and not settings.get("ssl_certfile"):
        raise ConfigError("ssl_keyfile needs ssl_certfile: name the certificate of this key")
    if not settings.get("ssl_cafile") and not settings.get("ssl_cadata"):
        context.load_default_certs()
    if settings.get("ssl_crlfile"):
        context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
    for name in ("ssl_cafile", "ssl_cadata", "ssl_crlfile", "ssl_certfile", "ssl_ciphers"):
        try:
            if settings.get(name):
                _load_tls_setting(context, name, settings)
        except (OSError, TypeError, ValueError) as cause:
            raise _unusable_tls_file_error(name, settings, cause) from cause
    return context


def _load_tls_setting(context: ssl.SSLContext, name: str, settings: Mapping[str, Any]) -> None:
    if name == "ssl_cafile" and (store := stores.read_pkcs12(expand_home(settings[name]))):
        stores.load_truststore(context, store, settings.get("ssl_truststore_password"))
    elif name == "ssl_certfile" and (store := stores.read_pkcs12(expand_home(settings[name]))):
        stores.load_keystore(context, store, settings.get("ssl_keystore_password") or settings.get("ssl_password"))
    elif name == "ssl_certfile":
        key = expand_home(settings["ssl_keyfile"]) if settings.get("ssl_keyfile") else None
        # Without a password OpenSSL would ask for one at the terminal.
        context.load_cert_chain(expand_home(settings[name]), key, settings.get("ssl_password") or "")
    elif name == "ssl_ciphers":
        context.set_ciphers(settings[name])
    elif name == "ssl_cadata":
        context.load_verify_locations(cadata=settings[name])
    elif (path := Path(expand_home(settings[name]))).is_dir():
        if not any(path.glob("????????.*0")):
            raise ValueError("OpenSSL finds the certificates in a folder only after `openssl rehash FOLDER`")
        context.load_verify_locations(capath=path)
    else:
        context.load_verify_locations(path)


def _unusable_tls_file_error(name: str, settings: Mapping[str, Any], cause: Exception) -> ConfigError:
    which = name if name == "ssl_cadata" else f"{name} {str(settings[name])!r}"
    advice = {
        "ssl_certfile": "check that it and ssl_keyfile are PEM files of one key, and check ssl_password",
        "ssl_ciphers": "write a list of OpenSSL's names",
        "ssl_cafile": "it must be in PEM format, or a PKCS12 store",
    }.get(name, "it must be in PEM format")
    if isinstance(cause, stores.StoreError):
        return ConfigError(f"{which} cannot be used: {cause}")
    return ConfigError(f"{which} cannot be used: {getattr(cause, 'strerror', None) or cause}; {advice}")
