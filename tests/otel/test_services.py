"""One trace through three programs under `opentelemetry-instrument`."""

from __future__ import annotations

import contextlib
import socket
import subprocess
from pathlib import Path

import httpx
import pytest

from logeion import Client
from tests.harness import otlp
from tests.harness.polling import until
from tests.otel import shop
from tests.streams.scene import WAIT_S


@pytest.mark.release
def test_a_trace_runs_from_fastapi_through_a_processor_to_a_worker(
    client: Client, bootstrap: str, topic: str, tmp_path: Path
) -> None:
    orders, mails = f"{topic}-orders", f"{topic}-mails"
    for name in orders, mails:
        client.admin.create_topic(name, partitions=2)
    with otlp.receiving() as receiver, socket.create_server(("127.0.0.1", 0)) as port, contextlib.ExitStack() as ends:
        for service in "web", "processor", "worker":
            soon = "OTEL_BSP_SCHEDULE_DELAY=50", "OTEL_METRIC_EXPORT_INTERVAL=200"
            python = receiver.python(f"OTEL_SERVICE_NAME={service}", *soon)
            command = [*python, "-P", shop.__file__, service, bootstrap, topic, str(port.fileno())]
            ends.callback(ends.enter_context(subprocess.Popen(command, cwd=tmp_path, pass_fds=[port.fileno()])).kill)
        url, order = f"http://127.0.0.1:{port.getsockname()[1]}/orders", {"id": "private-1", "user": "private-ada"}
        httpx.post(url, json=order, timeout=WAIT_S, trust_env=False).raise_for_status()

        def ancestries() -> list[list[str]]:
            """Of each attempt of the worker."""
            spans = {(span.trace_id, span.span_id): (service, span) for service, span in receiver.spans()}

            def ancestry(ids: tuple[bytes, bytes]) -> list[str]:
                if ids not in spans:
                    return []
                service, span = spans[ids]
                own = [] if span.kind == span.SPAN_KIND_INTERNAL else [f"{service}: {span.name}"]
                return ancestry((span.trace_id, span.parent_span_id)) + own

            return [ancestry(ids) for ids, (service, _) in spans.items() if service == "worker"]

        chain = [
            "web: POST /orders",
            f"web: send {orders}",
            f"processor: process {orders}",
            f"processor: send {mails}",
            f"worker: process {mails}",
        ]
        until(lambda: ancestries() == [chain, chain], WAIT_S, ancestries)
        wanted = {("processor", "logeion.streams.commits"), ("worker", "logeion.client.jobs")}
        until(lambda: wanted <= set(receiver.metrics()), WAIT_S, "metrics")
    assert len({span.trace_id for _, span in receiver.spans()}) == 1
    assert not [path for path, body in receiver.posted if b"private" in body]
