"""Raw requests to a schema registry, and small Avro schemas for them."""

from __future__ import annotations

import http.client
import json
import ssl
from collections.abc import Callable, Mapping
from contextlib import closing
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from tests.harness.polling import until

ANSWER_S = 60.0


def record(name: str = "Order", *fields: str, required: str = "") -> str:
    """An Avro record whose ``fields`` have defaults. The field ``required`` has none."""
    listed: list[dict[str, Any]] = [{"name": field, "type": "int", "default": 0} for field in fields]
    listed += [{"name": required, "type": "int"}] if required else []
    return json.dumps({"type": "record", "name": name, "fields": listed}, separators=(",", ":"))


class Answer(NamedTuple):
    status: int
    body: Any

    @property
    def code(self) -> int:
        """The ``error_code``, or 200."""
        return 200 if self.status == 200 else int(self.body["error_code"])


class Rest:
    """Each request has a connection of its own. ``ask`` raises ``OSError`` or ``HTTPException``."""

    def __init__(
        self,
        url: str,
        headers: Mapping[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
        timeout_s: float = ANSWER_S,
    ) -> None:
        self._address, self._tls, self._timeout_s = urlsplit(url).netloc, tls, timeout_s
        self._headers = {"Content-Type": "application/vnd.schemaregistry.v1+json", **(headers or {})}

    def ask(self, method: str, path: str, body: object = None) -> Answer:
        connection = (
            http.client.HTTPSConnection(self._address, timeout=self._timeout_s, context=self._tls)
            if self._tls
            else http.client.HTTPConnection(self._address, timeout=self._timeout_s)
        )
        with closing(connection):
            data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
            connection.request(method, path, data, self._headers)
            response = connection.getresponse()
            text = response.read().decode()
        return Answer(
            response.status, text if path.endswith("/schema") and response.status == 200 else json.loads(text)
        )

    def ok(self, method: str, path: str, body: object = None) -> Any:
        answer = self.ask(method, path, body)
        assert answer.status == 200, (method, path, answer)
        return answer.body

    def get(self, path: str) -> Any:
        return self.ok("GET", path)

    def register(self, subject: str, schema: str, **fields: object) -> Any:
        return self.ok("POST", f"/subjects/{subject}/versions", {"schema": schema, **fields})


def attempt(ask: Callable[[], Answer]) -> Answer | None:
    """The answer; None if the registry is down, has no writer, or does not know the outcome."""
    try:
        answer = ask()
    except OSError, http.client.HTTPException:
        return None
    return None if answer.code in (50002, 50004) else answer


def settled(ask: Callable[[], Answer]) -> Answer:
    """The first answer of a registry that serves."""
    answer: Answer = until(lambda: attempt(ask), ANSWER_S, pause_s=0.02)
    return answer
