"""Share sessions: their epochs, partitions, connections and limits."""

from __future__ import annotations

import pytest

from logeion.actors.gateway.queues import sessions
from logeion.actors.gateway.queues.sessions import LAST_EPOCH, PARTITIONS_MAX, Sessions
from logeion.wire import errors

A, B, C = (("t", number) for number in range(3))


def table(most: int = 10) -> Sessions[None]:
    return Sessions(most, lambda session: None)


def test_partitions_stay_until_they_are_forgotten_or_the_session_opens_again() -> None:
    known = table()
    session, new = known.open_or_continue("g", "m", 0, "one", [A, B])
    assert new == [A, B]
    assert known.open_or_continue("g", "m", 1, "one", [B, C], [A]) == (session, [C]) and [*session.partitions] == [B, C]
    unchanged = session.partitions
    assert known.open_or_continue("g", "m", 2, "one", [B])[1] == [] and session.partitions is unchanged
    assert known.open_or_continue("g", "m", 0, "one", [C]) == (session, [C]) and [*session.partitions] == [C]
    assert session.epoch == 1


def test_a_refused_request_changes_nothing() -> None:
    known = table(most=1)
    session, _ = known.open_or_continue("g", "m", 0, "one", [A])
    many = [("t", number) for number in range(PARTITIONS_MAX + 1)]
    for request, error in (
        (("g", "m", 2, "two", [B]), errors.InvalidShareSessionEpochError),
        (("g", "m", -2, "two", [B]), errors.InvalidShareSessionEpochError),
        (("g", "m", 1, "two", many), errors.InvalidRequestError),
        (("g", "m", 0, "two", many), errors.InvalidRequestError),
        (("g", "other", 1, "two"), errors.ShareSessionNotFoundError),
        (("other", "m", -1, "two"), errors.ShareSessionNotFoundError),
        (("g", "other", 0, "two"), errors.ShareSessionLimitReachedError),
        (("", "m", 0, "two"), errors.InvalidRequestError),
        (("g", "m" * 256, 0, "two"), errors.InvalidRequestError),
    ):
        with pytest.raises(error):
            known.open_or_continue(*request)
        assert (len(known), session.epoch, [*session.partitions], known.sessions_of_connection("one")) == (
            1,
            1,
            [A],
            [session],
        )


def test_a_session_ends_only_with_the_connection_of_its_latest_request() -> None:
    known = table()
    session, _ = known.open_or_continue("g", "m", 0, "one")
    known.open_or_continue("g", "m", 0, "two")
    assert (known.sessions_of_connection("one"), known.sessions_of_connection("two")) == ([], [session])
    known.remove_session(session)
    assert (len(known), known.sessions_of_connection("two")) == (0, [])


def test_the_epoch_wraps_to_one() -> None:
    known = table()
    session, _ = known.open_or_continue("g", "m", 0, "one")
    session.epoch = LAST_EPOCH
    known.open_or_continue("g", "m", LAST_EPOCH, "one")
    assert session.epoch == 1


def test_a_closed_session_makes_room_for_the_partitions_of_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sessions, "ALL_PARTITIONS_MAX", 3)
    known = table()
    first, _ = known.open_or_continue("g", "first", 0, "one", [A, B])
    with pytest.raises(errors.ShareSessionLimitReachedError):
        known.open_or_continue("g", "second", 0, "two", [A, B])
    known.remove_session(first)
    known.open_or_continue("g", "second", 0, "two", [A, B, C])
