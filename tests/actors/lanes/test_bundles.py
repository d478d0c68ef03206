"""The small messages of a turn leave together, and each lane keeps its order."""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import pairwise
from pathlib import Path
from unittest import mock

import pytest

from logeion.actors.lanes.bundles import BETWEEN_HOSTS, PART_MAX, WITHIN_HOST, NextBundle
from logeion.actors.lanes.lane import Lane, LaneError, decode_frame
from logeion.actors.lanes.multiplexer import RELAY_MAX
from logeion.actors.messages import Acknowledge, Append, Appended, Bundle, LogFetched, Message, encode
from tests.actors.lanes.lane_table_world import World, run, run_by, until

ANSWER = LogFetched(epoch=1, log_start=0, high_watermark=0, end=1)


async def gathering(world: World, count: int) -> tuple[list[Lane], list[list[int]]]:
    """``count`` lanes, and the sizes of the payloads that arrive on each."""
    actor = world.actor("leader")
    lanes = [await world.dial("leader") for _ in range(count)]
    heard: dict[Lane, list[int]] = {lane: [] for lane in actor.lanes}
    for far in actor.lanes:
        far.on_message = lambda lane, request, message, frame: heard[lane].append(len(frame.view))
    return lanes, list(heard.values())


@pytest.mark.plain_build
@run_by(run)
async def test_many_lanes_share_one_message(world: World) -> None:
    lanes, heard = await gathering(world, 100)
    assert lanes[0].multiplexer is not None
    stream = lanes[0].multiplexer._stream
    with mock.patch.object(stream, "write", wraps=stream.write) as write:
        for lane in (lanes[0], *lanes):
            lane.tell(ANSWER)
        assert write.call_count == 0
        await until(lambda: all(heard))
        assert write.call_count == 1
        _, sent, _ = decode_frame(memoryview(b"".join(write.call_args.args[0])))
        assert len(sent.parts) == 101


@pytest.mark.plain_build
@run_by(run)
async def test_the_appends_of_a_turn_take_one_write_and_their_answers_another(world: World) -> None:
    actor = world.actor("leader")
    lanes = [await world.dial("leader") for _ in range(20)]
    for far in actor.lanes:
        far.on_message = lambda lane, request, message, frame: lane.reply(
            request, Appended(base_offset=int(bytes(frame.view)), log_start=0)
        )
    answers: dict[int, Message | LaneError] = {}
    out, back = lanes[0].multiplexer._stream, actor.lanes[0].multiplexer._stream  # type: ignore[union-attr]
    with (
        mock.patch.object(out, "write", wraps=out.write) as asked,
        mock.patch.object(back, "write", wraps=back.write) as answered,
    ):
        for number, lane in enumerate(lanes * 3):
            append = Append(epoch=1, acks=1, timeout_ms=60_000)
            lane.call(append, [b"%d" % number], on_reply=partial(answers.__setitem__, number), timeout_s=60)
        await until(lambda: len(answers) == 60)
    assert answers == {number: Appended(base_offset=number, log_start=0) for number in range(60)}
    assert (asked.call_count, answered.call_count) == (1, 1)


@pytest.mark.plain_build
def test_a_bundle_for_another_host_is_what_older_releases_know_as_a_shared_fetch(tmp_path: Path) -> None:
    class SharedFetch(Message, frozen=True, kw_only=True):
        parts: list[tuple[int, LogFetched, int]]

    async def body(world: World) -> None:
        lanes, heard = await gathering(world, 2)
        assert lanes[0].multiplexer is not None
        stream = lanes[0].multiplexer._stream
        with mock.patch.object(stream, "write", wraps=stream.write) as write:
            for lane in lanes:
                lane.tell(ANSWER, [b"four"])
            await until(lambda: all(heard))
        _, sent, _ = decode_frame(memoryview(b"".join(write.call_args.args[0])))
        assert encode(sent) == encode(SharedFetch(parts=[(lane._number, ANSWER, 4) for lane in lanes]))

    run(tmp_path, body)
    assert {kind.__name__ for kind in WITHIN_HOST - BETWEEN_HOSTS} == {
        "Append",
        "Appended",
        "Advanced",
        "Acquire",
        "Acquired",
        "Acknowledge",
        "StoreProgress",
        "ProgressStored",
    }


