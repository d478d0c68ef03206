"""The requests of one end of a lane: those in flight, those that wait for room, and their deadlines."""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections import deque
from collections.abc import Callable, Sequence

from logeion.wire.buffers import Buffer

from ..messages import AnyMessage, Message, Refused
from .alarm import Alarm
from .errors import LaneBusy, LaneClosed, LaneError, LaneTimeout, RefusedError
from .frames import HEADER_MAX, LANE_SHIFT, OWN_REQUEST_MAX, encode_frame, payload_size, refusal_if_too_large
from .multiplexer import Carried, Multiplexer

REQUESTS_MAX = 1024
BYTES_MAX = 32 * 1024 * 1024
QUEUED_MAX = 100_000
# A new timer goes off after this time at the latest, and mostly finds its request answered. Otherwise the timers of
# thousands of lanes would go off in one turn, at the deadline of the Kafka request that has used them.
FIRST_LOOK_S = 1.0
# A look at the deadlines reads all requests. So the next look waits at least this long for each of them.
LOOK_EACH_S = 0.000_005

OnReply = Callable[[AnyMessage | LaneError], object]
OnSent = Callable[[], object]


class Asker(Carried):
    """A lane, as its requests see it."""

    __slots__ = ("loop", "requests_max")

    loop: asyncio.AbstractEventLoop
    # Set where requests are parked at the peer, and those behind them must not wait; 0 is REQUESTS_MAX.
    requests_max: int


class Call:
    """One request of a lane, and who takes its answer."""

    __slots__ = ("deadline", "in_flight", "size")

    def __init__(self, deadline: float) -> None:
        self.deadline: float = deadline
        self.size: int = 0
        self.in_flight: bool = False

    @abstractmethod
    def on_response(self, reply: AnyMessage | LaneError) -> None:
        """Take the answer or the error. This is called exactly once."""


class _Callback(Call):
    __slots__ = ("_on_reply",)

    def __init__(self, deadline: float, on_reply: OnReply) -> None:
        super().__init__(deadline)
        self._on_reply = on_reply

    def on_response(self, reply: AnyMessage | LaneError) -> None:
        self._on_reply(reply)


