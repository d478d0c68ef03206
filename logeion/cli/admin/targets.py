"""Where ``group reset`` and ``queue reset`` move to: their common options."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click

from logeion.cli.kit.common import print_target_cluster
from logeion.cli.kit.terminal import print_err, stdin_is_terminal, stdout_is_terminal
from logeion.cli.kit.units import TIME_HELP

_OPTIONS = (
    click.option(
        "-t", "--topic", "topics", multiple=True, metavar="TOPIC[:PARTITION]",
        help="Move only these partitions.  [default: all]",
    ),
    click.option("--to-earliest", is_flag=True, help="To the oldest record."),
    click.option("--to-latest", is_flag=True, help="To the end, after the newest record."),
    click.option("--to-offset", type=click.IntRange(min=0), metavar="N", help="To this offset."),
    click.option("--to-time", metavar="TIME", help=f"To the first record from this time on, {TIME_HELP}."),
)  # fmt: skip


def reset_target_options[F: Callable[..., Any]](command: F) -> F:
    """-t/--topic, --to-earliest, --to-latest, --to-offset and --to-time."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def yes_or_preview_option[F: Callable[..., Any]](command: F) -> F:
    """-y/--yes, for commands that first show what they would do."""
    text = "Do not ask for confirmation. Without --yes, a script changes nothing."
    return click.option("-y", "--yes", is_flag=True, help=text)(command)


def confirm_previewed_change(yes: bool, output: str, question: str, action: str) -> bool:
    """Whether to make the change that was shown."""
    print_target_cluster()
    if yes or (output != "json" and stdin_is_terminal() and stdout_is_terminal() and click.confirm(question)):
        return True
    print_err(f"nothing was changed; add --yes to {action}")
    return False
