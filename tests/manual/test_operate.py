"""The examples of docs/operate. Those that install hosts, secure them or recover a cluster have tests of their own."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from logeion.cli.main import cli
from logeion.cli.shells.session import resolve_command
from tests.harness.cluster import running_cluster
from tests.harness.manual import PAGES, example
from tests.harness.tools import require_tool

COMMAND = re.compile(r"^logeion .*", re.M)
# In this order, on one cluster: the page, the heading, and a part of the output.
WALK = [
    ("validation.md", "Broker-side schema validation", "payments"),
    ("registry.md", "Turn it on", '"id"'),
    ("settings.md", "Configure a node", "debug"),
    ("settings.md", "Settings that change while nodes run", ""),
    ("http-api.md", "Admin API", "refunds"),
    ("monitoring.md", "Mute findings", "price-cache-*"),
    ("monitoring.md", "Metrics", ""),
    ("monitoring.md", "Events and logs", '"kind"'),
    ("authentication.md", "TLS", "certs/cluster-1.pem"),
    ("backup.md", "Back up and restore", "old-orders"),
    ("lifecycle.md", "Partition reassignment", "orders-0"),
    ("steering.md", "The actor tree", "partition/orders-0"),
    ("steering.md", "Disk, clock and network faults", "node 2"),
    ("steering.md", "Fault injection", "node 3"),
]


def blocks(language: str) -> list[str]:
    return re.findall(rf"^ *```{language}\n(.*?)^ *```", "".join(PAGES.values()), re.S | re.M)


def test_every_command_and_option_exists() -> None:
    lines = COMMAND.findall("".join(blocks("sh")))
    assert len(lines) > 60
    for line in lines:
        words = shlex.split(line.removesuffix("\\"), comments=True)[1:]
        command, _ = resolve_command(words)
        assert not isinstance(command, click.Group), line
        known = {name for parameter in command.params for name in (*parameter.opts, *parameter.secondary_opts)}
        assert {word for word in words if re.match(r"--?[a-z]", word)} <= known, line


def test_every_example_of_settings_is_valid(tmp_path: Path) -> None:
    assert blocks("toml")
    for block in blocks("toml"):
        (tmp_path / "node.toml").write_text(block)
        result = CliRunner().invoke(cli, ["config", "show", "--config", str(tmp_path / "node.toml")])
        assert result.exit_code == 0, block + result.output


def confirmed(line: re.Match[str]) -> str:
    """The command with the answer that a reader gives to its question."""
    words = shlex.split(line[0], comments=True)
    asks = any(parameter.name == "yes" for parameter in resolve_command(words[1:])[0].params)
    return shlex.join([*words, "--yes"]) if asks else line[0]


@pytest.mark.second_tier
@pytest.mark.timeout(400)
def test_the_examples_run_on_a_cluster(tmp_path: Path) -> None:
    require_tool("curl", "apt-get install curl")
    work = tmp_path / "work"
    work.mkdir()
    with running_cluster(tmp_path / "cluster", 3, "--registry-port", "0") as cluster:
        (work / "logeion-data").symlink_to(cluster.folder_of(1))
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        environment = os.environ | {"PATH": path, "LOGEION_BOOTSTRAP": cluster.bootstrap, "no_proxy": "*"}
        for page, heading, expected in WALK:
            script = COMMAND.sub(confirmed, example(page, heading))
            script = script.replace("http://127.0.0.1:9644", f"http://{cluster.admin(1)}")
            script = script.replace("http://127.0.0.1:8081", cluster.details[1]["registry"])
            done = subprocess.run(
                ["sh", "-ec", script], cwd=work, env=environment, input="", capture_output=True, text=True, timeout=200
            )
            assert done.returncode == 0 and expected in done.stdout + done.stderr, script + done.stdout + done.stderr
            cluster.wait_healthy()
