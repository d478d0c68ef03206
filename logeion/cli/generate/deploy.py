"""``logeion generate systemd|ansible|compose``: the files that deploy a cluster, or one more host of it."""

from __future__ import annotations

import secrets
import shlex
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import click

from logeion.actors.settings.addresses import format_address, is_wildcard_host
from logeion.addresses import canonical_host, is_loopback, is_valid_host
from logeion.cli.generate import layout
from logeion.cli.generate.adding import add_host
from logeion.cli.generate.job_unit import OrJob
from logeion.cli.generate.layout import ADMIN_PORT, KAFKA_PORT, SECURED_PORT, render_template
from logeion.cli.generate.secured import CERTS, issue_node_certificates, render_secured_files
from logeion.cli.kit.terminal import print_out

SECRET, CONTAINER_SECRET = "/etc/logeion/cluster.secret", "/run/logeion/cluster.secret"
CONTAINERS = ("node-1", "node-2", "node-3")
BUILD_WHEEL = "LOGEION_BUILD=compiled pip wheel --no-deps"


def _validate_hosts(context: click.Context, parameter: click.Parameter, hosts: tuple[str, ...]) -> tuple[str, ...]:
    for host in hosts:
        if is_wildcard_host(host) or not is_valid_host(host) or "%" in host:
            raise click.BadParameter(f"{host!r} is not the name or address of a host, without a port")
        if [canonical_host(other) for other in hosts].count(canonical_host(host)) > 1:
            raise click.BadParameter(f"{host} is named twice")
    if 0 < len(hosts) < 3 and not context.params.get("add"):
        raise click.BadParameter("name three hosts or more, so that the cluster survives the loss of one")
    return tuple(host.strip("[]") for host in hosts)


_hosts = click.argument("hosts", nargs=-1, required=True, callback=_validate_hosts)
_add_option = click.option("--add", is_flag=True, is_eager=True, help="Add one host to the cluster in the folder.")
_OPTIONS = (layout.secure_option, _add_option, layout.out_option, layout.registry_port_option)


def _deploy_options[F: Callable[..., Any]](command: F) -> F:
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


@click.command(cls=OrJob)
@_hosts
@_deploy_options
def systemd(hosts: tuple[str, ...], secure: bool | None, add: bool, out: Path, registry_port: int | None) -> None:
    """Write each host's settings, the secrets, a unit and an installer.

    HOSTS are the addresses or names by which clients and the other hosts reach them.

    `generate systemd run …` prints the unit of a program instead, and takes the arguments of `logeion run`.
    """
    if add:
        nodes = _add_one_host(out, hosts, "install.sh", secure, registry_port)
    else:
        secure = _is_secured(secure, hosts)
        nodes = _write_cluster_folder(out, hosts, secure, _render_systemd_files(out, hosts, secure, registry_port))
    print_out(f"Put a wheel into the folder:\n  {BUILD_WHEEL} --wheel-dir {_shell_quote(out)} CLONE_OF_LOGEION\nThen:")
    for node, host in nodes.items():
        print_out(f"  {_shell_quote(out.absolute() / 'push.sh')} {node} root@{host}")
    _print_next_steps(out, nodes, secure, add)


@click.command()
@_hosts
@_deploy_options
def ansible(hosts: tuple[str, ...], secure: bool | None, add: bool, out: Path, registry_port: int | None) -> None:
    """Write an inventory and a playbook, beside the files for systemd.

    HOSTS are the addresses or names by which clients and the other hosts reach them.
    """
    if add:
        nodes = _add_one_host(out, hosts, "inventory.ini", secure, registry_port)
    else:
        secure = _is_secured(secure, hosts)
        rows = [layout.ansible_inventory_line(node, host) for node, host in enumerate(hosts, 1)]
        more = {"inventory.ini": "".join(["[logeion]\n", *rows]), "playbook.yml": render_template("playbook.yml")}
        nodes = _write_cluster_folder(
            out, hosts, secure, _render_systemd_files(out, hosts, secure, registry_port) | more
        )
    print_out(f"In that folder:\n  {BUILD_WHEEL} CLONE_OF_LOGEION\n  ansible-playbook -i inventory.ini playbook.yml")
    _print_next_steps(out, nodes, secure, add)


@click.command()
@click.argument("hosts", nargs=-1, callback=_validate_hosts)
@_deploy_options
def compose(hosts: tuple[str, ...], secure: bool | None, add: bool, out: Path, registry_port: int | None) -> None:
    """Write a Compose file, each node's settings and the secrets.

    With HOSTS, each host runs one container in the host's network. Without HOSTS, three containers run on this machine.
    """
    if add:
        nodes = _add_one_host(out, hosts, "compose.yaml", secure, registry_port)
    else:
        secure = _is_secured(secure, hosts)
        texts = _render_compose_files(out, hosts, secure, registry_port)
        nodes = _write_cluster_folder(
            out, hosts or CONTAINERS, secure, texts, () if hosts else ("127.0.0.1", "localhost")
        )
    print_out("Build the image with `docker build -t logeion:local CLONE_OF_LOGEION`. Then, in that folder:")
    for node, host in nodes.items() if hosts else ():
        own = f"cluster.secret -T node-{node}.files" if (out / f"node-{node}.files").exists() else ".env"
        print_out(
            f"  tar -cf - compose.yaml node-{node}.toml {own} | ssh {host} 'mkdir -p logeion && tar -xof - -C logeion'"
        )
        print_out(f"  ssh {host} 'cd logeion && docker compose up -d node-{node}'")
    if not hosts:
        print_out("  docker compose up -d")
    _print_next_steps(out, nodes if hosts else {1: "127.0.0.1"}, secure, add)


