"""Judges the calls of a service with ``safe=True`` that went through deploys, an outage and a redrive."""

from __future__ import annotations

import itertools
import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import Any, NamedTuple

RESUME_S = 10.0


class Order(NamedTuple):
    key: bytes
    partition: int
    offset: int
    is_bad: bool


class Call(NamedTuple):
    at: float
    number: int
    is_billed: bool


class Span(NamedTuple):
    start: float
    end: float


def judge_service(
    orders: Sequence[Order],
    calls: Iterable[Call],
    letters: Collection[int],
    deploys: Collection[Span],
    outage: Span,
) -> dict[str, Any]:
    """An order's number is its index. ``letters`` has the number in each dead letter."""
    billed, failed, last_call = defaultdict[int, list[float]](list), dict[int, float](), dict[int, float]()
    for call in sorted(calls):
        if call.is_billed:
            billed[call.number].append(call.at)
        else:
            failed.setdefault(call.number, call.at)
        if not (call.is_billed and orders[call.number].is_bad):  # that is the redriven record
            last_call[call.number] = call.at
    bad = {number for number, order in enumerate(orders) if order.is_bad}
    anomalies = [f"order {number} was never billed" for number in range(len(orders)) if number not in billed]
    anomalies += [f"the good order {number} is a dead letter" for number in sorted(set(letters) - bad)]
    anomalies += [f"the bad order {number} is no dead letter" for number in sorted(bad - set(letters))]

    def was_behind_a_retry(order: Order, first: float, again: float) -> bool:
        """Whether a deploy met an older record of the partition that had failed, and had not ended yet."""
        return any(
            deploy.start < again
            and first < deploy.end
            and since < again
            and last_call[number] > max(first, deploy.start)
            for number, since in failed.items()
            if orders[number].partition == order.partition and orders[number].offset < order.offset
            for deploy in deploys
        )

    repeats, newest, resumed = 0, dict[bytes, float](), dict[int, float]()
    for number, order in enumerate(orders):
        if order.is_bad or not (times := billed.get(number)):
            continue
        repeats += len(times) - 1
        if not all(was_behind_a_retry(order, *pair) for pair in itertools.pairwise(times)):
            anomalies.append(f"order {number} was billed {len(times)} times, but was not behind a retry at a deploy")
        if times[0] < newest.get(order.key, 0.0):
            anomalies.append(f"order {number} was billed before an older one of its key")
        newest[order.key] = times[0]
        for at in times:
            if at > outage.end:
                resumed[order.partition] = min(at - outage.end, resumed.get(order.partition, math.inf))
    resume_s = max(resumed.get(partition, math.inf) for partition in {order.partition for order in orders})
    if resume_s > RESUME_S:
        anomalies.append(f"a partition went on only {resume_s:.1f} s after the outage")
    return {
        "valid": not anomalies,
        "anomalies": anomalies[:20],
        "orders": len(orders),
        "bad orders": len(bad),
        "dead letters": len(letters),
        "repeated bills of good orders": repeats,
        "seconds from the outage's end until all partitions went on": round(resume_s, 2),
    }
