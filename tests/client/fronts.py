"""An HTTP server in front of a real schema registry, which fails when a test tells it to."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from tests.harness.registry import Rest

SILENT, HANG_UP = (0, b"silent"), (0, b"hang up")


class Front(ThreadingHTTPServer):
    """``answer`` replaces the registry's answers. ``asked`` has the method, the path and the login of each request."""

    def __init__(self, behind: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.behind = Rest(behind)
        self.answer: tuple[int, bytes] | None = None
        self.asked: list[tuple[str, str, str | None]] = []
        self.speaks = threading.Event()


class _Handler(BaseHTTPRequestHandler):
    server: Front

    def do_GET(self) -> None:
        front, data = self.server, self.rfile.read(int(self.headers["content-length"]))
        answer = front.answer
        front.asked.append((self.command, self.path, self.headers["authorization"]))
        if answer == HANG_UP:
            return
        if answer == SILENT:
            front.speaks.wait(240)
        if answer is None or answer == SILENT:
            status, body = front.behind.ask(self.command, self.path, data or None)
            answer = status, json.dumps(body).encode()
        try:
            self.send_response(answer[0])
            self.end_headers()
            self.wfile.write(answer[1])
        except ConnectionError:
            pass  # the client has given up

    do_POST = do_GET

    def log_message(self, *arguments: Any) -> None: ...


@contextmanager
def front_of(behind: str) -> Iterator[Front]:
    with Front(behind) as front:
        serving = threading.Thread(target=front.serve_forever, args=(0.01,))
        serving.start()
        try:
            yield front
        finally:
            front.speaks.set()
            front.shutdown()
            serving.join()
