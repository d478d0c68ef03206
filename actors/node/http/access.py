"""The admin token of a node, and the guard of its admin HTTP, as the settings say. Blocking."""

from __future__ import annotations

import logging
import os
import socket
import sys
from pathlib import Path

from logeion.addresses import canonical_host, is_loopback
from logeion.admin_api.access import Guard, parse_host_header
from logeion.console import tokens
from logeion.wire.errors import ConfigError

from ...lanes.cluster_port import load_secret
from ...settings.addresses import format_address, is_wildcard_host, parse_address
from ...settings.config import Config
from ...settings.container import VOLUME

log: logging.Logger = logging.getLogger(__name__)


def configured_admin_token(config: Config) -> str:
    """The admin token that the settings determine; empty if the node draws its own. Raises ``ConfigError``."""
    name = config.http.token_file
    if not name:
        return tokens.derive_token(load_secret(config), tokens.ADMIN) if config.cluster.secret_file else ""
    token = tokens.read_token_file(Path(name))
    if not token:
        raise ConfigError(
            f"http.token_file {name} cannot be read, or does not hold 16 to 512 letters and digits; to make one: "
            f"(umask 077; head -c 24 /dev/urandom | base64 > {name})"
        )
    return token


def create_guard_and_save_tokens(config: Config, data_dir: Path) -> Guard:
    """The node's guard. Also writes the tokens into the data directory. Raises ``ConfigError``."""
    token = configured_admin_token(config) or tokens.read_token_file(data_dir / tokens.ADMIN) or os.urandom(16).hex()
    try:
        tokens.write_token_files(data_dir, token)
    except OSError as error:
        # A node on a full disk still serves.
        log.warning("the admin token cannot be written: %s", error)
    addresses = [section.advertise for section in config.listeners.all_listeners()] + [config.cluster.advertise]
    advertised = [parse_address(address, 0)[0] for address in addresses if address]
    return Guard(
        token=token,
        read_token=tokens.derive_token(token.encode(), tokens.READ),
        private=config.has_private_http(),
        open_records=not _requires_auth(config) and all(map(is_loopback, config.http.bind)),
        hosts=frozenset(
            [*map(parse_host_header, config.http.hosts), *map(canonical_host, (*advertised, socket.gethostname()))]
        ),
    )


def _requires_auth(config: Config) -> bool:
    """Whether a Kafka client may need credentials or a permission to read records."""
    return config.acls.enabled or any(listener.protocol != "PLAINTEXT" for listener in config.listeners.all_listeners())


def console_address(config: Config, admin: str) -> str:
    """The address of the console for a browser on this host; ``admin`` is the bound address."""
    host, port = parse_address(admin.rpartition("//")[2], 0)
    scheme = "https" if config.http.cert_file else "http"
    return f"{scheme}://{format_address('localhost' if is_wildcard_host(host) else host, port)}"


def console_link_for_banner(address: str, token_file: str) -> str:
    """The console's address, with the token if the output goes to a terminal and not into a log.

    An engine logs a container's terminal too. A browser sends the part behind ``#`` to no server.
    """
    is_logged = not sys.stdout.isatty() or VOLUME in os.environ
    token = "" if is_logged else tokens.read_token_file(Path(token_file))
    return f"{address}/#token={token}" if token else address
