"""``logeion generate systemd|ansible|compose``: the files that deploy a cluster, or one more host of it."""

from __future__ import annotations

import secrets
import shlex
from collections.abc import Sequence
from pathlib import Path

import click

from logeion.actors.settings.addresses import is_any, show_address
from logeion.addresses import canonical, is_host
from logeion.cli.generate import layout
from logeion.cli.generate.adding import add_host
from logeion.cli.generate.job_unit import OrJob
from logeion.cli.generate.layout import ADMIN_PORT, KAFKA_PORT, SECURED_PORT, template
from logeion.cli.generate.secured import CERTS, certify, secured_files
from logeion.cli.kit.common import F
from logeion.cli.kit.terminal import say

SECRET, CONTAINER_SECRET = "/etc/logeion/cluster.secret", "/run/logeion/cluster.secret"
CONTAINERS = ("node-1", "node-2", "node-3")
BUILD_WHEEL = "LOGEION_BUILD=compiled pip wheel --no-deps"


def _checked(context: click.Context, parameter: click.Parameter, hosts: tuple[str, ...]) -> tuple[str, ...]:
    for host in hosts:
        if is_any(host) or not is_host(host) or "%" in host:
            raise click.BadParameter(f"{host!r} is not the name or address of a host, without a port")
        if [canonical(other) for other in hosts].count(canonical(host)) > 1:
            raise click.BadParameter(f"{host} is named twice")
    if 0 < len(hosts) < 3 and not context.params.get("add"):
        raise click.BadParameter("name three hosts or more, so that the cluster survives the loss of one")
    return tuple(host.strip("[]") for host in hosts)


_hosts = click.argument("hosts", nargs=-1, required=True, callback=_checked)
_add_option = click.option("--add", is_flag=True, is_eager=True, help="Add one host to the cluster in the folder.")
_OPTIONS = (layout.secure_option, _add_option, layout.out_option, layout.registry_option)


def _options(command: F) -> F:
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


@click.command(cls=OrJob)
@_hosts
@_options
def systemd(hosts: tuple[str, ...], secure: bool, add: bool, out: Path, registry_port: int | None) -> None:
    """Write each host's settings, the secrets, a unit and an installer.

    HOSTS are the addresses or names by which clients and the other hosts reach them.

    `generate systemd run …` prints the unit of a program instead, and takes the arguments of `logeion run`.
    """
    if add:
        nodes = _add(out, hosts, "install.sh", secure, registry_port)
    else:
        nodes = _create(out, hosts, secure, _for_systemd(out, hosts, secure, registry_port))
    say(f"Put a wheel into the folder:\n  {BUILD_WHEEL} --wheel-dir {_quoted(out)} CLONE_OF_LOGEION\nThen:")
    for node, host in nodes.items():
        say(f"  {_quoted(out.absolute() / 'push.sh')} {node} root@{host}")
    _say_next(out, nodes, secure, add)


@click.command()
@_hosts
@_options
def ansible(hosts: tuple[str, ...], secure: bool, add: bool, out: Path, registry_port: int | None) -> None:
    """Write an inventory and a playbook, beside the files for systemd.

    HOSTS are the addresses or names by which clients and the other hosts reach them.
    """
    if add:
        nodes = _add(out, hosts, "inventory.ini", secure, registry_port)
    else:
        rows = [layout.inventory_row(node, host) for node, host in enumerate(hosts, 1)]
        more = {"inventory.ini": "".join(["[logeion]\n", *rows]), "playbook.yml": template("playbook.yml")}
        nodes = _create(out, hosts, secure, _for_systemd(out, hosts, secure, registry_port) | more)
    say(f"In that folder:\n  {BUILD_WHEEL} CLONE_OF_LOGEION\n  ansible-playbook -i inventory.ini playbook.yml")
    _say_next(out, nodes, secure, add)


