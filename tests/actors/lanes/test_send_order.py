"""SendOrder: each lane's frames in order, and none of the lanes waits for all frames of another."""

from __future__ import annotations

import random

from logeion.actors.lanes.send_order import QueuedFrame, SendOrder


def frame(name: str, size: int = 1) -> QueuedFrame:
    return QueuedFrame([name.encode()], size, None)


def taken(order: SendOrder) -> list[str]:
    names: list[str] = []
    while order.waiting:
        (name,) = order.pop_next_frame().buffers
        names.append(bytes(name).decode())  # type: ignore[arg-type]
    return names


def test_a_lane_with_one_frame_does_not_wait_for_all_of_a_busy_one() -> None:
    order = SendOrder()
    for number in range(3):
        order.enqueue_frame(1, frame(f"busy{number}"))
        order.enqueue_frame(2, frame(f"other{number}"))
    assert order.pop_next_frame().buffers == [b"busy0"]
    order.enqueue_frame(3, frame("small"))
    order.enqueue_frame(4, frame("late"))
    assert taken(order) == ["busy1", "other0", "busy2", "small", "other1", "late", "other2"]


def test_no_lane_is_kept_from_sending_by_lanes_that_are_always_new() -> None:
    order = SendOrder()
    order.enqueue_frame(0, frame("first"))
    order.enqueue_frame(0, frame("second"))
    order.pop_next_frame()
    for lane in range(1, 100):
        order.enqueue_frame(lane, frame(str(lane)))
    assert "second" in [bytes(order.pop_next_frame().buffers[0]).decode() for _ in range(2)]  # type: ignore[arg-type]


def test_every_frame_leaves_once_and_in_its_lanes_order() -> None:
    chance = random.Random(7)
    order = SendOrder()
    put: dict[int, list[str]] = {}
    got: dict[int, list[str]] = {}
    for number in range(5000):
        lane = chance.randrange(12)
        if chance.random() < 0.55:
            order.enqueue_frame(lane, frame(f"{lane}:{number}", number))
            put.setdefault(lane, []).append(f"{lane}:{number}")
        elif order.waiting:
            name = bytes(order.pop_next_frame().buffers[0]).decode()  # type: ignore[arg-type]
            got.setdefault(int(name.split(":")[0]), []).append(name)
    for name in taken(order):
        got.setdefault(int(name.split(":")[0]), []).append(name)
    assert got == put
    assert [order.queued_bytes(lane) for lane in range(12)] == [0] * 12


def test_what_is_dropped_leaves_no_turn_behind() -> None:
    order = SendOrder()
    for lane in (1, 2, 3):
        order.enqueue_frame(lane, frame(f"{lane}a", 10))
        order.enqueue_frame(lane, frame(f"{lane}b", 5))
    order.pop_next_frame()
    assert (order.queued_bytes(1), order.queued_bytes(2)) == (5, 15)
    assert [waiting.size for waiting in order.drop_lane_frames(2)] == [10, 5]
    assert order.drop_lane_frames(2) == []
    assert len(order.drop_lane_frames(1)) == 1
    assert taken(order) == ["3a", "3b"]


def test_a_backlog_of_small_frames_keeps_up_beside_large_ones() -> None:
    order = SendOrder()
    for _ in range(100):
        order.enqueue_frame(1, frame("small", 20_000))
        order.enqueue_frame(2, frame("large", 900_000))
    first = taken(order)[:110]
    assert first.count("small") == 100
    assert "large" in first[10:30], "the large frames leave too"
