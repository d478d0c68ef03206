"""Says whether this host can compile. Nodes ask at their start, so this module imports little."""

from __future__ import annotations

import os
import platform
import shlex
import shutil
import sys
import sysconfig
from pathlib import Path

from logeion import builds

# Where mypy and its dependencies have wheels.
_MACHINES = {"linux": ("x86_64", "aarch64"), "darwin": ("x86_64", "arm64")}


def c_compiler_command() -> list[str]:
    return shlex.split(os.environ.get("CC", "")) or [next(filter(shutil.which, ("cc", "gcc", "clang")), "cc")]


def why_cannot_compile() -> str:
    """Why this host cannot compile. Empty if it can."""
    if platform.machine() not in _MACHINES.get(sys.platform, ()):
        return f"there is no compiled build for {sys.platform} on {platform.machine()}"
    unusual = sys.implementation.name != "cpython" or sysconfig.get_config_var("Py_GIL_DISABLED")
    if unusual or sys.version_info[:2] > builds.NEWEST_PYTHON:
        return "there is no compiled build for this Python"
    try:
        command = c_compiler_command()
    except ValueError as error:
        return f"the variable CC is not a command: {error}"
    if not shutil.which(command[0]):
        return "there is no C compiler (Debian: apt-get install gcc python3-dev)"
    if not Path(sysconfig.get_path("include"), "Python.h").exists():
        return "Python's headers are missing (Debian: apt-get install python3-dev)"
    return ""


def format_compile_advice(build: str) -> str:
    """What to do about a build that ``describe_build`` has named. Empty if it is compiled, or has to be plain."""
    if build.startswith("none"):
        return f"unset {builds.VARIABLE}" + ("" if why_cannot_compile() else ", or run `logeion compile`")
    if build.startswith("plain") and f"{builds.VARIABLE}=plain" not in build and not why_cannot_compile():
        return "to save CPU, run `logeion compile` and restart the node"
    return ""


def format_shortage_advice(build: str) -> str:
    """What to do about a node that is short of CPU, and has this plain build."""
    if obstacle := why_cannot_compile():
        return f"`logeion compile` would save CPU, but {obstacle}"
    unset = f"unset {builds.VARIABLE}, " if f"{builds.VARIABLE}=plain" in build else ""
    return f"{unset}run `logeion compile` and restart the node"
