"""Runs the lines of a shell: its own few commands, and those of ``logeion``."""

from __future__ import annotations

import contextlib
import io
import os
import shlex
import signal
from collections.abc import Sequence
from itertools import pairwise

import click
from rich.text import Text

from logeion.cli.kit import profiles, screen
from logeion.cli.kit.common import FAILED, INTERRUPTED, OK, USAGE
from logeion.cli.kit.terminal import print_err, print_out
from logeion.cli.kit.units import Duration

from ..main import COMMANDS, cli, main

OWN = {
    "watch": "watch SECONDS COMMAND: run the command again and again.",
    "output": "output table|json: choose how the next commands print.",
    "help": "help [COMMAND]: list the commands, or explain one.",
    "clear": "Clear the screen.",
    "exit": "Leave the shell, as Ctrl-D does.",
}
# These commands take over their process, or are meant for another shell.
OUTSIDE = ("up", "serve", "run", "demo", "shell", "completion")
OFFERED = {name: text for name, (_, text) in COMMANDS.items() if name not in OUTSIDE} | OWN
OPERATORS = frozenset(("|", "||", "&&", ";", "<", ">", ">>"))
WATCH_S = 2.0
CAPTURED_MAX = 1024 * 1024


def resolve_command(words: Sequence[str]) -> tuple[click.Command, int]:
    """The command that the first words name, and how many words these are."""
    command: click.Command = cli
    for depth, word in enumerate(words):
        inner = command.get_command(click.Context(command), word) if isinstance(command, click.Group) else None
        if inner is None:
            return command, depth
        command = inner
    return command, len(words)


def _reject_shell_operators(line: str, words: Sequence[str]) -> None:
    """Raises a usage error for a pipe or a redirection. In quotes, or as an option's value, such a sign is text."""
    options = [
        param for param in resolve_command(words)[0].params if isinstance(param, click.Option) and not param.is_flag
    ]
    for before, word in pairwise(words):
        if word in OPERATORS and word in line.split() and not any(before in option.opts for option in options):
            raise click.UsageError(f"this shell has no `{word}`: run `logeion {words[0]} …` in your system's shell")


class _Capture(io.BytesIO):
    """Takes the beginning of what a command would show on the terminal."""

    def isatty(self) -> bool:
        return True

    def write(self, data: bytes) -> int:  # type: ignore[override]
        super().write(data[: CAPTURED_MAX - self.tell()])
        return len(data)


class Session:
    """One shell. ``bootstrap`` grows by the brokers that the shell has seen, so any node may go away."""

    def __init__(self, bootstrap: str, timeout_s: float, output: str) -> None:
        self.bootstrap: str = bootstrap
        self.output: str = output
        self.ended: bool = False
        self.profile: profiles.Profile = profiles.current_profile()
        self._timeout_s = timeout_s
        profiles.set_process_default(self.profile)

    def run(self, line: str) -> int:
        """Run one line, and return its exit code."""
        try:
            words = [] if line.lstrip().startswith("#") else shlex.split(line)
        except ValueError as error:
            print_err(f"error: {str(error).lower()}")
            return USAGE
        try:
            words = words[1:] if words[:1] == ["logeion"] else words
            _reject_shell_operators(line, words)
            return self._dispatch_command(words)
        except click.UsageError as error:
            print_err(f"error: {error.message}")
            return USAGE
        except KeyboardInterrupt:
            return INTERRUPTED

    def _dispatch_command(self, words: list[str]) -> int:
        match words:
            case []:
                pass
            case ["exit" | "quit"]:
                self.ended = True
            case ["clear"]:
                click.clear()
            case ["output", "table" | "json" as form]:
                self.output = form
            case ["help" | "?" | "--help" | "-h"]:
                for name, text in OFFERED.items():
                    print_out(f"{name:<12}{text}")
            case ["help", name] if name in OWN:
                print_out(OWN[name])
            case ["help", *named]:
                return self._run_cli_command([*named, "--help"])
            case ["watch", interval, *command] if command and not interval[:1].isalpha():
                self._watch_command(command, Duration(0.1).convert(interval, None, None))
            case ["watch", *command] if command:
                self._watch_command(command, WATCH_S)
            case [name, *_] if name in OWN:
                raise click.UsageError(OWN[name])
            case _:
                return self._run_cli_command(words)
        return OK

    def _run_cli_command(self, words: list[str]) -> int:
        if words[0] in OUTSIDE or words[0].startswith("-"):
            raise click.UsageError(f"{words[0]} is no command of the shell; `help` lists them")
        if words[:2] == ["profile", "use"] and "--help" not in words:
            raise click.UsageError(
                "a shell stays with its cluster: add --profile NAME to a command, or leave the shell"
            )
        handlers = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
        try:
            main(self._add_session_options(words))
        except SystemExit as end:
            return end.code if isinstance(end.code, int) else FAILED
        finally:
            for number, handler in handlers.items():
                signal.signal(number, handler)
        return OK

    def _add_session_options(self, words: list[str]) -> list[str]:
        """The shell's options come first, so that those of the line win."""
        command, depth = resolve_command(words)
        known = {param.name: param for param in command.params}
        options = ["--timeout", str(self._timeout_s)] if "timeout_s" in known else []
        if self.output == "json" and "output" in known and "json" in getattr(known["output"].type, "choices", ()):
            options += ["--output", "json"]
        os.environ["LOGEION_BOOTSTRAP"] = self.bootstrap
        other_profile = any(word.startswith(("--profile", "--command-config")) for word in words)
        if self.profile.source and "bootstrap" in known and not other_profile:
            options += ["--bootstrap", self.bootstrap]
        return [*words[:depth], *options, *words[depth:]]

    def _watch_command(self, words: list[str], interval_s: float) -> None:
        command, depth = resolve_command(words)
        # click keeps the help option of a command's first parse, so that must have the root's -h.
        given = command.make_context(None, words[depth:], resilient_parsing=True, **cli.context_settings).params
        if given.get("watch") or given.get("follow") or words[0] in ("top", "trace", "produce"):
            raise click.UsageError("watch needs a command that ends by itself")
        if "yes" in given and not {"-y", "--yes"} & set(words):
            raise click.UsageError("watch cannot ask for confirmation: add --yes")

        def capture_command_output() -> screen.Picture:
            raw = _Capture()
            stream = io.TextIOWrapper(raw, "utf-8", write_through=True)
            with contextlib.redirect_stdout(stream), contextlib.redirect_stderr(stream):
                code = self._run_cli_command(words)
            text = Text.from_ansi(raw.getvalue().decode(errors="replace"))
            if code == INTERRUPTED:
                raise KeyboardInterrupt
            if code == USAGE:
                raise click.UsageError(text.plain.partition("\n")[0].removeprefix("error: "))
            return lambda width, height: list(text.split())

        screen.show_refreshing_screen(
            f"every {interval_s:g} s: {shlex.join(words)}", capture_command_output, interval_s
        )
