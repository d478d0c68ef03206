"""What metrics and the console cost a cluster of three nodes, and how soon the console shows things.

python -m bench.console --topics 1000 --groups 10000

The cluster has ACLs. Pages are opened without a login, and by a user whose ACLs show all topics and groups. The pages
come by plain HTTP on loopback, from nodes that have answered before. Ends with 1 if the median of a page's three first
paints is 1 s or more.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

from playwright.sync_api import Browser, Page

import logeion.aio
from bench.harness import report
from bench.harness.processes import cpu_seconds
from logeion.client.blocking.background import get_background_loop
from logeion.testing.clusters import Cluster
from tests.harness.browser import address, chromium, running, token
from tests.harness.group_offsets import commit
from tests.harness.polling import until

SCRAPE_EVERY_S, SCRAPES, KILLS, WATCH_S, FLOOD_CLIENTS = 15, 15, 5, 4, 30
# Coordinators end soon, so that they make room for those of the next groups.
SETTINGS = {
    "groups.idle_exit_ms": "200",
    "listeners.more": json.dumps([{"protocol": "SASL_PLAINTEXT", "port": 0, "bind": ["127.0.0.1"]}]),
    "acls.enabled": "true",
    "acls.super_users": "User:ANONYMOUS",
    "http.private": "false",  # the pages are also timed for a visitor without a login
}
WINDOW_S, PAINT_MAX_MS = 2, 1000
USER = {"user": "reader", "password": "a password"}
DRAWN = """new Promise(function look(done, fail) {
  if (performance.now() > 30000) return fail(new Error("the page has no rows"));
  const drawn = () => setTimeout(() => done(performance.now()));
  requestAnimationFrame(() => (document.querySelector("tbody tr") ? drawn() : look(done, fail)));
})"""
HTTP = build_opener(ProxyHandler({}))

Figures = Iterator[tuple[str, float]]


def ask(cluster: Cluster, path: str, node: int) -> bytes:
    request = Request(address(cluster, node) + path, headers={"logeion-token": token(cluster)})
    with HTTP.open(request, timeout=30) as answer:
        return bytes(answer.read())


def ask_ms(cluster: Cluster, path: str, node: int = 1) -> float:
    began = time.monotonic()
    ask(cluster, path, node)
    return (time.monotonic() - began) * 1000


def shown(page: Page, selector: str, text: str) -> None:
    probe = "([selector, text]) => new RegExp(text).test(document.querySelector(selector)?.textContent ?? '')"
    deadline = time.monotonic() + 30
    while not page.evaluate(probe, [selector, text]):
        assert time.monotonic() < deadline, f"{selector} does not show {text}"
        time.sleep(0.02)


def kills(cluster: Cluster, browser: Browser) -> Figures:
    """From a kill until the page shows it: the new epoch of a leader, or the bad health of a cluster."""
    topic = cluster.topic()
    page = browser.new_page()
    leader, times = cluster.leader(topic), []
    page.goto(f"{address(cluster, leader % 3 + 1)}/#/topic?name={topic}")
    for _ in range(KILLS):
        cluster.produce(topic, "the leader serves")
        epoch, actor = page.locator("td.epoch").text_content(), cluster.actor(f"partition/{topic}-0")
        began = time.monotonic()
        cluster.kill(actor)
        shown(page, "td.epoch", f"^(?!{epoch}$)")
        times.append(time.monotonic() - began)
    yield f"killed leader shown, slowest of {KILLS}, ms", max(times) * 1000
    # A busy machine has findings of its own, such as a slow disk.
    shown(page, "#health", r"^(Healthy|\d+ finding)")
    began = time.monotonic()
    cluster.kill(leader)
    shown(page, "#health", "Degraded|Outage")
    yield "killed node shown, ms", (time.monotonic() - began) * 1000
    page.close()
    cluster.heal()
    cluster.delete_topics([topic])


async def fill(bootstrap: str, topics: int) -> None:
    """Topics of one partition with three replicas, each with a record; and the user."""
    async with logeion.aio.connect(bootstrap) as client, client.producer() as producer:
        await client.admin.set_user(*USER.values())
        await client.admin.create_acls(
            logeion.Acl(USER["user"], "describe", kind, f"{kind}-", prefixed=True) for kind in ("topic", "group")
        )
        for first in range(0, topics, 100):
            names = [f"topic-{number}" for number in range(first, min(first + 100, topics))]
            await asyncio.gather(*map(client.admin.create_topic, names))
            await asyncio.gather(*[producer.send(name, b"one") for name in names])


def cores(cluster: Cluster) -> float:
    before = cpu_seconds(cluster.details["pid"])
    time.sleep(WATCH_S)
    return (cpu_seconds(cluster.details["pid"]) - before) / WATCH_S


def scrapes(cluster: Cluster) -> Figures:
    """A round is /metrics of each node and /metrics/cluster of one. The cluster's idle CPU time is not subtracted."""
    targets = [("/metrics/cluster", 1), *(("/metrics", node) for node in cluster.nodes)]
    yield "first scrape of a node, slowest, ms", max(ask_ms(cluster, *target) for target in targets)
    before = cpu_seconds(cluster.details["pid"])
    rounds = [[ask_ms(cluster, *target) for target in targets] for _ in range(SCRAPES)]
    used_s = (cpu_seconds(cluster.details["pid"]) - before) / SCRAPES
    yield f"all scrapes of all nodes every {SCRAPE_EVERY_S} s, % of a core", used_s / SCRAPE_EVERY_S * 100
    for path, times in (
        ("/metrics/cluster", [figures[0] for figures in rounds]),
        ("/metrics", [ms for figures in rounds for ms in figures[1:]]),
    ):
        yield f"{path}, median ms", statistics.median(times)
        yield f"{path}, slowest ms", max(times)


