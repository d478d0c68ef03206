"""Compiles the hot path of this installation or checkout, unless its compiled code is up to date."""

from __future__ import annotations

import argparse
import contextlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from logeion import builds
from logeion.builds import compiler


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m logeion.builds", description=__doc__)
    parser.add_argument("--fetch", action="store_true", help="have pip fetch mypyc into a temporary folder, if needed")
    parser.add_argument("--keep", action="store_true", help="keep the C files and mypyc's ops.txt in build/mypyc/c")
    options = parser.parse_args()
    try:
        with tempfile.TemporaryDirectory(prefix="logeion-tools-") as folder:
            if options.fetch and builds.describe() != "compiled" and not compiler.obstacle():
                _fetch(folder)
            build = compiler.build(builds.PACKAGE, Path("build/mypyc") if options.keep else None)
        # The installer builds a plain wheel first. Its reason is outdated now.
        if builds.flaw().startswith(builds.NOT_COMPILED):
            with contextlib.suppress(OSError):  # the installation may be read-only
                compiler.mark_plain(builds.PACKAGE, build.reason)
        print("build:", build)
    except builds.BuildError as error:
        sys.exit(f"error: {error}")


def _fetch(folder: str) -> None:
    """If pip fails, the build says that its tools are missing."""
    options = ("--quiet", "--disable-pip-version-check", "--no-compile", "--only-binary=:all:", f"--target={folder}")
    subprocess.call([sys.executable, "-m", "pip", "install", *options, *compiler.TOOLS])
    sys.path.insert(0, folder)
    os.environ["PYTHONPATH"] = folder


if __name__ == "__main__":
    main()
