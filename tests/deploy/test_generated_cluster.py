"""The nodes of a generated folder, with its profile and its Prometheus. The installer is left to ``make deploying``."""

from __future__ import annotations

import contextlib
import random
import ssl
import subprocess
import sys
from pathlib import Path

import httpx
import pytest

from tests.deploy.scraping import check_scraping
from tests.harness.in_process import run


@pytest.mark.second_tier
def test_a_secured_cluster_starts_and_shows_its_metrics_only_to_its_prometheus(tmp_path: Path) -> None:
    # The ports are fixed, so each run takes addresses of its own.
    network = f"127.{random.randrange(1, 255)}.{random.randrange(255)}"
    hosts, authority = [f"{network}.{node}" for node in (1, 2, 3)], tmp_path / "certs/ca.pem"
    run("generate", "systemd", "--secure", *hosts, "--out", tmp_path)
    with contextlib.ExitStack() as stack:
        serve = [sys.executable, "-m", "logeion", "serve"]
        for node in (1, 2, 3):
            flags = [f"--config=node-{node}.toml", f"--data=data-{node}"]
            stack.callback(stack.enter_context(subprocess.Popen([*serve, *flags], cwd=tmp_path)).terminate)
        profile = ("--profile", tmp_path / "admin.properties")
        run("cluster", "health", "--wait", "120", *profile)
        check_scraping(tmp_path, hosts)
        assert "gateway" in run("actors", *profile)
        with httpx.Client(verify=ssl.create_default_context(cafile=authority), trust_env=False, timeout=60) as http:
            statuses = {"livez": 200, "readyz": 200, "metrics": 401, "api/topics": 401}
            assert {path: http.get(f"https://{hosts[0]}:9644/{path}").status_code for path in statuses} == statuses
