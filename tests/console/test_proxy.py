"""The console in Chromium, behind a proxy that asks for a password and serves the node under a path."""

from __future__ import annotations

import base64
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import httpx
import pytest

from logeion.console import probe, tokens
from tests.harness.broker import running_broker
from tests.harness.browser import chromium

pytestmark = pytest.mark.second_tier

LOGIN = {"username": "staff", "password": "door"}
# What the proxy puts in the place of a path's first part.
PASSED_AS = {"/kept": "/kept", "/gone": "", "/root": "/"}


class Proxy(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.headers["authorization"] != f"Basic {base64.b64encode(':'.join(LOGIN.values()).encode()).decode()}":
            answer = httpx.Response(401, headers={"www-authenticate": "Basic realm=staff"})
        elif (start := PASSED_AS.get(self.path[:5])) is None:
            answer = httpx.Response(404)
        else:
            answer = self.server.client.get(self.server.node + start + self.path[5:], headers=dict(self.headers))
        self.send_response_only(answer.status_code)
        for header in answer.headers.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(answer.content)


def test_the_console_opens_under_each_kind_of_path(tmp_path: Path) -> None:
    (tmp_path / "node.toml").write_text('[http]\nprivate = true\nprefix = "/kept/"')
    with (
        running_broker(tmp_path, "--config", str(tmp_path / "node.toml")) as broker,
        ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy,
        httpx.Client(trust_env=False, timeout=60) as proxy.client,
        chromium() as browser,
    ):
        proxy.node = f"http://{broker.admin}"
        wrong = proxy.client.get(f"{proxy.node}/kept/api/overview", headers={"logeion-token": "wrong"})
        assert wrong.status_code == 401 and not probe.why_not_ready(str(broker.data))
        threading.Thread(target=proxy.serve_forever, args=(0.05,)).start()
        try:
            page = browser.new_page(http_credentials=LOGIN)
            page.goto(f"http://127.0.0.1:{proxy.server_port}/root/")
            page.get_by_text("Locked").first.wait_for()
            for path in PASSED_AS:
                address = f"http://127.0.0.1:{proxy.server_port}{path}"
                page.goto(f"{address}#token={tokens.read_token_file(broker.data / tokens.ADMIN)}", wait_until="commit")
                page.get_by_text("Nodes running").wait_for()
                assert page.url.startswith(f"{address}/")
        finally:
            proxy.shutdown()
