"""The console in Chromium, its routes, and Prometheus, against three real nodes."""

from __future__ import annotations

import json
import re
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import httpx
import pytest
from playwright.sync_api import Browser, Page, Route, expect
from prometheus_client.parser import text_string_to_metric_families

import logeion
from logeion.cli.generate import grafana, prometheus
from logeion.findings.kinds import KINDS
from logeion.testing.clusters import Cluster
from tests.console import dashboards
from tests.console.pages import MARKUP, click, fill, open_token_link, row, slow_move, submit, watched
from tests.harness.browser import PHONE, address, chromium, running, token
from tests.harness.group_offsets import commit
from tests.harness.mirror_pairs import with_source
from tests.harness.polling import until
from tests.harness.share_member import busy_queue
from tests.harness.tools import ROOT, require_tool

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    settings = {"log.format": "json", "tiering.url": tmp_path_factory.mktemp("store").as_uri()}
    with running(tmp_path_factory.mktemp("console"), settings=settings) as cluster:
        cluster.topic(3, name="orders")
        with logeion.connect(cluster.bootstrap) as client, client.producer() as producer:
            for number in range(300):
                producer.send("orders", b"order %d." % number, partition=number % 3, timestamp_ms=minute(number))
        commit(cluster.bootstrap, [("billing", "orders", 40), ("audit", "orders", 100)])
        yield cluster


