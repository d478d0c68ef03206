"""Chooses the build that a node runs: the modules of ``compiled.txt`` as mypyc has compiled them, or plain Python.

The extension modules lie in ``logeion/_compiled/``, where no import finds them before ``load``. Only nodes call that.
A client loads just the record decoder and the record encoder, by ``load_for_client``.
setup.py imports this package, so it needs only the standard library.
"""

from __future__ import annotations

import hashlib
import importlib
import json
import os
import sys
from collections.abc import Iterator
from importlib.machinery import EXTENSION_SUFFIXES, ModuleSpec
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import NamedTuple

from . import kept

VARIABLE = "LOGEION_BUILD"
PACKAGE: Path = Path(__file__).parent.parent
FOLDER = "_compiled"
RECORD = "build.json"
LIBRARY = "logeion._compiled.hot__mypyc"
DECODER, ENCODER = CLIENT_MODULES = "logeion.wire.record_decoder", "logeion.wire.record_encoder"
SUFFIX: str = EXTENSION_SUFFIXES[0]
NEWEST_PYTHON = (3, 15)
# The folders that mypyc sees. It copies constants and types also out of modules that it does not compile.
_SEEN = ("actors", "admin_api", "builds", "console", "host", "log", "wire")


class BuildError(Exception):
    """The build that was asked for cannot be made or loaded."""


class Build(NamedTuple):
    """``name`` is "compiled" or "plain". ``reason`` says why it is plain."""

    name: str
    reason: str = ""

    def __str__(self) -> str:
        return f"{self.name} ({self.reason})" if self.reason else self.name


_loaded: Build | None = None


def requested_build() -> str:
    """The build that the environment asks for; empty if either will do. Raises BuildError."""
    name = os.environ.get(VARIABLE, "")
    if name not in ("", "compiled", "plain"):
        raise BuildError(f"{VARIABLE} is {name!r}; it must be compiled, plain or empty")
    return name


def compiled_module_names(package: Path = PACKAGE) -> list[str]:
    """The names in ``compiled.txt``."""
    lines = (package / "compiled.txt").read_text(encoding="utf-8").splitlines()
    return sorted({line.partition("#")[0].strip() for line in lines} - {""})


def source_files(package: Path) -> Iterator[Path]:
    """All files on which the compiled code can depend."""
    yield package / "compiled.txt"
    # Editors leave lock files and backups whose names begin with a dot.
    yield from sorted(package.glob("[!._]*.py"))
    for folder in _SEEN:
        yield from sorted((package / folder).rglob("[!.]*.py"))


def source_fingerprint(package: Path) -> str:
    digest, prefix = hashlib.sha256(), len(os.fsencode(package))
    for path in source_files(package):
        digest.update(b"%b\0%b\0" % (os.fsencode(path)[prefix:], path.read_bytes()))
    return digest.hexdigest()


def module_fingerprint(module: str, package: Path | None = None) -> str:
    """For ``CLIENT_MODULES``, which depend on no other source. Hashing all sources would delay a client.

    Without ``package``, it is the source that this process runs.
    """
    name = module.removeprefix("logeion.").replace(".", "/") + ".py"
    source = kept.read_file(name) if package is None else (package / name).read_bytes()
    return hashlib.sha256(source).hexdigest()


def extension_path(module: str, package: Path = PACKAGE) -> Path:
    """The extension module of this name."""
    return package / FOLDER / (module.removeprefix(f"logeion.{FOLDER}.") + SUFFIX)


def incompatibility_reason(package: Path = PACKAGE) -> str:
    """Why the compiled files do not fit these sources or this Python. Empty if they fit."""
    try:
        record: dict[str, str] = json.loads((package / FOLDER / RECORD).read_bytes())
    except OSError, ValueError:
        return "nothing has been compiled"
    if record.get("suffix") != SUFFIX:
        return "the compiled code is for another Python or processor"
    if record.get("sources") != source_fingerprint(package):
        return "the source has changed since it was compiled"
    missing = [module for module in compiled_module_names(package) if not extension_path(module, package).exists()]
    return f"the compiled module {missing[0]} is missing" if missing else ""


def choose_build(name: str = "") -> Build:
    """The build of a node that starts now. ``name`` overrides the environment. Raises BuildError."""
    name = name or requested_build()
    if name == "plain":
        return Build("plain", f"{VARIABLE}=plain")
    if reason := incompatibility_reason():
        return fall_back_to_plain(name, reason)
    try:
        importlib.import_module(LIBRARY)
    except Exception as error:  # a damaged extension module can raise anything
        return fall_back_to_plain(name, f"the compiled code cannot be loaded: {error}")
    return Build("compiled")


def load(name: str = "") -> Build:
    """Chooses the build of this process and of its forks. Only the first call counts. Raises BuildError."""
    global _loaded
    if _loaded is None:
        build = choose_build(name)
        if build.name == "compiled":
            # Compiled modules reach each other directly, so a process must have all of them or none.
            if early := sys.modules.keys() & compiled_module_names():
                build = fall_back_to_plain(
                    name or requested_build(), f"{min(early)} was imported before the build was chosen"
                )
            else:
                sys.meta_path.insert(0, _Finder())
        _loaded = build
    return _loaded


def import_compiled_modules() -> None:
    """Imports those that this process still lacks. Later, their files may be those of another release."""
    for finder in sys.meta_path:
        if isinstance(finder, _Finder):
            for module in sorted(finder.modules):
                importlib.import_module(module)


def load_for_client(name: str) -> ModuleType | None:
    """One of ``CLIENT_MODULES``, compiled, beside the plain one. None if it does not fit, or after ``load``."""
    if _loaded is not None or os.environ.get(VARIABLE) == "plain":
        return None
    imported = importlib.import_module(name)
    try:
        record = json.loads((PACKAGE / FOLDER / RECORD).read_bytes())
        if record.get("suffix") != SUFFIX or record.get(name) != module_fingerprint(name):
            return None
        spec = spec_from_file_location(name, extension_path(name))
        assert spec is not None and spec.loader is not None
        spec.loader.exec_module(module := module_from_spec(spec))
    except OSError, ValueError, ImportError:
        return None
    finally:
        sys.modules[name] = imported  # an extension module enters itself there
    return module


def describe_build() -> str:
    """The build that this process has loaded, else that of a node that starts now."""
    try:
        return str(_loaded or choose_build())
    except BuildError as error:
        return f"none ({error})"


def fall_back_to_plain(asked: str, reason: str) -> Build:
    """Falls back to the plain build. Raises BuildError if the compiled build was asked for."""
    if asked == "compiled":
        raise BuildError(f"{VARIABLE}=compiled cannot be met: {reason}")
    return Build("plain", reason)


class _Finder:
    def __init__(self) -> None:
        self.modules = frozenset(compiled_module_names())

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return spec_from_file_location(name, extension_path(name)) if name in self.modules else None
