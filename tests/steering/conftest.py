"""One cluster for the tests of a module, and the command line within the test's own process."""

import contextlib
import io
import json
import shlex

import pytest

from logeion import testing
from logeion.cli.main import main
from tests.harness.polling import until

WITHIN_S = 40.0


@pytest.fixture(scope="module")
def shared():
    # A node that a busy machine holds up is not fenced.
    with testing.cluster(3, {"controller.session_ms": "3000"}) as running:
        yield running


@pytest.fixture
def cluster(shared):
    yield shared
    shared.heal()
    Commands(shared.bootstrap)("chaos heal")
    shared.wait_healthy()


class Commands:
    def __init__(self, bootstrap):
        self.bootstrap = bootstrap

    def attempt(self, line):
        """The exit code, stdout and stderr."""
        out, err = io.StringIO(), io.StringIO()
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err), pytest.raises(SystemExit) as end:
            main([*shlex.split(line), "-b", self.bootstrap])
        return end.value.code, out.getvalue(), err.getvalue()

    def __call__(self, line):
        code, out, err = self.attempt(line)
        assert code == 0, out + err
        return out

    def json(self, line):
        return json.loads(self(f"{line} -o json"))

    def actor(self, name, wanted=lambda row: row["state"] == "running"):
        """The actor, once it is as wanted."""

        def found():
            code, out, _ = self.attempt(f"actor show {name} -o json")
            return code == 0 and wanted(row := json.loads(out)) and row

        return eventually(found, name)


def eventually(attempt, what):
    """Each attempt costs three nodes some work, so the attempts are slow."""
    return until(attempt, WITHIN_S, what, pause_s=0.15)


@pytest.fixture
def run(cluster, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO())
    return Commands(cluster.bootstrap)
