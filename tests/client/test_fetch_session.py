"""The machine of a fetch session: no sockets."""

from __future__ import annotations

import random

from logeion.client.consumer.fetch_session import LAST_EPOCH, Asked, FetchSession
from logeion.client.positions import TopicPartition
from tests.harness.error_codes import Code

A, B, C = TopicPartition("t", 0), TopicPartition("t", 1), TopicPartition("u", 0)


def named(ask: Asked) -> dict[TopicPartition, int]:
    return {TopicPartition(t.topic, p.partition): p.fetch_offset for t in ask.topics for p in t.partitions}


def told(ask: Asked) -> dict[TopicPartition, tuple[int, int]]:
    return {
        TopicPartition(t.topic, p.partition): (p.fetch_offset, p.current_leader_epoch)
        for t in ask.topics
        for p in t.partitions
    }


def forgotten(ask: Asked) -> set[TopicPartition]:
    return {TopicPartition(t.topic, index) for t in ask.forgotten for index in t.partitions}


def test_the_first_fetch_says_everything_and_the_next_only_what_changed() -> None:
    session = FetchSession()
    ask = session.build_request_fields({A: (5, 100, 1), B: (0, 100, 1)})
    assert (ask.session_id, ask.session_epoch) == (0, 0) and named(ask) == {A: 5, B: 0}
    assert session.on_response(0, 77)
    ask = session.build_request_fields({A: (9, 100, 1), B: (0, 100, 1), C: (1, 100, 1)})
    assert (ask.session_id, ask.session_epoch) == (77, 1)
    assert named(ask) == {A: 9, C: 1} and forgotten(ask) == set()
    assert session.on_response(0, 77)
    ask = session.build_request_fields({A: (9, 100, 1)})
    assert ask.session_epoch == 2 and named(ask) == {} and forgotten(ask) == {B, C}


def test_a_session_names_its_topics_in_one_way_and_ends_with_the_id_of_one() -> None:
    session = FetchSession()
    for ids, epoch in ((None, 0), ({"t": "1", "u": "2"}, 0), ({"t": "1", "u": "2"}, 1), ({"t": "3", "u": "2"}, 0)):
        ask = session.build_request_fields({A: (5, 100, 1), C: (0, 100, 1)}, ids)
        assert ask.session_epoch == epoch and session.on_response(0, 77)
    assert [topic.topic_id for topic in ask.topics] == ["3", "2"]
    assert [topic.topic_id for topic in session.build_request_fields({A: (5, 100, 1)}, {"t": "3"}).forgotten] == ["2"]


def test_without_sessions_every_fetch_says_everything() -> None:
    session = FetchSession()
    for _ in range(3):
        ask = session.build_request_fields({A: (5, 100, 1)})
        assert (ask.session_id, ask.session_epoch) == (0, 0) and named(ask) == {A: 5}
        assert session.on_response(0, 0)


def test_a_session_that_is_lost_begins_again_at_once() -> None:
    for code in (Code.FETCH_SESSION_ID_NOT_FOUND, Code.INVALID_FETCH_SESSION_EPOCH):
        session = FetchSession()
        session.build_request_fields({A: (5, 100, 1)})
        session.on_response(0, 77)
        session.build_request_fields({A: (6, 100, 1)})
        assert not session.on_response(code, 0)
        ask = session.build_request_fields({A: (6, 100, 1)})
        assert (ask.session_id, ask.session_epoch) == (0, 0) and named(ask) == {A: 6}


def test_no_answer_and_an_error_begin_again() -> None:
    session = FetchSession()
    session.build_request_fields({A: (5, 100, 1)})
    session.on_response(0, 77)
    session.reset()
    assert session.build_request_fields({A: (5, 100, 1)}).session_epoch == 0
    session.on_response(0, 78)
    session.build_request_fields({A: (5, 100, 1)})
    assert session.on_response(3, 0)
    assert session.build_request_fields({A: (5, 100, 1)}).session_epoch == 0


def test_the_epoch_goes_round_without_beginning_again() -> None:
    session = FetchSession()
    session.build_request_fields({A: (5, 100, 1)})
    session.on_response(0, 77)
    session.epoch = LAST_EPOCH
    session.build_request_fields({A: (5, 100, 1)})
    session.on_response(0, 77)
    assert session.epoch == 1 and session.session_id == 77


def test_a_broker_that_only_hears_changes_knows_what_is_wanted() -> None:
    for seed in range(200):
        dice = random.Random(seed)
        session, broker, count = FetchSession(), dict[TopicPartition, tuple[int, int]](), 0
        for _ in range(60):
            wanted = {tp: (dice.randrange(4), 100, dice.randrange(2)) for tp in (A, B, C) if dice.random() < 0.7}
            ask = session.build_request_fields(wanted)
            if dice.random() < 0.1:
                session.reset()
                continue
            if ask.session_epoch == 0:
                broker, count = told(ask), 1
            else:
                assert ask.session_epoch == count
                count += 1
                broker.update(told(ask))
                for tp in forgotten(ask):
                    del broker[tp]
            assert broker == {tp: (offset, epoch) for tp, (offset, _, epoch) in wanted.items()}, seed
            session.on_response(0, 5)
