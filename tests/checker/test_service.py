"""The judge of a service finds each fault that is planted in a right history."""

from __future__ import annotations

import pytest

from tests.checker.service import Call, Order, Span, judge_service

ORDERS = [Order(key, 0, offset, key == b"bad") for offset, key in enumerate([b"ada", b"bad", b"bob", b"ada"])]
DEPLOY, OUTAGE = Span(3, 4), Span(10, 20)
# Order 2 repeats behind order 1, which waits for a retry at the deploy. A redrive brings that one back.
CALLS = [(1, 0, True), (1, 1, False), (2, 2, True), (5, 1, False), (5, 2, True), (21, 3, True), (40, 1, True)]


def judge(without=(), more=(), letters=(1,)):
    calls = [Call(*call) for call in [*CALLS, *more] if call not in without]
    return judge_service(ORDERS, calls, letters, [DEPLOY], OUTAGE)


def test_a_repeat_behind_a_retry_is_only_counted():
    assert judge()["valid"] and judge()["repeated bills of good orders"] == 1


@pytest.mark.parametrize(
    ("fault", "finding"),
    [
        ({"without": [(40, 1, True)]}, "order 1 was never billed"),
        ({"letters": [1, 2]}, "the good order 2"),
        ({"letters": []}, "the bad order 1"),
        ({"more": [(5, 0, True)]}, "order 0 was billed 2 times"),
        ({"more": [(7, 2, True)]}, "order 2 was billed 3 times"),
        ({"without": [(5, 1, False)]}, "order 2 was billed 2 times"),
        ({"without": [(1, 0, True)], "more": [(22, 0, True)]}, "before an older one"),
        ({"without": [(21, 3, True)], "more": [(31, 3, True)]}, "11.0 s after the outage"),
    ],
)
def test_a_planted_fault_is_found(fault, finding):
    (anomaly,) = judge(**fault)["anomalies"]
    assert finding in anomaly
