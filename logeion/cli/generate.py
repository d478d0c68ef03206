"""``logeion generate``: writes files that a cluster, or a tool beside it, needs."""

from __future__ import annotations

import click

from .lazy import LazyGroup

# Command -> (module, what --help says).
COMMANDS: dict[str, tuple[str, str]] = {
    "certs": ("logeion.cli.certs", "Make authorities, and certificates for nodes and clients."),
    "systemd": ("logeion.cli.deploy", "Write settings, a unit and an installer for your hosts."),
    "ansible": ("logeion.cli.deploy", "Write an inventory and a playbook for your hosts."),
    "compose": ("logeion.cli.deploy", "Write a Compose file for one machine or for your hosts."),
    "grafana": ("logeion.cli.grafana", "Print a dashboard for Grafana."),
    "prometheus": ("logeion.cli.prometheus", "Print alerting rules for Prometheus, or its configuration."),
}


@click.group(cls=LazyGroup, table=COMMANDS)
def generate() -> None:
    """Write certificates, and files for other tools."""
