"""The checks of listeners, TLS and SASL before a node starts. Every function raises ``ConfigError``."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterator
from typing import get_args

from logeion.wire.errors import ConfigError

from ..lanes.cluster_port import load_secret
from ..lanes.tls import admin_http_ssl_context, certificate_lacks_hostname, cluster_ssl_context, registry_ssl_context
from ..settings.addresses import is_wildcard_host, parse_address
from ..settings.config import Config
from ..settings.container import list_security_warnings
from ..settings.listeners import Listener, SecurityProtocol


def check_listeners(config: Config) -> None:
    """Check the Kafka listeners and the HTTP ports, and read the files that they name."""
    listeners = config.listeners.all_listeners()
    labels = [listener.effective_name for listener in listeners]
    for listener in listeners:
        if labels.count(listener.effective_name) > 1:
            raise ConfigError(f"two listeners are called {listener.effective_name}: give each of listeners.more a name")
        try:
            _check_listener(listener)
        except ConfigError as error:
            raise ConfigError(f"the listener {listener.effective_name}: {error}") from error
    if config.listeners.any_uses_tls_or_sasl:
        from ..gateway.port.identities import Identities

        Identities(config)
    if config.http.cert_file:
        admin_http_ssl_context(config)
    elif config.http.key_file:
        raise ConfigError("http.key_file needs http.cert_file")
    if config.registry.key_file and not config.registry.cert_file:
        raise ConfigError("registry.key_file needs registry.cert_file")
    if config.registry.is_enabled and config.registry_cert_file():
        registry_ssl_context(config)


def _check_listener(listener: Listener) -> None:
    """Refuse, among other faults, a listener that looks more secure than it is."""
    if not listener.bind:
        raise ConfigError("bind is empty")
    if listener.advertise:
        parse_address(listener.advertise, 0)
    if listener.effective_name in get_args(SecurityProtocol) and listener.effective_name != listener.protocol:
        raise ConfigError(
            f'its protocol is {listener.protocol}: set protocol = "{listener.effective_name}", or another name'
        )
    if not listener.uses_tls and (listener.cert_file or listener.client_auth != "none"):
        raise ConfigError(f"cert_file and client_auth need the protocol SSL or SASL_SSL, not {listener.protocol}")
    if not listener.uses_sasl and listener.mechanisms:
        raise ConfigError(f"mechanisms need the protocol SASL_SSL or SASL_PLAINTEXT, not {listener.protocol}")
    if listener.key_file and not listener.cert_file:
        raise ConfigError("key_file needs cert_file")


def check_cluster_auth(config: Config) -> None:
    """Check how the hosts of a cluster prove themselves: by certificates, by the secret, or by either."""
    cluster = config.cluster
    if not cluster.tls_only:
        load_secret(config)
    if not (cluster.cert_file or cluster.key_file or cluster.ca_file or cluster.tls_optional):
        return
    if not (cluster.cert_file and cluster.ca_file):
        raise ConfigError(
            "TLS between hosts needs cluster.cert_file, cluster.key_file and cluster.ca_file; "
            "`logeion generate certs` makes them"
        )
    cluster_ssl_context(config, dials=False)


def security_warnings(config: Config) -> Iterator[str]:
    """Warnings about checked settings that work, but are probably a mistake."""
    yield from list_security_warnings(config)
    listeners = config.listeners.all_listeners()
    for listener in listeners:
        host = parse_address(listener.advertise, 0)[0] if listener.advertise else listener.bind[0]
        if listener.uses_tls and not is_wildcard_host(host) and certificate_lacks_hostname(config, listener, host):
            yield (
                f"the listener {listener.effective_name} advertises {host}, "
                "which its certificate does not name: clients that "
                "check host names will refuse it"
            )
    keys = [
        config.tls.key_file,
        config.cluster.key_file,
        config.http.key_file,
        config.registry.key_file,
        *(listener.key_file for listener in listeners),
    ]
    for name in sorted({config.http.token_file, *keys} - {""}):
        with contextlib.suppress(OSError):
            if os.stat(name).st_mode & stat.S_IRWXO:
                yield f"{name} holds a secret, but is open to all users of this host; give it mode 0600 or 0440"
