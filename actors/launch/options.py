"""The flags of the commands that run nodes, and the checks of the settings before anything starts."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping
from pathlib import Path

import msgspec

from logeion.addresses import canonical_host, is_loopback, is_valid_host
from logeion.wire.errors import ConfigError

from ..settings.addresses import is_wildcard_host
from ..settings.config import Config
from ..settings.loading import Loaded
from .claim import StartError, unusable_directory_error
from .image_settings import load_config_with_image_layers
from .own_files import META, NODES
from .secured import check_cluster_auth


class Options(msgspec.Struct, frozen=True, kw_only=True):
    """The flags of a command; None for a flag that was not given.

    ``tied_to_fd`` is an inherited pipe: its end of file tells the command to stop. ``guarded``: other hosts may reach
    this node only if it has a secret (``require_secret_if_exposed``).
    """

    port: int | None = None
    admin_port: int | None = None
    registry_port: int | None = None
    bind: list[str] | None = None
    advertise: str | None = None
    image_command: bool = False
    data: Path | None = None
    fresh: bool = False
    ready_file: Path | None = None
    tied_to_fd: int | None = None
    config_file: Path | None = None
    guarded: bool = False

    def format_command_line(self, nodes: int = 1, *, fresh: bool = False, data: Path | None = None) -> str:
        """The command line that runs ``nodes`` nodes with these flags, for the hint of an error."""
        words = ["logeion", "serve" if self.guarded else "up"]
        given = (
            ("-n", nodes if nodes > 1 else None),
            ("--port", self.port),
            ("--admin-port", self.admin_port),
            ("--registry-port", self.registry_port),
            *(("--bind", address) for address in self.bind or []),
            ("--advertise", self.advertise),
            ("--config", self.config_file),
            ("--data", data or self.data),
            ("--ready-file", self.ready_file),
        )
        for flag, value in given:
            if value is not None:
                words += [flag, str(value)]
        if self.image_command:
            words.append("--image-command")
        return shlex.join([*words, "--fresh"] if fresh else words)


def settings_from_flags(options: Options) -> dict[str, object]:
    """The settings that flags can set, with the flags' values."""
    return {
        "listeners.port": options.port,
        "listeners.bind": options.bind,
        "listeners.advertise": options.advertise,
        "http.port": options.admin_port,
        "registry.port": options.registry_port,
        "node.data_dir": None if options.data is None else str(options.data),
    }


def load_settings(options: Options, defaults: Mapping[str, object] | None = None, nodes: int = 1) -> Loaded:
    """The settings in force with these flags, this process's environment and the file. Raises ``StartError``."""
    defaults = {"chaos.enabled": not options.guarded, **(defaults or {})}
    try:
        return load_config_with_image_layers(
            options.config_file,
            os.environ,
            settings_from_flags(options),
            defaults,
            image_command=options.image_command,
            opens_listener=not options.guarded,
            nodes=nodes,
            tries_ports=True,
        )
    except ConfigError as error:
        raise StartError(str(error), "correct this error; `logeion config show` then lists all settings") from error


def check_tied_fd(descriptor: int | None) -> None:
    """Raises ``StartError`` if this is not an open descriptor."""
    try:
        if descriptor is not None:
            os.fstat(descriptor)
    except OSError as error:
        raise StartError(
            f"--tied-to-fd: descriptor {descriptor} is not open", "leave out --tied-to-fd, which is for logeion.testing"
        ) from error


def count_nodes_in_directory(directory: Path) -> int:
    """The number of nodes whose data the directory holds. Raises ``StartError`` if it cannot be read."""
    try:
        if (directory / META).exists():
            return 1
        # The content of NODES is checked later, when it is needed.
        return max(2, sum(1 for _ in directory.glob("node-*"))) if (directory / NODES).exists() else 0
    except OSError as error:
        raise unusable_directory_error(directory, error) from error


def check_directory_layout(options: Options, directory: Path, nodes: int, there: int) -> None:
    """Refuse to run one node on the data of several, or several on the data of one.

    ``there`` is the number of nodes whose data the directory holds. Raises ``StartError`` with commands that would
    work.
    """
    if options.fresh or not there or (there == 1) == (nodes == 1):
        return
    if options.guarded:
        raise StartError(f"{directory} holds the data of {there} nodes of one machine", "name another --data")
    beside = Path(f"{options.data or directory.name}-{nodes}")
    raise StartError(
        f"{directory} holds the data of {'a single node' if there == 1 else f'{there} nodes'}",
        f"{options.format_command_line(nodes, data=beside)} (a new {'node' if nodes == 1 else 'cluster'} beside it), "
        f"{options.format_command_line(there)} (the existing data), "
        f"or {options.format_command_line(nodes, fresh=True)} (erases the data)",
    )


