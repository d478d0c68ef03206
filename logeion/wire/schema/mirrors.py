"""Logeion's own request for the administration of mirrors. ``logeion.wire.mirrors`` has its contents."""

from __future__ import annotations

from ..fields import Bytes, Int16, Int32, String, Struct


class MirrorsRequest(Struct):
    """Key 32001, version 0, flexible from 0. ``command`` is a ``Command`` as msgpack."""

    timeout_ms: Int32 = 0
    command: Bytes = b""

    def __repr__(self) -> str:
        """Without the command, which may hold secrets."""
        return f"MirrorsRequest(timeout_ms={self.timeout_ms})"


class MirrorsResponse(Struct):
    """Key 32001, version 0, flexible from 0. ``result`` is a ``Result`` as msgpack."""

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: String | None = None
    result: Bytes = b""
