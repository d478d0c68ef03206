"""A page of another site, in Chromium, tries every route of an open node that also has users."""

from __future__ import annotations

import http.server
import json
import threading
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from playwright.sync_api import Browser

from logeion.testing import Broker, broker
from tests.console.users import all_routes
from tests.harness.browser import address, chromium, token
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

NAME = "other.test"
# Each way in which a page can send a request. The result has the texts that the page could read.
TRY = """async ([base, routes, body]) => {
  const read = {};
  for (const route of routes) {
    const [method, path] = route.split(" ");
    const sent = method === "POST" ? body[path] ?? "{}" : undefined;
    const json = { "content-type": "application/json", "x-forwarded-proto": "https", "accept-language": "" };
    for (const options of [{}, { mode: "no-cors" }, { headers: json }, { headers: { "user-agent": "curl" } }]) {
      const answer = await fetch(`${base}${path}?${body.query}`, { method, body: sent, ...options }).catch(() => null);
      if (answer?.ok) read[route] = await answer.text();
    }
  }
  return read;
}"""
BODIES = {
    "query": "topic=salaries",
    "/api/login": json.dumps({"user": "ada", "password": "known"}),
    "/api/topic/delete": json.dumps({"name": "salaries", "confirm": "salaries"}),
}


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Broker]:
    """A node for one test: a login in one test would be an event in the next."""
    users = tmp_path / "users"
    users.touch(0o600)
    users.write_text("ada=known\n")
    more = json.dumps([{"protocol": "SASL_PLAINTEXT", "port": 0, "bind": ["127.0.0.1"]}])
    with broker({"listeners.more": more, "sasl.users_file": str(users), "http.login_ms": "3000"}) as running:
        running.produce(running.topic(name="salaries"), "a secret")
        yield running


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium(loopback_name=NAME) as browser:
        yield browser


class Empty(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("content-type", "text/html")
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        """The test needs no log."""


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    """The port of the other site."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Empty) as server:
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        yield server.server_port
        server.shutdown()


@pytest.mark.parametrize(
    "site", [pytest.param("another name", marks=pytest.mark.release), "another port", "a name that leads to the node"]
)
def test_a_page_reads_nothing_changes_nothing_and_cannot_log_in(
    node: Broker, browser: Browser, port: int, site: str
) -> None:
    rebound = address(node).replace("127.0.0.1", NAME)
    start, base = {
        "another name": (f"http://{NAME}:{port}", address(node)),
        "another port": (f"http://127.0.0.1:{port}", address(node)),
        "a name that leads to the node": (f"{rebound}/livez", rebound),
    }[site]
    with httpx.Client(base_url=address(node), trust_env=False, timeout=60) as own, browser.new_page() as page:
        page.goto(start)
        read = page.evaluate(TRY, [base, sorted(all_routes(own)), BODIES])
        harmless = {"GET /", "GET /livez", "GET /readyz", "GET /readyz/in-sync", "GET /api/access", "POST /api/logout"}
        assert read.keys() == (harmless if base == rebound else set())
        own.headers["logeion-token"] = token(node)
        assert own.get("/api/events?match=console.").json()["events"] == []
    assert len(node.records("salaries")) == 1


def test_no_page_can_show_the_console_in_a_frame(node: Broker, browser: Browser, port: int) -> None:
    frame = """(source) => new Promise((done) =>
      document.body.append(Object.assign(document.createElement("iframe"), { src: source, onload: () => done() })))"""
    with browser.new_page() as page:
        page.goto(f"http://127.0.0.1:{port}")
        for source in (f"http://127.0.0.1:{port}/allowed", f"{address(node)}/"):
            page.evaluate(frame, source)
        assert [frame.url.startswith("http:") for frame in page.frames[1:]] == [True, False]


def test_a_login_of_the_users_file_ends_with_its_line_or_its_time(node: Broker) -> None:
    """This is also the control: the password that the other sites have tried is right."""

    def log_in(password: str) -> None:
        answer = own.post("/api/login", json={"user": "ada", "password": password}).raise_for_status()
        own.headers["logeion-token"] = answer.json()["token"]

    with httpx.Client(
        base_url=address(node), headers={"logeion-token": token(node)}, trust_env=False, timeout=60
    ) as own:
        users = Path(own.get("/api/settings").json()["sasl"]["users_file"])
        assert own.get("/api/acls").json() == {"off": True}
        log_in("known")
        users.write_text("ada=another one\n")
        assert own.get("/api/topics").status_code == 401
        log_in("another one")
        until(lambda: own.get("/api/topics").status_code == 401, 60, "the end of the login", pause_s=0.1)
