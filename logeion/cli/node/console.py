"""``logeion console``: prints the address of the web console."""

from __future__ import annotations

import click

from logeion.cli.kit.admin_http import discover_admin_nodes
from logeion.cli.kit.common import connection_options
from logeion.cli.kit.terminal import print_out


@click.command()
@connection_options
def console(bootstrap: str, timeout_s: float) -> None:
    """Print the address of the web console.

    The address has the admin token if LOGEION_ADMIN_TOKEN is set, or if you may read a node's data directory on this
    host. Do not share it then.
    """
    links = [node.format_console_link() for node in discover_admin_nodes(bootstrap, timeout_s)]
    print_out(next((link for link in links if "#" in link), links[0]))