def minute(number: int, first_ms: int = (int(time.time()) // 60 - 400) * 60_000) -> int:
    return first_ms + number * 60_000


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as started:
        yield started


@pytest.fixture
def page(browser: Browser, nodes: Cluster) -> Iterator[Page]:
    """A page without the token."""
    with watched(browser, address(nodes)) as opened:
        yield opened
        nodes.heal()


def test_the_files_are_under_185_kb() -> None:
    assert sum(file.stat().st_size for file in (ROOT / "logeion/console/static").iterdir()) < 185_000


def test_the_first_page_waits_for_no_form_and_no_other_page_and_the_rest_follows(page: Page) -> None:
    held: list[Route] = []
    page.route(re.compile(r"/static/(.*acts|forms|overview|nodes)\.js"), lambda route: held.append(route))
    for place, text in {"topics": "orders", "groups": "billing", "actors": "gateway/3"}.items():
        page.goto(f"/?{place}#/{place}", wait_until="commit")
        expect(row(page, text)).to_be_visible()
    page.unroute_all()
    asked: set[str] = set()
    page.on("requestfinished", lambda request: asked.add(request.url.rpartition("/")[2]))
    page.goto("/")
    modules = {file.name for file in (ROOT / "logeion/console/static").glob("*.js")}
    until(lambda: page.evaluate("true") and modules <= asked, 30, lambda: f"missing: {modules - asked}")


def test_a_page_or_a_form_whose_file_does_not_come_says_so(page: Page) -> None:
    page.route(re.compile(r"/static/(forms|nodes)\.js"), lambda route: route.abort())
    page.goto("/#/nodes")
    expect(page.locator("#trouble")).to_contain_text("reload the page")
    click(page, "Token")
    expect(page.locator("#done")).to_contain_text("reload the page")
    click(page, "Topics")
    expect(row(page, "orders")).to_be_visible()


@pytest.mark.release
def test_a_page_whose_file_hangs_says_so(page: Page) -> None:
    held: list[Route] = []
    page.clock.install()
    page.route("**/static/nodes.js", lambda route: held.append(route))
    page.goto("/#/nodes", wait_until="commit")
    until(lambda: page.evaluate("true") and held, 30)
    page.clock.fast_forward(12_000)
    expect(page.locator("#trouble")).to_contain_text("the node does not answer")


def test_every_page_shows_the_cluster_and_fits_a_phone(page: Page) -> None:
    page.set_viewport_size(PHONE)
    for place, text in {
        "": "3 of 3",
        "topics?match=ord": "300",
        "topic?name=orders": "Partition 2",
        "records?topic=orders": "order 299.",
        "schemas": "runs no schema registry",
        "groups": "billing",
        "group?name=billing": "orders-0",
        "queue?name=nothing": "There is no queue nothing.",
        "transactions": "Transactional ids",
        "actors": "gateway/3",
        "events?match=topic.": "topic orders is created",
        "chaos": "What followed",
        "topic?name=nothing": "There is no topic nothing.",
    }.items():
        page.goto(f"/#/{place}")
        expect(page.locator("main")).to_contain_text(text)
        assert page.evaluate("document.documentElement.scrollWidth") == PHONE["width"], place


def test_a_count_of_offsets_is_not_called_records(page: Page) -> None:
    for place in ("topics?match=ord", "topic?name=orders"):
        page.goto(f"/#/{place}")
        expect(page.locator("main")).to_contain_text("Size of one copy" if "name" in place else "Trend")
        expect(page.locator("main").get_by_text("Offsets", exact=True)).to_be_visible()
        expect(page.locator("main").get_by_text("Records", exact=True)).to_have_count(0)


def test_the_keyboard_finds_a_topic_and_switches_the_theme(page: Page) -> None:
    page.goto("/")
    page.keyboard.press("2")
    expect(row(page, "__consumer_offsets")).to_be_visible()
    page.keyboard.type("/orders")
    expect(page.locator("tbody tr")).to_have_count(1)
    page.keyboard.press("Escape")
    page.keyboard.press("j")
    # The focus outlives a refresh.
    for _ in range(2):
        page.wait_for_event("requestfinished", lambda request: "api/topics" in request.url)
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("Topics / orders")
    page.locator("#theme").press("Enter")
    expect(page.locator("body")).to_have_css("background-color", "rgb(16, 19, 24)")


@pytest.mark.release
def test_the_keyboard_sorts_all_groups_and_the_filter_finds_a_state(page: Page, nodes: Cluster) -> None:
    topic = nodes.topic()
    with logeion.connect(nodes.bootstrap) as client, client.producer() as producer:
        for _ in range(54):
            producer.send(topic, b"job", partition=0)
    commit(nodes.bootstrap, [(f"reader-{number:02}", topic, 54 - number) for number in range(55)])
    page.goto(f"/#/groups?topic={topic}")
    first = page.locator("tbody tr").first
    expect(page.locator(".pager")).to_contain_text("1–50 of 55")
    page.keyboard.press("s")
    page.keyboard.press("Enter")
    expect(first).to_contain_text("reader-00")
    expect(page.locator("th[aria-sort=ascending]")).to_have_text("Group")
    # The chart has the largest lags, although this page of the table lacks them.
    expect(page.locator(".legend span")).to_have_text([f"reader-{number}" for number in range(50, 55)])
    page.keyboard.press("Enter")
    expect(first).to_contain_text("reader-54")
    page.keyboard.type("/caught up")
    expect(page.locator("tbody tr td:first-child")).to_have_text(["reader-00"])
    with logeion.connect(nodes.bootstrap) as client:
        client.admin.delete_topic(topic)
    page.goto("/")
    click(page, "Node")
    expect(page.locator("th[aria-sort=ascending]")).to_have_text("Node")
    click(page, "Node")
    expect(page.locator("tbody td:first-child b")).to_have_text(["3", "2", "1"])


def test_a_hidden_tab_asks_nothing(page: Page) -> None:
    page.goto("/")
    expect(page.locator("main")).to_contain_text("3 of 3")
    expect(page.locator("#health")).not_to_be_empty()
    page.evaluate("""() => {
        Object.defineProperty(document, "hidden", { value: true, configurable: true });
        const real = fetch;
        window.asked = 0;
        window.fetch = (...given) => (window.asked++, real(...given));
    }""")
    time.sleep(1.5)  # nothing may happen
    assert page.evaluate("asked") == 0
    assert page.evaluate("delete document.hidden, document.dispatchEvent(new Event('visibilitychange')), asked") > 0


def test_records_are_found_by_offset_time_and_text(page: Page) -> None:
    values = page.locator("td.value")
    page.goto("/#/records?topic=orders&limit=2")
    expect(values).to_have_text(["order 299.", "order 298."])
    click(page, "Continue")
    expect(values).to_have_text(["order 297.", "order 296."])
    click(page, "Back")
    expect(values).to_have_text(["order 299.", "order 298."])
    for start, field, text, wanted in (
        ("offset", "offset", "10", [30, 31]),
        ("time", "time", time.strftime("%Y-%m-%dT%H:%M", time.gmtime(minute(200) / 1000)), [200, 201]),
        ("oldest", "contains", "77.", [77, 177]),
    ):
        page.select_option("[name=from]", start)
        page.fill(f"[name={field}]", text)
        click(page, "Search")
        expect(values).to_have_text([f"order {number}." for number in wanted])


def test_markup_and_a_megabyte_arrive_live_and_stay_text(page: Page, nodes: Cluster) -> None:
    topic = nodes.topic()
    page.goto(f"/#/records?topic={topic}&from=live")
    expect(page.locator("main")).to_contain_text("No records.")
    nodes.produce(topic, MARKUP, MARKUP, headers=[(MARKUP, MARKUP.encode())])
    nodes.produce(topic, "x" * 999_997 + "end", b"\xff\x00")
    expect(page.locator("td.key code")).to_have_text(["ff 00", MARKUP])
    click(page, "0")
    expect(page.locator("dialog pre")).to_have_text([MARKUP, MARKUP, f"{MARKUP}: {MARKUP}"])
    click(page, "Close", "1", "Show the rest")
    assert page.locator("dialog pre").last.text_content() == "x" * 999_997 + "end"
    commit(nodes.bootstrap, [(MARKUP, topic, 0)])
    click(page, "Close", "Groups", MARKUP)
    expect(page.locator("h1")).to_have_text(f"Groups / {MARKUP}")
    expect(row(page, f"{topic}-0")).to_be_visible()
    page.goto("/#/events?level=debug&match=script")
    expect(page.locator("main")).to_contain_text(MARKUP)
    expect(page.locator("body script, main img, dialog img")).to_have_count(0)


def test_transactions_are_shown_with_what_they_hold_back(page: Page, nodes: Cluster) -> None:
    topic = nodes.topic()
    with logeion.connect(nodes.bootstrap) as client, client.producer(transactional_id=MARKUP) as producer:
        with producer.transaction():
            producer.send(topic, b"kept")
        with pytest.raises(ZeroDivisionError), producer.transaction():
            producer.send(topic, b"dropped")
            producer.flush()
            page.goto("/#/transactions")
            expect(row(page, MARKUP)).to_contain_text("Ongoing")
            expect(row(page, f"{topic}-0")).to_contain_text("open")
            until(lambda: total(nodes, "kafka_cluster_partition_laststableoffsetlag", topic) == 1, 30, "the lag")
            until(lambda: total(nodes, "logeion_transaction_idle_seconds", topic) > 0, 30, "the idle time")
            raise ZeroDivisionError
    expect(row(page, MARKUP)).to_contain_text("CompleteAbort")
    page.goto(f"/#/records?topic={topic}&committed=false")
    expect(page.locator("td.value")).to_contain_text(["aborts its", "aborteddropped", "commits its", "committedkept"])
    open_token_link(page, token(nodes))
    page.goto(f"/#/record?topic={topic}&partition=0&offset=2")
    expect(page.locator("main .badge")).to_have_text("aborted")
    click(page, "Send again")
    expect(page.locator("dialog .notice")).to_contain_text("not committed")


def test_a_queue_is_shown_with_its_counts(page: Page, nodes: Cluster) -> None:
    age = re.compile(r"\d (m?s|min|h|days)$")
    with busy_queue(nodes, "mail"):
        page.goto("/")
        click(page, "Queues")
        expect(row(page, "mail").locator("td.number")).to_have_text(["1", "4", "3", "2", "1", "0", age])
        click(page, "mail")
        expect(row(page, "mail-0").locator("td.number")).to_have_text(["5", "4", "3", "2", "1", "0", age])
        page.set_viewport_size(PHONE)
        assert page.evaluate("document.documentElement.scrollWidth") == PHONE["width"]


def test_two_clicks_find_the_consumer_that_lags(page: Page, nodes: Cluster) -> None:
    commit(nodes.bootstrap, [("slow", "orders", 7)])
    with logeion.connect(nodes.bootstrap, client_id="sleeper") as client:
        with client.consume("orders", group="slow", enable_auto_commit=False, auto_offset_reset="latest") as consumer:
            next(iter(consumer))
            page.goto("/")
            click(page, "Groups")
            expect(page.locator("tbody tr").first).to_contain_text(re.compile("slow.*(working|stuck for)"))
            click(page, "slow")
            expect(row(page, "orders-0")).to_contain_text(re.compile("sleeper at 127.0.0.1.*93"))
    commit(nodes.bootstrap, [("slow", "orders", 100)])
    click(page, "Groups")
    expect(row(page, "slow")).to_contain_text("caught up")
    page.goto("/#/events?match=group slow")
    expect(page.locator("li")).to_contain_text(["group slow is Empty", "group slow is Stable"])


@pytest.mark.release
def test_one_click_finds_the_actor_that_keeps_crashing(page: Page, nodes: Cluster) -> None:
    topic = nodes.topic(replication_factor=1)
    open_token_link(page, token(nodes))
    assert token(nodes) not in page.url
    for _ in range(3):
        nodes.kill(nodes.actor(f"partition/{topic}-0"))
        nodes.produce(topic, "it runs again")
    click(page, "Actors")
    expect(page.locator("tbody tr").first).to_contain_text(re.compile(f"partition/{topic}-0.3.*kill"))
    click(page, f"partition/{topic}-0", "Show log")
    expect(page.locator("dialog pre")).to_contain_text("kill")
    lines = [
        json.loads(line) for line in nodes.log.read_text().splitlines() if '"actor.failed"' in line and topic in line
    ]
    assert lines[0]["fields"] == {"actor": f"partition/{topic}-0", "status": -9}


def test_a_reassignment_shows_how_far_it_is(page: Page, nodes: Cluster) -> None:
    with slow_move(nodes) as topic:
        open_token_link(page, token(nodes))
        click(page, "Show the progress")
        expect(row(page, f"{topic}-0")).to_contain_text("4 MB")
        bar = row(page, f"{topic}-0").get_by_label("Copied")
        until(lambda: 0 < float(bar.get_attribute("value") or 0) < 1, 60, "a part is copied")
        expect(page.get_by_label("Used")).to_have_count(3)
    expect(page.locator("main")).to_contain_text("No partition is being moved.")


def test_only_the_token_is_offered_the_acts(page: Page, nodes: Cluster) -> None:
    topic = nodes.topic()
    page.goto(f"/#/topic?name={topic}")
    expect(row(page, "Partition 0")).to_be_visible()
    expect(page.locator("#heading button")).to_have_count(0)
    click(page, "Token")
    fill(page, {"Token": token(nodes)})
    click(page, "Use token", "Publish")
    fill(page, {"Value": "by token"})
    submit(page)
    page.locator("#done a").click()
    expect(page.locator("main pre")).to_have_text("by token")
    assert [read.value for read in nodes.records(topic)] == [b"by token"]


def test_a_fault_needs_the_token_and_gets_a_timeline(page: Page, nodes: Cluster) -> None:
    page.goto("/")
    click(page, "Chaos")
    page.get_by_label("Actor, process or node").fill("partition/orders-1")
    click(page, "Kill")
    page.fill("dialog input", "wrong")
    click(page, "Use token")
    expect(page.locator("dialog")).to_contain_text("not a token")
    page.fill("dialog input", token(nodes))
    click(page, "Use token", "Yes, kill")
    expect(page.locator("article").first).to_contain_text(re.compile("orders-1 was killed.*leads orders-1 in epoch"))


@pytest.mark.parametrize("order", ["newest", "oldest"])
def test_pages_of_records_miss_and_repeat_nothing(nodes: Cluster, order: str) -> None:
    seen, answer = [], {"more": True, "cursor": ""}
    while answer["more"]:
        query = {"topic": "orders", "order": order, "limit": 70, "cursor": answer["cursor"]}
        answer = httpx.get(f"{address(nodes, 2)}/api/records", params=query, timeout=60).json()
        seen += [record["timestamp"] for record in answer["records"]]
    assert seen == sorted(map(minute, range(300)), reverse=order == "newest")


def test_a_bad_request_is_told_what_is_wrong(nodes: Cluster) -> None:
    with httpx.Client(base_url=f"{address(nodes)}/api", timeout=60) as client:
        for path, (status, word) in {
            "records": (400, "topic"),
            "records?topic=orders&limit=501": (400, "limit"),
            "records?topic=orders&cursor=0:x": (400, "cursor"),
            f"records?topic=orders&offset={2**64}": (400, "offset"),
            "records?topic=orders&partition=3": (404, "0 to 2"),
            "records?topic=../node-2/orders": (404, "no topic"),
            "record?topic=orders&partition=0&offset=100": (404, "no record"),
            "group?name=%ff%00": (404, "no group"),
            "events?level=loud": (400, "level"),
            "topics?sort=colour": (400, "sort"),
            "history?kind=node": (400, "kind"),
        }.items():
            answer = client.get(path)
            assert answer.status_code == status and word in answer.json()["error"], path
        for path in ("overview", "events", "tree", "records?topic=orders"):
            assert client.get(path, headers={"host": "rebound.test"}).status_code == 401


def total(nodes: Cluster, name: str, topic: str) -> float:
    """A scrape leaves out the figures of a process that answers late."""
    pages = (httpx.get(f"{address(nodes, node)}/metrics", timeout=60).text for node in nodes.nodes)
    samples = (sample for page in pages for family in text_string_to_metric_families(page) for sample in family.samples)
    return sum(sample.value for sample in samples if sample.name == name and sample.labels["topic"] == topic)


def test_the_counters_of_a_topic_agree_with_its_log(nodes: Cluster) -> None:
    topic = nodes.topic(replication_factor=1, configs={"max.message.bytes": "1000"})
    with logeion.connect(nodes.bootstrap) as client, client.producer() as producer:
        for _ in range(7):
            producer.send(topic, b"seven")
    with pytest.raises(logeion.errors.MessageTooLargeError):
        nodes.produce(topic, "x" * 2000)
    nodes.records(topic)
    names = ("messagesin", "bytesin", "bytesout", "failedproducerequests")
    metrics = [*(f"kafka_server_brokertopicmetrics_{name}_total" for name in names), "kafka_log_log_size"]
    *counted, failed, size = (until(partial(total, nodes, metric, topic), 30, metric) for metric in metrics)
    assert counted == [7, size, size] and size > 0 and failed >= 1


def test_prometheus_has_data_for_every_panel_and_rule(nodes: Cluster, tmp_path: Path) -> None:
    panels = [query for _, query in dashboards.queries(grafana.build_dashboard())]
    in_rules = re.findall(r"\b(?:kafka|logeion|process)_\w+", prometheus.render_alert_rules())
    # These nodes have no certificate. tests/console/test_security_metrics.py has a node with some.
    in_rules = [name for name in in_rules if "certificate" not in name]
    # tests/findings/ has the mutes.
    in_rules = [name for name in in_rules if "muted" not in name]
    # These need a consumer, or its failure. tests/progress/test_incidents.py has them.
    in_rules = [name for name in in_rules if not name.startswith(("logeion_consumergroup_", "logeion_queue_"))]
    with with_source(tmp_path, nodes) as pair, dashboards.scraping(nodes, tmp_path) as evaluate:
        pair.mirrored("standby")
        tiered = nodes.topic(configs={"remote.storage.enable": "true"})
        dashboards.use(nodes, evaluate)
        assert dashboards.without_data(evaluate, [*panels, *in_rules]) == []
        pair.admin.delete_mirror("standby")
        pair.admin.delete_topic(tiered)
    subprocess.run(
        [require_tool("promtool", "apt-get install prometheus"), "check", "config", "prometheus.yml"],
        cwd=tmp_path,
        check=True,
    )


def test_a_chart_begins_before_its_page_was_opened(page: Page, nodes: Cluster) -> None:
    def read_history() -> dict[str, list[int]]:
        return dict(httpx.get(f"{address(nodes)}/api/history?kind=topic&name=orders", timeout=60).json())

    until(lambda: 0 in read_history()["written"], 90, read_history)
    later = httpx.get(f"{address(nodes)}/api/topic?name=orders", timeout=60).json()
    later["at_ms"] += 15_000
    page.route("**/api/topic?*", lambda route: route.fulfill(json=later))
    page.goto("/#/topic?name=orders")
    # The page's own samples cannot reach back, because they all have the same time.
    expect(page.locator(".chart .x span").first).to_have_text(re.compile(r"^(\d\d+ s|\d+ min) ago"))


def test_the_header_is_not_healthy_while_the_findings_are_unknown(page: Page) -> None:
    page.route("**/api/attention*", lambda route: route.abort())
    page.goto("/#/topics")
    expect(page.locator("#health")).to_have_text("Readers unknown")


def test_the_overview_names_the_findings_that_it_has_no_room_to_explain(page: Page) -> None:
    common = {"subject": "group", "detail": "A cause.", "next": ""}
    rows = [{**common, "name": f"g{n}", "title": f"T{n}", "level": "error" if n < 10 else "warning"} for n in range(12)]
    answer = {"rows": rows, "total": 12, "complete": True}
    page.route("**/api/attention*", lambda route: route.fulfill(json=answer))
    page.goto("/")
    expect(page.locator(".finding")).to_have_count(8)
    expect(page.locator(".titles.bad a")).to_have_text(["T8", "T9"])
    expect(page.locator(".titles.warn a")).to_have_text(["T10", "T11", "Show 4 more findings in full"])
    page.get_by_text("Show 4 more findings").click()
    expect(page.locator(".finding")).to_have_count(12)
    expect(page.locator(".titles")).to_have_count(0)
    answer.update(rows=[], total=0, settling=True)
    expect(page.locator("main")).to_contain_text("A coordinator has just moved")
    expect(page.locator("#health")).to_have_text("Readers unknown")


@pytest.mark.release
def test_one_click_finds_the_partition_that_lacks_a_copy(page: Page, nodes: Cluster) -> None:
    nodes.topic(3)

    def keep_problems_of_nodes(route: Route) -> None:
        """Other tests leave readers behind, and a busy machine has a slow disk."""
        try:
            answer = httpx.get(f"{address(nodes)}/api/attention?subject=node", timeout=60).json()
        except httpx.TransportError:
            route.abort()
            return
        rows = [row for row in answer["rows"] if KINDS[row["kind"]].state]
        route.fulfill(json={"rows": rows, "total": len(rows), "complete": True})

    page.route("**/api/attention*", keep_problems_of_nodes)
    page.goto("/")
    expect(page.locator("#health")).to_have_text("Healthy")
    since_ms = int(time.time() * 1000)
    nodes.kill(3)
    expect(page.locator("main")).to_contain_text("Node 3 is fenced")
    click(page, "orders-0")
    expect(row(page, "Partition 0").get_by_title("node 3 is not in sync")).to_be_visible()
    # A follower that makes way for a leader has not failed.
    url, ends = (
        f"{address(nodes)}/api/events?since_ms={since_ms}&level=debug&match=replica/",
        {"actor.ended", "actor.failed"},
    )
    kinds = until(lambda: {event["kind"] for event in httpx.get(url, timeout=60).json()["events"]} & ends, 30, "an end")
    assert kinds == {"actor.ended"}
    nodes.kill(1)
    expect(page.locator("#trouble")).to_contain_text("does not answer")
    nodes.heal()
    expect(page.locator("#health")).to_have_text("Healthy")
    expect(page.locator("#trouble")).to_be_hidden()
