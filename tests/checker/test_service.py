"""The judge of a service finds each fault that is planted in a right history."""

from __future__ import annotations

import pytest

from tests.checker.service import LETTERS_MAX, Call, Order, Outage, judge_service

# Provider 0 is down from 10 to 20. Order 4 waits behind the bad order 1 of its key, which a redrive brings back.
ORDERS = [
    Order(b"ada", 0, 0, 1, False),
    Order(b"eve", 1, 0, 11, True),
    Order(b"bob", 1, 0, 12, False),
    Order(b"ada", 0, 0, 13, False),
    Order(b"eve", 1, 0, 13, False),
]
CALLS = [(1, 0, True), (12, 2, True), (13, 3, False), (19, 1, False), (19.5, 4, True), (21, 3, True), (40, 1, True)]


def judge(without=(), more=(), letters=(1,), may_make_letters=False, lost_by=()):
    """Each member in ``lost_by`` makes a letter of one more good order of provider 0."""
    calls = [Call(*call, "a") for call in [*CALLS, *more] if call not in without]
    orders, letters = ORDERS.copy(), list(letters)
    for number, member in enumerate(lost_by, len(ORDERS)):
        orders.append(Order(b"ada", 0, 0, 14, False))
        calls += [Call(15, number, False, member), Call(41, number, True, member)]
        letters.append(number)
    return judge_service(orders, calls, letters, [Outage("down", [0], 10, 20, may_make_letters)])


def test_a_right_history_is_valid():
    assert judge()["valid"] and judge()["outages"]["down"]["their longest wait in seconds"] == 0.5


def test_each_member_may_make_a_few_letters_if_the_handler_says_nothing():
    assert judge(lost_by="ab" * LETTERS_MAX, may_make_letters=True)["valid"]


@pytest.mark.parametrize(
    ("fault", "finding"),
    [
        ({"without": [(40, 1, True)]}, "order 1 was never billed"),
        ({"letters": [1, 2], "more": [(11, 2, False)], "may_make_letters": True}, "the good order 2"),
        ({"lost_by": "a"}, "the good order 5"),
        ({"lost_by": "a" * (LETTERS_MAX + 1), "may_make_letters": True}, "a member made letters of 13"),
        ({"letters": []}, "the bad order 1"),
        ({"more": [(15, 2, True)]}, "order 2 was billed 2 times"),
        ({"more": [(41, 1, True)]}, "order 1 was billed 2 times"),
        ({"without": [(1, 0, True)], "more": [(22, 0, True)]}, "before an older one"),
        ({"without": [(12, 2, True)], "more": [(17, 2, True)]}, "waited 5.0 s"),
        ({"without": [(19.5, 4, True)], "more": [(25, 4, True)]}, "waited 6.0 s"),
        ({"without": [(21, 3, True)], "more": [(31, 3, True)]}, "11.0 s after the outage"),
    ],
)
def test_a_planted_fault_is_found(fault, finding):
    (anomaly,) = judge(**fault)["anomalies"]
    assert finding in anomaly