def _is_secured(asked: bool | None, hosts: Sequence[str]) -> bool:
    """Without hosts, Compose publishes its ports only on loopback."""
    return not all(is_loopback(layout.bind_address(host)) for host in hosts) if asked is None else asked


def _render_systemd_files(out: Path, hosts: Sequence[str], secure: bool, registry_port: int | None) -> dict[str, str]:
    layout.check_registry_port(registry_port, secure)
    if secure:
        texts = render_secured_files(out, hosts, _bootstrap_servers(hosts), registry_port, installer=True)
    else:
        texts = layout.render_node_settings("node.toml", hosts, registry_port, secret=SECRET)
    fixed = {name: render_template(name) for name in ("logeion.service", "install.sh", "push.sh")}
    return texts | fixed | {"cluster.secret": secrets.token_hex(32) + "\n"}


def _render_compose_files(out: Path, hosts: Sequence[str], secure: bool, registry_port: int | None) -> dict[str, str]:
    layout.check_registry_port(registry_port, secure)
    names, port = hosts or CONTAINERS, SECURED_PORT if secure else KAFKA_PORT
    if secure:
        bootstrap = _bootstrap_servers(hosts) or ",".join(f"127.0.0.1:{port + step}" for step in range(len(names)))
        texts = render_secured_files(out, names, bootstrap, registry_port, installer=False)
        texts["cluster.secret"] = secrets.token_hex(32) + "\n"
    else:
        texts = layout.render_node_settings("node.toml", names, registry_port, secret=CONTAINER_SECRET)
        texts[".env"] = f"CLUSTER_SECRET={secrets.token_hex(32)}\n"
    services = volumes = ""
    for node in range(1, len(names) + 1):
        name, ports = f"node-{node}.toml", []
        if not hosts:
            ports = [f"127.0.0.1:{port + node - 1}:19092"]
            if secure and node == 1:
                ports.append(f"127.0.0.1:{ADMIN_PORT}:{ADMIN_PORT}")
            if registry_port:
                ports.append(f"127.0.0.1:{registry_port + node - 1}:{registry_port}")
                # The section of the registry is the last one so far.
                texts[name] += f'advertise = "127.0.0.1:{registry_port + node - 1}"\n'
            protocol = "SASL_SSL" if secure else "PLAINTEXT"
            texts[name] += render_template("outside.toml", port=port + node - 1, protocol=protocol)
        services += layout.render_compose_service(node, texts.get(f"node-{node}.files", ""), ports)
        volumes += f"  data-{node}:\n"
    head = render_template(
        "compose.yaml", entry=render_template("entry-secured.yaml" if secure else "entry-plain.yaml")
    )
    return texts | {"compose.yaml": f"{head}{services}\nvolumes:\n{volumes}"}


def _bootstrap_servers(hosts: Sequence[str]) -> str:
    return ",".join(format_address(host, SECURED_PORT) for host in hosts)


def _write_cluster_folder(
    out: Path, hosts: Sequence[str], secure: bool, texts: dict[str, str], also: Sequence[str] = ()
) -> dict[int, str]:
    """Writes a new cluster's folder, and returns the hosts by node. Each certificate is ``also`` for these names."""
    nodes = dict(enumerate(hosts, 1))
    layout.check_files_absent(out, texts)
    if secure:
        issue_node_certificates(out, {node: [host, *also] for node, host in nodes.items()})
    layout.write_new_files(out, texts)
    return nodes


def _add_one_host(
    out: Path, hosts: Sequence[str], marker: str, secure: bool | None, registry_port: int | None
) -> dict[int, str]:
    if len(hosts) != 1:
        raise click.UsageError("--add takes one host")
    if registry_port:
        raise click.UsageError("--add takes the registry's port from the other nodes: leave out --registry-port")
    return {add_host(out, hosts[0], marker, secure): hosts[0]}


def _shell_quote(path: Path) -> str:
    return shlex.quote(str(path))


def _print_next_steps(out: Path, nodes: dict[int, str], secure: bool | None, add: bool) -> None:
    node, host = min(nodes.items())
    if add:
        print_out(f"Give the node its share with: logeion cluster rebalance --onto {node}")
    elif secure:
        print_out(f"Check with: logeion cluster health --wait 60 --profile {_shell_quote(out / 'admin.properties')}")
        print_out(
            f"The console is at https://{format_address(host, ADMIN_PORT)}. Clients trust {out / CERTS / 'ca.pem'}."
        )
        print_out("Keep the folder, and copy it to no host as a whole: it has the keys of the authorities.")
    else:
        print_out(f"Check with: logeion cluster health --wait 60 -b {format_address(host, KAFKA_PORT)}")
        print_out("Clients need no password: whoever reaches the ports can read and delete all records.")
