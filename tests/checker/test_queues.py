"""The judge of a queue's history sees each broken rule, and excuses two live locks only by a fault between them."""

from __future__ import annotations

from typing import Any

import pytest

from tests.checker.queues import ACCEPT, CRASHES_MIN, REJECT, RENEW, Op, QueueHistory


def op(f: str, at: float, value: Any = None, proc: int = 1, kind: str = "ok", **more: Any) -> Op:
    return {"f": f, "type": kind, "proc": proc, "t_inv": at, "t_ret": at + 0.01, "value": value, **more}


def gets(at: float, proc: int = 1) -> Op:
    return op("acquired", at, [[0, 0, 1]], proc, node=1)


def sends(at: float, kind: int, answer: str = "ok") -> list[Op]:
    return [op("acknowledging", at, [[0, 0, kind]]), op("acknowledged", at + 0.01, [[0, 0, kind]], kind=answer)]


def letter(content: str = "job", *, rejected: bool = True, count: int = 1) -> Op:
    return op("letter", 9, [0, 0, content], rejected=rejected, count=count)


EXHAUSTED = letter(rejected=False, count=3)
CRASHES = [op("queue_ended", 1.2, 0, node=1)] * CRASHES_MIN


@pytest.mark.parametrize(
    ("ops", "rules"),
    [
        (sends(2, ACCEPT), ""),
        (sends(2, ACCEPT, "info"), ""),
        (sends(2, ACCEPT, "fail"), "Q1"),
        (sends(2, REJECT), "Q1"),
        ([*sends(2, REJECT), letter()], ""),
        ([*sends(2, REJECT), letter("other")], "Q4"),
        ([letter()], "Q4"),
        ([EXHAUSTED], ""),
        ([letter(rejected=False, count=2)], "Q4"),
        ([*sends(1.5, ACCEPT), EXHAUSTED], "Q4"),
        ([*sends(1.5, ACCEPT, "info"), EXHAUSTED], ""),
        ([*sends(2.5, ACCEPT), EXHAUSTED], ""),
        ([op("disconnect", 1.2), *sends(1.5, ACCEPT), EXHAUSTED], ""),
        ([op("connections_ended", 1.2, node=1), *sends(1.5, ACCEPT), EXHAUSTED], ""),
        ([*sends(2, ACCEPT), gets(3, 2)], "Q3"),
        ([*sends(2, ACCEPT), op("acquired", 1, [[0, 1, 1]], node=1)], "Q6 Q1"),
        ([gets(1.5, 2), *sends(3, ACCEPT)], "Q2"),
        ([gets(2.1, 2), *sends(3, ACCEPT)], ""),
        ([*sends(1.5, RENEW), gets(2.1, 2), *sends(3, ACCEPT)], "Q2"),
        ([op("disconnect", 1.2), gets(1.5, 2), *sends(3, ACCEPT)], ""),
        ([op("connections_ended", 1.2, node=1), gets(1.5, 2), *sends(3, ACCEPT)], ""),
        ([op("connections_ended", 1.2, node=2), gets(1.5, 2), *sends(3, ACCEPT)], "Q2"),
        ([op("connections_ended", 0.5, node=1), gets(1.5, 2), *sends(3, ACCEPT)], "Q2"),
        ([op("queue_ended", 1.2, 0, node=1), gets(1.5, 2), *sends(3, ACCEPT, "info")], ""),
        ([op("queue_ended", 1.2, 0, node=1), gets(1.5, 2), *sends(3, ACCEPT)], "Q8"),
        ([op("queue_ended", 1.2, 0, node=1), gets(1.5), *sends(1.7, ACCEPT)], ""),
        ([op("queue_ended", 1.2, 1, node=1), gets(1.5, 2), *sends(3, ACCEPT)], "Q2"),
        ([op("queue_ended", 0.5, 0, node=1), gets(1.5, 2), *sends(3, ACCEPT)], "Q2"),
        ([*sends(1.1, ACCEPT), op("queue_ended", 1.2, 0, node=1), gets(1.5, 2)], "Q3"),
        ([*CRASHES, gets(1.5), *sends(1.7, ACCEPT)], ""),
        ([*CRASHES, gets(1.5), op("epochs", 1.6, [[1, 1]]), *sends(1.7, ACCEPT)], "Q8"),
        ([gets(1.5, 2), op("epochs", 1.6, [[0, 1]]), *sends(3, ACCEPT)], ""),
    ],
)
def test_a_history_breaks_these_rules(ops: list[Op], rules: str) -> None:
    around = [op("epochs", 0, [[0, 0]]), gets(1), op("epochs", 8, [[0, 0]]), op("record", 9, [0, 0, "job"])]
    history = QueueHistory(around + ops, lock_s=1.0, delivery_limit=3)
    assert [anomaly[:2] for anomaly in history.anomalies] == rules.split()


@pytest.mark.parametrize(("locks", "rules", "unseen"), [(0, "Q4", 0), (2, "", 1), (3, "", 0)])
def test_the_count_of_a_dead_letter_is_compared_with_the_locks(locks: int, rules: str, unseen: int) -> None:
    ops = [*(gets(2 * attempt) for attempt in range(locks)), op("record", 9, [0, 0, "job"]), EXHAUSTED]
    history = QueueHistory(ops, lock_s=1.0, delivery_limit=3)
    assert [anomaly[:2] for anomaly in history.anomalies] == rules.split()
    assert history.counts["exhausted with unseen attempts"] == unseen
