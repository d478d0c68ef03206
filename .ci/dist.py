"""Builds the files of a release into dist/: the sdist, and from it the plain wheel and a manylinux wheel.

Run it by `make dist`, which installs the tools. The manylinux wheel is for this Python and this processor.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

from check_tree import PIP, ROOT, copy_tree, tracked_files

TOOLS = ROOT / ".tools/release/bin"


def run_tool(*arguments: str | Path) -> None:
    # auditwheel looks for patchelf in PATH.
    environment = os.environ | {"PATH": f"{TOOLS}:{os.environ['PATH']}"}
    subprocess.run([TOOLS / "python", "-m", *arguments], env=environment, check=True)


def build_sdist(work: Path) -> Path:
    """From a copy, so that no ignored file gets in."""
    copy_tree(tracked_files(), work / "tree")
    command = [sys.executable, "-m", "build", "--quiet", "--sdist", "--no-isolation", "--outdir", work, work / "tree"]
    subprocess.run(command, env=os.environ | {"LOGEION_BUILD": "plain"}, check=True)
    (sdist,) = work.glob("*.tar.gz")
    return sdist


def build_wheel(sdist: Path, build: str) -> Path:
    """A compiled wheel takes its code from the cache of `make compile`, if the source is the same."""
    folder = sdist.with_name(build)
    options = ["--no-deps", "--no-build-isolation", "--no-cache-dir", "--wheel-dir", folder]
    # A developer's flags, such as -O0 or -march=native, must not get into a release.
    variables = {"LOGEION_BUILD": build, "CFLAGS": "", "LDFLAGS": ""}
    subprocess.run([*PIP, "wheel", *options, sdist], env=os.environ | variables, check=True)
    (wheel,) = folder.glob("*.whl")
    return wheel


def to_manylinux(wheel: Path) -> Path:
    """Drops the tag py3-none-any, which the plain wheel has. auditwheel then finds the oldest glibc that fits."""
    python, platform = f"cp{sysconfig.get_config_var('py_version_nodot')}", sysconfig.get_platform().replace("-", "_")
    run_tool(
        "wheel", "tags", "--remove", "--python-tag", python, "--abi-tag", python, "--platform-tag", platform, wheel
    )
    folder = wheel.with_name("manylinux")
    run_tool("auditwheel", "repair", "--wheel-dir", folder, *wheel.parent.glob("*.whl"))
    (repaired,) = folder.glob("*manylinux*.whl")
    return repaired


def main() -> None:
    """After a failure there is no dist/, so nobody uploads an older or an incomplete release."""
    dist = ROOT / "dist"
    shutil.rmtree(dist, ignore_errors=True)
    with tempfile.TemporaryDirectory() as work:
        sdist = build_sdist(Path(work))
        files = [sdist, build_wheel(sdist, "plain"), to_manylinux(build_wheel(sdist, "compiled"))]
        run_tool("twine", "check", "--strict", *files)
        dist.mkdir()
        for file in files:
            print(shutil.copy(file, dist))


if __name__ == "__main__":
    main()
