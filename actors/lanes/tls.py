"""The TLS contexts of a node's ports, made from PEM files. Every function raises ``ConfigError``."""

from __future__ import annotations

import contextlib
import ssl
from functools import lru_cache, partial
from typing import NamedTuple

from msgspec.structs import replace

from logeion.addresses import canonical_host
from logeion.trust import new_ssl_context
from logeion.wire.errors import ConfigError

from ..settings.config import Config
from ..settings.listeners import Listener
from . import pem
from .watched import Watched, read_configured_file

# The ciphers of TLS 1.2: forward secrecy and authenticated encryption, as in TLS 1.3.
CIPHERS = "@SECLEVEL=2:ECDHE+AESGCM:ECDHE+CHACHA20"
VERSIONS: dict[str, ssl.TLSVersion] = {"1.2": ssl.TLSVersion.TLSv1_2, "1.3": ssl.TLSVersion.TLSv1_3}
_VERIFY = {"none": ssl.CERT_NONE, "requested": ssl.CERT_OPTIONAL, "required": ssl.CERT_REQUIRED}


class _Plan(NamedTuple):
    """What a context is made of. ``section`` is the section of the settings that names the certificate."""

    section: str
    cert_file: str
    key_file: str
    password_file: str
    min_version: str
    ca_file: str = ""
    peer_auth: str = "none"
    # The host at which the other nodes dial the cluster port.
    host: str = ""
    # ``cluster.ca_file`` and ``tls.ca_file``, which must not share an authority.
    apart: tuple[str, str] = ("", "")
    # The files that may hold a chain from the one authority to the other.
    chains: tuple[str, ...] = ()


class _Ends(NamedTuple):
    """The context of a port, and that of its peer: this node as a dialler, or a client that trusts the port's chain."""

    port: ssl.SSLContext
    peer: ssl.SSLContext


def _listener_tls_settings(config: Config, listener: Listener) -> _Plan:
    tls = config.tls
    section, own = ("listeners", listener) if listener.cert_file else ("tls", tls)
    plan = _Plan(section, own.cert_file, own.key_file, tls.key_password_file, tls.min_version)
    if listener.client_auth == "none":
        return plan
    of_nodes = config.cluster.ca_file if config.cluster.voters else ""
    plan = plan._replace(ca_file=tls.ca_file, peer_auth=listener.client_auth)
    return plan._replace(apart=(of_nodes, tls.ca_file), chains=tuple(config.cert_files()))


def _cluster_tls_settings(config: Config) -> _Plan:
    own, tls = config.cluster, config.tls
    plan = _Plan("cluster", own.cert_file, own.key_file, tls.key_password_file, "1.3", own.ca_file, "required")
    plan = plan._replace(host=config.cluster_address()[0])
    return plan._replace(apart=(own.ca_file, tls.ca_file), chains=tuple(config.cert_files()))


def _http_tls_settings(config: Config) -> _Plan:
    own, tls = config.http, config.tls
    return _Plan("http", own.cert_file, own.key_file, tls.key_password_file, tls.min_version)


def _registry_tls_settings(config: Config) -> _Plan:
    """The registry requires a client's certificate if all listeners do. It asks for one if that can name a user."""
    listeners, own = config.listeners, config.registry
    like = Listener(client_auth="requested" if listeners.any_takes_user_from_cert else "none")
    if not own.anonymous and all(listener.client_auth == "required" for listener in listeners.all_listeners()):
        like = Listener(client_auth="required")
    if not config.tls.cert_file:
        like = replace(like, cert_file=listeners.cert_file, key_file=listeners.key_file)
    plan = _listener_tls_settings(config, like)
    return plan._replace(section="registry", cert_file=own.cert_file, key_file=own.key_file) if own.cert_file else plan


def listener_ssl_context(config: Config, listener: Listener) -> ssl.SSLContext:
    """The present context of a Kafka listener."""
    return _file_watched_contexts(_listener_tls_settings(config, listener)).get_or_reload().port


def cluster_ssl_context(config: Config, *, dials: bool) -> ssl.SSLContext:
    """The present context for one end of a connection between hosts. Each end checks the other's certificate."""
    ends = _file_watched_contexts(_cluster_tls_settings(config)).get_or_reload()
    return ends.peer if dials else ends.port


