"""Ends the admin HTTP's connections that neither ask nor read.

uvicorn has no deadline for a request's head, nor for a client that takes no answer. Such connections would use up its
limit for good.
"""

from __future__ import annotations

import contextlib
from typing import Any

from uvicorn.protocols.http.h11_impl import H11Protocol

from logeion.host import configure_stream_socket

from ...lanes.alarm import Alarm

CONNECTIONS_MAX = 200
IDLE_S = 30


class HttpConnection(H11Protocol):
    """A connection that waits at most ``IDLE_S`` for its client. At the limit, the longest waiter gives way."""

    _since = 0.0
    # How many bytes were still to be sent when the wait began.
    _unsent = 0

    def connection_made(self, transport: Any) -> None:
        if len(self.connections) >= CONNECTIONS_MAX:
            waiting = [
                connection
                for connection in self.connections
                if isinstance(connection, HttpConnection) and connection._is_waiting_for_client()
            ]
            if waiting:
                min(waiting, key=lambda connection: connection._since)._abort()
        # Otherwise an answer's body waits 40 ms for the acknowledgement of its head.
        with contextlib.suppress(OSError):
            configure_stream_socket(transport.get_extra_info("socket"), 0)
        super().connection_made(transport)
        self._alarm = Alarm(self.loop, self._on_idle_timer)
        self._reset_idle_timer()

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._alarm.close()

    def on_response_complete(self) -> None:
        self._reset_idle_timer()
        super().on_response_complete()

    def resume_writing(self) -> None:
        self._reset_idle_timer()
        super().resume_writing()

    def _is_waiting_for_client(self) -> bool:
        """Whether the next step is the client's."""
        return not self.cycle or self.cycle.response_complete or self.flow.write_paused

    def _reset_idle_timer(self) -> None:
        self._alarm.cancel()
        if self in self.connections:
            self._since, self._unsent = self.loop.time(), self.transport.get_write_buffer_size()
            self._alarm.set_if_earlier(self._since + IDLE_S)

    def _on_idle_timer(self) -> None:
        if self._is_waiting_for_client() and self.transport.get_write_buffer_size() == self._unsent:
            self._abort()
        else:
            self._reset_idle_timer()

    def _abort(self) -> None:
        self.connections.discard(self)
        self.transport.abort()
