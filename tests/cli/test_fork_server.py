"""A command that the harness forks behaves like one that a shell starts."""

from __future__ import annotations

import socket
import subprocess
from contextlib import closing

import pytest

from tests.harness.command import LOGEION
from tests.harness.fork_server import ForkServer

pytestmark = pytest.mark.second_tier


def test_a_fork_gives_the_same_output_and_exit_code_also_after_a_timeout() -> None:
    with closing(ForkServer()) as server, socket.create_server(("127.0.0.1", 0)) as silent:
        with pytest.raises(subprocess.TimeoutExpired):
            server.run(["topic", "ls", "-b", f"127.0.0.1:{silent.getsockname()[1]}"], 0.5)
        for arguments in (["topic", "--help"], ["topic", "größe"]):
            forked, new = (
                server.run(arguments, 60),
                subprocess.run([*LOGEION, *arguments], capture_output=True, text=True),
            )
            assert (forked.returncode, forked.stdout, forked.stderr) == (new.returncode, new.stdout, new.stderr)


def test_another_environment_needs_a_new_interpreter(monkeypatch: pytest.MonkeyPatch) -> None:
    server = ForkServer()
    assert server.can_run()
    monkeypatch.setenv("LOGEION_PROFILE", "other")
    assert not server.can_run()
