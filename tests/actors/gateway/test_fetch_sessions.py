"""Fetch sessions: what a client that keeps Kafka's rules is told is what it would have been told without one."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from logeion.actors.gateway.records.fetch_sessions import EVICTION_MS, HIGHEST, NAME_MAX, Sessions, Visit
from logeion.actors.gateway.records.wait_lists import WaitList
from logeion.wire import apis, errors
from logeion.wire.quick_fetch import Fetch, Fetched, FetchedPartition, FetchedTopic, convert_fetch_request

Place = tuple[str, int]
LATER = EVICTION_MS + 1


def numbers() -> Any:
    """Chance, but the same each time."""
    given = iter(range(10_000_000))
    return lambda _below: next(given)


def request(
    session: tuple[int, int], positions: dict[Place, int], forget: tuple[Place, ...] = (), *, by_id: bool = False
) -> Fetch:
    name = "topic_id" if by_id else "topic"
    decoded = apis.FetchRequest(
        session_id=session[0],
        session_epoch=session[1],
        topics=[
            apis.FetchTopic(**{name: topic}, partitions=[apis.FetchPartition(partition=number, fetch_offset=offset)])
            for (topic, number), offset in positions.items()
        ],
        forgotten_topics_data=[apis.ForgottenTopic(**{name: topic}, partitions=[number]) for topic, number in forget],
    )
    return convert_fetch_request(decoded, 13 if by_id else 12)


def visited(sessions: Sessions, asked: Fetch, by_id: bool, now_ms: int) -> Visit:
    """The visit as the first attempt of its fetch finds it."""
    visit = sessions.begin_fetch(asked, by_id, now_ms)
    visit.refresh_due_partitions(0)
    return visit


def result_of(partition: int, high_watermark: int, log_start: int = 0) -> FetchedPartition:
    result = FetchedPartition(partition)
    result.high_watermark, result.log_start_offset = high_watermark, log_start
    return result


def served(visit: Visit, log: dict[Place, FetchedPartition], now_ms: int = 0) -> Fetched:
    """The answer to this fetch, of a broker that has this to say of each partition."""
    response = Fetched()
    for name, wanted in visit.topics:
        response.responses.append(topic := FetchedTopic(name, False))
        for asked in wanted:
            known = log[name, asked.partition]
            topic.partitions.append(result := result_of(asked.partition, known.high_watermark, known.log_start_offset))
            result.error_code = known.error_code
            result.records = b"r" if asked.fetch_offset < known.high_watermark else b""
    visit.finalize_response(response, now_ms)
    return response


def shown(response: Fetched) -> list[Place]:
    return [(topic.topic, partition.partition_index) for topic in response.responses for partition in topic.partitions]


def log_of(*places: Place, end: int = 0) -> dict[Place, FetchedPartition]:
    return {place: result_of(place[1], end) for place in places}


def opened(sessions: Sessions, *places: Place, now_ms: int = 0) -> int:
    """A session with these partitions, all read to their end; its id."""
    visit = visited(sessions, request((0, 0), dict.fromkeys(places, 0)), False, now_ms)
    return served(visit, log_of(*places), now_ms).session_id


A, B, C = ("a", 0), ("b", 0), ("b", 1)


def test_a_full_fetch_begins_a_session_and_tells_all_and_the_next_one_only_what_is_new() -> None:
    sessions, log = Sessions(numbers()), log_of(A, B, C)
    first = served(visited(sessions, request((0, 0), {A: 0, B: 0, C: 0}), False, 0), log)
    assert shown(first) == [A, B, C] and first.session_id
    number = first.session_id
    assert shown(served(visited(sessions, request((number, 1), {}), False, 0), log)) == []
    log[B].high_watermark = 5
    second = served(visited(sessions, request((number, 2), {}), False, 0), log)
    assert shown(second) == [B] and second.session_id == number
    # Its position has moved to the end: nothing is new until something else is.
    assert shown(served(visited(sessions, request((number, 3), {B: 5}), False, 0), log)) == []
    log[C].log_start_offset = 0
    log[A].log_start_offset = 1
    assert shown(served(visited(sessions, request((number, 4), {}), False, 0), log)) == [A]


def test_errors_are_told_each_time_and_what_follows_them_too() -> None:
    sessions, log = Sessions(numbers()), log_of(A)
    number = opened(sessions, A)
    log[A].error_code = 6
    for epoch in (1, 2):
        assert shown(served(visited(sessions, request((number, epoch), {}), False, 0), log)) == [A]
    log[A].error_code = 0
    assert shown(served(visited(sessions, request((number, 3), {}), False, 0), log)) == [A]
    assert shown(served(visited(sessions, request((number, 4), {}), False, 0), log)) == []


def test_a_partition_that_was_sent_goes_to_the_end_of_the_queue() -> None:
    sessions, log = Sessions(numbers()), log_of(A, B, C, end=9)
    visit = visited(sessions, request((0, 0), {A: 0, B: 9, C: 0}), False, 0)
    number = served(visit, log).session_id
    visit = visited(sessions, request((number, 1), {}), False, 0)
    assert [name for name, _ in visit.topics] == ["a", "b"]
    served(visit, log)
    visit = visited(sessions, request((number, 2), {}), False, 0)
    assert [(name, fetched.partition) for name, wanted in visit.topics for fetched in wanted] == [B, A, C]


def test_forgotten_partitions_are_gone_and_a_session_without_any_ends() -> None:
    sessions = Sessions(numbers())
    number = opened(sessions, A, B)
    visit = visited(sessions, request((number, 1), {}, (B,)), False, 0)
    assert [name for name, _ in visit.topics] == ["a"] and sessions.partitions == 1
    visit = visited(sessions, request((number, 2), {}, (A,)), False, 0)
    assert not visit.topics and served(visit, {}).session_id == 0
    assert not len(sessions) and not sessions.partitions


def test_wrong_ids_epochs_and_names_are_refused_as_kafka_does() -> None:
    sessions = Sessions(numbers())
    number = opened(sessions, A)
    with pytest.raises(errors.FetchSessionIdNotFoundError):
        visited(sessions, request((number + 1, 1), {}), False, 0)
    for epoch in (2, HIGHEST):
        with pytest.raises(errors.InvalidFetchSessionEpochError):
            visited(sessions, request((number, epoch), {}), False, 0)
    with pytest.raises(errors.FetchSessionTopicIdError):
        visited(sessions, request((number, 1), {}, by_id=True), True, 0)
    # None of these has moved it.
    assert visited(sessions, request((number, 1), {}), False, 0).topics


def test_a_full_fetch_ends_the_session_that_it_names() -> None:
    sessions = Sessions(numbers())
    number = opened(sessions, A)
    closing = visited(sessions, request((number, -1), {}), False, 0)
    assert served(closing, {}).session_id == 0 and not len(sessions)
    number = opened(sessions, A)
    again = visited(sessions, request((number, 0), {B: 0}), False, 0)
    assert served(again, log_of(B)).session_id not in (0, number) and len(sessions) == 1


def test_an_answer_that_comes_after_the_next_request_says_so() -> None:
    sessions = Sessions(numbers())
    number = opened(sessions, A)
    parked = visited(sessions, request((number, 1), {}), False, 0)
    visited(sessions, request((number, 2), {}), False, 0)
    late = served(parked, log_of(A, end=3))
    assert late.error_code == errors.InvalidFetchSessionEpochError.code and not late.responses


def test_the_epoch_begins_anew_at_one_after_the_highest() -> None:
    sessions = Sessions(numbers())
    number = opened(sessions, A)
    sessions._sessions[number].epoch = HIGHEST
    visited(sessions, request((number, HIGHEST), {}), False, 0)
    assert visited(sessions, request((number, 1), {}), False, 0).topics


def test_who_finds_no_room_has_no_session_and_the_idle_and_the_small_make_room() -> None:
    sessions = Sessions(numbers(), slots=2)
    small, large = opened(sessions, A), opened(sessions, A, B)
    # Both are young, and in use.
    assert opened(sessions, A, B, C) == 0
    for number in (small, large):
        visited(sessions, request((number, 1), {}), False, LATER)
    assert opened(sessions, A, now_ms=LATER) == 0
    third = opened(sessions, A, B, now_ms=LATER)
    assert third
    with pytest.raises(errors.FetchSessionIdNotFoundError):
        visited(sessions, request((small, 2), {}), False, LATER)
    # A session that was idle for this time is evicted for any client.
    assert opened(sessions, A, now_ms=2 * LATER + 1)


def test_partitions_of_all_sessions_have_one_limit() -> None:
    sessions = Sessions(numbers(), partitions=4)
    first, second = opened(sessions, A, B), opened(sessions, A)
    assert opened(sessions, B, C) == 0 and sessions.partitions == 3
    with pytest.raises(errors.FetchSessionIdNotFoundError):
        visited(sessions, request((second, 1), {B: 0, C: 0}), False, 0)
    assert sessions.partitions == 2
    assert visited(sessions, request((first, 1), {C: 0, ("d", 0): 0}), False, 0).topics
    assert sessions.partitions == 4


def test_names_that_no_topic_can_have_are_not_remembered() -> None:
    sessions = Sessions(numbers())
    long = ("x" * (NAME_MAX + 1), 0)
    assert opened(sessions, long) == 0
    number = opened(sessions, A)
    with pytest.raises(errors.FetchSessionIdNotFoundError):
        visited(sessions, request((number, 1), {B: 0, C: 0, long: 0}), False, 0)
    assert not len(sessions) and not sessions.partitions


def asleep(sessions: Sessions, *places: Place) -> tuple[int, Visit, dict[Place, WaitList]]:
    """A session whose partitions all sleep: its id, the fetch that waits, and the wait lists."""
    number = opened(sessions, *places)
    visit, wait_lists = visited(sessions, request((number, 1), {}), False, 0), {place: WaitList() for place in places}
    assert all(
        visit.park_partition_if_unchanged(place[0], result, wait_lists[place])
        for place, result in log_of(*places).items()
    )
    return number, visit, wait_lists


def to_read(visit: Visit, version: int = 0) -> list[Place]:
    visit.refresh_due_partitions(version)
    return [(name, fetched.partition) for name, wanted in visit.topics for fetched in wanted]


def test_a_partition_sleeps_until_its_source_wakes_it_and_the_fetch_that_waits_is_told() -> None:
    _, visit, wait_lists = asleep(Sessions(numbers()), A, B, C)
    told: list[None] = []
    visit.set_wake_callback(told.append)
    assert to_read(visit) == [] and not visit.empty
    [(session, note)] = wait_lists[B].items()
    session.wake(note)
    assert to_read(visit) == [B] and len(told) == 1 and not wait_lists[B]


@pytest.mark.parametrize("news", ["high_watermark", "last_stable_offset", "log_start_offset"])
def test_a_partition_does_not_sleep_before_the_client_knows_its_offsets(news: str) -> None:
    sessions, result, wait_list = Sessions(numbers()), log_of(A)[A], WaitList()
    visit = visited(sessions, request((opened(sessions, A), 1), {}), False, 0)
    setattr(result, news, 5)
    assert not visit.park_partition_if_unchanged("a", result, wait_list) and not wait_list and to_read(visit) == [A]


def test_a_sleeping_partition_that_the_client_names_or_forgets_leaves_its_wait_list() -> None:
    sessions = Sessions(numbers())
    number, _, wait_lists = asleep(sessions, A, B, C)
    assert to_read(sessions.begin_fetch(request((number, 2), {A: 3}, (B,)), False, 0)) == [A]
    assert [place for place, wait_list in wait_lists.items() if wait_list] == [C] and sessions.partitions == 2


@pytest.mark.parametrize("version", [1, -1], ids=["new metadata", "not sure to lead"])
def test_all_partitions_wake_when_what_they_were_judged_by_is_over(version: int) -> None:
    _, visit, wait_lists = asleep(Sessions(numbers()), A, B, C)
    told: list[None] = []
    visit.set_wake_callback(told.append)
    [(session, note)] = wait_lists[B].items()
    session.wake(note)
    assert to_read(visit, version) == [B, A, C] and not any(wait_lists.values())
    assert len(told) == 2, "a call for each partition would hold up the loop"


def test_an_evicted_session_leaves_its_wait_lists_and_takes_none_again() -> None:
    sessions = Sessions(numbers(), slots=1)
    _, visit, wait_lists = asleep(sessions, A, B)
    told: list[None] = []
    visit.set_wake_callback(told.append)
    assert opened(sessions, C, now_ms=LATER)
    assert told and to_read(visit) == [A, B]
    assert not visit.park_partition_if_unchanged("a", log_of(A)[A], wait_lists[A]) and not any(wait_lists.values())


def test_a_fetch_that_a_newer_one_has_replaced_puts_nothing_to_sleep() -> None:
    sessions = Sessions(numbers())
    number = opened(sessions, A)
    old, new = (visited(sessions, request((number, epoch), {}), False, 0) for epoch in (1, 2))
    assert not old.park_partition_if_unchanged("a", log_of(A)[A], WaitList()) and to_read(new) == [A]


# What a client does next: (what happens to the log, what it wants of a partition).
places = st.sampled_from([(name, number) for name in "ab" for number in range(3)])
steps = st.lists(
    st.tuples(
        st.dictionaries(places, st.sampled_from(["grow", "trim", "fail", "heal"]), max_size=3),
        st.sets(places, max_size=6),
        st.sampled_from(["go on", "go on", "go on", "go on", "begin", "end", "lose"]),
    ),
    max_size=20,
)


@pytest.mark.second_tier
@settings(max_examples=150, deadline=None, database=None)
@given(steps)
def test_who_reads_in_a_session_knows_what_he_would_know_without_one(
    steps: list[tuple[dict[Place, str], set[Place], str]],
) -> None:
    """The client keeps what it was told last of each partition; a fetch without session tells all of that anew."""
    sessions = Sessions(numbers(), slots=3)
    log = log_of(*((name, number) for name in "ab" for number in range(3)), end=2)
    session, sent, known = (0, 0), {}, {}
    positions: dict[Place, int] = {}
    for changes, wanted, then in steps:
        for place, change in changes.items():
            state = log[place]
            if change == "grow":
                state.high_watermark += 2
            elif change == "trim":
                state.log_start_offset = min(state.log_start_offset + 1, state.high_watermark)
            else:
                state.error_code = 6 if change == "fail" else 0
        if then in ("begin", "lose"):
            # "lose": the broker has forgotten it.
            if then == "lose" and session[1]:
                sessions._close_session(session[0])
                with pytest.raises(errors.FetchSessionIdNotFoundError):
                    visited(sessions, request(session, {}), False, 0)
            # Whatever there was ends with the full fetch that names it.
            session, sent, known = (session[0], 0), {}, {}
        wants = {place: positions.get(place, 0) for place in sorted(wanted)}
        if not wants:
            continue
        if session[1] == 0:
            visit = visited(sessions, request(session, wants), False, 0)
        else:
            changed = {place: at for place, at in wants.items() if sent.get(place) != at}
            visit = visited(sessions, request(session, changed, tuple(sent.keys() - wants.keys())), False, 0)
        assert {(name, fetched.partition) for name, some in visit.topics for fetched in some} == wants.keys()
        response = served(visit, log)
        sent = dict(wants)
        known = {place: told for place, told in known.items() if place in wants}
        given_to = set()
        for topic in response.responses:
            for state in topic.partitions:
                place = (topic.topic, state.partition_index)
                known[place] = (state.error_code, state.high_watermark, state.log_start_offset)
                if state.records:
                    given_to.add(place)
        for place, at in wants.items():
            state = log[place]
            assert known[place] == (state.error_code, state.high_watermark, state.log_start_offset)
            assert (place in given_to) == (at < state.high_watermark)
            positions[place] = state.high_watermark
        assert response.session_id and sessions.partitions == len(wants) and len(sessions) == 1
        session = (response.session_id, session[1] + 1)
        if then == "end":
            visited(sessions, request((session[0], -1), {}), False, 0)
            session, sent, known = (0, 0), {}, {}
            assert not len(sessions) and not sessions.partitions
