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
from logeion.builds.support import obstacle


def is_up_to_date(package: Path) -> bool:
    """The flags count too: a quick build with -O0 must not get into a benchmark."""
    if builds.flaw(package):
        return False
    return json.loads((package / FOLDER / RECORD).read_bytes())["flags"] == c_compiler.user_flags() and _loads(package)


def build(package: Path, *, fetch: bool = False, keep: Path | None = None) -> None:
    """Compiles, or takes the result from the cache. Raises BuildError.

    ``fetch`` allows the download of mypyc. The C files and mypyc's ops.txt stay in the folder ``keep``.
    """
    if reason := obstacle():
        raise BuildError(reason)
    if (package / "actors").is_file():
        raise BuildError(f"{package} lacks its symbolic links; run `make compile`, or install without --editable")
    if not os.access(folder := package / FOLDER if (package / FOLDER).exists() else package, os.W_OK):
        raise BuildError(f"{folder} cannot be written; compile as the user who installed Logeion")
    try:
        with tempfile.TemporaryDirectory(prefix="logeion-build-") as scratch:
            work = (keep or Path(scratch, "work")).absolute()
            sources, toolchain = _stage(package, work), c_compiler.identity()
            decoder = builds.decoder_fingerprint(work / "logeion")
            keys = [cache.key(sources, toolchain)]
            if keep or not (files := _cached(keys[0])):
                extensions, includes = _translate(package, work, Path(scratch, "tools") if fetch else None)
                # Most edits of modules that are not compiled leave the C files as they were.
                keys.append(cache.key(_hashes_of_c(work), tools.MYPY, toolchain))
                files = _cached(keys[1]) or c_compiler.make(work, extensions, includes)
        _install(package, files, sources, decoder)
    except OSError as error:
        raise BuildError(str(error)) from error
    for key in keys:  # also after a hit, so that an entry in use stays
        cache.put(key, files)


def _stage(package: Path, work: Path) -> str:
    """Copies the source, so that an edit during the build changes nothing. Returns the copy's fingerprint."""
    shutil.rmtree(work, ignore_errors=True)
    copy = work / "logeion"
    for source in builds.sources(package):
        target = copy / source.relative_to(package)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(source, target)
    (copy / "__init__.py").touch()
    return builds.fingerprint(copy)


def _cached(key: str) -> Files:
    if files := cache.get(key):
        print("taking the compiled code from the cache", file=sys.stderr, flush=True)
    return files


def _translate(package: Path, work: Path, downloads: Path | None) -> tuple[dict[str, list[str]], list[str]]:
    """Returns the C files of each extension module, and the folders of their headers."""
    # With a fixed seed, the same source gives the same C files.
    variables = {"PYTHONHASHSEED": "0", "PYTHONSAFEPATH": ""}
    if not tools.are_installed():
        if downloads is None:
            raise BuildError(f"the build needs {' '.join(tools.TOOLS)}")
        with progress.step("fetching mypyc"):
            tools.fetch(downloads)
        variables["PYTHONPATH"] = str(downloads)
    with progress.step(f"translating {len(builds.modules(package))} modules to C"):
        run("mypyc", work, sys.executable, "-m", "logeion.builds.translation", **variables)
    translated = json.loads((work / "extensions.json").read_text())
    return translated["sources"], translated["includes"]


def _hashes_of_c(work: Path) -> list[tuple[str, str]]:
    paths = sorted(work.glob("c/**/*.[ch]"))
    return [(str(path.relative_to(work)), hashlib.sha256(path.read_bytes()).hexdigest()) for path in paths]


def _install(package: Path, files: Files, sources: str, decoder: str) -> None:
    """Running nodes have the old files mapped, and may import more of them. So each file is replaced by a rename.

    A node that starts meanwhile finds no record, and runs plain.
    """
    folder = package / FOLDER
    folder.mkdir(exist_ok=True)
    (folder / RECORD).unlink(missing_ok=True)
    for name, content in files.items():
        _replace(folder / Path(name).name, content)
    for path in folder.glob("*.so"):
        if path.name not in files:
            path.unlink(missing_ok=True)
    if not _loads(package):
        raise BuildError("the compiled code cannot be loaded")
    record = {"suffix": builds.SUFFIX, "sources": sources, "decoder": decoder, "flags": c_compiler.user_flags()}
    _replace(folder / RECORD, json.dumps(record).encode())


def _replace(path: Path, content: bytes) -> None:
    unfinished = path.with_name(f"{path.name}.{os.getpid()}")
    try:
        with unfinished.open("wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())  # after a power cut, the record must not name half a library
        unfinished.replace(path)
    finally:
        unfinished.unlink(missing_ok=True)


def _loads(package: Path) -> bool:
    command = [sys.executable, "-BESc", f"import {LIBRARY}"]
    return not subprocess.run(command, cwd=package.parent, capture_output=True, timeout=COMMAND_S).returncode
