"""Compiles the modules of ``compiled.txt`` into ``_compiled/``: for setup.py, `make compile` and the installer."""

from __future__ import annotations

import importlib.metadata
import importlib.util
import json
import os
import platform
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from logeion import builds
from logeion.builds import FOLDER, LIBRARY, RECORD, VARIABLE, Build, BuildError

MYPY = "2.5.0"
# Of msgspec the build reads only the types. A node may run with another release.
TOOLS: tuple[str, ...] = (f"mypy=={MYPY}", "msgspec==0.23.0", "setuptools>=77")
# Where these tools have wheels. Elsewhere pip would try to build them, and its failure would end the installation.
_MACHINES = {"linux": ("x86_64", "aarch64"), "darwin": ("x86_64", "arm64")}
_NEWEST_PYTHON = (3, 14)
# Hidden symbols are called directly, and perf still names them. Without a PLT, a call of libpython saves a jump.
_FLAGS = ("-O2", "-w", "-fPIC", "-fwrapv", "-DNDEBUG", "-fvisibility=hidden", "-fno-plt")
_LINK = ("-bundle", "-undefined", "dynamic_lookup") if platform.system() == "Darwin" else ("-shared",)
# Bounds the memory, also in a small container on a large host.
_JOBS_MAX = 8
_COMMAND_S = 1800


def obstacle() -> str:
    """Why nothing is to be compiled here. Empty if the compilation can begin."""
    if builds.wanted() == "plain":
        return f"{VARIABLE}=plain"
    if platform.machine() not in _MACHINES.get(sys.platform, ()):
        return f"there is no compiled build for {sys.platform} on {platform.machine()}"
    unusual = sys.implementation.name != "cpython" or sysconfig.get_config_var("Py_GIL_DISABLED")
    if unusual or sys.version_info[:2] > _NEWEST_PYTHON:
        return "there is no compiled build for this Python"
    if not shutil.which(_cc()[0]):
        return "there is no C compiler"
    if not Path(sysconfig.get_path("include"), "Python.h").exists():
        return "Python's headers are missing"
    return ""


def build(package: Path, work: Path | None = None) -> Build:
    """Compiles, unless the compiled code is up to date. The C files and mypyc's ops.txt stay in ``work``, if given.

    A failure gives the plain build. It raises BuildError only if the environment asks for the compiled build.
    """
    wanted = builds.wanted()
    if wanted != "plain" and _up_to_date(package):
        return Build("compiled")
    if not (reason := obstacle()):
        print(f"compiling {len(builds.modules(package))} modules; {VARIABLE}=plain skips this", flush=True)
        try:
            with tempfile.TemporaryDirectory(prefix="logeion-build-") as scratch:
                _compile(package, (work or Path(scratch)).absolute())
            return Build("compiled")
        except (BuildError, OSError, subprocess.TimeoutExpired) as error:
            reason = str(error)
    if wanted == "compiled":
        raise BuildError(f"{VARIABLE}=compiled cannot be met: {reason}")
    return Build("plain", reason)


def mark_plain(package: Path, reason: str) -> None:
    """Keeps the reason for `logeion doctor`, because pip hides the output of a build."""
    shutil.rmtree(package / FOLDER, ignore_errors=True)
    (package / FOLDER).mkdir()
    (package / FOLDER / RECORD).write_text(json.dumps({"reason": reason}))


def _up_to_date(package: Path) -> bool:
    """The flags count too: a quick build with -O0 must not get into a wheel or a benchmark."""
    if builds.flaw(package):
        return False
    return json.loads((package / FOLDER / RECORD).read_bytes())["flags"] == _words("CFLAGS") and _loads(package)


def _compile(package: Path, work: Path) -> None:
    copy = _stage(package, work)
    _run("mypyc", work, sys.executable, "-m", "logeion.builds.translation")
    translated = json.loads((work / "extensions.json").read_text())
    extensions: dict[str, list[str]] = translated["sources"]
    includes = [*translated["includes"], sysconfig.get_path("include"), sysconfig.get_path("platinclude")]
    flags = [*_FLAGS, *(f"-I{folder}" for folder in includes), *_words("CFLAGS")]

    def compile_file(file: str) -> None:
        _run("the C compiler", work, *_cc(), *flags, "-c", file, "-o", f"{file}.o")

    def link(module: str) -> None:
        objects, target = [f"{file}.o" for file in extensions[module]], str(builds.file_of(module, copy))
        _run("the linker", work, *_cc(), *_LINK, *objects, *_words("LDFLAGS"), "-o", target)

    (copy / FOLDER).mkdir()
    files = [file for some in extensions.values() for file in some]
    with ThreadPoolExecutor(min(os.cpu_count() or 1, _JOBS_MAX)) as pool:
        list(pool.map(compile_file, sorted(files, key=lambda file: -(work / file).stat().st_size)))
        list(pool.map(link, extensions))
    # Running nodes have the old files mapped, so those are never written to. The record comes last.
    shutil.rmtree(package / FOLDER, ignore_errors=True)
    shutil.copytree(copy / FOLDER, package / FOLDER)
    if not _loads(package):
        raise BuildError("the compiled code cannot be loaded")
    record = {"suffix": builds.SUFFIX, "sources": builds.fingerprint(copy), "flags": _words("CFLAGS")}
    (package / FOLDER / RECORD).write_text(json.dumps(record))


def _stage(package: Path, work: Path) -> Path:
    """Copies all that mypyc may read. So neither other packages nor an edit during the build change the result."""
    msgspec = importlib.util.find_spec("msgspec")
    mypy = next(iter(importlib.metadata.distributions(name="mypy")), None)
    if msgspec is None or mypy is None or mypy.version != MYPY:
        raise BuildError(f"the build needs {' '.join(TOOLS)}")
    copy = work / "logeion"
    shutil.rmtree(copy, ignore_errors=True)
    for source in builds.sources(package):
        target = copy / source.relative_to(package)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(source, target)
    (copy / "__init__.py").touch()
    shutil.copytree(Path(str(msgspec.origin)).parent, work / "msgspec", dirs_exist_ok=True)
    return copy


def _loads(package: Path) -> bool:
    command = [sys.executable, "-BESc", f"import {LIBRARY}"]
    return not subprocess.run(command, cwd=package.parent, capture_output=True, timeout=_COMMAND_S).returncode


def _run(what: str, work: Path, *command: str) -> None:
    # With a fixed seed, the same source gives the same library.
    environment = os.environ | {"PYTHONHASHSEED": "0", "PYTHONSAFEPATH": ""}
    if subprocess.call(command, cwd=work, env=environment, stdin=subprocess.DEVNULL, timeout=_COMMAND_S):
        raise BuildError(f"{what} has failed")


def _cc() -> list[str]:
    return _words("CC") or [next(filter(shutil.which, ("cc", "gcc", "clang")), "cc")]


def _words(variable: str) -> list[str]:
    return shlex.split(os.environ.get(variable, ""))
