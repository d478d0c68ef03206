"""An OTLP receiver on loopback, by HTTP and Protobuf."""

from __future__ import annotations

import contextlib
import os
import re
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest


class Receiver(HTTPServer):
    """``posted`` has the path and the body of each request."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.posted: list[tuple[str, bytes]] = []

    def python(self, *settings: str) -> list[str]:
        """The command of an instrumented Python that reports only to this receiver. A setting is NAME=VALUE."""
        return [
            "env",
            *(f"-u{name}" for name in os.environ if re.match(r"(?i)otel_|\w+_proxy", name)),
            "OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf",
            f"OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:{self.server_port}",
            *settings,
            str(Path(sys.executable).with_name("opentelemetry-instrument")),
            sys.executable,
        ]

    def spans(self) -> Iterator[tuple[str, Any]]:
        """(service, span)."""
        for body in self._bodies("/v1/traces"):
            for sent in ExportTraceServiceRequest.FromString(body).resource_spans:
                yield from ((_service(sent), span) for scope in sent.scope_spans for span in scope.spans)

    def metrics(self) -> Iterator[tuple[str, str]]:
        """(service, name)."""
        for body in self._bodies("/v1/metrics"):
            for sent in ExportMetricsServiceRequest.FromString(body).resource_metrics:
                yield from ((_service(sent), metric.name) for scope in sent.scope_metrics for metric in scope.metrics)

    def _bodies(self, wanted: str) -> list[bytes]:
        return [body for path, body in self.posted if path == wanted]


@contextlib.contextmanager
def receiving() -> Iterator[Receiver]:
    with Receiver() as receiver:
        threading.Thread(target=receiver.serve_forever, args=(0.05,)).start()
        try:
            yield receiver
        finally:
            receiver.shutdown()


class _Handler(BaseHTTPRequestHandler):
    server: Receiver

    def do_POST(self) -> None:
        size = int(self.headers["Content-Length"])
        with contextlib.suppress(ConnectionError):  # the sender may be killed at any time
            if len(body := self.rfile.read(size)) == size:
                self.server.posted.append((self.path, body))
            self.send_response_only(200)
            self.end_headers()


def _service(sent: Any) -> str:
    return next(item.value.string_value for item in sent.resource.attributes if item.key == "service.name")
