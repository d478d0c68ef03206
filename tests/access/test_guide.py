"""The steps of docs/operate/setup.md, without ssh and systemd. `make deploying` takes them with systemd."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.harness.manual import example
from tests.harness.peers import stop
from tests.harness.polling import until
from tests.harness.tools import ROOT

pytestmark = pytest.mark.second_tier


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has all of 127.0.0.0/8")
@pytest.mark.timeout(300)
def test_the_walk_secures_three_hosts(tmp_path: Path) -> None:
    network = f"127.{10 + os.getpid() // 256 % 200}.{os.getpid() % 256}."
    page = (ROOT / "docs/operate/setup.md").read_text().replace("10.0.0.", network)
    blocks = re.findall(r"^```sh\n(.*?)^```", page, re.S | re.M)
    _pip, generate, _push, check, use, _add = blocks
    (serve,) = re.findall(r"`(logeion serve --config .*?)`", (ROOT / "docs/operate/deploying.md").read_text())
    (program,) = re.findall(r"^```python\n(.*?)^```", (ROOT / "docs/operate/security.md").read_text(), re.S | re.M)
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    environment["XDG_CONFIG_HOME"] = str(tmp_path)
    del environment["LOGEION_PROFILE"]

    def run(script: str) -> str:
        done = subprocess.run(
            ["sh", "-ec", script], cwd=tmp_path, env=environment, input="", capture_output=True, text=True, timeout=200
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    # The page's hosts are on a network, and so get this option by default. Those of the test are on loopback.
    run(generate.replace("systemd", "systemd --secure"))
    hosts = [tmp_path / f"host-{node}" for node in (1, 2, 3)]
    with ExitStack() as nodes:
        for node, host in enumerate(hosts, 1):
            host.mkdir()
            run(f"cd deploy; tar -cf - node-{node}.toml cluster.secret -T node-{node}.files | tar -xf - -C {host}")
            command = ["sh", "-c", f"exec {serve.replace('N', str(node))} --ready-file ready > log 2>&1"]
            nodes.callback(stop, subprocess.Popen(command, cwd=host, env=environment, start_new_session=True))
        until(lambda: all((host / "ready").exists() for host in hosts), 90, f"three ready nodes in {tmp_path}")
        shown = run(check + use)
        for words in ("first order", "exit code 6", "User:shop lacks the DELETE permission on this topic"):
            assert words in shown and words.removeprefix("exit ") in page
        assert "billing" in run("".join(example("security.md", name) for name in ("Users", "ACLs", "Quotas")))
        lines = (tmp_path / "deploy/admin.properties").read_text().splitlines()
        exec(program, {"properties": dict(line.split("=", 1) for line in lines[:-1])})
    password = (tmp_path / "shop.password").read_bytes().strip()
    assert not [path for path in tmp_path.glob("host-*/**/*") if path.is_file() and password in path.read_bytes()]