class Calls:
    """The requests of one lane: at most REQUESTS_MAX and BYTES_MAX are in flight, and QUEUED_MAX wait behind them."""

    __slots__ = ("_alarm", "_at", "_calls", "_flight", "_lane", "_multiplexer", "_number", "_queue", "_requests")

    def __init__(self, lane: Asker, multiplexer: Multiplexer, at: int) -> None:
        """``at`` is the lane's number on its connection."""
        self._lane = lane
        self._multiplexer = multiplexer
        self._at = at
        self._calls: dict[int, Call] = {}
        # Only a lane that was full once has a queue.
        self._queue: deque[tuple[int, list[Buffer], OnSent | None]] | None = None
        self._flight = self._requests = 0
        self._number = 0
        self._alarm = Alarm(lane.loop, self._expire_overdue_calls)

    def send_or_queue(
        self, message: Message, payload: Sequence[Buffer], on_reply: OnReply, timeout_s: float, on_sent: OnSent | None
    ) -> int:
        """Send a request, or let it wait for room. Returns its number, or 0 if it is refused here."""
        lane, calls, queue = self._lane, self._calls, self._queue
        if queue and len(queue) >= QUEUED_MAX:
            if on_sent is not None:
                on_sent()
            lane.loop.call_soon(on_reply, LaneBusy(f"{QUEUED_MAX} requests wait"))
            return 0
        now = lane.loop.time()
        call = _Callback(now + timeout_s, on_reply)
        call.size = payload_size(payload)
        if number := self.try_send_in_bundle(call, message, payload, now):
            if on_sent is not None:
                on_sent()
            return number
        number = self._next_request_number(call, now)
        buffers, call.size = encode_frame(self._at << LANE_SHIFT | number, message, payload)
        if call.size > HEADER_MAX and (refusal := refusal_if_too_large(buffers)):
            if on_sent is not None:
                on_sent()
            lane.loop.call_soon(on_reply, RefusedError(refusal.code, refusal.reason))
            return 0
        calls[number] = call
        if not queue and self._fits_in_flight_limits(call.size):
            self._send_request(call, buffers, on_sent)
            return number
        if queue is None:
            queue = self._queue = deque()
        queue.append((number, buffers, on_sent))
        return number

    def try_send_in_bundle(self, call: Call, message: Message, payload: bytes | Sequence[Buffer], now: float) -> int:
        """Send a request as a part of the next bundle. Returns its number, or 0 if that is not possible now."""
        if self._queue or not self._fits_in_flight_limits(call.size):
            return 0
        number = self._next_request_number(call, now)
        if not self._multiplexer.try_add_to_bundle(self._at, number, message, payload):
            return 0
        self._calls[number] = call
        self._mark_in_flight(call)
        return number

    def _next_request_number(self, call: Call, now: float) -> int:
        if call.deadline < self._alarm.at:
            self._alarm.set_if_earlier(min(call.deadline, now + FIRST_LOOK_S))
        number = self._number % OWN_REQUEST_MAX + 1
        while number in self._calls:
            number = number % OWN_REQUEST_MAX + 1
        self._number = number
        return number

    @property
    def pending_request_count(self) -> int:
        """How many requests are in flight or wait for room."""
        return len(self._calls)

    def on_response(self, number: int, message: AnyMessage) -> None:
        """Pass the peer's answer to the caller. A late answer is dropped."""
        call = self._pop_and_send_queued(number)
        if call is None:
            return
        if type(message) is Refused:
            call.on_response(RefusedError(message.code, message.reason, message.leader_epoch, message.records))
        else:
            call.on_response(message)

    def fail_all(self, reason: str) -> None:
        """The lane is closed: no request will be answered."""
        self._alarm.close()
        calls, self._calls = self._calls, {}
        queue, self._queue = self._queue, None
        for _, _, on_sent in queue or ():
            if on_sent is not None:
                on_sent()
        for call in calls.values():
            call.on_response(LaneClosed(reason))

    def _fits_in_flight_limits(self, size: int) -> bool:
        if self._requests >= (self._lane.requests_max or REQUESTS_MAX):
            return False
        return self._flight == 0 or self._flight + size <= BYTES_MAX

    def _mark_in_flight(self, call: Call) -> None:
        """This request is in flight from now on."""
        call.in_flight = True
        self._flight += call.size
        self._requests += 1

    def _send_request(self, call: Call, buffers: list[Buffer], on_sent: OnSent | None) -> None:
        self._mark_in_flight(call)
        self._multiplexer.send_frame(self._at, buffers, call.size, on_sent)

    def _pop_and_send_queued(self, number: int) -> Call | None:
        call = self._calls.pop(number, None)
        if call is None:
            return None
        if call.in_flight:
            self._flight -= call.size
            self._requests -= 1
        while self._queue:
            waiting, buffers, on_sent = self._queue[0]
            next_call = self._calls.get(waiting)
            if next_call is None:
                self._queue.popleft()
                if on_sent is not None:
                    on_sent()
            elif self._fits_in_flight_limits(next_call.size):
                self._queue.popleft()
                self._send_request(next_call, buffers, on_sent)
            else:
                break
        return call

    def _expire_overdue_calls(self) -> None:
        now = self._lane.loop.time()
        for _, number in sorted(
            (call.deadline, number) for number, call in self._calls.items() if call.deadline <= now
        ):
            if (call := self._pop_and_send_queued(number)) is not None:
                call.on_response(LaneTimeout("no answer in time"))
        if self._calls:
            earliest = min(call.deadline for call in self._calls.values())
            self._alarm.set_if_earlier(max(earliest, now + (len(self._calls) - 1) * LOOK_EACH_S))


def future_result_setter[Result](future: asyncio.Future[Result]) -> Callable[[Result], None]:
    """A callback that gives the future its result, unless the waiting task was cancelled."""
    return lambda result: None if future.done() else future.set_result(result)
