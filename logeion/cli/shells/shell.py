"""``logeion shell``: the commands without their prefix, at a prompt."""

from __future__ import annotations

import sys

import click

from logeion.cli.kit.common import OK, connection_options, output_option
from logeion.cli.kit.terminal import stdin_is_terminal, stdout_is_terminal


@click.command()
@output_option
@connection_options
def shell(output: str, bootstrap: str, timeout_s: float) -> int:
    """Run commands at a prompt, with history and with completion from the live cluster.

    Without a terminal, the shell runs the lines of its input and stops at the first command that fails.

    ↑ and Ctrl-R recall the history, which is in ~/.local/state/logeion/history. A line is not saved if it begins with a
    space, or contains password, secret, token or jaas. Ctrl-C ends a command, and Ctrl-D leaves the shell.
    """
    from logeion.cli.shells.session import Session

    session = Session(bootstrap, timeout_s, output)
    if stdin_is_terminal() and stdout_is_terminal():
        from logeion.cli.shells.prompt import run_prompt_loop

        run_prompt_loop(session)
        return OK
    for line in sys.stdin or ():
        if (code := session.run(line)) or session.ended:
            return code
    return OK
