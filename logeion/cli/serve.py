"""``logeion serve``: runs one node of a cluster of several hosts in the foreground, configured by a file."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from .common import check_system

# Defaults for a cluster that differ from those of a single node.
DEFAULTS = {"groups.offsets_partitions": 8, "transactions.state_partitions": 8}


@click.command()
@click.option(
    "--config", "config_file", required=True, type=click.Path(dir_okay=False, path_type=Path), metavar="FILE",
    help="TOML settings: node.id, node.data_dir, listeners, cluster.voters, cluster.bind, cluster.secret_file, …",
)  # fmt: skip
@click.option(
    "--data", type=click.Path(file_okay=False, path_type=Path), help="The data directory, instead of node.data_dir."
)
@click.option(
    "--ready-file", type=click.Path(dir_okay=False, path_type=Path), metavar="FILE",
    help="Write this file once the node is ready: host:port on each line. FILE.json gets the details.",
)  # fmt: skip
@click.option("--tied-to-fd", type=click.IntRange(0), hidden=True, help="Stop at the end of file of this pipe.")
def serve(config_file: Path, data: Path | None, ready_file: Path | None, tied_to_fd: int | None) -> None:
    """Run one node of a cluster until SIGTERM. Before the node stops, other nodes take over its partitions.

    All nodes have the same cluster.voters and the same secret in cluster.secret_file. Each node has its own node.id and
    its own addresses. cluster.voters lists the voters of the metadata quorum, which are one, three or five nodes, as
    ID@HOST:PORT with their cluster ports. The nodes may start in any order.
    """
    check_system()
    from logeion.actors.tree.command import run
    from logeion.actors.tree.options import Options

    options = Options(data=data, ready_file=ready_file, tied_to_fd=tied_to_fd, config_file=config_file, guarded=True)
    sys.exit(run(options, DEFAULTS))
