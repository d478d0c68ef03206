"""Holds back one connection whose client is above a quota (KIP-219).

The request that exceeds a quota is answered at once, and its response tells the client how long to pause. The
connection starts no request during that pause, so the quota also holds for a client that ignores the response. A
connection's first request under a quota waits for the debt of earlier connections, so a new connection gains nothing.
"""

from __future__ import annotations

import struct
import time
import types
from collections.abc import Awaitable, Callable, Generator
from typing import Any, Protocol

from logeion.admin_api.refusals import THROTTLED
from logeion.wire.apis import APIS
from logeion.wire.codec import RequestHeader

from ...messages import BLOCKED_S
from ...runtime.cluster.cluster_view import ClusterView
from .node_limits import NodeLimits
from .quotas import BURST_S, FETCH_RATE, PRODUCE_RATE, REQUEST_TIME, Bucket
from .refused_clients import Client, RefusedClients

PRODUCE, FETCH, METADATA, SHARE_FETCH = 0, 1, 3, 78
_BYTE_RATES = {PRODUCE: PRODUCE_RATE, FETCH: FETCH_RATE, SHARE_FETCH: FETCH_RATE}
# SaslHandshake, ApiVersions and SaslAuthenticate come before the user is known.
_EXEMPT = frozenset((17, 18, 36))
# Metadata responses are cached as frames. From this version on, their first field is the throttle time.
_METADATA_TELLS_SINCE, _BODY_AT = 3, 8

# The longest pause for request time, as in Kafka.
REQUEST_PAUSE_S = 1.0
# How often a paused connection looks whether its quotas have changed.
LOOK_S = 1.0
# A paused connection is not read, so the client's end would go unnoticed. A pause of this length closes it.
LONGEST_S = 300.0


class Throttled(Client, Protocol):
    """The connection."""

    cluster: ClusterView
    closed: bool

    def close(self, reason: str) -> None: ...


