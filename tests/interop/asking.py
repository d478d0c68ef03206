"""One question a connection, in the protocol's own words, for what no client library lets a test ask."""

from __future__ import annotations

import socket
import struct
import time
from collections.abc import Callable
from typing import Any

from logeion.wire.codec import decode_response, encode_request
from tests.harness.stored_batches import receive

# Loading, not available, and another node: a broker says so for a while after its start.
NOT_YET = {14, 15, 16}


def ask(bootstrap: str, key: int, version: int, request: Any) -> Any:
    """The broker's response to this request."""
    host, _, port = bootstrap.rpartition(":")
    with socket.create_connection((host, int(port)), timeout=30) as connection:
        connection.sendall(b"".join(bytes(part) for part in encode_request(key, version, 7, "asks", request)))
        (size,) = struct.unpack(">i", receive(connection, 4))
        correlation, response = decode_response(key, version, receive(connection, size))
    assert correlation == 7
    return response


def settled(question: Callable[[], int], seconds: float = 30.0) -> int:
    """The error code that this question is answered with once a coordinator answers it."""
    deadline = time.monotonic() + seconds
    while (code := question()) in NOT_YET:
        assert time.monotonic() < deadline, f"still {code} after {seconds} s"
        time.sleep(0.1)
    return code
