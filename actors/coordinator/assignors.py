"""Server-side assignment (KIP-848): ``range`` and ``uniform``, both sticky, both deterministic. Pure.

Input: what each member subscribes to, the partitions of each topic, what each member had before. Output: a target of
(topic id, partition) by member. Every partition of a subscribed topic gets exactly one owner.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Mapping
from functools import cache
from operator import itemgetter

Partitions = set[tuple[str, int]]
Assignor = Callable[[Mapping[str, set[str]], Mapping[str, int], Mapping[str, Partitions]], dict[str, Partitions]]


def assign_uniform(
    subscriptions: Mapping[str, set[str]], topics: Mapping[str, int], previous: Mapping[str, Partitions]
) -> dict[str, Partitions]:
    """Spread the partitions of all topics as evenly as the subscriptions allow, and move as few as that needs."""
    target: dict[str, Partitions] = {member: set() for member in subscriptions}
    free: list[tuple[str, int]] = []
    owners: dict[tuple[str, int], str] = {}
    for member in sorted(previous):
        for partition in previous[member]:
            owners.setdefault(partition, member)
    for topic in sorted(topics):
        for number in range(topics[topic]):
            owner = owners.get((topic, number))
            if owner is not None and topic in subscriptions.get(owner, ()):
                target[owner].add((topic, number))
            else:
                free.append((topic, number))
    subscribers = _subscribers_by_topic(subscriptions)
    loads = _Loads(target)
    for topic, number in free:
        if topic in subscribers:
            target[loads.least_loaded_member(subscribers[topic])].add((topic, number))
    _balance_assignment(target, subscribers)
    return target


def _subscribers_by_topic(subscriptions: Mapping[str, set[str]]) -> dict[str, frozenset[str]]:
    """The members of each topic that has any. Topics with the same members share one set."""
    alike: dict[frozenset[str], list[str]] = {}
    for member, wanted in subscriptions.items():
        alike.setdefault(frozenset(wanted), []).append(member)
    kinds: dict[str, list[int]] = {}
    for number, topics in enumerate(alike):
        for topic in topics:
            kinds.setdefault(topic, []).append(number)
    members = list(alike.values())
    united = cache(lambda *numbers: frozenset(member for number in numbers for member in members[number]))
    return {topic: united(*numbers) for topic, numbers in kinds.items()}


class _Loads:
    """Finds the member with the fewest partitions in ``target``. A heap corrects an entry when it comes to the top."""

    def __init__(self, target: Mapping[str, Partitions]) -> None:
        self._target = target
        self._heaps: dict[frozenset[str], list[tuple[int, str]]] = {}

    def least_loaded_member(self, members: frozenset[str]) -> str:
        heap = self._heaps.get(members)
        if heap is None:
            heap = self._heaps[members] = sorted((len(self._target[member]), member) for member in members)
        while (load := len(self._target[member := heap[0][1]])) != heap[0][0]:
            heapq.heapreplace(heap, (load, member))
        return member


def _balance_assignment(target: dict[str, Partitions], subscribers: Mapping[str, frozenset[str]]) -> None:
    """Move single partitions from the fullest to the emptiest member that may have them, as long as that helps."""
    moved = True
    while moved:
        moved, loads = False, _Loads(target)
        givers = sorted((-len(partitions), member) for member, partitions in target.items())
        # Each giver offers each partition once in a round: topics by name, and their highest partitions first.
        offers = cache(lambda member: iter(sorted(sorted(target[member], reverse=True), key=itemgetter(0))))
        least = min(map(len, target.values()), default=0)
        while givers and -givers[0][0] > least + 1:
            _, giver = heapq.heappop(givers)
            for partition in offers(giver):
                taker = loads.least_loaded_member(subscribers[partition[0]])
                if len(target[giver]) - len(target[taker]) > 1:
                    target[giver].remove(partition)
                    target[taker].add(partition)
                    heapq.heappush(givers, (-len(target[giver]), giver))
                    moved = True
                    break


def assign_range(
    subscriptions: Mapping[str, set[str]], topics: Mapping[str, int], previous: Mapping[str, Partitions]
) -> dict[str, Partitions]:
    """Give consecutive partitions of each topic to its subscribers, so that equal topics are split alike.

    Members keep their place in the order as long as they stay: an old member sorts by the partitions it had.
    """
    target: dict[str, Partitions] = {member: set() for member in subscriptions}

    @cache
    def member_sort_key(member: str) -> tuple[int, int, str]:
        had = [number for _, number in previous.get(member, ())]
        return (0, min(had), member) if had else (1, 0, member)

    subscribers, ordered = (
        _subscribers_by_topic(subscriptions),
        cache(lambda members: sorted(members, key=member_sort_key)),
    )
    for topic in sorted(topics):
        members = ordered(subscribers.get(topic, frozenset()))
        if not members:
            continue
        share, more = divmod(topics[topic], len(members))
        at = 0
        for index, member in enumerate(members[: topics[topic]]):
            count = share + (index < more)
            target[member].update((topic, number) for number in range(at, at + count))
            at += count
    return target


ASSIGNORS: dict[str, Assignor] = {"uniform": assign_uniform, "range": assign_range}
DEFAULT = "uniform"
