"""``logeion actors``: the actors of every node, from the nodes' admin HTTP API."""

from __future__ import annotations

from typing import Any

import click

from logeion.cli.kit.admin_http import discover_admin_nodes
from logeion.cli.kit.common import (
    connection_options,
    output_option,
    print_json,
    print_table,
)


@click.command()
@output_option
@connection_options
def actors(output: str, bootstrap: str, timeout_s: float) -> None:
    """Show the actors of every node: kind, id, pid, topic, partition, epoch, state and restarts."""
    found = fetch_actors(bootstrap, timeout_s)
    if output == "json":
        print_json(found)
        return
    columns = ["id", "kind", "node", "pid", "epoch", "state", "restarts"]
    print_table(columns, [[actor.get(column) for column in columns] for actor in found])


def fetch_actors(bootstrap: str, timeout_s: float) -> list[dict[str, Any]]:
    """The actors of all brokers, from ``GET /api/actors`` of each. Raises CliError."""
    return [actor for node in discover_admin_nodes(bootstrap, timeout_s) for actor in node.request_json("/api/actors")]
