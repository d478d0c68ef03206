"""Runs the tests of forks, exits, pools and signals on further Pythons, whose processes end in another order.

These are the supported ones. The Python that runs this module is left out, because the second tier has these tests.
No supported Python's pools fork by default, so the tests ask for that by name.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import sysconfig
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.harness.tools import ROOT
from tests.matrix.pythons import NEWEST, VERSIONS, SetupError, call, conda_forge, environment

OTHERS = [version for version in VERSIONS if version != sysconfig.get_python_version()]
TESTS = [f"tests/client/test_{name}.py" for name in ("forks", "endings", "signals", "sigterm", "surroundings")]


def fetch_python(version: str) -> Path:
    """The Python of an environment with the libraries that these tests need."""
    libraries = [*NEWEST, "celery", "gevent", "pytest-xdist", "setuptools>=77"]
    return environment(f"processes-{version}", conda_forge(version), libraries)


def install_source_tree(python: Path) -> None:
    pip = (sys.executable, "-m", "pip", "--python", python, "install", "--quiet")
    call("env", "LOGEION_BUILD=plain", *pip, "--no-deps", "--no-build-isolation", "--editable", ROOT)


def run_tests(python: Path) -> subprocess.CompletedProcess[str]:
    command = [python, "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", "-m", "not release", *TESTS]
    command += ["-n", "4", "--dist", "worksteal"]
    settings = os.environ | {"LOGEION_BUILD": "plain", "LOGEION_REQUIRE_ALL": "1"}
    # Runs that end together would both delete the old folders in pytest's shared directory, and one would fail.
    with tempfile.TemporaryDirectory() as folder:
        return subprocess.run(
            [*command, "--basetemp", folder],
            cwd=ROOT,
            env=settings,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.matrix.processes", description=__doc__)
    parser.add_argument("--fetch", action="store_true", help="only download the Pythons and their libraries")
    options = parser.parse_args()
    try:
        pythons = [fetch_python(version) for version in OTHERS]
        if options.fetch:
            return 0
        for python in pythons:
            install_source_tree(python)
    except SetupError as error:
        sys.exit(str(error))
    with ThreadPoolExecutor() as threads:
        results = list(threads.map(run_tests, pythons))
    for version, result in zip(OTHERS, results, strict=True):
        print(f"== Python {version}\n{result.stdout}")
    return int(any(result.returncode for result in results))


if __name__ == "__main__":
    sys.exit(main())
