"""Headless Chromium, which can reach only 127.0.0.1, and the admin HTTP of a cluster of the fixtures."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from logeion.console import tokens
from logeion.testing.clusters import Cluster
from logeion.testing.running import Running
from tests.harness.tools import require_tool

if TYPE_CHECKING:
    from playwright.sync_api import Browser

FLAGS = [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]
PHONE = {"width": 375, "height": 740}


@contextmanager
def chromium(loopback_name: str = "") -> Iterator[Browser]:
    """``loopback_name`` is a further name of 127.0.0.1."""
    from playwright.sync_api import sync_playwright  # `make test` does not install it

    flags = [flag.replace("=MAP", f"=MAP {loopback_name} 127.0.0.1, MAP") for flag in FLAGS] if loopback_name else FLAGS
    # The whole browser would also draw its own window for each page, which costs more than most tests.
    path = require_tool("chromium-headless-shell", "apt-get install chromium-headless-shell")
    with sync_playwright() as driver, closing(driver.chromium.launch(executable_path=path, args=flags)) as browser:
        yield browser


def address(cluster: Running, node: int = 1) -> str:
    return str(cluster.details["nodes"][node - 1]["console"])


def token(cluster: Running) -> str:
    return tokens.read_token_file(Path(cluster.details["nodes"][0]["token_file"]))


@contextmanager
def running(folder: Path, nodes: int = 3, settings: dict[str, str] | None = None) -> Iterator[Cluster]:
    cluster = Cluster(folder, settings, nodes=nodes)
    cluster.start()
    try:
        yield cluster
    finally:
        cluster.stop()
