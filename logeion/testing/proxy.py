"""The fault proxy: a process between clients and the broker that forwards frames and injects faults.

The broker advertises the proxy's address, so clients also connect to it after they have read the metadata. A request
that matches a rule is delayed, answered with an error, or answered by closing the connection. All other frames are
forwarded unchanged. Rules arrive as lines of JSON over a socket inherited from the test process. The proxy ends when
that socket is closed.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
import struct
import sys
from collections import deque
from typing import Any

from logeion.wire.codec import parse_header
from logeion.wire.errors import WireError

from .answers import encode_error_response, expects_no_response, inject_metadata_error

FRAME_MAX = 128 * 1024 * 1024
METADATA = 3
_PRODUCE_KEY = b"\0\0"
_LENGTH = struct.Struct(">i")
_HEAD = struct.Struct(">hhih")


class Rule:
    """One fault. ``kind`` is error, delay or disconnect. It applies to ``times`` requests; None means all."""

    kind: str
    api: int
    code: int
    seconds: float
    at: str

    def __init__(self, kind: str, api: int, code: int, seconds: float, at: str, times: int | None) -> None:
        self.kind, self.api, self.code, self.seconds, self.at = kind, api, code, seconds, at
        self.times = times
        self.hits = 0
        self.gone: asyncio.Event = asyncio.Event()

    async def wait_for_delay(self) -> None:
        """Waits for the rule's delay, or until the rule is removed."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self.seconds):
                await self.gone.wait()

    @property
    def is_active(self) -> bool:
        """Whether the rule still applies to requests."""
        return not self.gone.is_set() and (self.times is None or self.hits < self.times)


class Proxy:
    """All connections, and the active rules by their number."""

    def __init__(self, exempt: str) -> None:
        self.exempt: bytes = exempt.encode()
        self.target: tuple[str, int] | None = None
        self.rules: dict[int, Rule] = {}
        self.removed: dict[int, int] = {}  # hits of removed rules, which a test may still read
        self._passing: set[asyncio.Task[None]] = set()

    def matching_rules(self, api: int, client_id: bytes) -> list[Rule]:
        """The rules that apply to this request. None apply to the client of the test tools (``exempt``)."""
        if not self.rules or client_id == self.exempt:
            return []
        return [rule for rule in self.rules.values() if rule.api == api and rule.is_active]

    def handle_command(self, order: dict[str, Any]) -> dict[str, Any]:
        """Carries out an order of the test and returns the answer."""
        match order["do"]:
            case "target":
                self.target = (order["host"], order["port"])
            case "add":
                number = len(self.rules) + len(self.removed) + 1
                self.rules[number] = Rule(
                    order["kind"], order["api"], order["code"], order["seconds"], order["at"], order["times"]
                )
                return {"id": number}
            case "limit":
                if order["id"] in self.rules:
                    self.rules[order["id"]].times = order["times"]
            case "hits":
                rule = self.rules.get(order["id"])
                return {"hits": self.removed.get(order["id"], 0) if rule is None else rule.hits}
            case "remove":
                for number in self.rules.keys() & order["ids"]:  # a forked child may have removed some
                    rule = self.rules.pop(number)
                    rule.gone.set()
                    self.removed[number] = rule.hits
        return {}

    async def serve(self, listener: socket.socket, control: socket.socket) -> None:
        """Serves clients until the test closes its end of ``control``."""
        server = await asyncio.start_server(self._on_client_connected, sock=listener, limit=1 << 20)
        reader, writer = await asyncio.open_connection(sock=control)
        while line := await reader.readline():
            writer.write(json.dumps(self.handle_command(json.loads(line))).encode() + b"\n")
            await writer.drain()
        server.close()
        for task in self._passing:
            task.cancel()

    async def _on_client_connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._passing.add(task)
        try:
            if self.target is not None:
                broker = await asyncio.open_connection(*self.target, limit=1 << 20)
                await Passage(self, (reader, writer), broker).run()
        except OSError, asyncio.IncompleteReadError, asyncio.CancelledError:
            pass  # one side closed its connection; the other one is closed below
        finally:
            writer.transport.abort()
            self._passing.discard(task)


class Awaited:
    """A forwarded request. Its answer gets the error ``refuse`` if that is not None, and is cut short if ``cut``."""

    frame: bytes
    refuse: int | None
    cut: bool

    def __init__(self, frame: bytes, refuse: int | None = None, cut: bool = False) -> None:
        self.frame, self.refuse, self.cut = frame, refuse, cut


