"""``logeion actor``: look at one actor, and act on it."""

from __future__ import annotations

import click
import msgspec

from logeion.admin_api.steering import ActorDetail, Lines, Order
from logeion.cli.actors import actor_lines
from logeion.cli.kit.common import connection_options, format_size, output_option, print_json, yes_option
from logeion.cli.kit.steering import AnyNode, confirm_and_execute
from logeion.cli.kit.terminal import print_err, print_out
from logeion.cli.kit.units import Duration
from logeion.cli.lifecycle.commands import move
from logeion.wording import format_age

PATH, LOG = "/api/actor", "/api/actor/log"
_id_argument = click.argument("actor", metavar="ID")


@click.group()
def actor() -> None:
    """Show one actor or its log; move, restart, kill or pause it.

    ID is as `logeion tree` shows it, such as partition/orders-0 or worker/2.1. For a follower add its node:
    replica/orders-0@3.
    """


actor.add_command(move)


@actor.command()
@_id_argument
@output_option
@connection_options
def show(actor: str, output: str, bootstrap: str, timeout_s: float) -> None:
    """Show where the actor runs, its metrics and its last error."""
    from logeion.cli.actors.tree_lines import format_last_error

    found = AnyNode(bootstrap, timeout_s).get_json(PATH, ActorDetail, target=actor)
    if output == "json":
        print_json(msgspec.to_builtins(found))
        return
    print_out(f"{found.id}: {found.state}" + (f", {found.cause}" if found.cause else ""))
    facts = {
        "node": found.node,
        "parent": found.parent,
        "pid": found.pid,
        "epoch": found.epoch,
        "restarts": found.restarts,
        "waiting messages": found.waiting,
        "time in handlers": format_age(found.handler_s * 1000, precise=True),
        "memory": format_size(found.memory),
        "last error": format_last_error(found) or "none",
    }
    for name, value in facts.items():
        if value is not None:
            print_out(f"  {name:<17} {value}")


@actor.command()
@_id_argument
@click.option(
    "-n", "--lines", type=click.IntRange(1), default=50, show_default=True, help="How many of the last lines."
)
@click.option("-f", "--follow", is_flag=True, help="Go on with new lines, until Ctrl-C.")
@output_option
@connection_options
def log(actor: str, lines: int, follow: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """Show the actor's newest log lines, also from before its restarts.

    Each process keeps 1,000 lines, and its node keeps the errors.
    """
    cluster = AnyNode(bootstrap, timeout_s)
    first = cluster.get_json(LOG, Lines, target=actor)
    if not first.lines:
        print_err(f"{first.target} has logged nothing lately")
    for line in first.lines[-lines:]:
        actor_lines.print_line(line, output)
    for line in actor_lines.follow_lines(cluster, LOG, actor, first) if follow else ():
        actor_lines.print_line(line, output)


@actor.command()
@_id_argument
@yes_option
@output_option
@connection_options
def restart(actor: str, yes: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """Let the actor finish cleanly. Its node starts it again."""
    confirm_and_execute(PATH, Order(verb="restart", targets=[actor]), yes, output, bootstrap, timeout_s)


@actor.command()
@_id_argument
@yes_option
@output_option
@connection_options
def kill(actor: str, yes: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """End the actor at once. Its node starts it again."""
    confirm_and_execute(PATH, Order(verb="kill", targets=[actor]), yes, output, bootstrap, timeout_s)


@actor.command()
@_id_argument
@click.option("--for", "seconds", type=Duration(), default="60s", show_default=True, help="Resume after this time.")
@yes_option
@output_option
@connection_options
def pause(actor: str, seconds: float, yes: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """Let the actor stand still. Its node does not replace it, so its clients wait."""
    confirm_and_execute(PATH, Order(verb="pause", targets=[actor], seconds=seconds), yes, output, bootstrap, timeout_s)


@actor.command()
@_id_argument
@output_option
@connection_options
def resume(actor: str, output: str, bootstrap: str, timeout_s: float) -> None:
    """Let a paused actor go on."""
    confirm_and_execute(PATH, Order(verb="resume", targets=[actor]), True, output, bootstrap, timeout_s)
