"""``logeion generate systemd|ansible|compose``: the files that deploy a cluster."""

from __future__ import annotations

import json
import os
import secrets
from collections.abc import Sequence
from importlib.resources import files
from pathlib import Path
from string import Template

import click

from logeion.actors.settings.config import is_any, show_address
from logeion.addresses import canonical, ip_of, is_host
from logeion.cli.kit.common import CliError, file_errors
from logeion.cli.kit.paths import UserPath
from logeion.cli.kit.terminal import say

KAFKA_PORT, ADMIN_PORT, CLUSTER_PORT = 9092, 9644, 9645
SECRET, CONTAINER_SECRET = "/etc/logeion/cluster.secret", "/run/logeion/cluster.secret"
MODES = {"cluster.secret": 0o600, ".env": 0o600, "install.sh": 0o755}


def _checked(context: click.Context, parameter: click.Parameter, hosts: tuple[str, ...]) -> tuple[str, ...]:
    for host in hosts:
        if is_any(host) or not is_host(host) or "%" in host:
            raise click.BadParameter(f"{host!r} is not the name or address of a host, without a port")
        if [canonical(other) for other in hosts].count(canonical(host)) > 1:
            raise click.BadParameter(f"{host} is named twice")
    if 0 < len(hosts) < 3:
        raise click.BadParameter("name three hosts or more, so that the cluster survives the loss of one")
    return tuple(host.strip("[]") for host in hosts)


_hosts = click.argument("hosts", nargs=-1, required=True, callback=_checked)
_out = click.option(
    "--out", default="deploy", show_default=True, type=UserPath(file_okay=False, path_type=Path), help="A new folder."
)
_registry_port = click.option(
    "--registry-port", type=click.IntRange(1024, 65_000), help="Run the schema registry at this port, such as 8081."
)


@click.command()
@_hosts
@_out
@_registry_port
def systemd(hosts: tuple[str, ...], out: Path, registry_port: int | None) -> None:
    """Write each host's settings, a secret, a unit and an installer.

    HOSTS are the addresses or names by which clients and the other hosts reach them.
    """
    _write(out, _for_systemd(hosts, registry_port))
    say("Copy the folder and a wheel or clone of Logeion to each host. Then, in that folder:")
    for node, host in enumerate(hosts, 1):
        say(f"  on {host}: sudo ./install.sh {node} WHEEL_OR_CLONE")
    _say_check(hosts[0])


@click.command()
@_hosts
@_out
@_registry_port
def ansible(hosts: tuple[str, ...], out: Path, registry_port: int | None) -> None:
    """Write an inventory and a playbook, beside the files for systemd.

    HOSTS are the addresses or names by which clients and the other hosts reach them.
    """
    rows = [f"node-{node} ansible_host={host} logeion_node={node}\n" for node, host in enumerate(hosts, 1)]
    more = {"inventory.ini": "".join(["[logeion]\n", *rows]), "playbook.yml": _template("playbook.yml")}
    _write(out, _for_systemd(hosts, registry_port) | more)
    say("In that folder:\n  pip wheel --no-deps CLONE_OF_LOGEION\n  ansible-playbook -i inventory.ini playbook.yml")
    _say_check(hosts[0])


@click.command()
@click.argument("hosts", nargs=-1, callback=_checked)
@_out
@_registry_port
def compose(hosts: tuple[str, ...], out: Path, registry_port: int | None) -> None:
    """Write a Compose file, each node's settings and a secret.

    With HOSTS, each host runs one container in the host's network. Without HOSTS, three containers run on this machine.
    """
    found = _settings(hosts or ("node-1", "node-2", "node-3"), CONTAINER_SECRET, registry_port)
    services = volumes = ""
    for node, name in enumerate(found, 1):
        if hosts:
            network = f"network_mode: host\n    profiles: [node-{node}]"
        else:
            ports = [f"127.0.0.1:{KAFKA_PORT + node - 1}:19092"]
            if registry_port:
                ports.append(f"127.0.0.1:{registry_port + node - 1}:{registry_port}")
                # The section of the registry is the last one so far.
                found[name] += f'advertise = "127.0.0.1:{registry_port + node - 1}"\n'
            network = f"ports: {json.dumps(ports)}"
            found[name] += _template("outside.toml", port=KAFKA_PORT + node - 1)
        services += _template("service.yaml", node=node, network=network)
        volumes += f"  data-{node}:\n"
    found["compose.yaml"] = f"{_template('compose.yaml')}{services}\nvolumes:\n{volumes}"
    _write(out, found | {".env": f"CLUSTER_SECRET={secrets.token_hex(32)}\n"})
    say("Build the image with `docker build -t logeion:local CLONE_OF_LOGEION`. Then, in that folder:")
    steps = [f"  on {host}: docker compose up -d node-{node}" for node, host in enumerate(hosts, 1)]
    say("\n".join(steps) or "  docker compose up -d")
    _say_check(hosts[0] if hosts else "127.0.0.1")


def _template(name: str, **values: object) -> str:
    text = (files("logeion.cli") / "templates" / name).read_text(encoding="utf-8")
    return Template(text).substitute(values) if values else text


def _settings(hosts: Sequence[str], secret: str, registry_port: int | None) -> dict[str, str]:
    if registry_port in (KAFKA_PORT, ADMIN_PORT, CLUSTER_PORT):
        raise click.UsageError(f"--registry-port: the nodes need {registry_port} for another port")
    registry = f"\n[registry]\nport = {registry_port}\n" if registry_port else ""
    voting = hosts[: 3 if len(hosts) < 5 else 5]
    voters = json.dumps([f"{node}@{show_address(host, CLUSTER_PORT)}" for node, host in enumerate(voting, 1)])
    # On many hosts, their own name stands for a loopback address. So a name is never bound.
    return {
        f"node-{node}.toml": _template(
            "node.toml",
            node=node,
            host=host,
            bind=host if ip_of(host) else "0.0.0.0",
            voters=voters,
            secret=secret,
        )
        + registry
        for node, host in enumerate(hosts, 1)
    }


def _for_systemd(hosts: Sequence[str], registry_port: int | None) -> dict[str, str]:
    fixed = {name: _template(name) for name in ("logeion.service", "install.sh")}
    return {**_settings(hosts, SECRET, registry_port), **fixed, "cluster.secret": secrets.token_hex(32) + "\n"}


def _write(out: Path, texts: dict[str, str]) -> None:
    with file_errors(out):
        for name in texts:
            if os.path.lexists(out / name):
                raise CliError(f"{out / name} exists", "edit the files there, or name another folder with --out")
        out.mkdir(parents=True, exist_ok=True)
        for name, text in texts.items():
            (out / name).touch(0o600, exist_ok=False)
            (out / name).write_bytes(text.encode())
            # A container's user must read the settings, whatever the umask is.
            (out / name).chmod(MODES.get(name, 0o644))
    say(f"wrote into {out}: {' '.join(texts)}")


def _say_check(host: str) -> None:
    say(f"Check with: logeion cluster health --wait 60 -b {show_address(host, KAFKA_PORT)}")
    say("Clients need no password yet. Keep the ports in a network that you trust, or see docs/operate/setup.md.")