class Passage:
    """A client's connection and its own connection to the broker. Answers keep the order of the requests."""

    def __init__(
        self,
        proxy: Proxy,
        client: tuple[asyncio.StreamReader, asyncio.StreamWriter],
        broker: tuple[asyncio.StreamReader, asyncio.StreamWriter],
    ) -> None:
        self._proxy = proxy
        self._from_client, self._to_client = client
        self._from_broker, self._to_broker = broker
        self._order: deque[Awaited | bytes] = deque()

    async def run(self) -> None:
        """Forwards frames until the client, the broker or a rule closes the connection."""
        ways = [asyncio.ensure_future(self._forward_requests()), asyncio.ensure_future(self._forward_responses())]
        try:
            done, _ = await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
            for way in done:
                way.result()
        finally:
            for way in ways:
                way.cancel()
            await asyncio.gather(*ways, return_exceptions=True)
            self._to_broker.transport.abort()

    async def _forward_requests(self) -> None:
        while True:
            frame = await _read_frame(self._from_client)
            judged = await self._apply_fault_rules(frame)
            if isinstance(judged, bytes):
                self._order.append(judged)
                await self._flush_injected_responses()
                continue
            if not _expects_no_response(frame):
                self._order.append(judged)
            self._to_broker.writelines((_LENGTH.pack(len(frame)), frame))
            await self._to_broker.drain()

    async def _apply_fault_rules(self, frame: bytes) -> Awaited | bytes:
        """An Awaited if the request is to be forwarded, or else the answer to it. Raises ConnectionAbortedError."""
        api, _, _, size = _HEAD.unpack_from(frame)
        for rule in self._proxy.matching_rules(api, frame[10 : 10 + max(size, 0)]):
            if not rule.is_active:
                continue  # removed or used up while another rule delayed the request
            if rule.kind == "delay":
                rule.hits += 1
                await rule.wait_for_delay()
            elif rule.kind == "disconnect":
                rule.hits += 1
                if rule.at == "response":
                    return Awaited(frame, cut=True)
                raise ConnectionAbortedError
            elif api == METADATA:
                rule.hits += 1
                return Awaited(frame, refuse=rule.code)
            else:
                answer = _try_encode_error_response(frame, rule.code)
                if answer is None:
                    continue
                rule.hits += 1
                if _expects_no_response(frame):
                    raise ConnectionAbortedError  # as Kafka does: with acks=0 no answer can carry the error
                return answer
        return Awaited(frame)

    async def _forward_responses(self) -> None:
        while True:
            frame = await _read_frame(self._from_broker)
            awaited = self._order.popleft()
            assert isinstance(awaited, Awaited), "the broker sent an answer without a request"
            if awaited.cut:
                self._to_client.writelines((_LENGTH.pack(len(frame)), frame[: len(frame) // 2]))
                self._to_client.close()
                await self._to_client.wait_closed()
                return
            if awaited.refuse is None:
                self._to_client.writelines((_LENGTH.pack(len(frame)), frame))
            else:
                self._to_client.write(inject_metadata_error(parse_header(awaited.frame), frame, awaited.refuse))
            await self._flush_injected_responses()

    async def _flush_injected_responses(self) -> None:
        """Sends the proxy's own answers that are next in the order of requests."""
        while self._order and isinstance(own := self._order[0], bytes):
            self._order.popleft()
            self._to_client.write(own)
        await self._to_client.drain()


async def _read_frame(reader: asyncio.StreamReader) -> bytes:
    """The next frame without its length. Raises IncompleteReadError; ConnectionAbortedError for an invalid length."""
    (size,) = _LENGTH.unpack(await reader.readexactly(4))
    if not _LENGTH.size <= size <= FRAME_MAX:
        raise ConnectionAbortedError
    return await reader.readexactly(size)


def _expects_no_response(frame: bytes) -> bool:
    if frame[:2] != _PRODUCE_KEY:
        return False
    try:
        return expects_no_response(parse_header(frame), frame)
    except WireError:
        return False  # forwarded as it is: the broker answers an invalid request


def _try_encode_error_response(frame: bytes, code: int) -> bytes | None:
    try:
        return encode_error_response(parse_header(frame), frame, code)
    except WireError:
        return None


def main() -> None:
    """``python -m logeion.testing.proxy LISTENER CONTROL EXEMPT``: two inherited descriptors, and a client id without
    faults."""
    listener, control = (socket.socket(fileno=int(number)) for number in sys.argv[1:3])
    for sock in (listener, control):
        sock.setblocking(False)
    asyncio.run(Proxy(sys.argv[3]).serve(listener, control))


if __name__ == "__main__":
    main()
