"""The recipes of docs/use/telemetry.md, on ports of their own."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import sys
import threading
from collections import defaultdict
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from logeion import Client
from logeion.client import telemetry
from tests.client.queues import PATIENCE_S, records
from tests.console.dashboards import prometheus_in, without_data
from tests.harness.polling import until
from tests.harness.ports import free_ports

pytestmark = pytest.mark.second_tier

PAGE = (Path(__file__).parents[2] / "docs/use/telemetry.md").read_text(encoding="utf-8")
OTLP, SCRAPED, CONFIGURATION, QUERIES = re.findall(r"^```(?:bash|yaml|promql)\n(.*?)^```", PAGE, re.M | re.S)
APP = """
import logeion
with logeion.connect({bootstrap!r}) as client, client.producer() as producer:
    producer.send({topic!r}, b"x")
    for record in client.consume({topic!r}, auto_offset_reset="earliest"):
        producer.send({topic!r}, b"x")
"""


@contextlib.contextmanager
def running(recipe: str, folder: Path, bootstrap: str, topic: str, **settings: str) -> Iterator[None]:
    (folder / "app.py").write_text(APP.format(bootstrap=bootstrap, topic=topic))
    env = {name: value for name, value in os.environ.items() if not re.match(r"(?i)otel_|\w+_proxy", name)}
    env |= {"PATH": f"{Path(sys.executable).parent}:{env['PATH']}", **settings}
    script = recipe.replace("opentelemetry-instrument", "exec opentelemetry-instrument")
    with subprocess.Popen(["sh", "-c", script], cwd=folder, env=env) as program:
        try:
            yield
        finally:
            program.kill()


def test_records_flow_while_the_receiver_is_away_and_it_gets_both_signals_later(
    client: Client, bootstrap: str, topic: str, tmp_path: Path
) -> None:
    posted: dict[str, bytes] = defaultdict(bytes)

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            posted[self.path] += self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response_only(200)
            self.end_headers()

    # The queue of spans overflows long before the receiver is back.
    small = ("BSP_MAX_QUEUE_SIZE", "BSP_MAX_EXPORT_BATCH_SIZE")
    settings = {f"OTEL_{name}": "8" for name in small} | {"OTEL_METRIC_EXPORT_INTERVAL": "200"}
    with HTTPServer(("127.0.0.1", 0), Receiver, bind_and_activate=False) as server:
        server.server_bind()
        with running(OTLP.replace("4318", str(server.server_port)), tmp_path, bootstrap, topic, **settings):
            records(client, topic, 20)  # connections are refused
            server.server_activate()
            flowed = records(client, topic, 40)  # they get no answer
            assert len({dict(record.headers)["traceparent"][:35] for record in flowed}) == 1
            threading.Thread(target=server.serve_forever, args=(0.02,)).start()
            try:
                until(lambda: f"process {topic}".encode() in posted["/v1/traces"], PATIENCE_S, "spans")
                until(lambda: b"logeion.client.lag" in posted["/v1/metrics"], PATIENCE_S, "metrics")
            finally:
                server.shutdown()


def test_prometheus_answers_the_queries(bootstrap: str, topic: str, tmp_path: Path) -> None:
    port = str(free_ports(1)[0])
    (tmp_path / "prometheus.yml").write_text(CONFIGURATION.replace("9464", port).replace("15s", "500ms"))
    with prometheus_in(tmp_path) as evaluate, running(SCRAPED.replace("9464", port), tmp_path, bootstrap, topic):
        assert not without_data(evaluate, QUERIES.splitlines())


def test_the_reference_names_each_metric() -> None:
    page = (Path(__file__).parents[2] / "docs/reference/client-metrics.md").read_text(encoding="utf-8")
    assert not [metric.name for metric in telemetry.METRICS if f"`{metric.name}`" not in page]
