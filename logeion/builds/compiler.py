"""Compiles the modules of ``compiled.txt`` into ``_compiled/``: for setup.py, `logeion compile` and `make compile`."""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from logeion import builds
from logeion.builds import FOLDER, LIBRARY, RECORD, BuildError, c_compiler, cache, progress, tools
from logeion.builds.cache import Files
from logeion.builds.commands import COMMAND_S, run
from logeion.builds.support import why_cannot_compile


def is_up_to_date(package: Path) -> bool:
    """The flags count too: a quick build with -O0 must not get into a benchmark."""
    if builds.incompatibility_reason(package):
        return False
    return json.loads((package / FOLDER / RECORD).read_bytes())[
        "flags"
    ] == c_compiler.user_flags() and _can_import_library(package)


def compile_package(package: Path, *, fetch: bool = False, keep: Path | None = None) -> None:
    """Compiles, or takes the result from the cache. Raises BuildError.

    ``fetch`` allows the download of mypyc. The C files and mypyc's ops.txt stay in the folder ``keep``.
    """
    if reason := why_cannot_compile():
        raise BuildError(reason)
    if (package / "actors").is_file():
        raise BuildError(f"{package} lacks its symbolic links; run `make compile`, or install without --editable")
    if not os.access(folder := package / FOLDER if (package / FOLDER).exists() else package, os.W_OK):
        raise BuildError(f"{folder} cannot be written; compile as the user who installed Logeion")
    try:
        with tempfile.TemporaryDirectory(prefix="logeion-build-") as scratch:
            work = (keep or Path(scratch, "work")).absolute()
            sources, toolchain = _stage_sources(package, work), c_compiler.toolchain_identity()
            modules = {name: builds.module_fingerprint(name, work / "logeion") for name in builds.CLIENT_MODULES}
            keys = [cache.make_key(sources, toolchain)]
            if keep or not (files := _load_from_cache(keys[0])):
                extensions, includes = _translate_to_c(package, work, Path(scratch, "tools") if fetch else None)
                # Most edits of modules that are not compiled leave the C files as they were.
                keys.append(cache.make_key(_hash_c_files(work), tools.MYPY, toolchain))
                files = _load_from_cache(keys[1]) or c_compiler.build_extensions(work, extensions, includes)
        _install_compiled_files(package, files, sources, modules)
    except OSError as error:
        raise BuildError(str(error)) from error
    for key in keys:  # also after a hit, so that an entry in use stays
        cache.put(key, files)


def _stage_sources(package: Path, work: Path) -> str:
    """Copies the source, so that an edit during the build changes nothing. Returns the copy's fingerprint."""
    shutil.rmtree(work, ignore_errors=True)
    copy = work / "logeion"
    for source in builds.source_files(package):
        target = copy / source.relative_to(package)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(source, target)
    (copy / "__init__.py").touch()
    return builds.source_fingerprint(copy)


def _load_from_cache(key: str) -> Files:
    if files := cache.get(key):
        print("taking the compiled code from the cache", file=sys.stderr, flush=True)
    return files


def _translate_to_c(package: Path, work: Path, downloads: Path | None) -> tuple[dict[str, list[str]], list[str]]:
    """Returns the C files of each extension module, and the folders of their headers."""
    # With a fixed seed, the same source gives the same C files.
    variables = {"PYTHONHASHSEED": "0", "PYTHONSAFEPATH": ""}
    if not tools.are_build_tools_installed():
        if downloads is None:
            raise BuildError(f"the build needs {' '.join(tools.TOOLS)}")
        with progress.show_step("fetching mypyc"):
            tools.install_tools(downloads)
        variables["PYTHONPATH"] = str(downloads)
    with progress.show_step(f"translating {len(builds.compiled_module_names(package))} modules to C"):
        run("mypyc", work, sys.executable, "-m", "logeion.builds.translation", **variables)
    translated = json.loads((work / "extensions.json").read_text())
    return translated["sources"], translated["includes"]


def _hash_c_files(work: Path) -> list[tuple[str, str]]:
    paths = sorted(work.glob("c/**/*.[ch]"))
    return [(str(path.relative_to(work)), hashlib.sha256(path.read_bytes()).hexdigest()) for path in paths]


def _install_compiled_files(package: Path, files: Files, sources: str, modules: dict[str, str]) -> None:
    """Running nodes have the old files mapped. So each file is replaced by a rename.

    A node that starts meanwhile finds no record, and runs plain.
    """
    folder = package / FOLDER
    folder.mkdir(exist_ok=True)
    (folder / RECORD).unlink(missing_ok=True)
    for name, content in files.items():
        _write_atomically(folder / Path(name).name, content)
    for path in folder.glob("*.so"):
        if path.name not in files:
            path.unlink(missing_ok=True)
    if not _can_import_library(package):
        raise BuildError("the compiled code cannot be loaded")
    record = {"suffix": builds.SUFFIX, "sources": sources, "flags": c_compiler.user_flags()} | modules
    _write_atomically(folder / RECORD, json.dumps(record).encode())


def _write_atomically(path: Path, content: bytes) -> None:
    unfinished = path.with_name(f"{path.name}.{os.getpid()}")
    try:
        with unfinished.open("wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())  # after a power cut, the record must not name half a library
        unfinished.replace(path)
    finally:
        unfinished.unlink(missing_ok=True)


def _can_import_library(package: Path) -> bool:
    command = [sys.executable, "-BESc", f"import {LIBRARY}"]
    return not subprocess.run(command, cwd=package.parent, capture_output=True, timeout=COMMAND_S).returncode
