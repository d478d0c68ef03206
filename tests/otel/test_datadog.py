"""The blocks of docs/recipes/datadog.md, with the real ddtrace and the real OpenMetrics check."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import msgspec
import pytest
import yaml
from kafka import KafkaConsumer, OffsetAndMetadata, TopicPartition

import logeion
from tests.client.queues import PATIENCE_S, records
from tests.harness.broker import running_broker
from tests.harness.polling import until
from tests.harness.tools import ROOT, TOOLS, require_file
from tests.manual import pages

pytestmark = pytest.mark.second_tier

PAGE = (ROOT / "docs/recipes/datadog.md").read_text(encoding="utf-8")
FILES = {file.name: file.text for file in pages.steps(PAGE)}
MONITORS = re.findall(r"`min\(last_\d+m\):max:([\w.]+)\{([\w:]+)\} by \{(\w+)\} > 0`", PAGE)
OTHER_TRAFFIC = (
    *("INSTRUMENTATION_TELEMETRY", "REMOTE_CONFIGURATION", "CRASHTRACKING", "PROFILING", "RUNTIME_METRICS"),
    *("TRACE_HEALTH_METRICS", "TRACE_STATS_COMPUTATION", "CODE_ORIGIN_FOR_SPANS", "FEATURE_FLAGS", "AGENTLESS"),
)
# Without an Agent around it, the check submits to the mock aggregator of its own package.
CHECK = """
import json, sys
from datadog_checks.base import OpenMetricsBaseCheckV2
from datadog_checks.base.stubs import aggregator

for line in sys.stdin:
    aggregator.reset()
    check = OpenMetricsBaseCheckV2("openmetrics", {}, [json.loads(line)])
    error = check.run()
    series = [(name, each.tags, each.value) for name in aggregator.metric_names for each in aggregator.metrics(name)]
    print(json.dumps({"error": error, "warnings": check.get_warnings(), "series": series}), flush=True)
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_broker(tmp_path_factory.mktemp("datadog")) as broker:
        yield broker


@pytest.fixture
def client(node):
    with logeion.connect(node.bootstrap) as connected:
        yield connected


@pytest.fixture
def agent():
    """A mock of the Agent's two ports. ``bodies`` has what it got, by path."""

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            server.bodies[self.path].append(body)
            self.send_response_only(200)
            self.send_header("Content-Length", "2")
            self.end_headers()
            self.wfile.write(b"{}")

        do_GET = do_PUT = do_POST

    with ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server:
        server.bodies, server.address = defaultdict(list), f"127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        yield server
        server.shutdown()


@pytest.fixture
def environment(agent):
    """In it, Datadog's libraries know no address but the mock's."""
    kept = {name: value for name, value in os.environ.items() if not re.match(r"(?i)otel_|_?dd_|\w+_proxy", name)}
    addresses = {"DD_TRACE_AGENT_URL": f"http://{agent.address}", "DD_DOGSTATSD_URL": f"udp://{agent.address}"}
    return kept | addresses | {f"DD_{name}_ENABLED": "false" for name in OTHER_TRAFFIC}


def test_ddtrace_continues_a_records_trace_and_sends_the_clients_metrics(node, client, agent, environment, tmp_path):
    folder = require_file(TOOLS / "ddtrace/fetched.txt", "make tools").parent
    [packages] = folder.glob("lib/*/site-packages")
    script, replaced = re.subn(r"127\.0\.0\.1:\d+", agent.address, FILES["billing.sh"])
    assert replaced == 2
    (tmp_path / "billing.py").write_text(FILES["billing.py"])
    environment |= {
        "PATH": f"{Path(sys.executable).parent}:{folder / 'bin'}:{environment['PATH']}",
        "PYTHONPATH": str(packages),
        "LOGEION_BOOTSTRAP": node.bootstrap,
        "OTEL_METRIC_EXPORT_INTERVAL": "500",
        "DD_TRACE_API_VERSION": "v0.4",  # spans as maps
    }
    traces = range(1, 6)
    for name in ("orders", "invoices"):
        client.admin.create_topic(name, partitions=1)
    with client.producer() as producer:
        for trace in traces:
            producer.send("orders", b"teapot", headers=[("traceparent", f"00-{trace:032x}-{77:016x}-01".encode())])

    def find_spans(resource):
        chunks = [chunk for body in list(agent.bodies["/v0.4/traces"]) for chunk in msgspec.msgpack.decode(body)]
        return {span["trace_id"]: span for chunk in chunks for span in chunk if span["resource"] == resource}

    with subprocess.Popen(["sh", "-c", script], cwd=tmp_path, env=environment) as program:
        try:
            invoices = records(client, "invoices", len(traces))
            until(lambda: set(find_spans("process orders")) == set(find_spans("send invoices")) == set(traces), 60)
            until(lambda: b"messaging.client.consumed.messages" in b"".join(agent.bodies["/v1/metrics"]), PATIENCE_S)
            program.terminate()
            assert program.wait(PATIENCE_S) == -signal.SIGTERM
        finally:
            program.kill()
    processed, sent = find_spans("process orders"), find_spans("send invoices")
    assert {(span["service"], span["parent_id"]) for span in processed.values()} == {("billing", 77)}
    assert all(sent[trace]["parent_id"] == processed[trace]["span_id"] for trace in traces)
    assert {int(dict(invoice.headers)["traceparent"][3:35], 16) for invoice in invoices} == set(traces)
    assert set(agent.bodies) <= {"/info", "/v0.4/traces", "/v1/metrics"}


