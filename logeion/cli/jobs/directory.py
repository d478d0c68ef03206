"""A program's working directory, named through its symbolic links: a ``current`` link moves with each release."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping
from pathlib import Path

# The variables by which a program finds its code.
SEARCHED = ("PATH", "PYTHONPATH", "VIRTUAL_ENV")


def logical_working_directory(given: Path | None) -> Path:
    """``given``, or else this process's directory, as the shell would name it."""
    wanted = given or Path()
    named = Path(os.path.normpath(os.environ.get("PWD", "") / wanted))
    with contextlib.suppress(OSError):
        if named.is_absolute() and named.samefile(wanted):
            return named
    return wanted.absolute()


def path_via_symlinks(path: str, directory: Path) -> str:
    """The same file by way of a link in ``directory``'s path, if it lies in the target of that link."""
    for link in (directory, *directory.parents):
        if link.is_symlink() and Path(path).is_relative_to(link.resolve()) and not Path(path).is_relative_to(link):
            return str(link / Path(path).relative_to(link.resolve()))
    return path


def environment_for_directory(directory: Path, environment: Mapping[str, str]) -> dict[str, str]:
    """The environment of a program in ``directory``. An activated virtual environment names a release, not the link."""
    searched = {
        name: os.pathsep.join(path_via_symlinks(path, directory) for path in environment[name].split(os.pathsep))
        for name in SEARCHED
        if name in environment
    }
    return {**environment, **searched, "PWD": str(directory)}
