"""``logeion shell`` in a real terminal."""

import os
import re
import subprocess
import sys

import pytest

import logeion
from tests.harness.tools import require_tool
from tests.steering.conftest import eventually

pytestmark = pytest.mark.second_tier

AT_PROMPT = r"logeion>\s+\S+ │ \w+ │.*\s*\Z"


class Terminal:
    """A tmux server of its own, with the shell in its only window."""

    def __init__(self, folder):
        self.folder = folder
        self._command = [require_tool("tmux", "apt-get install tmux"), "-u", "-f", os.devnull, "-S", "tmux.sock"]

    def tmux(self, *words):
        environment = os.environ | {"XDG_STATE_HOME": str(self.folder), "LC_ALL": "C.UTF-8"}
        for name in ("COLUMNS", "LINES"):
            environment.pop(name, None)
        done = subprocess.run(
            [*self._command, *words], cwd=self.folder, env=environment, capture_output=True, timeout=30
        )
        return done.stdout.decode()

    def keys(self, *keys):
        self.tmux("send-keys", *keys)

    def screen(self):
        return self.tmux("capture-pane", "-p")

    def shows(self, pattern):
        return eventually(lambda: re.search(pattern, self.screen(), re.MULTILINE), self.screen)

    def type(self, *keys):
        """Type at the prompt of an empty screen."""
        assert "Traceback" not in self.shows(AT_PROMPT).string
        self.keys("C-l")
        self.shows(r"\A" + AT_PROMPT)
        self.keys(*keys)


@pytest.fixture(scope="module")
def terminal(shared, tmp_path_factory):
    started = Terminal(tmp_path_factory.mktemp("shell"))
    shared.topic(name="orders")
    with logeion.connect(shared.bootstrap) as client:
        client.admin.commit_group_offsets("billing", {logeion.TopicPartition("orders", 0): 0})
    started.tmux(
        "new-session", "-d", "-x", "120", "-y", "40", sys.executable, "-m", "logeion", "shell", "-b", shared.address(1)
    )
    try:
        started.shows("3 nodes")
        yield started
        started.type("C-d")
        eventually(lambda: not started.screen(), started.screen)
    finally:
        started.tmux("kill-server")


@pytest.mark.parametrize(
    ("typed", "shown"),
    [
        ("topic describe or", "describe orders"),
        ("watch 1 group lag b", "lag billing"),
        ("trace partition/o", "trace partition/orders-0"),
        ("chaos kill ", r"^ +1\n +2\n +3\n +controller/1"),
    ],
)
def test_tab_completes_from_the_live_cluster(terminal, typed, shown):
    terminal.type(typed, "Tab")
    terminal.shows(shown)
    terminal.keys("C-c")


@pytest.mark.parametrize(
    ("command", "shown"),
    [
        ("watch 1 group lag billing", r"^billing +orders"),
        ("top", r"^3 +running(.*\n)+orders .*▁(.*\n)+billing "),
        ("trace controller", "Heartbeat"),
        ("chaos kill 2", r"Kill node 2 for 10 s\? \[y/N\]"),
    ],
)
def test_ctrl_c_ends_the_command_and_not_the_shell(terminal, command, shown):
    terminal.type(command, "Enter")
    terminal.shows(shown)
    terminal.keys("C-c")
    terminal.type("Up")
    terminal.shows(f"logeion> {command}")
    terminal.keys("C-c")
    assert command in (terminal.folder / "logeion/history").read_text()


def test_a_command_that_was_first_watched_has_its_short_help_option(terminal):
    terminal.type("watch 1 topic trim orders --all", "Enter")
    terminal.shows("add --yes")
    terminal.type("topic trim -h", "Enter")
    terminal.shows("-h, --help")


def test_output_is_a_table_or_json(terminal):
    for form, shown in (("json", '"group": "billing"'), ("table", "^billing ")):
        terminal.type(f"output {form}", "Enter")
        terminal.shows(f"│ {form} │")
        terminal.type("group ls", "Enter")
        terminal.shows(shown)


def test_the_tree_follows_the_size_of_the_terminal(terminal):
    terminal.type("tree -w", "Enter")
    terminal.shows("LAST ERROR")
    terminal.tmux("resize-window", "-x", "72", "-y", "10")
    terminal.shows(r"\AACTOR .* MEMORY\n(.*\n){8}.*1-9 of .* q quits")
    terminal.keys("Down")
    terminal.shows(r"\Anode 1")
    terminal.tmux("resize-window", "-x", "120", "-y", "40")
    terminal.shows(r"LAST ERROR(.*\n)+node 3")
    terminal.keys("q")


def test_the_shell_goes_on_when_its_node_goes_away(cluster, terminal):
    terminal.type("tree -w", "Enter")
    terminal.shows("^node 1 +running")
    cluster.kill(1)
    terminal.shows("^node 1 +down")
    terminal.keys("q")
    terminal.shows("node 1 is away")
    terminal.type("topic ls", "Enter")
    terminal.shows("^orders ")
    cluster.restart(1)
    terminal.shows("3 nodes")
