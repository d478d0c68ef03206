"""What holds for every test: the rooms are imported by one name only, and Ctrl-C works."""

from __future__ import annotations

import gc
import os
import random
import signal
import sys
from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import HealthCheck, settings

from logeion import builds
from tests.harness import type_errors
from tests.harness.tools import AS_ON_A_MAC

# Tests patch the product, so this process is plain unless tests/compiled.py came first. Nodes choose for themselves.
builds.load("plain")

# Where Python is told to keep no bytecode, each of the thousands of processes that tests start would compile the
# product again, and pytest the tests.
if os.environ.pop("PYTHONDONTWRITEBYTECODE", ""):
    sys.dont_write_bytecode = False

# `LOGEION_PORTABLE=1 make test-all TESTS=tests/cluster`: all nodes of the tests run as on a Mac.
if os.environ.get("LOGEION_PORTABLE") == "1":
    os.environ.update(AS_ON_A_MAC)

# No test may reach the cluster that its user has chosen, also by `logeion profile use`.
os.environ["LOGEION_PROFILE"] = ""

# A forked child must not collect the garbage of earlier tests. The destructors of librdkafka and DuckDB crash there.
os.register_at_fork(after_in_child=gc.freeze)

# The same examples each time. `pytest --hypothesis-profile explore` looks for others.
# How long an example takes says more of the machine than of the code, so that is not judged.
UNTIMED = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("seeded", UNTIMED, derandomize=True)
settings.register_profile("explore", UNTIMED, derandomize=False)
settings.load_profile("seeded")

# `import actors` or `import client` would load a second copy of every class, and nothing would compare equal.
ROOT_NAMES = ("actors", "client")
IMPORTED = pytest.StashKey[set[str]]()


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.import_plugin("tests.skips")
    config.pluginmanager.import_plugin("tests.summary")
    config.pluginmanager.import_plugin("tests.folder_times")
    config.pluginmanager.import_plugin("tests.tiers")
    config.pluginmanager.import_plugin("tests.extras")
    config.pluginmanager.import_plugin("tests.collecting")
    config.pluginmanager.import_plugin("tests.forks")
    config.stash[IMPORTED] = set()
    # Collecting the tests and simulating worlds make many objects and little garbage.
    gc.set_threshold(50_000)
    # A shell starts its background jobs with SIGINT ignored, and children inherit that: no test could press Ctrl-C.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    # Linux shares the CPU evenly between sessions, and each node has one. In one session, all workers of xdist and
    # their clients together would get as much as one node, and a client would starve beside other tests' clusters.
    if hasattr(config, "workerinput"):
        own_session()


def pytest_report_header() -> str:
    return f"build: {builds.load().name} in pytest, {builds.choose_build()} in nodes"


@pytest.fixture(scope="session", autouse=True)
def logs_of_nodes() -> Iterator[type_errors.Logs]:
    with type_errors.watched() as logs:
        yield logs


@pytest.fixture(autouse=True)
def build_of_nodes(request: pytest.FixtureRequest, logs_of_nodes: type_errors.Logs) -> Iterator[None]:
    """A test with the marker ``plain_build`` starts plain nodes. A TypeError in a node's log fails any test."""
    if request.node.get_closest_marker("plain_build"):
        request.getfixturevalue("monkeypatch").setenv(builds.VARIABLE, "plain")
    yield
    logs_of_nodes.check()


@pytest.fixture(scope="session", autouse=True)
def _four_cores() -> None:
    """Nodes keep their default settings, and so have one Gateway on every machine. Many tests kill or watch it."""
    if hasattr(os, "sched_getaffinity") and len(cores := sorted(os.sched_getaffinity(0))) > 4:
        os.sched_setaffinity(0, random.sample(cores, 4))


def own_session() -> None:
    """Ctrl-C then misses the processes that this worker starts. So a guard kills them when the worker ends."""
    from logeion.runner.keeper import GUARD

    os.setsid()
    guards_end, _ = os.pipe()
    os.posix_spawn(GUARD[0], GUARD, {}, file_actions=[(os.POSIX_SPAWN_DUP2, guards_end, 0)])
    os.close(guards_end)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """The folders with the longest tests come first, so that the other tests run beside them.

    The cluster of the session comes last: once started, its many processes run until the end.
    """
    items.sort(
        key=lambda item: (
            "logeion_cluster" in getattr(item, "fixturenames", ()),
            item.path.parent.name not in ("hosts", "life", "manual", "progress"),
        )
    )


def pytest_collection_finish() -> None:
    """The modules and tests live until the end, so the garbage collector need not walk them again and again."""
    gc.collect()
    gc.freeze()


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """A worker of pytest-xdist has ended: take over what it imported, for its own exit status is not looked at."""
    node.config.stash[IMPORTED].update(getattr(node, "workeroutput", {}).get("root_names", ()))


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish(session: pytest.Session) -> None:
    found = session.config.stash[IMPORTED]
    found.update(name for name in ROOT_NAMES if name in sys.modules)
    output: dict[str, Any] | None = getattr(session.config, "workeroutput", None)
    if output is not None:
        output["root_names"] = sorted(found)
    elif found:
        for name in sorted(found):
            print(f"\na test imported {name}: write `import logeion.{name}`", file=sys.stderr)
        session.exitstatus = pytest.ExitCode.TESTS_FAILED
