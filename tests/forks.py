"""Nodes and commands are forks of a process that has done their imports (tests/harness/fork_server.py).

A new interpreter starts where a fork would differ from it: with another program, build, ``PYTHONPATH`` or streams,
or beside other code. It also starts for each test with the marker ``new_interpreter`` or ``release``.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Generator, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from logeion import host, launcher
from tests.harness import command
from tests.harness.fork_server import PROGRAM, ForkServer

NODE_COMMANDS = ([*PROGRAM, "up"], [*PROGRAM, "serve"])
OPTIONS_OF_FORKS = {"env", "pass_fds", "start_new_session"}
may_fork_nodes = True
servers: list[ForkServer] = []


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    global may_fork_nodes
    may_fork_nodes = not (item.get_closest_marker("new_interpreter") or item.get_closest_marker("release"))
    for server in servers:
        server.follow_environment()
    return (yield)


@pytest.fixture(scope="session", autouse=True)
def _fork_servers() -> Iterator[None]:
    # A Mac has no titles of processes, and a `sitecustomize` may look at the command line.
    if host.PORTABLE or ("sitecustomize" in sys.modules and "PYTHONPATH" in os.environ):
        yield
        return
    spawn = launcher.spawn_logged_process

    def fork_or_spawn(line: Sequence[str], log: Path, **options: Any) -> object:
        given = {name for name, value in options.items() if value is not None}
        environment = options.get("env") or os.environ
        is_usual = list(line[: len(PROGRAM) + 1]) in NODE_COMMANDS and given <= OPTIONS_OF_FORKS
        if not (may_fork_nodes and is_usual and nodes.can_run(environment)):
            return spawn(line, log, **options)
        with open(os.devnull, "r+b") as nothing, log.open("ab") as output:
            descriptors = {0: nothing.fileno(), 1: output.fileno(), 2: output.fileno()}
            descriptors |= {descriptor: descriptor for descriptor in options.get("pass_fds", ())}
            new_session = options.get("start_new_session", False)
            return nodes.start(line[len(PROGRAM) :], descriptors, environment, new_session=new_session)

    with (
        closing(ForkServer("client")) as clients,
        closing(ForkServer("node")) as nodes,
        mock.patch.object(command, "fork_server", clients),
        mock.patch.object(launcher, "spawn_logged_process", fork_or_spawn),
    ):
        servers[:] = clients, nodes
        yield
