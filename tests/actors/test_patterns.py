"""Patterns of the consumer protocol: RE2's syntax, whole names, a bounded cost."""

from __future__ import annotations

import pytest

from logeion.actors.rules import topic_patterns
from logeion.actors.rules.topic_patterns import Patterns, compile_pattern
from logeion.wire import errors
from tests.actors.coordinator.test_machine import TOPIC_ID, Driver, beat


@pytest.mark.parametrize(
    ("pattern", "matches", "does_not"),
    [
        (r"\Qa.b\E.*", {"a.b", "a.b-c"}, {"axb", "x-a.b"}),
        (r"\p{L}+\d", {"ab1"}, {"a-1", "ab12"}),
        ("orders|payments", {"orders", "payments"}, {"orders-2", "my-payments"}),
        (r"(?i)ORDERS\z", {"orders", "Orders"}, {"orders1"}),
        (r"[[:digit:]]{2,}", {"12", "123"}, {"1"}),
    ],
)
def test_a_pattern_has_the_syntax_of_re2_and_matches_whole_names(
    pattern: str, matches: set[str], does_not: set[str]
) -> None:
    assert Patterns().matching_topics(pattern, matches | does_not) == matches


@pytest.mark.parametrize("pattern", ["(", "(?=a)", r"(a)\1", "[b-a]", "a" * 40_000, "(a{1000}){1000}", "\ud800"])
def test_a_pattern_that_is_none_is_refused_with_its_cause(pattern: str) -> None:
    answer = Driver().ask(beat("a", 0, subscribed_topics=None, subscribed_regex=pattern))
    assert answer.code == errors.InvalidRegularExpressionError.code
    assert answer.reason and len(answer.reason) < 1000


def test_a_member_whose_pattern_an_older_release_took_stays_with_its_other_topics() -> None:
    group = Driver()
    group.ask(beat("a", 0))
    member = group.machine.membership.members["a"]  # type: ignore[union-attr]
    member.subscribed_regex = "(?=t).*"
    group.take(group.machine.on_topics_changed({"t": (TOPIC_ID, 4), "tea": ("2" * 32, 1)}, group.now()))
    assert group.ask(beat("a", 1)).code == 0


def test_a_pattern_that_would_backtrack_for_ever_is_answered() -> None:
    worst = compile_pattern("(x+x+)+y" * 20)
    assert worst.fullmatch("x" * 249) is None


def test_a_topic_is_matched_once_however_often_the_group_looks(monkeypatch: pytest.MonkeyPatch) -> None:
    looked: list[str] = []

    class Counting:
        def fullmatch(self, name: str) -> bool:
            looked.append(name)
            return True

    monkeypatch.setattr(topic_patterns, "compile_pattern", lambda pattern: Counting())
    seen = Patterns()
    names = [f"t{n}" for n in range(100)]
    for _ in range(5):
        assert len(seen.matching_topics("t.*", list(names))) == 100
    seen.matching_topics("t.*", [*names, "new"])
    assert len(looked) == 101
    seen.retain_only([])
    seen.matching_topics("t.*", names[:1])
    assert len(looked) == 102, "forgotten with its last member"
