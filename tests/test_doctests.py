"""Runs every doctest of the product."""

from __future__ import annotations

import doctest
import importlib
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent
FILES = sorted(
    str(path.relative_to(ROOT))
    for folder in ("actors", "client", "logeion")
    for path in (ROOT / folder).rglob("*.py")
    if "_compiled" not in path.parts and b">>> " in path.read_bytes()
)


@pytest.mark.parametrize("file", FILES)
def test_every_example_in_a_docstring_holds(file: str) -> None:
    name = ("logeion/" + file.removeprefix("logeion/")).removesuffix(".py").removesuffix("/__init__")
    result = doctest.testmod(importlib.import_module(name.replace("/", ".")), verbose=False)
    assert (result.failed, result.attempted) == (0, (ROOT / file).read_bytes().count(b">>> "))
