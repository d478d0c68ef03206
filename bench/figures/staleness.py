"""Marks a result if the product's code has changed since its commit.

`make figures` compares each commit with the tree, and stores the outcome. The tables and their test read only that
file, so they need no git history, and a later commit does not fail the test. `make dist` compares again.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Collection, Iterable
from pathlib import Path

from msgspec.structs import replace

from bench.figures.text import STALE, Results
from bench.harness import report, results

PRODUCT = ("actors", "client", "logeion")
FILE_NAME = "current.txt"
HEADER = "# Written by `make figures`: a digest of the product's source, and the commits that have this source."


def hash_source() -> str:
    digests = {}
    for package in PRODUCT:
        for folder, folders, names in os.walk(report.ROOT / package):
            folders[:] = set(folders) - {"__pycache__", "_compiled"}
            for path in (Path(folder, name) for name in names if not name.endswith(".md")):
                digests[str(path.relative_to(report.ROOT))] = hashlib.sha256(path.read_bytes()).hexdigest()
    return hashlib.sha256(repr(sorted(digests.items())).encode()).hexdigest()


def has_same_source(commit: str) -> bool:
    """False if git does not know the commit."""
    paths = ("--", *PRODUCT, ":!*.md")
    untracked = report.git("ls-files", "--others", "--exclude-standard", *paths).stdout
    return not untracked and not report.git("diff", "--quiet", commit, *paths).returncode


def read_comparison() -> tuple[str, set[str]]:
    """The stored digest, and the commits that were current then."""
    path = results.PUBLISHED / FILE_NAME
    if not path.exists():
        return "", set()
    _header, digest, *commits = path.read_text().splitlines()
    return digest, set(commits)


def find_current(commits: Iterable[str]) -> set[str]:
    """The commits that have the tree's source. The stored comparison holds while that source is unchanged."""
    digest, stored = read_comparison()
    known = stored if digest == hash_source() else set()
    return {commit for commit in set(commits) if commit in known or has_same_source(commit)}


def store_comparison(found: Results) -> None:
    current = find_current(result.origin.commit for result in found.values())
    (results.PUBLISHED / FILE_NAME).write_text("\n".join([HEADER, hash_source(), *sorted(current), ""]))


def find_missing_marks() -> set[str]:
    """The commits that the tables show as current, although the source has changed since."""
    _, stored = read_comparison()
    return stored - find_current(stored)


def mark_stale(found: Results, current: Collection[str]) -> Results:
    return found | {
        name: replace(result, origin=replace(result.origin, commit=result.origin.commit + STALE))
        for name, result in found.items()
        if result.origin.commit not in current
    }


def read_marked() -> Results:
    """The published results as the documents show them."""
    _, current = read_comparison()
    return mark_stale(results.read(results.PUBLISHED), current)
