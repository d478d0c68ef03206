"""``logeion serve``: runs one node of a cluster of several hosts in the foreground, configured by a file."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from logeion.cli.kit import profiles
from logeion.cli.kit.common import check_platform_supported, load_compiled_or_plain_build, profile_option
from logeion.cli.kit.paths import UserPath

# Defaults for a cluster that differ from those of a single node.
DEFAULTS = {"groups.offsets_partitions": 8, "transactions.state_partitions": 8}


@click.command()
@click.option(
    "--config", "config_file", required=True, type=UserPath(dir_okay=False, path_type=Path), metavar="FILE",
    help="TOML settings: node.id, node.data_dir, listeners, cluster.voters, cluster.bind, cluster.secret_file, …",
)  # fmt: skip
@click.option(
    "--data",
    type=UserPath(file_okay=False, readable=False, path_type=Path),
    help="The data directory, instead of node.data_dir.",
)
@click.option(
    "--ready-file", type=UserPath(dir_okay=False, path_type=Path), metavar="FILE",
    help="Write this file once the node is ready: host:port on each line. FILE.json gets the details.",
)  # fmt: skip
@click.option("--tied-to-fd", type=click.IntRange(0), hidden=True, help="Stop at the end of file of this pipe.")
@click.option("--join", is_flag=True, help="For a new node: take a share of the existing partitions, once.")
@click.option("--throttle", "rate", metavar="RATE", help="With --join: the most that each node copies, such as 10MB/s.")
@click.option("--check", is_flag=True, help="Only check that the node would start and be let in. The node may run.")
@profile_option
def serve(
    config_file: Path,
    data: Path | None,
    ready_file: Path | None,
    tied_to_fd: int | None,
    join: bool,
    rate: str | None,
    check: bool,
) -> None:
    """Run one node of a cluster until SIGTERM. Before the node stops, other nodes take over its partitions.

    All nodes have the same cluster.voters and the same secret in cluster.secret_file. Each node has its own node.id and
    its own addresses. cluster.voters lists the voters of the metadata quorum, which are one, three or five nodes, as
    ID@HOST:PORT with their cluster ports. The nodes may start in any order.
    """
    check_platform_supported()
    load_compiled_or_plain_build()
    if rate is not None and not join:
        raise click.UsageError("--throttle needs --join")
    from logeion.actors.launch import command
    from logeion.actors.launch.options import Options

    options = Options(data=data, ready_file=ready_file, tied_to_fd=tied_to_fd, config_file=config_file, guarded=True)
    then = _make_join_callback(rate) if join else None
    if check:
        sys.exit(command.run_preflight_checks(options, DEFAULTS))
    sys.exit(command.run(options, DEFAULTS, then))


def _make_join_callback(rate: str | None) -> Callable[[Path, dict[str, Any]], None]:
    from logeion.cli.kit.units import parse_byte_rate
    from logeion.cli.lifecycle.joining import Joining

    options = [] if rate is None else [f"--throttle={parse_byte_rate(rate)}"]
    if source := profiles.current_profile().source:
        options.append(f"--profile={source}")
    return Joining(options).start_rebalance_once
