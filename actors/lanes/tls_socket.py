"""A TLS socket whose failure does not harm the other connections of its thread.

OpenSSL has one queue of errors for each thread. Python leaves a failed write in it (python/cpython#148594). From then
on, each call that only has to wait raises that old error, on any socket.
"""

from __future__ import annotations

import contextlib
import ssl
from collections.abc import Callable
from typing import Any


def _clear_error_queue() -> None:
    """Python has no call for this, but it clears the queue whenever it raises an ``SSLError``."""
    with contextlib.suppress(ssl.SSLError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).set_ciphers("")


def _clearing_errors(method: Callable[..., Any]) -> Callable[..., Any]:
    def call(*arguments: Any, **options: Any) -> Any:
        try:
            return method(*arguments, **options)
        except OSError as error:
            if not isinstance(error, ssl.SSLError):
                _clear_error_queue()
            raise

    return call


class TlsSocket(ssl.SSLSocket):
    """Any of these calls may write. ``recv``, ``recv_into`` and ``sendall`` go through them."""

    do_handshake: Callable[..., Any] = _clearing_errors(ssl.SSLSocket.do_handshake)
    read: Callable[..., Any] = _clearing_errors(ssl.SSLSocket.read)
    write: Callable[..., Any] = _clearing_errors(ssl.SSLSocket.write)
    send: Callable[..., Any] = _clearing_errors(ssl.SSLSocket.send)
    unwrap: Callable[..., Any] = _clearing_errors(ssl.SSLSocket.unwrap)
