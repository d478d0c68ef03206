"""Environments that have the built wheel, each with another Python or other versions of the dependencies."""

from __future__ import annotations

import configparser
import os
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

from packaging.requirements import Requirement

from tests.harness.tools import ROOT, TOOLS

CACHE = (TOOLS / "matrix").resolve()
# The Python from which .venv was made.
OWN = Path(sys.base_prefix, f"bin/python{sysconfig.get_python_version()}")
TEST_TOOLS = ("pytest", "pytest-asyncio", "pytest-timeout", "hypothesis", "psutil", "httpx")
COMPILER = re.compile(r"(^|-)([gt]?cc|clang|c[89]9|[cg]\+\+)(\W|$)")

_SETUP = configparser.ConfigParser()
_SETUP.read(ROOT / "setup.cfg")
VERSIONS: list[str] = re.findall(r"Python :: (3\.\d+)", _SETUP["metadata"]["classifiers"])
NEWEST = _SETUP["options"]["install_requires"].strip().splitlines()


class SetupError(Exception):
    """A part of the matrix cannot be set up."""


def call(*command: str | Path, cwd: Path = ROOT) -> str:
    """The output of a command that must succeed."""
    if not shutil.which(command[0]):
        raise SetupError(f"{command[0]} is not installed; tests/portability.md says what each part needs")
    done = subprocess.run(command, cwd=cwd, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=900)
    if done.returncode:
        raise SetupError(f"{' '.join(map(str, command))} failed:\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def lowest() -> list[str]:
    """Each dependency at its lower bound."""
    pins = []
    for requirement in map(Requirement, NEWEST):
        bounds = [specifier.version for specifier in requirement.specifier if specifier.operator == ">="]
        if not bounds:
            raise SetupError(f"{requirement} needs a lower bound (>=) in setup.cfg")
        pins.append(f"{requirement.name}=={bounds[0]}" + (f"; {requirement.marker}" if requirement.marker else ""))
    return pins


def conda_forge(version: str) -> Path:
    """conda-forge's build of this Python. A copy of its folder runs too."""
    home = CACHE / f"conda-{version}"
    if not (home / "complete").exists():
        shutil.rmtree(home, ignore_errors=True)
        call("micromamba", "create", "-qy", "-p", home, "--override-channels", "-c", "conda-forge", f"python={version}")
        (home / "complete").touch()
    return home / "bin/python"


def environment(name: str, base: Path, dependencies: list[str]) -> Path:
    """The Python of a virtual environment. The dependencies stay from run to run."""
    home = CACHE / f"venv-{name}"
    python, stamp = home / "bin/python", home / "complete"
    pip = (sys.executable, "-m", "pip", "--python", python, "install", "--quiet", "--no-compile")
    wanted = "\n".join([call(base, "-VV"), *dependencies, *TEST_TOOLS])
    if not stamp.exists() or stamp.read_text() != wanted:
        call(base, "-m", "venv", "--clear", "--without-pip", home)
        call(*pip, *dependencies, *TEST_TOOLS)
        stamp.write_text(wanted)
    return python


def install(python: Path, sdist: Path, *, compiler: bool) -> None:
    """Has pip build the sdist, as for a user. The Pythons of one minor version share a wheel."""
    pip = (sys.executable, "-m", "pip", "--python", python, "--quiet")
    kind = call(python, "-c", "import sys; print(sys.implementation.cache_tag)") if compiler else "plain"
    folder = sdist.parent / f"wheel-{kind}"
    if not any(folder.glob("*.whl")):
        settings = ["LOGEION_BUILD=compiled"] if compiler else without_compilers(sdist.parent)
        # pip's cache would give the part without a compiler the compiled wheel.
        call("env", *settings, *pip, "wheel", "--no-cache-dir", "--no-deps", "--wheel-dir", folder, sdist)
    call(*pip, "install", "--no-compile", "--no-index", "--no-deps", "--force-reinstall", *folder.glob("*.whl"))


def without_compilers(place: Path) -> list[str]:
    """Settings for `env`: PATH is a folder with links to all programs but C compilers and those of sbin."""
    folder = place / "no-compilers"
    folder.mkdir(exist_ok=True)
    for directory in (name for name in os.get_exec_path() if Path(name).name != "sbin"):
        for program in Path(directory).absolute().glob("*"):
            if not COMPILER.search(program.name) and not (folder / program.name).is_symlink():
                (folder / program.name).symlink_to(program)
    return ["CC=", f"PATH={folder}"]
