"""Imports what an argument names as ``MODULE:NAME``, from the user's own program."""

from __future__ import annotations

import functools
import importlib
import os
import re
import sys
from typing import Any

import click

from logeion.cli.kit import garbage
from logeion.cli.kit.common import USAGE, CliError
from logeion.cli.kit.paths import expand_user_path

NAMED: re.Pattern[str] = re.compile(r"([\w.]+|.+\.py):([\w.]+)")


def import_object(module: str, name: str) -> Any:
    """The object of this name in a module, or in a file. Raises CliError."""
    folder = os.getcwd()
    if module.endswith(".py"):
        path = expand_user_path(module).absolute()
        # A file below this folder may be a part of a package, and import its neighbours.
        path = path.relative_to(folder) if path.is_relative_to(folder) else path
        folder, parts = (str(path.parent), (path.stem,)) if path.is_absolute() else (folder, path.with_suffix("").parts)
        module = ".".join(parts)
    garbage.has_user_code = True
    before = set(sys.modules)
    sys.path.insert(0, folder)
    try:
        importlib.invalidate_caches()
        return functools.reduce(getattr, name.split("."), importlib.import_module(module))
    except Exception as cause:
        hint = "run the command in the folder and the environment of your program"
        raise CliError(f"cannot import {module}:{name}: {type(cause).__name__}: {cause}", hint, USAGE) from cause
    finally:
        sys.path.remove(folder)
        click.get_current_context().call_on_close(
            functools.partial(_unload_user_modules, set(sys.modules) - before, folder)
        )


def _unload_user_modules(modules: set[str], folder: str) -> None:
    """Drops the program's own modules, so that the next command of a shell sees the changes in their files."""
    for name in modules:
        file = getattr(sys.modules.get(name), "__file__", None) or ""
        if file.startswith(folder + os.sep) and "-packages" not in file and name.partition(".")[0] != "logeion":
            del sys.modules[name]
