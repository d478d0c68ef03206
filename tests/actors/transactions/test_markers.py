"""The markers of a large transaction do not flood slow leaders."""

from unittest.mock import Mock

from logeion.actors.lanes.lane import LaneClosed
from logeion.actors.transactions.markers import WINDOW, Markers


def test_further_markers_wait_for_answers_but_not_for_a_leader_that_fails():
    timers, lanes = [], Mock()
    loop = Mock(call_later=lambda delay, *timer: timers.append(timer))
    mark = Mock(transactional_id="t", transaction=Mock(partitions=[("orders", number) for number in range(1_000)]))
    Markers(loop, Mock(applied=0), lanes, 1, Mock()).write(mark)

    def sent_after_a_while():
        for _ in range(100):
            call, *arguments = timers.pop(0)
            call(*arguments)
        return lanes.call.call_count

    assert sent_after_a_while() == WINDOW
    for call in lanes.call.call_args_list[:10]:
        call.args[3](LaneClosed("no leader"))
    assert sent_after_a_while() == WINDOW + 10 + 10
