"""A command or a node that the harness forks behaves like one that a shell starts."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.broker import running_broker
from tests.harness.command import LOGEION, run_logeion
from tests.harness.fork_server import Fork, ForkServer

pytestmark = pytest.mark.second_tier


def test_a_fork_gives_the_same_output_and_exit_code_also_after_a_timeout() -> None:
    with closing(ForkServer("client")) as server, socket.create_server(("127.0.0.1", 0)) as silent:
        with pytest.raises(subprocess.TimeoutExpired):
            server.run(["topic", "ls", "-b", f"127.0.0.1:{silent.getsockname()[1]}"], 0.5)
        for arguments in (["topic", "--help"], ["topic", "größe"]):
            forked, new = (
                server.run(arguments, 60),
                subprocess.run([*LOGEION, *arguments], capture_output=True, text=True),
            )
            assert (forked.returncode, forked.stdout, forked.stderr) == (new.returncode, new.stdout, new.stderr)


def test_a_forked_node_has_its_own_settings_titles_and_exit_code(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for partitions in (2, 3):
        monkeypatch.setenv("LOGEION_TOPICS__PARTITIONS", str(partitions))
        with running_broker(tmp_path / str(partitions)) as broker:
            assert isinstance(broker.process, Fork) and broker.whole()
            assert broker.processes()[broker.pid].startswith(" ".join([*LOGEION, "up"]))
            assert run_logeion("produce", "lines", "-b", broker.bootstrap, given="größe\n").returncode == 0
            assert run_logeion("consume", "lines", "--from", "start", "-b", broker.bootstrap).stdout == "größe\n"
            assert len(list(broker.data.glob("lines-*"))) == partitions
        assert broker.process.returncode == 0
    broker.start()
    broker.destroy()
    assert broker.process.returncode == -signal.SIGKILL


@pytest.mark.new_interpreter
def test_a_marker_gives_a_node_a_new_interpreter(tmp_path: Path) -> None:
    with running_broker(tmp_path) as broker:
        assert isinstance(broker.process, subprocess.Popen)


def test_other_code_or_a_variable_of_the_imports_needs_a_new_interpreter(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = ForkServer("node")
    assert server.can_run(os.environ | {"LOGEION_PROFILE": "other"})
    for name in ("LOGEION_BUILD", "LOGEION_PORTABLE", "PYTHONPATH", "LD_PRELOAD"):
        assert not server.can_run(os.environ | {name: "other"})
    monkeypatch.chdir(tmp_path)
    assert server.can_run()
    (tmp_path / "json.py").touch()
    assert not server.can_run()


def test_a_variable_that_a_library_has_left_behind_reaches_the_next_server(monkeypatch: pytest.MonkeyPatch) -> None:
    with closing(ForkServer("client")) as server:
        assert server.run(["topic", "--help"], 60).returncode == 0
        monkeypatch.setenv("LEFT_BEHIND", "1")
        assert not server.can_run()
        server.follow_environment()
        assert server.can_run() and server.run(["topic", "--help"], 60).returncode == 0
        monkeypatch.setenv("PYTHONPATH", "other")
        server.follow_environment()
        assert not server.can_run()