@click.command()
@click.argument("hosts", nargs=-1, callback=_checked)
@_options
def compose(hosts: tuple[str, ...], secure: bool, add: bool, out: Path, registry_port: int | None) -> None:
    """Write a Compose file, each node's settings and the secrets.

    With HOSTS, each host runs one container in the host's network. Without HOSTS, three containers run on this machine.
    """
    if add:
        nodes = _add(out, hosts, "compose.yaml", secure, registry_port)
    else:
        texts = _for_compose(out, hosts, secure, registry_port)
        nodes = _create(out, hosts or CONTAINERS, secure, texts, () if hosts else ("127.0.0.1", "localhost"))
    say("Build the image with `docker build -t logeion:local CLONE_OF_LOGEION`. Then, in that folder:")
    for node, host in nodes.items() if hosts else ():
        own = f"cluster.secret -T node-{node}.files" if (out / f"node-{node}.files").exists() else ".env"
        say(f"  tar -cf - compose.yaml node-{node}.toml {own} | ssh {host} 'mkdir -p logeion && tar -xof - -C logeion'")
        say(f"  ssh {host} 'cd logeion && docker compose up -d node-{node}'")
    if not hosts:
        say("  docker compose up -d")
    _say_next(out, nodes if hosts else {1: "127.0.0.1"}, secure, add)


def _for_systemd(out: Path, hosts: Sequence[str], secure: bool, registry_port: int | None) -> dict[str, str]:
    layout.check_registry_port(registry_port, secure)
    if secure:
        texts = secured_files(out, hosts, _bootstrap(hosts), registry_port, installer=True)
    else:
        texts = layout.settings("node.toml", hosts, registry_port, secret=SECRET)
    fixed = {name: template(name) for name in ("logeion.service", "install.sh", "push.sh")}
    return texts | fixed | {"cluster.secret": secrets.token_hex(32) + "\n"}


def _for_compose(out: Path, hosts: Sequence[str], secure: bool, registry_port: int | None) -> dict[str, str]:
    layout.check_registry_port(registry_port, secure)
    names, port = hosts or CONTAINERS, SECURED_PORT if secure else KAFKA_PORT
    if secure:
        bootstrap = _bootstrap(hosts) or ",".join(f"127.0.0.1:{port + step}" for step in range(len(names)))
        texts = secured_files(out, names, bootstrap, registry_port, installer=False)
        texts["cluster.secret"] = secrets.token_hex(32) + "\n"
    else:
        texts = layout.settings("node.toml", names, registry_port, secret=CONTAINER_SECRET)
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
            texts[name] += template("outside.toml", port=port + node - 1, protocol=protocol)
        services += layout.service(node, texts.get(f"node-{node}.files", ""), ports)
        volumes += f"  data-{node}:\n"
    head = template("compose.yaml", entry=template("entry-secured.yaml" if secure else "entry-plain.yaml"))
    return texts | {"compose.yaml": f"{head}{services}\nvolumes:\n{volumes}"}


def _bootstrap(hosts: Sequence[str]) -> str:
    return ",".join(show_address(host, SECURED_PORT) for host in hosts)


def _create(
    out: Path, hosts: Sequence[str], secure: bool, texts: dict[str, str], also: Sequence[str] = ()
) -> dict[int, str]:
    """Writes a new cluster's folder, and returns the hosts by node. Each certificate is ``also`` for these names."""
    nodes = dict(enumerate(hosts, 1))
    layout.check_new(out, texts)
    if secure:
        certify(out, {node: [host, *also] for node, host in nodes.items()})
    layout.write(out, texts)
    return nodes


def _add(out: Path, hosts: Sequence[str], marker: str, secure: bool, registry_port: int | None) -> dict[int, str]:
    if len(hosts) != 1:
        raise click.UsageError("--add takes one host")
    if registry_port:
        raise click.UsageError("--add takes the registry's port from the other nodes: leave out --registry-port")
    return {add_host(out, hosts[0], marker, secure): hosts[0]}


def _quoted(path: Path) -> str:
    return shlex.quote(str(path))


def _say_next(out: Path, nodes: dict[int, str], secure: bool, add: bool) -> None:
    node, host = min(nodes.items())
    if add:
        say(f"Give the node its share with: logeion cluster rebalance --onto {node}")
    elif secure:
        say(f"Check with: logeion cluster health --wait 60 --profile {_quoted(out / 'admin.properties')}")
        say(f"The console is at https://{show_address(host, ADMIN_PORT)}. Clients trust {out / CERTS / 'ca.pem'}.")
        say("Keep the folder, and copy it to no host as a whole: it has the keys of the authorities.")
    else:
        say(f"Check with: logeion cluster health --wait 60 -b {show_address(host, KAFKA_PORT)}")
        say("Clients need no password. Keep the ports in a network that you trust, or generate with --secure.")
