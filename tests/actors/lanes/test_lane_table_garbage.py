"""What cannot come on a shared connection ends it, and nothing else."""

from __future__ import annotations

import asyncio
import socket
import struct
from pathlib import Path

import pytest

from logeion.actors.lanes import frames
from logeion.actors.messages import LaneEnded, Ping, Pong, Refused
from tests.actors.lanes.lane_table_world import RAW, World, run, run_by, said
from tests.harness.error_codes import Code


@pytest.mark.parametrize(
    "data",
    [
        said(7, Ping(), 1),
        said(2, Ping(), 1),
        said(2, RAW),
        said(0, RAW),
        said(1, RAW) + said(1, RAW),
        said(1, RAW) + said(1, LaneEnded(reason="")) + said(1, RAW),
        said(5, RAW) + said(3, RAW),
        said(9, LaneEnded(reason="x")),
        said(1, Refused(code=Code.OFFSET_OUT_OF_RANGE, reason="x")),
        struct.pack(">IIQ", frames.HEADER_MAX + 1, 0, 3 << 32),
        struct.pack(">IIQ", 9, frames.PAYLOAD_MAX + 1, 3 << 32),
        struct.pack(">IIQ", 9, 0, 3 << 32) + b"\xc1",
    ],
    ids=[
        "never-opened",
        "our-number",
        "opens-our-number",
        "opens-lane-0",
        "opens-twice",
        "opens-again",
        "opens-backwards",
        "ends-nothing",
        "refuses-nothing",
        "header",
        "payload",
        "no-message",
    ],
)
def test_garbage_closes_that_connection_only(tmp_path: Path, data: bytes) -> None:
    async def body(world: World) -> None:
        actor = world.actor("partition")
        good = await world.dial("partition")
        with socket.socket(socket.AF_UNIX) as raw:
            raw.setblocking(False)
            loop = asyncio.get_running_loop()
            await loop.sock_connect(raw, str(actor.path))
            await loop.sock_sendall(raw, said(0, RAW) + data)
            while await loop.sock_recv(raw, 65_536):
                pass
        assert await good.request(Ping(), timeout_s=5) == Pong()
        assert len(actor.listener.lanes) == 1
        assert len(world.far._multiplexers) == 1

    run(tmp_path, body)


@run_by(run)
async def test_frames_for_a_lane_that_is_gone_are_dropped(world: World) -> None:
    actor = world.actor("partition")
    with socket.socket(socket.AF_UNIX) as raw:
        raw.setblocking(False)
        loop = asyncio.get_running_loop()
        await loop.sock_connect(raw, str(actor.path))
        late = said(1, Ping(), 5) + said(1, Pong(), 5 | 1 << 63) + said(1, LaneEnded(reason="again"))
        await loop.sock_sendall(raw, said(0, RAW) + said(1, RAW) + said(1, LaneEnded(reason="over")) + late)
        await loop.sock_sendall(raw, said(0, Ping(), 9))
        heard = b""
        while said(0, Pong(), 9 | 1 << 63) not in heard:
            heard += await loop.sock_recv(raw, 65_536)
    assert actor.closed[0] == "over"
