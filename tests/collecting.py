"""Makes the collection cheaper on a fresh clone, where no module has bytecode yet."""

from __future__ import annotations

import contextlib
import fcntl
import sys
from collections.abc import Generator, Sequence
from importlib.machinery import ModuleSpec, PathFinder

import pytest


class ProductFinder:
    """pytest would rewrite the assertions of the whole product, because the product has a plugin.

    With this finder, pytest and the nodes share the same bytecode.
    """

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: object = None) -> ModuleSpec | None:
        return PathFinder.find_spec(name, path) if name.startswith("logeion.") else None


def pytest_configure(config: pytest.Config) -> None:
    # The finder of the compiled build stays in front.
    if (rewriter := config.pluginmanager.rewrite_hook) in sys.meta_path:
        sys.meta_path.insert(sys.meta_path.index(rewriter), ProductFinder())


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
    """One worker of xdist compiles a file and its imports. The others wait, and read its bytecode."""
    if not isinstance(collector, pytest.Module) or not hasattr(collector.config, "workerinput"):
        return (yield)
    with collector.path.open("rb") as file:
        with contextlib.suppress(OSError):  # NFS refuses this lock
            fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)
