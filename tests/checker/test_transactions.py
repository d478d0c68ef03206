"""The checker finds each anomaly of transactions in a small history, and none in the correct one."""

from __future__ import annotations

from typing import Any

import pytest

from tests.checker.history import Op
from tests.checker.judge import judge_ops
from tests.checker.verdict import OF_TRANSACTIONS, Config


def history(
    kind: str = "ok",
    read: str = "ab",
    read_at: float = 8.0,
    t_commit: float | None = 6.0,
    fenced_at: float = 6.5,
    first: int = 1,
    offset: int = 2,
) -> list[Op]:
    """Two transactions write to the keys a and b. The arguments describe the second; ``read`` are its visible keys."""
    mine: dict[str, Any] = {"transactional_id": "id", "group": "g"}
    earlier, later = ([["send", key, [at, f"{key}{at}"]] for key in "ab"] for at in (0, 2))
    log = {key: [[0, f"{key}0"], *([[2, f"{key}2"]] if key in read else [])] for key in "ab"}
    return [
        Op("init", "ok", 1, 0.0, 1.0, transactional_id="id"),
        Op("txn", "ok", 1, 2.0, 3.0, earlier, t_commit=2.5, consumed={"in": (0, 1)}, **mine),
        Op("txn", kind, 1, 4.0, 7.0, later, t_commit=t_commit, consumed={"in": (first, 2)}, **mine),
        Op("init", "ok", 2, 4.5, fenced_at, transactional_id="id"),
        Op("poll", "ok", 3, 5.0, read_at, [["poll", log]]),
        Op("poll", "ok", 4, 10.0, 11.0, [["poll", log]]),
        Op("final", "ok", 4, 9.0, 12.0, {key: [0, 4, [[1, 3]]] for key in "ab"}),
        Op("committed", "ok", 4, 13.0, 14.0, {"in": offset}, group="g"),
    ]


CASES: dict[str, tuple[dict[str, Any], set[str]]] = {
    "committed": ({}, set()),
    "aborted": ({"kind": "fail", "t_commit": None, "read": "", "offset": 1}, set()),
    "unanswered and committed": ({"kind": "info"}, set()),
    "unanswered and aborted": ({"kind": "info", "read": "", "offset": 1}, set()),
    "read during the commit": ({"read_at": 6.1}, set()),
    "read before the commit": ({"read_at": 5.9}, {"unfinished-read"}),
    "read without a commit": ({"kind": "fail", "t_commit": None, "fenced_at": 8.0}, {"G1a", "unfinished-read"}),
    "read after a refused commit": ({"kind": "fail"}, {"G1a"}),
    "half of an unanswered one": ({"kind": "info", "read": "a"}, {"torn-transaction"}),
    "half of a committed one": ({"read": "b"}, {"torn-transaction", "unseen"}),
    "committed and lost": ({"read": ""}, {"unseen"}),
    "a zombie is acknowledged": ({"fenced_at": 5.0}, {"zombie-commit"}),
    "a zombie is read": ({"kind": "info", "fenced_at": 5.0}, {"zombie-commit"}),
    "input read twice": ({"first": 0}, {"not-exactly-once"}),
    "input skipped": ({"first": 2}, {"not-exactly-once"}),
    "records without offsets": ({"offset": 1}, {"not-exactly-once"}),
    "offsets without records": ({"kind": "info", "read": ""}, {"not-exactly-once"}),
}


@pytest.mark.parametrize("name", CASES)
def test_the_checker_finds_exactly_the_anomalies_of_the_history(name: str) -> None:
    changes, anomalies = CASES[name]
    judgement = judge_ops(history(**changes), Config(transactions=True))
    assert set(judgement.findings.strict) == anomalies
    assert judgement.valid is (not anomalies)


def test_each_anomaly_of_transactions_has_a_case() -> None:
    assert {name for _, anomalies in CASES.values() for name in anomalies} >= OF_TRANSACTIONS
