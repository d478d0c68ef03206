"""Who owes a sign of life: stopped and sleeping ones hang, busy ones get time, and our own sleep does not count."""

from __future__ import annotations

from collections.abc import Callable

from logeion.actors.tree.hang_detector import DISK_MAX_S, LOOK_S, PATIENCE, PING_S, Farewell, HangDetector, Look

HUNG_S = 2.0


def watched(look: Callable[[float], Look], seconds: float = 60.0) -> tuple[float, str] | None:
    """A process that was asked at 0 and never answers: when it is killed, and why."""
    hang_detector = HangDetector(HUNG_S, 0.0)
    hang_detector.on_ping_sent(0.0)
    while hang_detector.due < seconds:
        now = hang_detector.due
        cause = hang_detector.check_for_hang(now, look(now))
        if cause:
            return now, cause
    return None


def test_a_stopped_process_hangs_when_its_time_is_over() -> None:
    found = watched(lambda now: Look("TT", 100))
    assert found is not None and "stopped" in found[1]
    assert HUNG_S <= found[0] <= HUNG_S + LOOK_S


def test_one_that_sleeps_though_it_was_asked_hangs() -> None:
    found = watched(lambda now: Look("SS", 100))
    assert found is not None and "sleeps" in found[1]
    assert HUNG_S <= found[0] <= HUNG_S + 2 * LOOK_S


def test_one_that_computes_gets_ten_times_as_long() -> None:
    for look in (
        lambda now: Look("SS", int(100 * now)),
        lambda now: Look("SR", int(100 * now)),
        lambda now: Look("DS", int(100 * now)),
        lambda now: Look("TR", int(100 * now)),
    ):
        found = watched(look)
        assert found is not None and "though the process runs" in found[1]
        assert PATIENCE * HUNG_S <= found[0] <= PATIENCE * HUNG_S + 2 * LOOK_S


def test_waiting_for_a_disk_does_not_count() -> None:
    assert watched(lambda now: Look("DS", 100), seconds=600.0) is None


def test_waiting_for_a_cpu_does_not_count() -> None:
    assert watched(lambda now: Look("SR", 100), seconds=600.0) is None
    a_tenth = watched(lambda now: Look("SR", int(10 * now)), seconds=600.0)
    assert a_tenth is not None and abs(a_tenth[0] - 10 * PATIENCE * HUNG_S) < 1.0
    assert DISK_MAX_S <= left(lambda now: Look("SR", int(now)))[0] <= DISK_MAX_S + 3.0


def test_a_little_cpu_now_and_then_is_a_sign_that_it_comes_to_its_turn() -> None:
    found = watched(lambda now: Look("SS", int(now)))
    assert found is not None and found[0] >= PATIENCE * HUNG_S
    stuck = watched(lambda now: Look("SS", min(4, int(now))))
    assert stuck is not None and "sleeps" in stuck[1]
    assert 4 + HUNG_S <= stuck[0] <= 4 + HUNG_S + 2 * LOOK_S


def test_who_answers_is_asked_again_after_a_while() -> None:
    hang_detector = HangDetector(HUNG_S, 7.0)
    assert hang_detector.due == 7.0 and not hang_detector.is_ping_pending
    hang_detector.on_ping_sent(7.0)
    assert hang_detector.is_ping_pending
    hang_detector.on_ping_response(7.1)
    assert not hang_detector.is_ping_pending
    assert hang_detector.due == 7.1 + PING_S


def test_time_in_which_we_did_not_run_ourselves_does_not_count() -> None:
    hang_detector = HangDetector(HUNG_S, 0.0)
    hang_detector.on_ping_sent(0.0)
    assert not hang_detector.check_for_hang(600.0, Look("TT", 1))
    assert not hang_detector.check_for_hang(hang_detector.due, Look("TT", 1))
    while hang_detector.due < 600.0 + HUNG_S:
        assert not hang_detector.check_for_hang(hang_detector.due, Look("TT", 1))
    assert hang_detector.check_for_hang(hang_detector.due, Look("TT", 1))


def left(look: Callable[[float], Look]) -> tuple[float, str]:
    """A process that was told to end at 0 and does not: when it is killed, and why."""
    farewell, now = Farewell(3.0, 0.0), 0.0
    while True:
        now += 0.5
        cause = farewell.check_for_hang(now, look(now))
        if cause:
            return now, cause


def test_one_that_does_nothing_is_not_waited_for_at_a_stop() -> None:
    for states in ("SS", "TT"):
        assert 3.0 <= left(lambda now, states=states: Look(states, 100))[0] <= 4.0  # type: ignore[misc]


def test_a_stop_waits_for_the_disk_as_long_as_that_takes_and_no_longer() -> None:
    assert 60.0 <= left(lambda now: Look("SD" if now < 60 else "SS", 100))[0] <= 64.0
    assert left(lambda now: Look("SD", 100))[0] == DISK_MAX_S


def test_a_stop_waits_for_one_that_computes_ten_times_as_long() -> None:
    assert 30.0 <= left(lambda now: Look("SR", int(100 * now)))[0] <= 34.0