def coordinators(cluster: Cluster) -> int:
    actors = [actor for node in cluster.nodes for actor in json.loads(ask(cluster, "/api/actors", node))]
    return sum(actor["id"].startswith("coordinator/") for actor in actors)


def log_in(cluster: Cluster, node: int) -> str:
    url = f"{address(cluster, node)}/api/login"
    with HTTP.open(Request(url, json.dumps(USER).encode(), {"content-type": "application/json"}), timeout=30) as answer:
        return str(json.load(answer)["token"])


@contextmanager
def opened(cluster: Cluster, browser: Browser, name: str, node: int, as_user: bool) -> Iterator[float]:
    """A page in a new tab. Yields the milliseconds from the navigation until the first row of data is drawn."""
    with browser.new_page() as page:
        if as_user:
            page.add_init_script(f"sessionStorage.setItem('token', {json.dumps(log_in(cluster, node))})")
        # The browser is busy with a new window for a while.
        time.sleep(WINDOW_S)
        page.goto(f"{address(cluster, node)}/#/{name}", wait_until="commit")
        drawn_ms = float(page.evaluate(DRAWN))
        if as_user:
            shown(page, "body", USER["user"])
        yield drawn_ms


def paints(cluster: Cluster, browser: Browser, as_user: bool) -> Figures:
    """Each page is opened once at each node, because a node keeps its answers for some seconds."""
    whose = " for a user" if as_user else ""
    for name in ("", "topics", "groups") if as_user else ("", "topics", "actors", "groups"):
        times = []
        for node in cluster.nodes:
            with opened(cluster, browser, name, node, as_user) as drawn_ms:
                times.append(drawn_ms)
                if name == "groups" and len(times) == len(cluster.nodes):
                    yield f"cluster with groups open{whose}, % of a core", cores(cluster) * 100
        yield f"first paint of {name or 'overview'}{whose}, median ms", statistics.median(times)
        yield f"slowest paint of {name or 'overview'}{whose}, ms", max(times)


def flood(cluster: Cluster) -> Figures:
    """Many clients ask one node for its largest answers. That must not delay its heartbeats."""
    paths = ["/metrics", "/metrics/cluster", "/api/groups?limit=1000", "/api/topics?limit=1000", "/api/tree"]
    paths.append("/api/records?topic=__consumer_offsets&contains=nothing")
    before = cluster.log.read_text().count(" is fenced")
    with ThreadPoolExecutor(FLOOD_CLIENTS) as pool:
        list(pool.map(partial(ask_ms, cluster), paths * 8))
    yield f"nodes fenced under {FLOOD_CLIENTS} clients", cluster.log.read_text().count(" is fenced") - before


def figures(cluster: Cluster, browser: Browser, topics: int, groups: int, only_paints: bool) -> Figures:
    yield from () if only_paints else kills(cluster, browser)
    get_background_loop().run_and_wait(fill(cluster.bootstrap, topics), 600)
    cluster.wait_healthy()
    yield from () if only_paints else scrapes(cluster)
    commit(cluster.bootstrap, ((f"group-{number}", f"topic-{number % topics}", 0) for number in range(groups)))
    until(lambda: not coordinators(cluster), 120, "the end of the Coordinators")
    yield from paints(cluster, browser, as_user=True)
    yield from paints(cluster, browser, as_user=False)
    yield "cluster with the console closed, % of a core", cores(cluster) * 100
    yield "/metrics/cluster with the groups, ms", ask_ms(cluster, "/metrics/cluster")
    yield from () if only_paints else flood(cluster)
    yield "load average", os.getloadavg()[0]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--topics", type=int, default=1000)
    parser.add_argument("--groups", type=int, default=10_000)
    parser.add_argument("--only-paints", action="store_true", help="leave out the kills, the scrapes and the flood")
    arguments, result = parser.parse_args(), {}
    with tempfile.TemporaryDirectory() as folder, running(Path(folder), 3, SETTINGS) as cluster, chromium() as browser:
        for name, value in figures(cluster, browser, arguments.topics, arguments.groups, arguments.only_paints):
            result[name] = value
            print(f"{report.show(value):>8}  {name}", flush=True)
    print(report.heading("The console"))
    sys.exit(any(value >= PAINT_MAX_MS for name, value in result.items() if name.startswith("first paint")))


if __name__ == "__main__":
    main()