def admin_http_ssl_context(config: Config) -> ssl.SSLContext:
    """A context for the admin HTTP's whole life."""
    return _auto_reloading_context(_http_tls_settings(config))


def registry_ssl_context(config: Config) -> ssl.SSLContext:
    """A context for the schema registry's whole life."""
    return _auto_reloading_context(_registry_tls_settings(config))


def _auto_reloading_context(plan: _Plan) -> ssl.SSLContext:
    """Each handshake changes to the present certificate."""
    watched = _file_watched_contexts(plan)

    def use_current_certificate(connection: ssl.SSLSocket | ssl.SSLObject, name: str | None, context: object) -> None:
        connection.context = watched.get_or_reload().port

    first = watched.get_or_reload().port
    first.sni_callback = use_current_certificate
    return first


def find_certificate_problems(config: Config) -> list[str]:
    """Why other nodes or clients would refuse the certificates that this node shows."""
    plans = [
        _listener_tls_settings(config, listener) for listener in config.listeners.all_listeners() if listener.uses_tls
    ]
    plans += [_http_tls_settings(config), *([_cluster_tls_settings(config)] if config.cluster.voters else [])]
    plans += [_registry_tls_settings(config)] if config.registry.is_enabled and config.registry_cert_file() else []
    found = (
        _find_certificate_problem(plan, _file_watched_contexts(plan).get_or_reload())
        for plan in plans
        if plan.cert_file
    )
    return list(dict.fromkeys(filter(None, found)))


def certificate_lacks_hostname(config: Config, listener: Listener, host: str) -> bool:
    """Whether a client refuses the listener's certificate only because that does not name this host."""
    plan = _listener_tls_settings(config, listener)
    ends = _file_watched_contexts(plan).get_or_reload()
    if _find_certificate_problem(plan, ends):
        return False
    ends.peer.check_hostname = True
    flaw = _find_certificate_problem(plan._replace(host=host), ends)
    ends.peer.check_hostname = False
    return bool(flaw)


