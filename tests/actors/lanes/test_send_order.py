"""SendOrder: each lane's frames in order, and none of the lanes waits for all frames of another."""

from __future__ import annotations

import random

from logeion.actors.lanes.send_order import SendOrder, Waiting


def frame(name: str, size: int = 1) -> Waiting:
    return Waiting([name.encode()], size, None)


def taken(turns: SendOrder) -> list[str]:
    names: list[str] = []
    while turns:
        (name,) = turns.take().buffers
        names.append(bytes(name).decode())  # type: ignore[arg-type]
    return names


def test_a_lane_with_one_frame_does_not_wait_for_all_of_a_busy_one() -> None:
    turns = SendOrder()
    for number in range(3):
        turns.put(1, frame(f"busy{number}"))
        turns.put(2, frame(f"other{number}"))
    assert turns.take().buffers == [b"busy0"]
    turns.put(3, frame("small"))
    turns.put(4, frame("late"))
    assert taken(turns) == ["busy1", "other0", "busy2", "small", "other1", "late", "other2"]


def test_no_lane_is_kept_from_sending_by_lanes_that_are_always_new() -> None:
    turns = SendOrder()
    turns.put(0, frame("first"))
    turns.put(0, frame("second"))
    turns.take()
    for lane in range(1, 100):
        turns.put(lane, frame(str(lane)))
    assert "second" in [bytes(turns.take().buffers[0]).decode() for _ in range(2)]  # type: ignore[arg-type]


def test_every_frame_leaves_once_and_in_its_lanes_order() -> None:
    chance = random.Random(7)
    turns = SendOrder()
    put: dict[int, list[str]] = {}
    got: dict[int, list[str]] = {}
    for number in range(5000):
        lane = chance.randrange(12)
        if chance.random() < 0.55:
            turns.put(lane, frame(f"{lane}:{number}", number))
            put.setdefault(lane, []).append(f"{lane}:{number}")
        elif turns:
            name = bytes(turns.take().buffers[0]).decode()  # type: ignore[arg-type]
            got.setdefault(int(name.split(":")[0]), []).append(name)
    for name in taken(turns):
        got.setdefault(int(name.split(":")[0]), []).append(name)
    assert got == put
    assert [turns.size(lane) for lane in range(12)] == [0] * 12


def test_what_is_dropped_leaves_no_turn_behind() -> None:
    turns = SendOrder()
    for lane in (1, 2, 3):
        turns.put(lane, frame(f"{lane}a", 10))
        turns.put(lane, frame(f"{lane}b", 5))
    turns.take()
    assert (turns.size(1), turns.size(2)) == (5, 15)
    assert [waiting.size for waiting in turns.drop(2)] == [10, 5]
    assert turns.drop(2) == []
    assert len(turns.drop(1)) == 1
    assert taken(turns) == ["3a", "3b"]