@pytest.fixture
def scrape(node, environment):
    python = require_file(TOOLS / "datadog-checks/fetched.txt", "make tools").with_name("bin") / "python"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([python, "-c", CHECK], env=environment, **pipes) as check:

        def run(instance):
            print(json.dumps(instance).replace("127.0.0.1:9644", node.admin), file=check.stdin, flush=True)
            result = json.loads(check.stdout.readline())
            assert not result["error"]
            return result

        yield run


def test_the_check_reads_a_secured_node_with_its_token(scrape, tmp_path):
    (tmp_path / "node.toml").write_text("[acls]\nenabled = true\n")
    with running_broker(tmp_path, "--config", str(tmp_path / "node.toml")) as secured:
        instance = yaml.safe_load(FILES["logeion.yaml"].replace("127.0.0.1:9644", secured.admin))["instances"][0]
        login = yaml.safe_load(FILES["secured.yaml"].replace("/etc/datadog-agent", str(secured.data)))
        assert "logeion.brokers" in [name for name, _, _ in scrape(instance | login)["series"]]


def commit_start(node, group, topic, partitions):
    consumer = KafkaConsumer(bootstrap_servers=node.bootstrap, group_id=group, enable_auto_commit=False)
    try:
        consumer.commit({TopicPartition(topic, n): OffsetAndMetadata(0, "", -1) for n in range(partitions)})
    finally:
        consumer.close()


def test_the_check_stays_under_its_limit_and_a_monitor_sees_a_finding_until_it_is_muted(node, client, scrape):
    findings, lags = yaml.safe_load(FILES["logeion.yaml"])["instances"]

    def find_alerts():
        """The groups of the monitors whose condition holds now."""
        series, alerts = scrape(findings)["series"], set()
        for metric, scope, by in MONITORS:
            chosen = [(tags, value) for name, tags, value in series if name == metric and scope in tags]
            assert chosen, "a monitor has no data"
            alerts |= {tag for tags, value in chosen if value > 0 for tag in tags if tag.startswith(f"{by}:")}
        return alerts

    client.admin.create_topic("wide", partitions=50)
    with client.producer() as producer:
        for _ in range(3):
            producer.send("wide", b"x")
    for number in range(25):
        commit_start(node, f"group-{number}", "wide", 50)

    def list_values(metric, tag):
        return [value for name, tags, value in scrape(lags)["series"] if name == metric and tag in tags]

    until(lambda: list_values("logeion.group.lag", "topic:wide") == [3] * 25, PATIENCE_S, "the lags", pause_s=0.5)
    with client.queue("wide", group="mail", safe=True) as jobs:
        assert jobs.poll(timeout=PATIENCE_S)
        until(lambda: list_values("logeion.queue.workers", "group:mail") == [1], PATIENCE_S, "the worker", pause_s=0.5)
        until(lambda: sum(list_values("logeion.queue.lag", "group:mail")) == 3, PATIENCE_S, "the jobs", pause_s=0.5)
    everything = scrape(lags | {"metrics": [".*"]})
    assert len(everything["series"]) == 2000 and everything["warnings"]
    for result in map(scrape, (findings, lags)):
        assert len(result["series"]) < 150 and not result["warnings"]

    (alive,) = re.findall(r"max:([\w.]+)\{\*\} < 1`", PAGE)
    assert [value for name, _, value in scrape(findings)["series"] if name == alive] == [1]
    assert len(MONITORS) == 2 and "kind:retention_stalled" not in find_alerts()
    configs = {"message.timestamp.after.max.ms": str(2**62), "retention.ms": "604800000"}
    client.admin.create_topic("early", partitions=1, configs=configs)
    with client.producer() as producer:
        producer.send("early", b"from the year 2100", timestamp_ms=4_102_444_800_000).result()
    until(lambda: "kind:retention_stalled" in find_alerts(), PATIENCE_S, "the alert", pause_s=0.5)
    mute = [sys.executable, "-m", "logeion", "mute", "add", "topic", "early"]
    subprocess.run(mute, env=os.environ | {"LOGEION_BOOTSTRAP": node.bootstrap}, check=True, timeout=PATIENCE_S)
    until(lambda: "kind:retention_stalled" not in find_alerts(), PATIENCE_S, "the mute", pause_s=0.5)
