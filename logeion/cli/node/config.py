"""``logeion config``: the settings that a node would have if it were started here now."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import click
import msgspec

from logeion.cli.kit.common import CliError, output_option, print_json, print_table
from logeion.cli.kit.paths import UserPath


@click.group()
def config() -> None:
    """Show the settings of a node: from its TOML file, LOGEION_SECTION__KEY in the environment, and defaults."""


@config.command()
@click.option("--origin", is_flag=True, help="Show where each value comes from.")
@click.option("--config", "file", metavar="FILE", type=UserPath(dir_okay=False, path_type=Path), help="TOML settings.")
@output_option
def show(origin: bool, file: Path | None, output: str) -> None:
    """Show all settings as a node would use them."""
    from logeion.actors.launch.image_settings import load_config_with_image_layers
    from logeion.errors import ConfigError

    try:
        loaded = load_config_with_image_layers(file, os.environ, {}, {})
    except ConfigError as error:
        raise CliError(str(error), "correct this error; `logeion config show` then lists all settings") from error
    rows = [
        (f"{section}.{key}", value, loaded.origins[f"{section}.{key}"])
        for section, settings in msgspec.to_builtins(loaded.config).items()
        for key, value in settings.items()
    ]
    if output == "json":
        print_json([_setting_to_dict(name, value, came_from if origin else None) for name, value, came_from in rows])
    elif origin:
        print_table(
            ["setting", "value", "origin"], [(name, _format_value(value), where) for name, value, where in rows]
        )
    else:
        print_table(["setting", "value"], [(name, _format_value(value)) for name, value, _ in rows])


def _setting_to_dict(name: str, value: Any, came_from: str | None) -> dict[str, Any]:
    shown = {"setting": name, "value": value}
    if came_from is not None:
        shown["origin"] = came_from
    return shown


def _format_value(value: Any) -> str | None:
    """The value as it would be written in the environment; None if it is not set."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, list) and value and isinstance(value[0], dict):
        return msgspec.json.encode(value).decode()
    if isinstance(value, list):
        return ",".join(map(str, value))
    if isinstance(value, dict):
        return ",".join(f"{key}={item}" for key, item in value.items())
    return None if value is None or value == "" else str(value)
