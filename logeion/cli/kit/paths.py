"""Paths on the command line. No shell replaces the ``~`` of ``--data=~/data``, or of a line in ``logeion shell``."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from logeion.spelling import expand_home


def expand_user_path(text: str) -> Path:
    """The path with its ``~`` replaced. Raises a usage error."""
    try:
        return Path(expand_home(text))
    except ValueError as error:
        raise click.UsageError(f"{text}: {error}") from None


def _expand_tilde(value: Any) -> Any:
    return str(expand_user_path(value)) if isinstance(value, str) and value.startswith("~") else value


class UserPath(click.Path):
    """A path that may begin with ``~``."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return super().convert(_expand_tilde(value), param, ctx)


class UserFile(click.File):
    """A file whose path may begin with ``~``."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return super().convert(_expand_tilde(value), param, ctx)
