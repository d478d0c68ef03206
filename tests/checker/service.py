"""Judges the calls of a service that went through deploys, outages of its providers and a redrive."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

RESUME_S, WAIT_S = 10.0, 5.0
# "About ten" good orders may become letters before a member knows that some keys are down.
LETTERS_MAX = 12


class Order(NamedTuple):
    key: bytes
    provider: int
    partition: int
    sent_at: float
    is_bad: bool


class Call(NamedTuple):
    at: float
    number: int
    is_billed: bool
    member: str


class Outage(NamedTuple):
    name: str
    providers: Collection[int]  # those that are down
    start: float
    end: float
    may_make_letters: bool


def judge_service(
    orders: Sequence[Order],
    calls: Iterable[Call],
    letters: Collection[int],
    outages: Iterable[Outage],
) -> dict[str, Any]:
    """An order's number is its index. ``letters`` has the number in each dead letter."""
    billed, last_failures = defaultdict[int, list[float]](list), dict[int, Call]()
    for call in sorted(calls):
        if call.is_billed:
            billed[call.number].append(call.at)
        else:
            last_failures[call.number] = call
    bad, dead = {number for number, order in enumerate(orders) if order.is_bad}, set(letters)
    anomalies = [f"order {number} was never billed" for number in range(len(orders)) if number not in billed]
    anomalies += [f"order {number} was billed {len(ats)} times" for number, ats in billed.items() if len(ats) > 1]
    anomalies += [f"the bad order {number} is no dead letter" for number in sorted(bad - dead)]

    # Only the redrive bills a letter, so that order is late.
    in_turn = {number: times[0] for number, times in sorted(billed.items()) if number not in dead | bad}
    newest = dict[bytes, float]()
    for number, at in in_turn.items():
        if at < newest.get(orders[number].key, 0.0):
            anomalies.append(f"order {number} was billed before an older one of its key")
        newest[orders[number].key] = at

    figures, unexplained = {}, dead - bad
    for outage in outages:
        its_letters = [
            call
            for number in sorted(unexplained)
            if outage.may_make_letters and orders[number].provider in outage.providers
            if (call := last_failures.get(number)) is not None and outage.start < call.at < outage.end
        ]
        unexplained -= {call.number for call in its_letters}
        most_letters = max(Counter(call.member for call in its_letters).values(), default=0)
        if most_letters > LETTERS_MAX:
            anomalies.append(f"{outage.name}: a member made letters of {most_letters} good orders")
        waits = _measure_waits(orders, in_turn, last_failures, outage)
        if waits and waits[-1] >= WAIT_S:
            anomalies.append(f"{outage.name}: a healthy customer's order waited {waits[-1]:.1f} s")
        if (resume_s := _measure_resumption(orders, in_turn, outage)) > RESUME_S:
            anomalies.append(f"{outage.name}: a partition went on only {resume_s:.1f} s after the outage")
        figures[outage.name] = {
            "seconds": round(outage.end - outage.start),
            "letters of good orders": len(its_letters),
            "most such letters of a member": most_letters,
            "orders of healthy customers": len(waits),
            "their median wait in seconds": round(waits[len(waits) // 2], 2) if waits else None,
            "their longest wait in seconds": round(waits[-1], 2) if waits else None,
            "seconds from the end until all partitions went on": round(resume_s, 2),
        }
    anomalies += [f"the good order {number} is a dead letter" for number in sorted(unexplained)]
    return {
        "valid": not anomalies,
        "anomalies": anomalies[:20],
        "orders": len(orders),
        "bad orders": len(bad),
        "dead letters": len(letters),
        "outages": figures,
    }


def _measure_waits(
    orders: Sequence[Order], billed: Mapping[int, float], last_failures: Mapping[int, Call], outage: Outage
) -> list[float]:
    """The sorted waits of the orders that came in the outage, for a provider that worked.

    A customer with a bad order is not healthy. The next orders of that key wait from its last call on.
    """
    waits, held_until = [], dict[bytes, float]()
    for number, order in enumerate(orders):
        if order.is_bad and number in last_failures:
            held_until[order.key] = last_failures[number].at
        elif number in billed and order.provider not in outage.providers and outage.start < order.sent_at < outage.end:
            waits.append(billed[number] - max(order.sent_at, held_until.get(order.key, 0.0)))
    return sorted(waits)


def _measure_resumption(orders: Sequence[Order], billed: Mapping[int, float], outage: Outage) -> float:
    """The seconds from the outage's end until each partition has billed an order that had to wait for it."""
    resumed = dict.fromkeys({order.partition for order in orders}, math.inf)
    for number, at in billed.items():
        if (order := orders[number]).provider in outage.providers and order.sent_at < outage.end < at:
            resumed[order.partition] = min(at - outage.end, resumed[order.partition])
    return max(resumed.values())
