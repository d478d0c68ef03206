"""The files of a deployment's folder: ports, templates, the nodes' settings, and how the files are written."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from importlib.resources import files
from pathlib import Path
from string import Template
from typing import Any

import click

from logeion.actors.settings.addresses import format_address
from logeion.addresses import parse_ip
from logeion.cli.kit.common import CliError, translate_file_errors
from logeion.cli.kit.paths import UserPath
from logeion.cli.kit.terminal import print_out

KAFKA_PORT, SECURED_PORT, ADMIN_PORT, CLUSTER_PORT = 9092, 9093, 9644, 9645
SECRETS = ("cluster.secret", ".env", "users", "admin.token", "read.token", "admin.properties", "client.properties")
# The operator adds this secret, for an object store.
STORE_KEYS = "tiering.keys"
HOST_NETWORK = "network_mode: host"
_EXISTS = "edit the files there, add a host with --add, or name another folder with --out"


def secure_option[F: Callable[..., Any]](command: F) -> F:
    """Adds ``--secure`` and ``--insecure``. With neither, the value is None."""
    what = "With or without TLS, passwords and ACLs.  [default: secure, unless all ports stay on loopback]"
    return click.option("--secure/--insecure", default=None, help=what)(command)


def out_option[F: Callable[..., Any]](command: F) -> F:
    """Adds ``--out``."""
    path = UserPath(file_okay=False, path_type=Path)
    return click.option("--out", default="deploy", show_default=True, type=path, help="The cluster's folder.")(command)


def registry_port_option[F: Callable[..., Any]](command: F) -> F:
    """Adds ``--registry-port``."""
    what = "Run the schema registry at this port, such as 8081."
    return click.option("--registry-port", type=click.IntRange(1024, 65_000), help=what)(command)


def render_template(name: str, /, **values: object) -> str:
    """The text of a template. Without ``values`` it stays as it is."""
    text = (files("logeion.cli") / "templates" / name).read_text(encoding="utf-8")
    return Template(text).substitute(values) if values else text


def bind_address(host: str) -> str:
    """The address on which this host listens. A name is never bound: on many hosts it stands for loopback."""
    return host if parse_ip(host) else "0.0.0.0"


def render_node_settings(
    name: str, hosts: Sequence[str], registry_port: int | None, **values: object
) -> dict[str, str]:
    """Each node's settings, from the template ``name``."""
    registry = f"\n[registry]\nport = {registry_port}\n" if registry_port else ""
    voting = hosts[: 3 if len(hosts) < 5 else 5]
    voters = json.dumps([f"{node}@{format_address(host, CLUSTER_PORT)}" for node, host in enumerate(voting, 1)])
    return {
        f"node-{node}.toml": render_template(
            name, node=node, host=host, bind=bind_address(host), voters=voters, **values
        )
        + registry
        for node, host in enumerate(hosts, 1)
    }


def ansible_inventory_line(node: int, host: str) -> str:
    """A host's line in Ansible's inventory."""
    return f"node-{node} ansible_host={host} logeion_node={node}\n"


def render_compose_service(node: int, listed: str, ports: Sequence[str] = ()) -> str:
    """A node's service in the Compose file. ``listed`` is its list of files. No ``ports``: the host's network."""
    network = f"ports: {json.dumps(ports)}" if ports else f"{HOST_NETWORK}\n    profiles: [node-{node}]"
    mounted = ["cluster.secret", *listed.split()] if listed else []
    mounts = (f"      - ./{name}:/etc/logeion/secrets/{name}:ro,z\n" for name in mounted)
    return render_template("service.yaml", node=node, network=network) + "".join(mounts)


def check_registry_port(registry_port: int | None, secure: bool) -> None:
    """Raises a usage error if the nodes need this port."""
    if registry_port in (SECURED_PORT if secure else KAFKA_PORT, ADMIN_PORT, CLUSTER_PORT):
        raise click.UsageError(f"--registry-port: the nodes need {registry_port} for another port")


def check_files_absent(out: Path, names: Iterable[str], hint: str = _EXISTS) -> None:
    """Raises CliError if one of these files exists."""
    for name in names:
        if os.path.lexists(out / name):
            raise CliError(f"{out / name} exists", hint)


def ignore_in_git(folder: Path, patterns: Iterable[str]) -> None:
    """Adds the patterns that the folder's .gitignore lacks. Raises OSError."""
    with open(folder / ".gitignore", "a+", encoding="utf-8", errors="replace") as file:
        file.seek(0)
        text = file.read()
        if missing := [pattern for pattern in patterns if pattern not in text.splitlines()]:
            file.write("\n" * bool(text) + "\n".join(["# Logeion's secrets", *missing, ""]))


def write_new_files(out: Path, texts: Mapping[str, str]) -> None:
    """Writes new files. Only their owner can read the secrets."""
    with translate_file_errors(out):
        check_files_absent(out, texts)
        out.mkdir(parents=True, exist_ok=True)
        for name, text in texts.items():
            (out / name).touch(0o600, exist_ok=False)
            (out / name).write_bytes(text.encode())
            # A container's user must read the settings, whatever the umask is.
            (out / name).chmod(0o600 if name in SECRETS else 0o755 if name.endswith(".sh") else 0o644)
        if names := [name for name in SECRETS if name in texts]:
            ignore_in_git(out, [f"/{name}" for name in (*names, STORE_KEYS)])
    print_out(f"wrote into {out}: {' '.join(texts)}")
