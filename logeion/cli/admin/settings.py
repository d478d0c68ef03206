"""What ``topic config`` and ``queue config`` share: their options and their output."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

import click

from logeion.cli.kit.common import F, print_json, print_table, setting_values

if TYPE_CHECKING:
    from logeion.client.admin.admin import ConfigValue


def settings_options(command: F) -> F:
    """--set and --unset; see ``wanted_settings``."""
    command = click.option(
        "--unset", multiple=True, metavar="KEY", help="Reset a setting to its default; may be repeated."
    )(command)
    return click.option(
        "--set", "changes", multiple=True, metavar="KEY=VALUE", help="Change a setting; may be repeated."
    )(command)


def wanted_settings(changes: Iterable[str], unset: Iterable[str]) -> tuple[dict[str, str], list[str]]:
    """The values to set, and the names to reset. Raises a usage error."""
    return setting_values(changes, "--set"), ",".join(unset).replace(",", " ").split()


def print_settings(values: Sequence[ConfigValue], output: str) -> None:
    """Prints each setting with its source."""
    if output == "json":
        print_json([{"name": value.name, "value": value.value, "source": value.source} for value in values])
    else:
        print_table(["name", "value", "source"], [(value.name, value.value, value.source) for value in values])
