"""``logeion generate certs``: authorities and certificates for a first secured cluster."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import click

from logeion.addresses import is_valid_host
from logeion.certificates import AUTHORITY_DAYS, DAYS, LOOPBACK, Authority, cert_and_key_paths
from logeion.cli.generate.layout import ignore_in_git
from logeion.cli.kit.common import CliError, print_table
from logeion.cli.kit.paths import UserPath
from logeion.errors import ConfigError

_USER = r"[A-Za-z0-9][A-Za-z0-9_.@-]{0,63}"


class Wanted(NamedTuple):
    """One certificate to make."""

    name: str
    authority: str
    purpose: str
    hosts: tuple[str, ...] = ()
    subject: str = ""


@click.command()
@click.option(
    "--out",
    default="certs",
    show_default=True,
    type=UserPath(file_okay=False, path_type=Path),
    help="Directory of the files. Its authorities are kept and used again.",
)
@click.option(
    "--node",
    "nodes",
    metavar="[ID=]HOST[,HOST…]",
    multiple=True,
    help="A node with all its names and addresses. Repeat it for each node; ids count from 1.",
)
@click.option("--client", "clients", metavar="USER", multiple=True, help="A client's certificate. Can be repeated.")
@click.option(
    "--days", default=DAYS, show_default=True, type=click.IntRange(1, AUTHORITY_DAYS), help="Days of validity."
)
@click.option("--renew", is_flag=True, help="Replace certificates that exist.")
def certs(out: Path, nodes: tuple[str, ...], clients: tuple[str, ...], days: int, renew: bool) -> None:
    """Make authorities, and certificates for nodes and clients.

    Without --node and --client, the certificates are for a node on this machine and for the client admin.
    """
    if not nodes and not clients:
        nodes, clients = (",".join(LOOPBACK),), ("admin",)
    wanted = [certificate for number, text in enumerate(nodes, 1) for certificate in _parse_node_option(number, text)]
    wanted += map(_client_cert_spec, clients)
    rows = [(name, "an authority; keep its key off the nodes") for name in issue_certificates(out, wanted, days, renew)]
    rows += [(certificate.name, certificate.purpose) for certificate in wanted]
    print_table(["files", "for"], [(f"{out / name}.pem, .key", purpose) for name, purpose in rows])
    if nodes:
        click.echo(f'\nSettings of {wanted[0].name}:\n\n[listeners]\nprotocol = "SSL"\nclient_auth = "required"')
        _print_tls_config_section("tls", out, wanted[0])
    if len(nodes) > 1:
        _print_tls_config_section("cluster", out, wanted[1])
    if nodes:
        click.echo(
            "\n# With these settings, clients log in by certificates. docs/operate/setup.md uses passwords instead."
        )


def issue_certificates(out: Path, wanted: Sequence[Wanted], days: int = DAYS, renew: bool = False) -> list[str]:
    """Makes the certificates, and returns the names of their authorities. Raises CliError."""
    try:
        _check_cert_names_unused(out, [certificate.name for certificate in wanted], renew)
        authorities = {name: Authority(out, name) for name in sorted({certificate.authority for certificate in wanted})}
        for certificate in wanted:
            authorities[certificate.authority].issue_certificate(
                certificate.name, hosts=certificate.hosts, subject=certificate.subject, days=days
            )
        ignore_in_git(out, ["/*.key"])
    except (OSError, ConfigError) as error:
        raise CliError(str(error), "restore the file, or name another directory with --out") from error
    return list(authorities)


def _parse_node_option(number: int, text: str) -> list[Wanted]:
    if numbered := re.fullmatch(r"([0-9]{1,10})=(.*)", text):
        number, text = int(numbered[1]), numbered[2]
    hosts = tuple(host.strip() for host in text.split(","))
    for host in hosts:
        if not is_valid_host(host.removeprefix("*.")):
            raise click.BadParameter(f"{host!r} is no host name or address without a port", param_hint="--node")
    return node_cert_specs(number, hosts)


def node_cert_specs(number: int, names: Sequence[str]) -> list[Wanted]:
    """The two certificates of a node with these names and addresses."""
    hosts = tuple(names)
    return [
        Wanted(f"node-{number}", "ca", f"listeners and admin HTTP at {', '.join(hosts)}", hosts),
        Wanted(f"cluster-{number}", "cluster-ca", f"the cluster port of node {number}", hosts),
    ]


def _client_cert_spec(user: str) -> Wanted:
    if not re.fullmatch(_USER, user):
        raise click.BadParameter(f"{user!r}: use up to 64 letters, digits and _.@-", param_hint="--client")
    return Wanted(f"client-{user}", "ca", f"the principal User:CN={user}", subject=f"CN={user}")


def _check_cert_names_unused(out: Path, names: list[str], renew: bool) -> None:
    for name in names:
        if names.count(name) > 1:
            raise click.UsageError(f"{name} is asked for twice")
        for file in cert_and_key_paths(out, name):
            if file.exists() and not renew:
                raise CliError(
                    f"{file} exists", "add --renew to replace it; a further node needs its id: --node ID=HOST"
                )


def _print_tls_config_section(section: str, out: Path, certificate: Wanted) -> None:
    files = {
        **cert_and_key_paths(out, certificate.name)._asdict(),
        "ca_file": cert_and_key_paths(out, certificate.authority).cert_file,
    }
    click.echo(f"\n[{section}]")
    for key, file in files.items():
        click.echo(f"{key} = {json.dumps(str(file), ensure_ascii=False)}")
