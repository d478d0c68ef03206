"""Faults that a test orders and the fault proxy carries out: ``faults.error("Produce", …).times(2)``."""

from __future__ import annotations

import contextlib
import difflib
import json
import os
import socket
import tempfile
from typing import Any

from logeion.wire.apis import APIS
from logeion.wire.errors import ERRORS, KafkaError

ANSWER_S = 10.0


class Control:
    """The test's connection to the proxy. Each order is a line of JSON, and so is its answer."""

    def __init__(self, sock: socket.socket) -> None:
        sock.settimeout(ANSWER_S)
        self._sock = sock
        self._lines = sock.makefile("rb")
        self._owner = os.getpid()
        # Forked children share the socket. A lock on this file lets one process at a time use it.
        self._turn = tempfile.TemporaryFile()  # noqa: SIM115

    def send_command(self, **order: Any) -> dict[str, Any]:
        """Sends an order; returns the answer once the proxy has carried it out. Raises OSError if the proxy ended."""
        if self._turn.closed:
            raise ConnectionResetError("the broker has been stopped")
        os.lockf(self._turn.fileno(), os.F_LOCK, 0)
        try:
            self._sock.sendall(json.dumps(order).encode() + b"\n")
            line = self._lines.readline()
        finally:
            os.lockf(self._turn.fileno(), os.F_ULOCK, 0)
        if not line:
            raise ConnectionResetError("the fault proxy ended; the broker's log says why")
        answer: dict[str, Any] = json.loads(line)
        return answer

    def close(self) -> None:
        """Closes the connection. That ends the proxy, unless this is a forked child."""
        if self._owner == os.getpid():
            with contextlib.suppress(OSError):
                self._sock.shutdown(socket.SHUT_RDWR)
        self._turn.close()
        self._lines.close()
        self._sock.close()


class Fault:
    """One active fault. It applies to every request of its API until the test ends, or as ``times`` or ``once`` say."""

    def __init__(self, control: Control, number: int) -> None:
        """Internal: the methods of ``Faults`` make it."""
        self._control = control
        self.number = number

    def times(self, count: int) -> Fault:
        """Limits the fault to the first ``count`` requests since it was set."""
        self._control.send_command(do="limit", id=self.number, times=count)
        return self

    def once(self) -> Fault:
        """Limits the fault to the first request."""
        return self.times(1)

    @property
    def hits(self) -> int:
        """How many requests the fault has affected so far."""
        return int(self._control.send_command(do="hits", id=self.number)["hits"])


class Faults:
    """Sets faults by the API's name in Kafka's protocol: "Produce", "Fetch", "OffsetCommit", …

    They affect every client that connects to the broker's bootstrap address, but not the broker fixture's own calls. If
    several faults are set for one API, the oldest one applies. A delay is combined with any other fault.
    """

    def __init__(self, control: Control) -> None:
        """Internal: use the fixture ``faults``, or ``Broker.faults``."""
        self._control = control
        self._set: list[int] = []

    def error(self, api: str, code: str | int | type[KafkaError]) -> Fault:
        """Answers the request with this error instead of carrying it out.

        ``code`` is Kafka's name of the error, its number, or its class in ``logeion``. Only Metadata is carried out,
        because clients need the real brokers; its answer has the error for each topic. Raises ValueError for a name
        that is not in the protocol.
        """
        return self._add_fault("error", api, code=_resolve_error_code(code))

    def delay(self, api: str, seconds: float) -> Fault:
        """Delays the request, and with it all later requests on the same connection, before the broker gets it."""
        return self._add_fault("delay", api, seconds=seconds)

    def disconnect(self, api: str, *, at: str = "request") -> Fault:
        """Closes the connection instead of answering.

        ``at="request"``: before the broker gets the request. ``at="response"``: after the broker has carried it out, in
        the middle of the answer. Raises ValueError for anything else.
        """
        if at not in ("request", "response"):
            raise ValueError(f"at={at!r}: must be 'request' or 'response'")
        return self._add_fault("disconnect", api, at=at)

    def clear(self) -> None:
        """Removes all faults. Requests that are being delayed continue at once."""
        gone, self._set = self._set, []
        if gone:
            self._control.send_command(do="remove", ids=gone)

    def _add_fault(self, kind: str, api: str, *, code: int = 0, seconds: float = 0.0, at: str = "request") -> Fault:
        key = _resolve_api_key(api)
        number = self._control.send_command(
            do="add", kind=kind, api=key, code=code, seconds=seconds, at=at, times=None
        )["id"]
        self._set.append(number)
        return Fault(self._control, number)


def _resolve_api_key(name: str) -> int:
    keys = {api.name: api.key for api in APIS.values()}
    if name not in keys:
        raise ValueError(f"no API is called {name!r}{_format_did_you_mean(name, keys)}")
    return keys[name]


def _resolve_error_code(code: str | int | type[KafkaError]) -> int:
    if isinstance(code, type):
        return code.code
    if isinstance(code, int):
        return code
    names = {error.name: number for number, error in ERRORS.items()}
    if code not in names:
        raise ValueError(f"no error of Kafka's is called {code!r}{_format_did_you_mean(code, names)}")
    return names[code]


def _format_did_you_mean(name: str, known: dict[str, int]) -> str:
    folded = {name.casefold(): name for name in known}
    near = difflib.get_close_matches(name.casefold(), folded, 1)
    return f"; did you mean {folded[near[0]]!r}?" if near else ""