class Throttle:
    """The quotas of one connection. ``resume`` is called when a pause ends."""

    def __init__(
        self, connection: Throttled, limits: NodeLimits, refused: RefusedClients, resume: Callable[[], None]
    ) -> None:
        # Whether the connection must neither read nor start a request.
        self.paused: bool = False
        self._connection = connection
        self._limits, self._cluster = limits, connection.cluster
        self._refused, self._resume = refused, resume
        self._client_id = ""
        # The buckets by quota, valid for one client and one version of the metadata.
        self._buckets: dict[str, Bucket | None] = {}
        self._valid_for: object = None
        # For each quota: the bucket that this connection used last, and until when the connection pauses for it.
        self._pauses: dict[str, tuple[Bucket, float]] = {}
        self._cpu_s = 0.0

    def try_admit_request(self, header: RequestHeader) -> bool:
        """Whether this request may start now."""
        if not self.paused and header.api_key not in _EXEMPT:
            self._client_id = header.client_id or ""
            for key in filter(None, (_BYTE_RATES.get(header.api_key), REQUEST_TIME)):
                bucket = self._quota_bucket(key)
                if bucket is not None and (key not in self._pauses or self._pauses[key][0] is not bucket):
                    self._pause_if_over_quota(key, bucket)
        return not self.paused

    def on_request_started(self, header: RequestHeader, request: Any, size: int) -> None:
        """Count the bytes of a Produce. Keep a Fetch so small that its pause is about a second."""
        if header.api_key == PRODUCE:
            self._consume_quota(PRODUCE_RATE, size)
        elif header.api_key in (FETCH, SHARE_FETCH) and (bucket := self._quota_bucket(FETCH_RATE)) is not None:
            most = int(bucket.rate * BURST_S)
            request.max_bytes, request.min_bytes = min(request.max_bytes, most), min(request.min_bytes, most)

    def on_response_ready(self, header: RequestHeader, body: Any) -> None:
        """Count the request time and the bytes of a Fetch, and write the pause into the response."""
        cpu_s, self._cpu_s = self._cpu_s, 0.0
        if header.api_key in _EXEMPT:
            return
        self._consume_quota(REQUEST_TIME, 100 * cpu_s, REQUEST_PAUSE_S)
        if header.api_key == FETCH:
            self._consume_quota(
                FETCH_RATE,
                sum(len(partition.records or b"") for topic in body.responses for partition in topic.partitions),
            )
        elif header.api_key == SHARE_FETCH:
            pieces = (
                piece for topic in body.responses for partition in topic.partitions for piece in partition.records
            )
            self._consume_quota(FETCH_RATE, sum(map(len, pieces)))
        if not self.paused:
            return
        pause_ms = round(1000 * min(self._remaining_pause_s(), LONGEST_S))
        if hasattr(body, "throttle_time_ms"):
            body.throttle_time_ms = pause_ms
        elif header.api_key == METADATA and header.api_version >= _METADATA_TELLS_SINCE:
            body[:] = [bytearray().join(body)]
            struct.pack_into(">i", body[0], _BODY_AT + APIS[METADATA].is_flexible(header.api_version), pause_ms)

    def call_counting_cpu(self, work: Callable[..., Any], *arguments: Any) -> Any:
        """Call ``work``, and count its CPU time as request time."""
        if self._buckets.get(REQUEST_TIME) is None:
            return work(*arguments)
        began = time.thread_time()
        try:
            return work(*arguments)
        finally:
            self._cpu_s += time.thread_time() - began

    @types.coroutine
    def await_counting_cpu(self, handling: Awaitable[Any]) -> Generator[Any, None, Any]:
        """Await a handler, and count the CPU time between its waits as request time."""
        steps = handling.__await__()
        try:
            waited_for = self.call_counting_cpu(steps.send, None)
            while True:
                try:
                    yield waited_for
                except BaseException as error:  # the handler gets it, and raises it again unless it expects it
                    waited_for = self.call_counting_cpu(steps.throw, error)
                else:
                    waited_for = self.call_counting_cpu(steps.send, None)
        except StopIteration as end:
            return end.value

    def _quota_bucket(self, key: str) -> Bucket | None:
        image, principal = self._cluster.image, self._connection.principal
        if self._valid_for != (now := (image.version, principal, self._client_id)):
            self._valid_for, self._buckets = now, {}
        if key not in self._buckets:
            quotas, user = image.security.quotas, principal.partition(":")[2]
            self._buckets[key] = self._limits.buckets.bucket_for_client(quotas, key, user, self._client_id)
        return self._buckets[key]

    def _consume_quota(self, key: str, amount: float, longest_s: float = float("inf")) -> None:
        bucket = self._quota_bucket(key)
        if bucket is not None:
            self._limits.buckets.consume(bucket, amount, self._cluster.loop.time(), longest_s)
            self._pause_if_over_quota(key, bucket)

    def _pause_if_over_quota(self, key: str, bucket: Bucket) -> None:
        now = self._cluster.loop.time()
        # Each Gateway limits its own debt of request time, but the debts that several report add up.
        end = min(bucket.free_at, now + REQUEST_PAUSE_S) if key == REQUEST_TIME else bucket.free_at
        self._pauses[key] = bucket, end
        if end > now + BLOCKED_S:
            self._cluster.limit_reports.begin_wait(self, key, f"client {self._client_id[:200]!r} is above this quota")
        if end > now and not self.paused:
            self.paused = True
            self._limits.throttled += 1
            self._record_pause(now)
            self._cluster.start_timer(min(end - now, LOOK_S), self._resume_if_pause_over, now)

    def _record_pause(self, now: float) -> None:
        for key, (_, end) in self._pauses.items():
            if end > now:
                self._refused.record_refusal(self._connection, THROTTLED, key)

    def _remaining_pause_s(self) -> float:
        """The rest of the pause. A quota that was changed or removed has no pause."""
        now = self._cluster.loop.time()
        return max(
            [0.0, *(end - now for key, (bucket, end) in self._pauses.items() if bucket is self._quota_bucket(key))]
        )

    def _resume_if_pause_over(self, began: float) -> None:
        loop, left_s = self._cluster.loop, self._remaining_pause_s()
        # The loop's timers count whole milliseconds.
        if left_s < 0.001 or self._connection.closed:
            self.paused = False
            self._cluster.limit_reports.end_wait(self)
            self._resume()
        elif loop.time() - began > LONGEST_S:
            self._cluster.limit_reports.end_wait(self)
            self._connection.close(f"above its quota for {LONGEST_S:.0f} s")
        else:
            self._record_pause(loop.time())
            self._cluster.start_timer(min(left_s, LOOK_S), self._resume_if_pause_over, began)
