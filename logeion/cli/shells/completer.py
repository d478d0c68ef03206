"""Completion in the shell: commands and options from click's own tables, names from the live cluster."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Sequence

import click
from prompt_toolkit.completion import CompleteEvent, Completer, Completion, PathCompleter
from prompt_toolkit.document import Document

from .session import OFFERED, resolve_command

# A word, which may end within its quotes.
_WORD = re.compile(r"""(?:[^\s'"]|'[^']*'?|"[^"]*"?)+""")
_KINDS = ("topic", "group", "queue", "subject", "profile", "node", "actor", "target")
# Other names of parameters, without a last "s".
_MEANS = {"match": "topic", "added": "node", "removed": "node", "partition": "topic", "key_subject": "subject"}


class ShellCompleter(Completer):
    """``names`` gives the names of a kind."""

    def __init__(self, names: Callable[[str], Iterable[str]]) -> None:
        self._names = names

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterator[Completion]:
        # The added letter begins a new word, or goes on with the last one.
        *words, last = _WORD.findall(document.text_before_cursor + "x")
        typed, words = last[:-1], _strip_command_prefixes(words)
        command, depth = resolve_command(words)
        parameter = _next_parameter(command, words[depth:])
        if words == ["output"]:
            offers = dict.fromkeys(("table", "json"), "")
        elif isinstance(command, click.Group):
            offers = {} if depth < len(words) else _subcommand_help_texts(command) if depth else OFFERED
        elif typed.startswith("-"):
            options = (param for param in command.params if isinstance(param, click.Option) and not param.hidden)
            offers = {name: option.help or "" for option in options for name in option.opts if name.startswith("--")}
        elif parameter is not None and (isinstance(parameter.type, click.Path | click.File) or _takes_file(parameter)):
            yield from PathCompleter().get_completions(Document(typed), complete_event)
            return
        else:
            offers = dict.fromkeys(self._value_completions(words[0], parameter, typed), "")
        begun = typed.strip("'\"")
        for name in [offer for offer in offers if offer.startswith(begun)] or [
            offer for offer in offers if begun in offer
        ]:
            if name.isprintable():
                yield Completion(shlex.quote(name) + " ", -len(typed), display=name, display_meta=offers[name])

    def _value_completions(self, first: str, parameter: click.Parameter | None, typed: str) -> Iterable[str]:
        if parameter is None:
            return ()
        if isinstance(parameter.type, click.Choice):
            return map(str, parameter.type.choices)
        name = (parameter.name or "").removesuffix("s")
        kind = first if name == "name" else _MEANS.get(name, name)
        if kind != "node" and isinstance(parameter.type, click.types.IntParamType):
            return ()
        if kind in ("actor", "target") and typed.startswith(("node-of:", "worker-of:")):
            return (f"{typed.partition(':')[0]}:{name}" for name in self._names("actor"))
        return self._names(kind) if kind in _KINDS else ()


def _takes_file(parameter: click.Parameter) -> bool:
    return (parameter.metavar or "").startswith("FILE|")


def _strip_command_prefixes(words: list[str]) -> list[str]:
    """The words without those that only lead to a command."""
    while words and (words[0] in ("logeion", "help", "watch") or words[0][0] in "0123456789."):
        words = words[1:]
    return words


def _subcommand_help_texts(group: click.Group) -> dict[str, str]:
    context = click.Context(group)
    found = {name: group.get_command(context, name) for name in group.list_commands(context)}
    return {
        name: subcommand.get_short_help_str(70)
        for name, subcommand in found.items()
        if subcommand is not None and not subcommand.hidden
    }


def _next_parameter(command: click.Command, words: Sequence[str]) -> click.Parameter | None:
    """The option or the argument that takes the word after these words."""
    valued = {
        name: param
        for param in command.params
        if isinstance(param, click.Option) and not param.is_flag
        for name in param.opts
    }
    arguments = [param for param in command.params if isinstance(param, click.Argument)]
    option = None
    for word in words:
        if option is None and not word.startswith("-") and arguments and arguments[0].nargs != -1:
            del arguments[0]
        option = valued.get(word) if option is None else None
    return option or next(iter(arguments), None)
