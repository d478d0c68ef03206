"""`make dist-check`: each file that `make dist` has built installs outside the checkout, and runs the README."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.tools import ROOT
from tests.manual.test_pages import follow

FILES = {"sdist": "*.tar.gz", "plain": "*-py3-none-any.whl", "manylinux": "*manylinux*.whl"}


@pytest.mark.release
@pytest.mark.timeout(900)
@pytest.mark.parametrize("kind", FILES)
def test_a_file_of_the_release_runs_the_readme(tmp_path: Path, capfd: pytest.CaptureFixture[str], kind: str) -> None:
    files = list((ROOT / "dist").glob(FILES[kind]))
    assert len(files) == 1, "run `make dist` first"
    follow(tmp_path, f"--file={files[0]}", "README.md")
    assert f"build: {'compiled' if kind == 'manylinux' else 'plain'}" in capfd.readouterr().out
