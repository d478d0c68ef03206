"""Compiles this installation or checkout if it can, for scripts that also accept the plain build.

Unlike `logeion compile`, it obeys LOGEION_BUILD, and fails only if that is `compiled`.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from logeion import builds
from logeion.builds import VARIABLE, Build, BuildError, compiler


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m logeion.builds", description=__doc__)
    parser.add_argument("--fetch", action="store_true", help="fetch mypyc into a temporary folder, if needed")
    parser.add_argument("--keep", action="store_true", help="write the C files and mypyc's ops.txt to build/mypyc/c")
    options = parser.parse_args()
    try:
        print("build:", _compile_or_fall_back(options.fetch, Path("build/mypyc") if options.keep else None))
    except BuildError as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)


def _compile_or_fall_back(fetch: bool, keep: Path | None) -> Build:
    wanted = builds.requested_build()
    if wanted == "plain":
        return Build("plain", f"{VARIABLE}=plain")
    try:
        if keep or not compiler.is_up_to_date(builds.PACKAGE):
            compiler.compile_package(builds.PACKAGE, fetch=fetch, keep=keep)
    except BuildError as error:
        return builds.fall_back_to_plain(wanted, str(error))
    return Build("compiled")


if __name__ == "__main__":
    main()