def format_tls_error(error: OSError) -> str:
    """An error of TLS or of a socket in a few words, without OpenSSL's line numbers."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"the peer's certificate is refused: {error.verify_message}"
    return (getattr(error, "reason", "") or "").lower().replace("_", " ") or error.strerror or str(error)


@lru_cache(maxsize=256)
def _file_watched_contexts(plan: _Plan) -> Watched[_Ends]:
    """All actors of a process share a context. A start and a reload take this one way, so both check the same."""
    files = (plan.cert_file, plan.key_file, plan.password_file, plan.ca_file)
    return Watched(files, partial(_build_context_pair, plan), partial(_find_certificate_problem, plan))


def _build_context_pair(plan: _Plan) -> _Ends:
    port = _build_context(plan, dials=False)
    if plan.section == "cluster":
        peer = _build_context(plan, dials=True)
    else:
        peer = new_ssl_context(dials=True)
        peer.check_hostname = False
        # The file may also hold a key, so only its certificates are loaded.
        chain = pem.extract_certificates(read_configured_file(f"{plan.section}.cert_file", plan.cert_file))
        with contextlib.suppress(ssl.SSLError, ValueError):
            peer.load_verify_locations(cadata=b"".join(chain))
    if all(plan.apart):
        _check_separate_authorities(*plan.apart, plan.chains)
    return _Ends(port, peer)


def _check_separate_authorities(of_nodes: str, of_clients: str, chains: tuple[str, ...]) -> None:
    nodes, clients = read_configured_file("cluster.ca_file", of_nodes), read_configured_file("tls.ca_file", of_clients)
    links: list[bytes] = []
    for name in chains:
        # A file that cannot be read is reported by the port that shows it.
        with contextlib.suppress(ConfigError):
            links += pem.extract_certificates(read_configured_file("cert_file", name))
    if pem.trusts_any(pem.extract_certificates(nodes), pem.extract_certificates(clients), links):
        raise ConfigError(
            "cluster.ca_file and tls.ca_file share an authority, or the cluster's has signed the clients', so every "
            "client could join as a node: give the cluster an authority of its own"
        )


def _find_certificate_problem(plan: _Plan, ends: _Ends) -> str:
    """Why the peer would refuse the certificate; empty if it would not. OpenSSL judges, in a handshake in memory."""
    there, back, mutual = ssl.MemoryBIO(), ssl.MemoryBIO(), plan.section == "cluster"
    try:
        peer = ends.peer.wrap_bio(back, there, server_hostname=canonical_host(plan.host) or None)
        port = ends.port.wrap_bio(there, back, server_side=True)
        while not _try_finish_handshake(peer):
            _try_finish_handshake(port)
            if not back.pending:
                break
        if mutual:
            port.do_handshake()
    except (ssl.SSLError, ValueError) as error:
        cause = str(getattr(error, "verify_message", error)).removesuffix(".")
        if not mutual:
            return (
                f"clients would refuse {plan.section}.cert_file {plan.cert_file}: {cause}; the certificate must be "
                "valid now and allow serverAuth"
            )
        return (
            f"other nodes would refuse cluster.cert_file {plan.cert_file}: {cause}; the certificate must be valid now, "
            f"name {plan.host}, allow serverAuth and clientAuth, and have a chain to cluster.ca_file"
        )
    return ""


def _try_finish_handshake(end: ssl.SSLObject) -> bool:
    with contextlib.suppress(ssl.SSLWantReadError):
        end.do_handshake()
        return True
    return False


def _build_context(plan: _Plan, *, dials: bool) -> ssl.SSLContext:
    context = new_ssl_context(dials=dials)
    context.minimum_version = VERSIONS[plan.min_version]
    context.set_ciphers(CIPHERS)
    # A ticket would let a peer in again after its certificate has expired.
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    if not dials:
        context.num_tickets = 0
    # A host's openssl.cnf may ask for kernel TLS. OpenSSL then repeats a write from the address of the first attempt,
    # which holds another connection's bytes by then (openssl/openssl#21202).
    context.options &= ~ssl.OP_ENABLE_KTLS
    context.verify_mode = _VERIFY[plan.peer_auth]
    _load_certificate(context, plan)
    if plan.ca_file:
        load_ca_certificates(context, "cluster.ca_file" if plan.section == "cluster" else "tls.ca_file", plan.ca_file)
    return context


def load_ca_certificates(context: ssl.SSLContext, setting: str, name: str) -> None:
    """Let the context trust the authorities in this file."""
    text = read_configured_file(setting, name)
    try:
        context.load_verify_locations(name)
    except OSError as error:
        cause = pem.diagnose_missing_newline(text) or format_tls_error(error)
        raise ConfigError(f"{setting} {name} must hold certificates in PEM: {cause}") from error


def _load_certificate(context: ssl.SSLContext, plan: _Plan) -> None:
    key_file = plan.key_file or plan.cert_file

    def read_key_password() -> bytes:
        if not plan.password_file:
            raise ConfigError(f"the key in {key_file} is encrypted: set tls.key_password_file")
        return read_configured_file("tls.key_password_file", plan.password_file, secret=True).rstrip(b"\r\n")

    chain = read_configured_file(f"{plan.section}.cert_file", plan.cert_file)
    if b"CERTIFICATE-----" not in chain:
        raise ConfigError(f"{plan.section}.cert_file {plan.cert_file} holds no certificate in PEM")
    if b"PRIVATE KEY-----" not in read_configured_file(f"{plan.section}.key_file", key_file):
        raise ConfigError(f"{key_file} holds no private key in PEM: set {plan.section}.key_file to the key's file")
    try:
        context.load_cert_chain(plan.cert_file, key_file, read_key_password)
    except ConfigError:
        raise
    except (OSError, ValueError) as error:
        if mistake := pem.diagnose_missing_newline(chain) or pem.diagnose_chain_order(chain):
            raise ConfigError(f"{plan.section}.cert_file {plan.cert_file}: {mistake}") from error
        raise ConfigError(
            f"{plan.section}.cert_file {plan.cert_file} cannot be used with the key in {key_file}: {error}; "
            "check that the two belong together, and the password of an encrypted key"
        ) from error
