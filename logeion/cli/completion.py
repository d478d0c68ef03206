"""``logeion completion``: the script with which a shell completes commands and options."""

from __future__ import annotations

import click
from click.shell_completion import get_completion_class

from logeion.cli.kit.terminal import translate_stdout_errors


@click.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
@click.pass_context
def completion(context: click.Context, shell: str) -> None:
    """Print the script with which this shell completes commands and options at the Tab key."""
    script = get_completion_class(shell)
    assert script is not None
    with translate_stdout_errors():
        click.echo(script(context.find_root().command, {}, "logeion", "_LOGEION_COMPLETE").source())