def resolve_paths(config: Config) -> tuple[Config, Path]:
    """The configuration with absolute paths, and the data directory. The actors may run in another directory."""
    directory = Path(config.node.data_dir).absolute()
    whole = msgspec.to_builtins(config)
    whole["node"]["data_dir"] = str(directory)
    for table in (*whole.values(), *whole["listeners"]["more"]):
        table.update({key: str(Path(name).absolute()) for key, name in table.items() if key.endswith("_file") and name})
    return msgspec.convert(whole, Config), directory


def require_secret_if_exposed(config: Config) -> None:
    """Refuse a node without a secret if other hosts can reach one of its listeners. Raises ``StartError``.

    This is for the nodes of a cluster of hosts, where a missing secret is a mistake. The nodes of ``up`` are all on one
    machine, and may be opened to other hosts on purpose.
    """
    if config.cluster.secret_file or config.cluster.cert_file:
        return
    settings = (
        *(
            ("listeners.bind", listener.bind)
            for listener in config.listeners.all_listeners()
            if not listener.uses_sasl and listener.client_auth != "required"
        ),
        ("http.bind", config.http.bind),
        (
            "registry.bind",
            config.registry_bind_addresses()
            if config.registry.is_enabled and not config.registry_needs_login()
            else [],
        ),
        ("cluster.bind", [config.cluster.bind]),
    )
    for setting, addresses in settings:
        if reached := [address for address in addresses if not is_loopback(address)]:
            raise StartError(
                f"{setting} has {', '.join(reached)}, which other hosts can reach, but cluster.secret_file is not set",
                "set cluster.voters and cluster.secret_file, a file of mode 0600 (docs/operate/settings.md); "
                "or bind loopback "
                "addresses only; or run a single node: logeion up --bind ADDR",
            )


def check_cluster_settings(config: Config) -> None:
    """Check the settings that a node of a cluster needs; raises ``ConfigError``."""
    cluster = config.cluster
    if not cluster.voters:
        if cluster.advertise or cluster.secret_file:
            raise ConfigError(
                "cluster.advertise and cluster.secret_file are for a cluster of several hosts, but cluster.voters "
                'is empty: list all voters, for example voters = ["1@10.0.0.1:9645", "2@10.0.0.2:9645", …]'
            )
        return
    check_cluster_auth(config)
    voters = list(config.voter_addresses().values())
    if len({(canonical_host(host), port) for host, port in voters}) < len(voters):
        raise ConfigError("cluster.voters has one address twice, in two spellings")
    for host, _ in (*voters, config.cluster_address()):
        if not (is_valid_host(host) or is_wildcard_host(host)):
            raise ConfigError(f"{host!r} in cluster.voters or cluster.advertise is no host's name or address")
    host, port = config.cluster_address()
    if is_wildcard_host(host):
        raise ConfigError(
            f"cluster.bind is {cluster.bind}, every address of this host; set cluster.advertise to the address that "
            "other hosts connect to"
        )
    if is_loopback(cluster.bind) and not is_loopback(host):
        raise ConfigError(
            f"other hosts connect to this node at {host}, but cluster.bind is {cluster.bind}: bind that address too"
        )
    if port != cluster.port and not cluster.advertise:
        raise ConfigError(
            f"cluster.voters says that this node's cluster port is {port}, but cluster.port is {cluster.port}"
        )
    if any(map(is_wildcard_host, config.listeners.bind)) and not config.listeners.advertise:
        raise ConfigError(
            f"listeners.bind is {', '.join(config.listeners.bind)}, every address of this host; set "
            "listeners.advertise (--advertise) to the address that clients connect to"
        )
    for listener in config.listeners.more:
        if any(map(is_wildcard_host, listener.bind)) and not listener.advertise:
            raise ConfigError(
                f"the listener {listener.effective_name} binds every address of this host; "
                "set its advertise to the address "
                "that clients connect to"
            )
