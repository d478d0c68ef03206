"""``logeion up``: runs a node, or several nodes, in the foreground.

With one node, this process is the root of the node's process tree. It is the subreaper of Thespian's admin and all
processes below. It notices by pidfd when the admin or the supervisor ends, and then restarts the whole tree or exits
with the cause. All other processes are forked from it. So it stays small and single-threaded, and loads the modules
that its children need before the first fork.
"""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from typing import Any

import click

from logeion.cli.kit import profiles
from logeion.cli.kit.common import check_platform_supported, load_compiled_or_plain_build
from logeion.cli.kit.paths import UserPath


@click.command()
@click.option("-n", "--nodes", type=click.IntRange(min=1), default=1, show_default=True, help="The number of nodes.")
@click.option("--port", type=click.IntRange(0, 65535), help="Kafka port; 0 is any free port.  [default: 9092]")
@click.option(
    "--admin-port", type=click.IntRange(0, 65535), help="Admin HTTP port; 0 is any free port.  [default: 9644]"
)
@click.option(
    "--registry-port", type=click.IntRange(0, 65535), help="Run the schema registry at this port, such as 8081."
)
@click.option("--bind", "bind", multiple=True, metavar="ADDR", help="Address to listen on.  [default: 127.0.0.1, ::1]")
@click.option(
    "--advertise", metavar="HOST[:PORT]", help="Address that clients are told.  [default: the one they connect to]"
)
@click.option(
    "--data",
    type=UserPath(file_okay=False, readable=False, path_type=Path),
    help="Data directory.  [default: ./logeion-data]",
)
@click.option("--fresh", is_flag=True, help="Erase the nodes' data first. Other files in the directory stay.")
@click.option(
    "--ready-file",
    type=UserPath(dir_okay=False, path_type=Path),
    metavar="FILE",
    help="Write this file once clients can connect: host:port on each line. FILE.json gets the details.",
)
@click.option("--image-command", is_flag=True, hidden=True, help="This is the container image's own command.")
@click.option("--tied-to-fd", type=click.IntRange(0), hidden=True, help="Stop at the end of file of this pipe.")
@click.option("--no-restart", is_flag=True, hidden=True, help="Do not restart a node that ends (with -n above 1).")
@click.option("--config", "config_file", type=UserPath(dir_okay=False, path_type=Path), help="TOML settings.")
def up(
    nodes: int,
    port: int | None,
    admin_port: int | None,
    registry_port: int | None,
    bind: tuple[str, ...],
    advertise: str | None,
    data: Path | None,
    fresh: bool,
    ready_file: Path | None,
    image_command: bool,
    tied_to_fd: int | None,
    no_restart: bool,
    config_file: Path | None,
) -> None:
    """Run a node, or several as a cluster on this machine, in the foreground until Ctrl-C or SIGTERM.

    A second Ctrl-C kills what is left. With several nodes, SIGTERM to one node's command restarts that node, and moves
    its leaders away first.

    With several nodes, one that exits is restarted. Without --ready-file, their start logs only warnings and errors.
    """
    check_platform_supported()
    load_compiled_or_plain_build()
    from logeion.actors.launch.command import run
    from logeion.actors.launch.options import Options

    options = Options(
        port=port,
        admin_port=admin_port,
        registry_port=registry_port,
        bind=list(bind) or None,
        advertise=advertise,
        image_command=image_command,
        data=data,
        fresh=fresh,
        ready_file=ready_file,
        tied_to_fd=tied_to_fd,
        config_file=config_file,
    )
    if nodes == 1:
        sys.exit(run(options))
    from logeion.actors.launch import several_nodes

    again = options.format_command_line(nodes, fresh=True)
    sys.exit(
        several_nodes.run_nodes(options, nodes, partial(print_startup_banner, again=again), restart=not no_restart)
    )


def print_startup_banner(nodes: list[dict[str, Any]], took: float, directory: Path, again: str = "") -> None:
    """Prints an overview of the cluster. ``again`` is the command that erases its data and starts it anew."""
    from logeion.actors.node.http.access import console_link_for_banner
    from logeion.builds import kept
    from logeion.host import memory_used_bytes, pids_with_descendants

    kafka = [node["listeners"][0] for node in nodes]
    _, _, port = kafka[0].rpartition(":")
    more = [":" + address.rpartition(":")[2] for address in kafka[1:]]
    used = profiles.active_profile_name()
    to = "" if port == "9092" and not used else f" -b {kafka[0]}"
    click.echo(f"logeion {kept.version()}   {len(nodes)} nodes ready in {took:.1f} s   (Ctrl-C stops, data is kept)")
    click.echo()
    lines = (
        ("Kafka", ", ".join([kafka[0], *more]), "any Kafka client, unmodified"),
        *([("Schemas", nodes[0]["registry"], "the schema registry")] if nodes[0].get("registry") else []),
        ("Console", console_link_for_banner(nodes[0]["console"], nodes[0]["token_file"]), ""),
        ("Data", str(directory), ""),
    )
    for name, value, note in lines:
        click.echo(f"  {name:<9}  {value}   {note}".rstrip())
    if again:
        click.echo(f"  To erase this data and start over: {again}")
    if used:
        click.echo(f"  The profile {used} is in use: commands without -b go to its cluster.")
    click.echo()
    rows: list[tuple[str, ...]] = [("NODE", "ROLE", "LEADS", "ACTORS", "MEMORY", "ADVERTISES")]
    for node in nodes:
        held = f"{memory_used_bytes(pids_with_descendants([node['pid']])) / 2**20:.0f} MiB"
        figures = (node["node"], node["role"], node["leads"], len(node["actors"]), held, node["advertises"])
        rows.append(tuple(map(str, figures)))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for number, role, *numbers, advertises in rows:
        right = "  ".join(text.rjust(width) for text, width in zip(numbers, widths[2:5], strict=True))
        click.echo(f"  {number.ljust(widths[0])}  {role.ljust(widths[1])}  {right}  {advertises}")
    click.echo()
    click.echo("  Try, in another terminal:")
    click.echo(f"    echo hello | logeion produce{to} greetings")
    click.echo(f"    logeion consume{to} greetings --from start --follow")
    click.echo(f"    logeion topic describe{to} greetings")
    click.echo(f"    logeion console{to}   # prints the console's address with its token")
    sys.stdout.flush()