@run_by(run)
async def test_neither_a_large_frame_nor_the_end_of_a_lane_overtakes_gathered_frames(world: World) -> None:
    for sizes in ([1, 2], [1, 30_000, 2, 1_000_000, 3]):
        lanes, heard = await gathering(world, 4)
        for size in sizes:
            for lane in lanes:
                lane.tell(ANSWER, [bytes(size)])
        for lane in lanes:
            lane.close()
        await until(lambda heard=heard, sizes=sizes: heard == [sizes] * 4)


@run_by(run)
async def test_each_lane_gets_its_own_bytes_although_a_neighbour_has_closed(world: World) -> None:
    actor = world.actor("leader")
    lanes = [await world.dial("leader") for _ in range(300)]
    heard = []
    for far in actor.lanes:
        far.on_message = lambda lane, request, message, frame: heard.append((lane, bytes(frame.view)))
    expected = [(far, b"record %d" % index) for index, far in enumerate(actor.lanes)]
    for index, lane in enumerate(lanes):
        lane.tell(ANSWER, [b"record ", b"%d" % index] if index % 50 == 9 else [b"record %d" % index])
    expected.pop(7)[0].close()
    await until(lambda: heard == expected)


@pytest.mark.parametrize("sizes", [[3], [5], [5, -1]])
def test_parts_that_do_not_add_up_end_the_connection(tmp_path: Path, sizes: list[int]) -> None:
    async def body(world: World) -> None:
        (lane,), heard = await gathering(world, 1)
        lane.tell(Bundle(parts=[(0, ANSWER, size) for size in sizes]), [b"four"])
        await until(lambda: lane.closed)
        assert heard == [[]]

    run(tmp_path, body)


def test_a_large_acknowledgement_is_no_part_so_that_no_bundle_outgrows_a_frame() -> None:
    small, large = (Acknowledge(member="a", ranges=[(1, size, bytes(size))]) for size in (500, PART_MAX))
    assert [NextBundle().try_add(1, 1, message, ()) for message in (small, large)] == [True, False]


async def at_home(world: World) -> tuple[Lane, list[int]]:
    """A lane between two actors of one process, and the sizes of the payloads that arrive on it."""
    actor, heard = world.actor("leader"), []
    lane = await world.far.dial(actor.path)
    await until(lambda: actor.lanes)

    def on_message(lane, request, message, frame):
        heard.append(len(frame.view))
        lane.reply(request, Appended(base_offset=len(frame.view), log_start=0))

    actor.lanes[0].on_message = on_message
    return lane, heard


@run_by(run)
async def test_a_bundle_within_one_process_needs_no_socket(world: World) -> None:
    lane, _ = await at_home(world)
    ends = lane.multiplexer, lane.multiplexer.other_end
    before = [end._stream.frames for end in ends]
    answer = await lane.request(Append(epoch=1, acks=1, timeout_ms=60_000), [b"abc"], timeout_s=60)
    assert answer == Appended(base_offset=3, log_start=0)
    assert [end._stream.frames for end in ends] == before


@run_by(run)
async def test_a_bundle_within_one_process_overtakes_no_frame_in_the_socket(world: World) -> None:
    lane, heard = await at_home(world)
    sizes = [1, PART_MAX + 1, 2, 3_000_000, 3] * 3
    for count, size in enumerate(sizes, 1):
        lane.tell(Append(epoch=1, acks=1, timeout_ms=60_000), [bytes(size)])
        if count == 3:
            await until(lambda: len(heard) == 3)
    await until(lambda: len(heard) == len(sizes))
    assert heard == sizes
    append, stream = Append(epoch=1, acks=1, timeout_ms=60_000), lane.multiplexer.other_end._stream
    frames = stream.frames
    await lane.request(append, [b"x"], timeout_s=60)
    assert stream.frames == frames, "once the socket is empty, bundles pass without it again"


@run_by(run)
async def test_lone_messages_within_one_process_share_a_turn_but_leave_turns_to_others(world: World) -> None:
    lane, heard = await at_home(world)
    loop, heard_by_turn = asyncio.get_running_loop(), []

    def ask(reply=None):
        if len(heard) < 100:
            lane.call(Append(epoch=1, acks=1, timeout_ms=60_000), [b"x"], on_reply=ask, timeout_s=60)

    def count():
        heard_by_turn.append(len(heard))
        if len(heard) < 100:
            loop.call_soon(count)

    ask()
    loop.call_soon(count)
    await until(lambda: heard_by_turn[-1:] == [100])
    assert 1 < max(after - before for before, after in pairwise([0, *heard_by_turn])) <= RELAY_MAX
