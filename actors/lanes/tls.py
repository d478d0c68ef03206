"""The TLS contexts of a node's ports, made from PEM files. Every function raises ``ConfigError``."""

from __future__ import annotations

import ssl
from functools import lru_cache, partial
from typing import NamedTuple

from logeion.wire.errors import ConfigError

from ..config import Config
from ..listeners import Listener
from .watched import Watched, read_file

# The ciphers of TLS 1.2: forward secrecy and authenticated encryption, as in TLS 1.3.
CIPHERS = "@SECLEVEL=2:ECDHE+AESGCM:ECDHE+CHACHA20"
VERSIONS: dict[str, ssl.TLSVersion] = {"1.2": ssl.TLSVersion.TLSv1_2, "1.3": ssl.TLSVersion.TLSv1_3}
_VERIFY = {"none": ssl.CERT_NONE, "requested": ssl.CERT_OPTIONAL, "required": ssl.CERT_REQUIRED}
# SSL_OP_ENABLE_KTLS, for which Python 3.11 has no name.
_KERNEL_TLS = 1 << 3


class _Plan(NamedTuple):
    """What a context is made of. ``section`` is the section of the settings that names the certificate."""

    section: str
    cert_file: str
    key_file: str
    password_file: str
    min_version: str
    ca_file: str = ""
    peer_auth: str = "none"
    dials: bool = False


def listener_context(config: Config, listener: Listener) -> ssl.SSLContext:
    """The present context of a Kafka listener."""
    tls = config.tls
    section, own = ("listeners", listener) if listener.cert_file else ("tls", tls)
    plan = _Plan(section, own.cert_file, own.key_file, tls.key_password_file, tls.min_version)
    if listener.client_auth != "none":
        plan = plan._replace(ca_file=tls.ca_file, peer_auth=listener.client_auth)
    return _watched(plan).get()


def cluster_context(config: Config, *, dials: bool) -> ssl.SSLContext:
    """The present context for one end of a connection between hosts. Each end checks the other's certificate."""
    own, password = config.cluster, config.tls.key_password_file
    return _watched(
        _Plan("cluster", own.cert_file, own.key_file, password, "1.3", own.ca_file, "required", dials)
    ).get()


def http_context(config: Config) -> ssl.SSLContext:
    """A context for the admin HTTP's whole life: each handshake changes to the present certificate."""
    plan = _Plan(
        "http", config.http.cert_file, config.http.key_file, config.tls.key_password_file, config.tls.min_version
    )
    watched = _watched(plan)

    def renew(connection: ssl.SSLSocket | ssl.SSLObject, name: str | None, context: object) -> None:
        connection.context = watched.get()

    first = watched.get()
    first.sni_callback = renew
    return first


def cause_of(error: OSError) -> str:
    """An error of TLS or of a socket in a few words, without OpenSSL's line numbers."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"the peer's certificate is refused: {error.verify_message}"
    return (getattr(error, "reason", "") or "").lower().replace("_", " ") or error.strerror or str(error)


@lru_cache(maxsize=256)
def _watched(plan: _Plan) -> Watched[ssl.SSLContext]:
    """All actors of a process share a context."""
    return Watched((plan.cert_file, plan.key_file, plan.password_file, plan.ca_file), partial(_context, plan))


def _context(plan: _Plan) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT if plan.dials else ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = VERSIONS[plan.min_version]
    context.set_ciphers(CIPHERS)
    # A ticket would let a peer in again after its certificate has expired.
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    if not plan.dials:
        context.num_tickets = 0
    # A host's openssl.cnf may ask for kernel TLS. OpenSSL then repeats a write from the address of the first attempt,
    # which holds another connection's bytes by then (openssl/openssl#21202).
    context.options &= ~_KERNEL_TLS
    context.verify_mode = _VERIFY[plan.peer_auth]
    _load_certificate(context, plan)
    if plan.ca_file:
        load_authorities(context, "cluster.ca_file" if plan.section == "cluster" else "tls.ca_file", plan.ca_file)
    return context


def load_authorities(context: ssl.SSLContext, setting: str, name: str) -> None:
    """Let the context trust the authorities in this file."""
    read_file(setting, name)
    try:
        context.load_verify_locations(name)
    except OSError as error:
        raise ConfigError(f"{setting} {name} must hold certificates in PEM: {cause_of(error)}") from error


def _load_certificate(context: ssl.SSLContext, plan: _Plan) -> None:
    key_file = plan.key_file or plan.cert_file

    def password() -> bytes:
        if not plan.password_file:
            raise ConfigError(f"the key in {key_file} is encrypted: set tls.key_password_file")
        return read_file("tls.key_password_file", plan.password_file, secret=True).rstrip(b"\r\n")

    if b"CERTIFICATE-----" not in read_file(f"{plan.section}.cert_file", plan.cert_file):
        raise ConfigError(f"{plan.section}.cert_file {plan.cert_file} holds no certificate in PEM")
    if b"PRIVATE KEY-----" not in read_file(f"{plan.section}.key_file", key_file):
        raise ConfigError(f"{key_file} holds no private key in PEM: set {plan.section}.key_file to the key's file")
    try:
        context.load_cert_chain(plan.cert_file, key_file, password)
    except ConfigError:
        raise
    except (OSError, ValueError) as error:
        raise ConfigError(
            f"{plan.section}.cert_file {plan.cert_file} cannot be used with the key in {key_file}: {error}; "
            "check that the two belong together, and the password of an encrypted key"
        ) from error
