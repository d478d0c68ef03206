"""``logeion generate``: writes files that a cluster, or a tool beside it, needs."""

from __future__ import annotations

import click

from logeion.cli.kit.lazy import LazyGroup

# Command -> (module, what --help says).
COMMANDS: dict[str, tuple[str, str]] = {
    "certs": ("logeion.cli.generate.certs", "Make authorities, and certificates for nodes and clients."),
    "systemd": ("logeion.cli.generate.deploy", "Write settings, a unit and an installer for your hosts."),
    "ansible": ("logeion.cli.generate.deploy", "Write an inventory and a playbook for your hosts."),
    "compose": ("logeion.cli.generate.deploy", "Write a Compose file for one machine or for your hosts."),
    "kubernetes": ("logeion.cli.generate.kubernetes", "Write a StatefulSet with its services and secrets."),
    "grafana": ("logeion.cli.generate.grafana", "Print a dashboard for Grafana."),
    "prometheus": ("logeion.cli.generate.prometheus", "Print alerting rules for Prometheus, or its configuration."),
}


@click.group(cls=LazyGroup, table=COMMANDS)
def generate() -> None:
    """Write certificates, and files for other tools."""
