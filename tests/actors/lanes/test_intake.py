"""Large frames wait for the memory for requests, and stalled ones do not keep it."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from logeion.actors.gateway.port.load import Load
from logeion.actors.lanes.intake import Intake

LIMIT = 1_600


class Clients:
    def __init__(self) -> None:
        self.intake, self.loop = Intake(), Mock()
        self.requests = self.intake.requests = Mock(bytes=0, bulk_bytes=0, limit=LIMIT)

    def begin(self, size: int, frames: int = 1) -> Mock:
        stream = Mock(loop=self.loop, frames=frames)
        stream.close.side_effect = lambda _: self.intake.release_frame_memory(stream)
        if self.intake.try_admit_frame(stream, size):
            stream.on_frame_admitted()
        return stream

    def look_for_stalls(self) -> None:
        _, callback, *arguments = self.loop.call_later.call_args.args
        callback(*arguments)


@pytest.mark.parametrize("frames", [0, 1], ids=["first frames", "later frames"])
def test_frames_wait_in_order_and_one_above_the_limit_passes(frames: int) -> None:
    clients = Clients()
    clients.requests.bytes = LIMIT
    gone, huge, small = (clients.begin(size, frames) for size in (100, 10 * LIMIT, 100))
    assert clients.loop.call_later.call_count == 1, "a frame that waits has no deadline"
    gone.close("")
    clients.requests.bytes -= 1
    clients.intake.admit_waiting_frames()
    clients.intake.on_frame_progress(huge, 9 * LIMIT)
    assert huge.on_frame_admitted.called and not (
        huge.close.called or small.on_frame_admitted.called or gone.on_frame_admitted.called
    )
    clients.intake.release_frame_memory(huge)
    assert small.on_frame_admitted.called
    assert clients.requests.report_wait_started.mock_calls == clients.requests.report_wait_ended.mock_calls != []


def test_only_a_stalled_frame_loses_its_reservation() -> None:
    clients = Clients()
    stalled, *steady = (clients.begin(100) for _ in range(16))
    first, second = clients.begin(100), clients.begin(100)
    assert not first.on_frame_admitted.called
    for stream in steady:
        clients.intake.on_frame_progress(stream, 10)
    clients.look_for_stalls()
    assert first.on_frame_admitted.called and not second.on_frame_admitted.called and not stalled.close.called


def test_huge_frames_leave_half_of_the_memory_to_the_others() -> None:
    clients = Clients()
    assert sum(clients.begin(LIMIT).on_frame_admitted.called for _ in range(5)) == 1
    others = [clients.begin(100) for _ in range(9)]
    assert sum(stream.on_frame_admitted.called for stream in others) == 8
    clients.intake.release_frame_memory(others[0])
    assert others[-1].on_frame_admitted.called


def test_stalled_frames_that_hold_too_much_lose_the_oldest_connection() -> None:
    clients = Clients()
    streams = [clients.begin(LIMIT) for _ in range(4)]
    for stream in streams:
        clients.intake.on_frame_progress(stream, LIMIT - 1)
        clients.look_for_stalls()
        clients.look_for_stalls()
    assert [stream.close.called for stream in streams] == [True, False, False, False]


def test_small_requests_do_not_wait_behind_a_bulk_import() -> None:
    clients, bulk, small = Clients(), 1_000_000, 20_000
    load = clients.intake.requests = Load(64 * bulk, Mock())

    def send(size: int) -> Mock:
        stream = clients.begin(size)
        if stream.on_frame_admitted.called:
            load.add_request_bytes(size)
            clients.intake.release_frame_memory(stream)
        return stream

    waiting = [stream for stream in map(send, [bulk] * 70) if not stream.on_frame_admitted.called]
    assert all(send(small).on_frame_admitted.called for _ in range(300)) and not load.full
    load.release_request_bytes(bulk)
    clients.intake.admit_waiting_frames()
    assert waiting[0].on_frame_admitted.called and not waiting[1].on_frame_admitted.called, (
        "nor do small requests starve the import"
    )
