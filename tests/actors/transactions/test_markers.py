"""Markers reach each partition of a transaction, and do not flood slow leaders."""

from unittest.mock import Mock

from logeion.actors.lanes.lane import LaneClosed
from logeion.actors.transactions.markers import WINDOW, Markers


def test_further_markers_wait_for_answers_but_not_for_a_leader_that_fails():
    timers, lanes = [], Mock()
    loop = Mock(call_later=lambda delay, *timer: timers.append(timer))
    mark = Mock(transactional_id="t", transaction=Mock(partitions=[("orders", number) for number in range(1_000)]))
    Markers(loop, Mock(applied_offset=0), lanes, 1, Mock()).start_writing_markers(mark)

    def sent_after_a_while():
        for _ in range(100):
            call, *arguments = timers.pop(0)
            call(*arguments)
        return lanes.call_leader.call_count

    assert sent_after_a_while() == WINDOW
    for call in lanes.call_leader.call_args_list[:10]:
        call.args[3](LaneClosed("no leader"))
    assert sent_after_a_while() == WINDOW + 10 + 10


def test_a_topic_that_is_newer_than_the_metadata_gets_its_marker_later():
    timers, lanes, topics = [], Mock(), Mock(applied_offset=6, image=Mock(topic=lambda name: None))
    loop = Mock(call_later=lambda delay, *timer: timers.append(timer))
    markers = Markers(loop, topics, lanes, 1, Mock())
    markers.metadata_needed = 7
    markers.start_writing_markers(Mock(transactional_id="t", transaction=Mock(partitions=[("new", 0)])))
    assert not loop.call_soon.called, "the transaction has ended without its marker"
    topics.applied_offset, topics.image = 7, Mock()
    call, *arguments = timers.pop()
    call(*arguments)
    assert lanes.call_leader.call_count == 1
