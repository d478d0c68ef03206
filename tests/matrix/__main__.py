"""Tests the built wheel on other Pythons, with its lowest dependencies, and on Debian's kernel (portability.md).

Also tests an installation without a C compiler, and the two commands of the README in fresh clones.
"""

from __future__ import annotations

import argparse
import fcntl
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from logeion import builds
from tests.harness.tools import ROOT
from tests.matrix import kernel
from tests.matrix.pythons import (
    CACHE,
    NEWEST,
    OWN,
    VERSIONS,
    SetupError,
    call,
    conda_forge,
    environment,
    install,
    lowest,
    without_compilers,
)

PARTS = (*VERSIONS, "own", "lowest", "kernel", "plain", "readme", "readme-plain")
PARTS += tuple(f"readme-{version}" for version in VERSIONS[1:])
ON_EACH_PYTHON = (
    "tests/matrix/installed.py",
    "tests/access/test_guide.py",
    "tests/actors/runtime/test_garbage.py",
    "tests/actors/runtime/test_turns.py",
    "tests/actors/storage/test_cold.py",
    "tests/actors/test_patterns.py",
    "tests/authentication/test_tls_stream.py",
    "tests/authentication/test_tokens.py",
    "tests/host/test_twins.py",
    "tests/wire/test_sasl.py",
)
ON_THE_KERNEL = (
    "tests/matrix/in_guest.py",
    "tests/actors/storage/test_cold.py",
    "tests/authentication/test_tls_stream.py",
    "tests/host/test_broken_ext4.py",
    "tests/log/test_files.py",
)
DESCRIBE = "import ssl, sys; print('Python', sys.version.split()[0], 'with', ssl.OPENSSL_VERSION)"


def stage(folder: Path) -> Path:
    """Copy the tests without the product's source, so that they can import only the wheel. Returns the sdist."""
    for name in ("tests", "docs", "bench"):
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__", "node_modules"))
    shutil.copy(ROOT / "setup.cfg", folder)
    call(sys.executable, "-m", "build", "--sdist", "--no-isolation", "--skip-dependency-check", "--outdir", folder)
    return next(folder.glob("logeion-*.tar.gz"))


def python_of(part: str, own: Path | None) -> Path:
    if part in VERSIONS:
        return environment(part, conda_forge(part), NEWEST)
    if part == "lowest":
        return environment(part, conda_forge(VERSIONS[0]), lowest())
    return environment("own", own or OWN, NEWEST)


def is_compiled(part: str) -> bool:
    if part in VERSIONS:
        return tuple(map(int, part.split("."))) <= builds.NEWEST_PYTHON
    return part != "plain"


def passes(part: str, python: Path, folder: Path, instead: str | None) -> bool:
    print(call(python, "-c", DESCRIBE), flush=True)
    tests = ON_THE_KERNEL if part == "kernel" else ON_EACH_PYTHON
    command = ["env", f"PATH={python.parent}:{os.environ['PATH']}:/usr/sbin:/sbin", "LOGEION_REQUIRE_ALL=1"]
    command += ["LOGEION_BUILD=compiled"] if is_compiled(part) else []
    command += ["sh", "-c", instead] if instead else ["python", "-m", "pytest", "-q", "--tb=short", *tests]
    if part != "kernel":
        return subprocess.call(command, cwd=folder) == 0
    # The guest would compile many times more slowly.
    call(python, "-m", "compileall", "-q", python.parent.parent / "lib")
    if not instead:
        call(*command, "--collect-only", cwd=folder)
    return kernel.run(command, folder) == 0


def readme_works(part: str, folder: Path, instead: str | None) -> bool:
    """`make demo` and `make test` in a new clone of HEAD. The part ``readme`` takes the newest dependencies."""
    settings = ["CONSTRAINTS="] if part == "readme" else without_compilers(folder)
    if (version := part.removeprefix("readme-")) in VERSIONS:
        settings.append(f"PYTHON={conda_forge(version)}")
    with tempfile.TemporaryDirectory(prefix="logeion clone ") as clone:
        call("git", "clone", "--quiet", ROOT, clone)
        began = time.monotonic()
        print(said := call("env", *settings, "make", "demo", cwd=Path(clone)))
        print(f"make demo took {time.monotonic() - began:.0f} s", flush=True)
        tests = ["env", *settings, "sh", "-c", instead or "make test"]
        advice_fits = ("`make compile`" in said) == (part == "readme")
        return ", build: plain" in said and advice_fits and subprocess.call(tests, cwd=clone) == 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.matrix", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)}; all by default")
    parser.add_argument("--python", type=Path, help="another Python for the parts own, kernel and plain")
    parser.add_argument("--run", metavar="COMMAND", help="a shell command in place of the tests")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"there is no part {min(unknown)}; choose from {', '.join(PARTS)}")
    for name in ("PYTHONPATH", "PYTHONDONTWRITEBYTECODE", "LOGEION_BUILD", "MAKEFLAGS"):
        os.environ.pop(name, None)
    CACHE.mkdir(parents=True, exist_ok=True)
    results = []
    with (CACHE / "lock").open("w") as lock, tempfile.TemporaryDirectory(dir=CACHE) as name:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"another run uses {CACHE}; wait for its end")
        sdist = stage(Path(name))
        for part in options.parts or PARTS:
            print(f"== {part}", flush=True)
            began = time.monotonic()
            try:
                if part.startswith("readme"):
                    passed = readme_works(part, Path(name), options.run)
                else:
                    python = python_of(part, options.python)
                    install(python, sdist, compiler=is_compiled(part))
                    passed = passes(part, python, Path(name), options.run)
            except (SetupError, subprocess.TimeoutExpired) as error:
                print(error)
                passed = False
            results.append((part, passed, time.monotonic() - began))
    for part, passed, seconds in results:
        print(f"{part:14}{'passed' if passed else 'FAILED'}{seconds:5.0f} s")
    return 0 if all(passed for _, passed, _ in results) else 1


if __name__ == "__main__":
    sys.exit(main())
