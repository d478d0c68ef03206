"""Measures many lanes on one connection between two processes: what each costs, and what a small request waits.

`python -m bench.micro.lanes [--lanes 10000] [--busy 10] [--seconds 3] [--apart]`; with `--apart` each lane has a
connection of its own, for comparison.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import os
import statistics
import sys
import tempfile
import time
from pathlib import Path

from bench.harness import report
from bench.micro.stream import cpu, far_cpu, hello
from logeion.actors.lanes.lane import Lane, LaneError, introduce, socket_path
from logeion.actors.lanes.lane import dial as plain_dial
from logeion.actors.lanes.lane_table import LaneTable
from logeion.actors.lanes.stream import Frame
from logeion.actors.messages import AnyMessage, Append, Appended, Done, Ping, Pong

PAYLOAD = bytes(1_000_000)


def resident() -> int:
    """Bytes of memory that this process holds."""
    with open("/proc/self/statm", encoding="ascii") as source:
        return int(source.read().split()[1]) * os.sysconf("SC_PAGESIZE")


def serve(directory: Path) -> None:
    """The other process. It answers Ping at once, Append with its memory, and Done with its CPU time."""
    sys.setswitchinterval(0.0005)
    loop = asyncio.new_event_loop()

    def on_message(lane: Lane, request: int, message: AnyMessage, frame: Frame) -> None:
        if isinstance(message, Ping):
            lane.reply(request, Pong())
        elif isinstance(message, Done):
            lane.reply(request, Appended(base_offset=int(cpu() * 1e6), log_start=0))
        else:
            lane.reply(request, Appended(base_offset=resident(), log_start=0))

    def on_lane(lane: Lane) -> None:
        lane.on_message = on_message

    lane_table = LaneTable(loop, socket_path(directory, "far"))
    lane_table.listen(socket_path(directory, "partition"), on_lane, hello=hello("partition/orders-0"))
    loop.run_forever()


async def far_resident(lane: Lane) -> int:
    answer = await lane.request(Append(epoch=1, acks=1, timeout_ms=1000), timeout_s=5)
    assert isinstance(answer, Appended)
    return answer.base_offset


async def round_trips(lane: Lane, seconds: float, what: str) -> None:
    times: list[float] = []
    until = time.perf_counter() + seconds
    while time.perf_counter() < until:
        began = time.perf_counter()
        await lane.request(Ping(), timeout_s=30)
        times.append(time.perf_counter() - began)
    times.sort()
    p99 = times[int(len(times) * 0.99)]
    print(f"{what:<40} p50 {statistics.median(times) * 1e6:6.0f} us  p99 {p99 * 1e6:6.0f} us  ({len(times)})")


async def measure(lane_table: LaneTable, path: Path, options: argparse.Namespace) -> None:
    async def dial() -> Lane:
        if options.apart:
            return await plain_dial(lane_table.loop, path)
        return await lane_table.dial(path, hello=hello("gateway/1"))

    while True:
        try:
            first = await dial()
            break
        except OSError:
            await asyncio.sleep(0.01)
    gc.collect()
    near, far, near_cpu, far_cpu_s = resident(), await far_resident(first), cpu(), await far_cpu(first)
    lanes = [await dial() for _ in range(options.lanes)]
    took = cpu() - near_cpu + await far_cpu(first) - far_cpu_s
    gc.collect()
    near, far = resident() - near, await far_resident(first) - far
    print(
        f"{options.lanes} lanes: {took / options.lanes * 1e6:.0f} us of CPU each for both ends, "
        f"{near // options.lanes} bytes at the dialler, {far // options.lanes} at the listener"
    )
    await round_trips(first, options.seconds, "round trip")
    sent = 0

    def keep_busy(lane: Lane) -> None:
        def again(_: AnyMessage | LaneError | None = None) -> None:
            nonlocal sent
            sent += 1
            lane.call(Append(epoch=1, acks=1, timeout_ms=1000), [PAYLOAD], on_reply=again, timeout_s=30)

        for _ in range(4):
            again()

    for lane in lanes[: options.busy]:
        keep_busy(lane)
    await round_trips(first, options.seconds, f"beside {options.busy} lanes with 4 MB each under way")
    print(f"these moved {sent / options.seconds:.0f} MB/s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--lanes", type=int, default=10_000)
    parser.add_argument("--busy", type=int, default=10)
    parser.add_argument("--seconds", type=float, default=3)
    parser.add_argument("--apart", action="store_true")
    options = parser.parse_args()
    print(report.build())
    introduce(hello("gateway/1"))
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        pid = os.fork()
        if not pid:
            serve(directory)
            os._exit(0)
        sys.setswitchinterval(0.0005)

        async def run() -> None:
            lane_table = LaneTable(asyncio.get_running_loop(), socket_path(directory, "near"))
            await measure(lane_table, socket_path(directory, "partition"), options)

        asyncio.run(run())
        os.kill(pid, 9)
        os.waitpid(pid, 0)


if __name__ == "__main__":
    main()
