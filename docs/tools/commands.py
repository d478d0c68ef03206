"""The page of the commands. It reads click's objects, because click's own help text changes with its version."""

from __future__ import annotations

import inspect
import re
from collections import Counter
from collections.abc import Iterator

import click

from logeion.cli.main import COMMANDS, cli

from .markup import anchor, code, fenced, inline, prose, span, table

HEAD = ("option", "default", "description")
# An option that at least this number of commands share is described once.
COMMON_USES = 10
Row = tuple[str, str, str]


def value_of(parameter: click.Parameter) -> str:
    if parameter.metavar:
        return parameter.metavar
    if isinstance(parameter.type, click.Choice):
        return "|".join(map(str, parameter.type.choices))
    return (parameter.name if isinstance(parameter, click.Argument) else parameter.type.name.split()[0]).upper()


def argument(parameter: click.Parameter) -> str:
    text = value_of(parameter) + "…" * (parameter.nargs == -1)
    return parameter.metavar or (text if parameter.required else f"[{text}]")


def option(parameter: click.Option) -> Row:
    flags = [*parameter.opts, *parameter.secondary_opts]
    if not (parameter.is_flag or parameter.count):
        flags[-1] += f" {value_of(parameter)}"
    text, _, default = (parameter.help or "").partition("[default: ")
    notes = [inline(re.sub(r"\[env var: (\w+)\]", r"Environment: `\1`.", text))]
    if isinstance(kind := parameter.type, click.IntRange | click.FloatRange):
        notes.append(f"Range: {span(kind.min, kind.max, low_open=kind.min_open)}.")
    if parameter.required:
        notes.append("Required.")
    if parameter.envvar:
        notes.append(f"Environment: `{parameter.envvar}`.")
    stated = code(parameter.default) if type(parameter.default) in (str, int, float) else ""
    return ", ".join(map(code, flags)), inline(default.removesuffix("]")) or stated, " ".join(notes)


def options(command: click.Command) -> list[Row]:
    return [option(found) for found in command.params if isinstance(found, click.Option) and not found.hidden]


def walk(group: click.Command, path: str, parent: click.Context | None = None) -> Iterator[tuple[str, click.Command]]:
    context = click.Context(group, parent)
    for name in names_below(group):
        command = group.get_command(context, name)
        yield f"{path} {name}", command
        yield from walk(command, f"{path} {name}", context)


def names_below(command: click.Command) -> list[str]:
    return command.list_commands(click.Context(command)) if isinstance(command, click.Group) else []


def heading(path: str) -> str:
    return f"{'#' * min(len(path.split()), 3)} `{path}`"


def section(command: click.Command, path: str, common: list[Row]) -> Iterator[str]:
    below, rows = names_below(command), options(command)
    arguments = [argument(found) for found in command.params if isinstance(found, click.Argument)]
    yield heading(path)
    if arguments:
        yield fenced(" ".join([path, *["[OPTIONS]"] * bool(rows), *arguments, *["COMMAND"] * bool(below)]), "text")
    yield prose(inspect.cleandoc(command.help))
    yield table(HEAD, (row for row in rows if row not in common))
    if shared := [re.findall(r"--[\w-]+", row[0])[0] for row in rows if row in common]:
        yield f"[Common options](#common-options): {', '.join(map(code, shared))}."
    if below:
        yield "Commands: " + ", ".join(f"[`{name}`]({anchor(f'{path} {name}')})" for name in below) + "."
    else:
        yield prose(inspect.cleandoc(command.epilog or ""))


def first_name(command: click.Command, commands: dict[str, click.Command]) -> str:
    """The first command with the same help and options, as `group redrive` is for `queue redrive`."""
    same = (path for path, other in commands.items() if other.help == command.help)
    return next(path for path in same if options(commands[path]) == options(command))


def page() -> Iterator[str]:
    commands = dict(walk(cli, "logeion"))
    uses = Counter(row for command in commands.values() for row in options(command))
    common = [row for row, count in sorted(uses.items()) if count >= COMMON_USES]
    yield "# Commands"
    yield "[Command line](../use/cli.md) shows the commands at work. Each command takes `-h` and `--help`."
    rows = ((f"[`{name}`](#logeion-{name})", inline(text)) for name, (_, text) in COMMANDS.items())
    yield table(("command", "description"), rows)
    yield "## `logeion`"
    yield "These options stand before the command."
    yield table(HEAD, options(cli))
    yield "## Common options"
    yield table(HEAD, common)
    for path, command in commands.items():
        if (first := first_name(command, commands)) == path:
            yield from section(command, path, common)
        else:
            yield from (heading(path), f"The same as [`{first}`]({anchor(first)}).")
