"""The words for a reader's judgement, and the manual's tables of them."""

from __future__ import annotations

import re
from typing import Any, get_args

import pytest

from logeion.actors.node.monitor.routes.queries import Listing
from logeion.cli.generate.reader_alerts import READER_ALERTS
from logeion.console.labels import GROUP_STATES, QUEUE_STATES, WORDS, format_labels, label_reader, list_state_words
from logeion.progress import findings, habits, harm, states
from logeion.progress.verdict import Totals
from tests.harness.tools import ROOT

GUIDE = (ROOT / "docs/operate/consumers.md").read_text()
REFERENCE = (ROOT / "docs/reference/readers.md").read_text()
WORKING: dict[str, Any] = {"progress": "working", "activity": "reading"}


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        (WORKING | {"trend": "gaining", "catch_up_ms": 300_000}, "working, catches up in 5 min"),
        (
            WORKING | {"trend": "falling_behind", "at_risk": True, "time_left_ms": 86_400_000},
            "working, at risk in 24 h, falling behind",
        ),
        (
            WORKING | {"time_left_ms": 86_400_000, "compacted": True, "rewound": 1200},
            "working, moved back by 1,200, compacted",
        ),
        ({"progress": "no_consumer", "activity": "away", "trend": "falling_behind"}, "no consumer"),
        ({"progress": "stuck", "activity": "paused", "standstill_ms": 40_000}, "stuck for 40 s, paused"),
        (
            {"progress": "no_consumer", "activity": "failing", "standstill_ms": 40_000},
            "no consumer, stuck for 40 s, fails at a record",
        ),
        (
            {"progress": "caught_up", "activity": "caught_up", "deleted_unread": 10, "skipped": 490},
            "caught up, 10 deleted unread, 490 skipped",
        ),
        ({"progress": "caught_up", "activity": "beyond_end"}, "beyond the end"),
    ],
)
def test_the_state_comes_first_and_the_filter_finds_each_label(fields: dict[str, Any], text: str) -> None:
    totals = Totals(**fields)
    assert format_labels(totals) == text
    for label in label_reader(fields):
        query = Listing(match=re.sub(r"^[\d,]+ | (in|for|by) \d.*", "", label.text), states=True)
        assert query.matches_state(*WORDS) and query.matches_state(*list_state_words(totals)), label


def test_a_queue_has_its_own_words_and_a_rare_dead_job_is_not_shown() -> None:
    row = {"progress": "caught_up", "activity": "caught_up"}
    assert format_labels(row | {"dead_share": 0.9}, "queue") == "empty, 90 % die"
    assert format_labels(row | {"dead_share": 0.01, "deleted": 3}, "queue") == "empty, has lost jobs"


def test_the_manual_has_one_sentence_for_each_state_and_names_each_alert() -> None:
    assert GROUP_STATES.keys() == set(get_args(states.Activity))
    assert re.findall(r"^\| `(\w+)` \| `", REFERENCE.partition("## Findings")[0], re.MULTILINE)[1:] == list(
        get_args(states.Activity)
    )
    sentences = dict(re.findall(r"^\| ([^|]+) \| ([^|]+) \|$", GUIDE, re.MULTILINE))
    for words in {*GROUP_STATES.values(), *QUEUE_STATES.values()}:
        assert sentences[", ".join(filter(None, words))].count(". ") == 0
    assert set(re.findall(r"`Logeion(\w+)`", GUIDE)) == {alert[0] for alert in READER_ALERTS}


def test_the_reference_has_the_numbers_of_the_code() -> None:
    for phrase in (
        f"records have waited {states.STUCK_S:.0f} s for a commit",
        f"stood still for {states.LEFT_STUCK_S:.0f} s",
        f"{states.ATTEMPTS} members in a row",
        f"at most {harm.NEAR_MAX_MS // 86_400_000} days before",
        f"from {harm.WINDOW_MIN_S:.0f} s to {harm.WINDOW_MAX_S / 60:.0f} min",
        f"a share of {100 * findings.DEAD_SHARE:.0f} %, with at least {habits.DEATHS_MIN} dead jobs",
        f"the last {habits.DEATHS_S / 60:.0f} min or {habits.DEATHS_JOBS} jobs",
        f"the age is at least {findings.FALLING_AGE_MS // 1000} s",
        f"gets {findings.HOT_FACTOR} times the records",
    ):
        assert phrase in " ".join(REFERENCE.split())
