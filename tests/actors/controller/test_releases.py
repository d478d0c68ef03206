"""How a Controller tells the previous release from older ones. Real old nodes are in tests/cluster."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from logeion.actors import messages as m
from logeion.actors.controller.releases import CLOSINGS, Releases
from logeion.actors.lanes.lane import LaneClosed, LaneTimeout, RefusedError
from logeion.actors.metadata.features import OFFERED
from tests.harness.error_codes import Code

UNKNOWN = RefusedError(Code.INVALID_REQUEST, "controller/2 does not answer ClientActed")


class FakeLane:
    def __init__(self, pid: int = 1, kind: str = "controller", protocol: int = 1, now: float = 0.0) -> None:
        self.peer = m.Hello(actor=kind, kind=kind, node=2, pid=pid, protocol=protocol)
        self.closed, self.questions, self.replies = False, [], []
        self.loop = SimpleNamespace(time=lambda: now, create_future=asyncio.Future)

    def call(self, message, *, on_reply, timeout_s):
        self.questions.append(on_reply)

    def reply(self, request, message):
        self.replies.append(message)

    def close(self, reason):
        self.closed = True
        while self.questions:
            self.questions.pop()(LaneClosed(reason))


def close_at_the_question(releases: Releases, times: int) -> None:
    for _ in range(times):
        releases.admit(lane := FakeLane(), 1, lambda: pytest.fail("the message was taken"))
        lane.close("closed by the peer")


def test_a_node_of_this_release_is_not_asked():
    taken, lane = [], FakeLane(protocol=m.PROTOCOL)
    Releases().admit(lane, 1, lambda: taken.append(1))
    assert taken == [1] and not lane.questions


def test_the_messages_of_the_previous_release_wait_for_one_answer_and_keep_their_order():
    releases, taken, lane = Releases(), [], FakeLane()
    close_at_the_question(releases, CLOSINGS - 1)
    for number in (1, 2):
        releases.admit(lane, number, lambda number=number: taken.append(number))
    assert not taken
    lane.questions.pop()(UNKNOWN)
    releases.admit(other := FakeLane(), 3, lambda: taken.append(3))
    assert taken == [1, 2, 3] and not (lane.questions or other.questions or releases.too_old)


@pytest.mark.parametrize("kind", ["controller", "node"])
def test_a_node_that_keeps_closing_is_refused_until_it_starts_again(kind):
    found, taken = [], []
    releases = Releases(found.append)
    close_at_the_question(releases, CLOSINGS)
    releases.admit(lane := FakeLane(kind=kind), 1, lambda: taken.append("old"))
    assert found == [2] and [reply.code for reply in lane.replies] == [Code.UNSUPPORTED_VERSION]
    releases.admit(lane := FakeLane(pid=2), 1, lambda: taken.append("restarted"))
    lane.questions.pop()(UNKNOWN)
    assert taken == ["restarted"] and not releases.too_old


def test_silence_and_a_dial_that_is_given_up_prove_nothing():
    async def main():
        releases = Releases()
        for _ in range(CLOSINGS):
            releases.admit(silent := FakeLane(), 1, lambda: pytest.fail("the message was taken"))
            silent.questions.pop()(LaneTimeout("no answer"))
            dial = asyncio.ensure_future(releases.verify(dialled := FakeLane()))
            await asyncio.sleep(0)
            dial.cancel()
            await asyncio.wait([dial])
            assert silent.closed and dialled.closed
        assert not releases.too_old

    asyncio.run(main())


def test_a_false_verdict_ends_with_the_next_dial():
    async def main():
        releases = Releases()
        close_at_the_question(releases, CLOSINGS)
        dial = asyncio.ensure_future(releases.verify(lane := FakeLane()))
        await asyncio.sleep(0)
        lane.questions.pop()(UNKNOWN)
        assert await dial is lane and not releases.too_old

    asyncio.run(main())


def test_lanes_that_close_together_count_as_one_closing():
    """A killed Controller may have had a voter's lane, an observer's lane, and one that it had dialled itself."""

    async def main():
        releases = Releases(lambda node: pytest.fail("one kill has made the node too old"))
        lanes = [FakeLane() for _ in range(3)]
        dials = [asyncio.ensure_future(releases.verify(lane)) for lane in lanes[:2]]
        await asyncio.sleep(0)
        releases.admit(lanes[2], 0, lambda: pytest.fail("the message was taken"))
        for lane in lanes:
            lane.close("closed by the peer")
        assert all(isinstance(end, LaneClosed) for end in await asyncio.gather(*dials, return_exceptions=True))

    asyncio.run(main())


def test_a_node_that_nobody_dials_is_asked_again_now_and_then():
    """A node without a vote is not dialled. In a container it may come back with a newer release and the same pid."""
    releases, taken = Releases(), []
    close_at_the_question(releases, CLOSINGS)
    releases.admit(soon := FakeLane(now=1.0), 1, lambda: taken.append("soon"))
    assert soon.replies and not soon.questions
    releases.admit(later := FakeLane(now=60.0), 1, lambda: taken.append("later"))
    later.questions.pop()(UNKNOWN)
    releases.admit(later, 2, lambda: taken.append("again"))
    assert len(later.replies) == 1 and taken == ["again"] and not releases.too_old


def test_the_messages_of_a_closed_lane_are_dropped_although_another_lane_has_answered():
    releases, taken = Releases(), []
    releases.admit(silent := FakeLane(), 0, lambda: taken.append("stale"))
    releases.admit(other := FakeLane(), 0, lambda: taken.append("new"))
    other.questions.pop()(UNKNOWN)
    silent.questions.pop()(LaneTimeout("no answer"))
    assert taken == ["new"]


def test_a_node_offers_what_the_previous_release_asks_of_all_nodes():
    assert all(
        OFFERED[name] == [0, 1] for name in ("log.reports", "mirror.options", "group.version", "security.version")
    )
