"""Finds or fetches the Python packages that a compilation needs."""

from __future__ import annotations

import importlib.metadata
import importlib.util
import os
import shutil
import sys
from pathlib import Path

from logeion.builds import BuildError
from logeion.builds.commands import run

MYPY = "2.5.0"
# Of msgspec the build reads only the types. A node may run with another release.
TOOLS: tuple[str, ...] = (f"mypy=={MYPY}", "msgspec==0.23.0", "setuptools>=77")


def are_build_tools_installed() -> bool:
    mypy = next(iter(importlib.metadata.distributions(name="mypy")), None)
    return mypy is not None and mypy.version == MYPY and all(map(importlib.util.find_spec, ("msgspec", "setuptools")))


def install_tools(folder: Path) -> None:
    """Installs the tools into this folder, and nothing into the environment. Raises BuildError."""
    options = ("--quiet", "--only-binary=:all:", f"--target={folder}")
    run(f"the download of {', '.join(TOOLS)}", Path(), *_install_command(folder), *options, *TOOLS)


def _install_command(folder: Path) -> tuple[str, ...]:
    """The environments of uv and pipx may have no pip."""
    pip = ("-m", "pip", "install", "--disable-pip-version-check", "--no-compile")
    if importlib.util.find_spec("pip"):
        return sys.executable, *pip
    # uv names itself in UV for the programs that it starts.
    if uv := shutil.which(os.environ.get("UV") or "uv"):
        return uv, "pip", "install", f"--python={sys.executable}"
    if not importlib.util.find_spec("ensurepip"):
        raise BuildError("mypyc cannot be fetched without pip or uv (Debian: apt-get install python3-venv)")
    home = folder.with_name("pip")
    run("making an environment with pip", Path(), sys.executable, "-m", "venv", str(home))
    return str(home / "bin/python"), *pip
