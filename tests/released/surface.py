"""The public surface: Python names, commands, settings, fixtures, metrics, HTTP routes and protocol versions."""

from __future__ import annotations

import importlib
import inspect
import re
from collections.abc import Iterator
from typing import Any

import click
import httpx

from docs.tools import python_api
from docs.tools.commands import walk
from logeion.cli.main import EARLIER_NAMES, cli
from logeion.console.metric_table import METRICS
from logeion.wire import apis
from tests.harness.broker import Broker
from tests.harness.command import ANSWER_S
from tests.harness.in_process import run
from tests.harness.wire_client import ask

API_VERSIONS = 18
Surface = dict[str, Any]
# The name and the kind of each parameter, and whether it has a default.
Parameters = list[tuple[str, str, bool]]


def describe_surface(broker: Broker, *, internal: bool = False) -> Surface:
    """The surface of this checkout, whose node runs as ``broker``.

    Members that call themselves "Internal" are not offered. But the samples up to 52b955ff have some, and those stay.
    """
    versions = ask(broker.bootstrap, API_VERSIONS, 0, apis.ApiVersionsRequest()).api_keys
    return {
        "python": dict(list_python_names(internal=internal)),
        "commands": dict(list_commands()),
        "settings": [line.split()[0] for line in run("config", "show", "--origin").splitlines()[1:] if line.strip()],
        "fixtures": re.findall(r"^\| `(\w+)`", "\n".join(python_api.fixtures()), re.MULTILINE),
        "metrics": sorted(METRICS),
        "routes": httpx.get(f"http://{broker.admin}/nothing", trust_env=False, timeout=ANSWER_S).json()["try"],
        "protocol": {str(api.api_key): [api.min_version, api.max_version] for api in versions},
    }


def list_python_names(*, internal: bool) -> Iterator[tuple[str, Parameters | None]]:
    for module in map(importlib.import_module, python_api.PAGES):
        for name in getattr(module, "__all__", None) or list_public_attributes(module):
            thing = getattr(module, name)
            if not inspect.ismodule(thing):
                yield f"{module.__name__}.{name}", list_parameters(thing)
            if inspect.isclass(thing) and not issubclass(thing, BaseException):
                for member in list_public_attributes(thing):
                    value = inspect.getattr_static(thing, member)
                    value = getattr(value, "__func__", value)
                    if internal or not (inspect.getdoc(value) or "").startswith(python_api.INTERNAL):
                        yield f"{module.__name__}.{name}.{member}", list_parameters(value)


def list_public_attributes(thing: object) -> list[str]:
    return [name for name in dir(thing) if not name.startswith("_")]


def list_parameters(thing: Any) -> Parameters | None:
    """None for what has no signature."""
    try:
        found = inspect.signature(thing).parameters.values()
    except (TypeError, ValueError):
        return None
    return [(parameter.name, parameter.kind.name, parameter.default is not parameter.empty) for parameter in found]


def list_commands() -> Iterator[tuple[str, list[str]]]:
    root = click.Context(cli, **cli.context_settings)
    commands = {"logeion": cli, **dict(walk(cli, "logeion"))}
    for name in EARLIER_NAMES:
        group = commands[f"logeion {name}"] = cli.get_command(root, name)
        commands.update(walk(group, f"logeion {name}"))
    for path, command in commands.items():
        options = [option for option in command.get_params(root) if isinstance(option, click.Option)]
        yield path, sorted(flag for option in options for flag in (*option.opts, *option.secondary_opts))


def find_breaks(old: Surface, new: Surface) -> Iterator[str]:
    """What ``old`` has offered and ``new`` lacks. Names may be added, and parameters with a default."""
    for part, names in old.items():
        yield from (f"{part}: {name} is gone" for name in names if name not in new[part])
    for name, before in old["python"].items():
        if before is not None and (now := new["python"].get(name)) is not None:
            yield from (f"python: {name} {change}" for change in compare_parameters(before, now))
    for path, flags in old["commands"].items():
        yield from (f"commands: {path} lacks {flag}" for flag in flags if flag not in new["commands"].get(path, flags))
    for key, (first, last) in old["protocol"].items():
        lowest, highest = new["protocol"].get(key, (first, last))
        if lowest > first or highest < last:
            yield f"protocol: API {key} had the versions {first} to {last}, and has {lowest} to {highest}"


def compare_parameters(before: Parameters, now: Parameters) -> Iterator[str]:
    def select_names(parameters: Parameters, *kinds: str) -> list[str]:
        return [name for name, kind, _ in parameters if kind in kinds]

    if not select_names(now, "VAR_KEYWORD"):
        keywords = "POSITIONAL_OR_KEYWORD", "KEYWORD_ONLY"
        taken = select_names(now, *keywords)
        yield from (f"takes no {name}" for name in select_names(before, *keywords) if name not in taken)
    positional = select_names(before, "POSITIONAL_OR_KEYWORD")
    if select_names(now, "POSITIONAL_OR_KEYWORD")[: len(positional)] != positional:
        yield "has other positional parameters"
    required = {name for name, _, has_default in before if not has_default}
    for name, kind, has_default in now:
        if not (has_default or name in required or kind.startswith("VAR_")):
            yield f"requires {name}"
