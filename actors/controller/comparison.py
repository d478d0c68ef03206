"""Which replica may lead after its node has started again (docs/internals/replication.md, C8). Pure.

Every member of the ELR once had all committed records. But while a node was down, its disk may have been damaged or
rolled back, and nothing on that disk can prove the contrary. Of two members at most one is bad, so the member whose log
reaches further has all committed records.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from ..metadata.image import LogEnd

Rank = tuple[bool, int, int, int]


def rank_by_log_end(ends: Sequence[LogEnd], epoch_gap: tuple[int, int] | None) -> dict[int, Rank]:
    """A rank for each node: the newer last epoch wins, then the later end.

    A log that ends in the ``epoch_gap`` is outdated, however new its epoch is. Deleted records do not count: a log
    that retention has emptied has no last epoch.
    """
    start = max((log.start for log in ends), default=0)
    low, high = epoch_gap or (0, 0)
    return {
        log.node: (not low < log.epoch < high, *((log.epoch, log.end) if log.end > start else (-1, -1)), log.start)
        for log in ends
    }


def sort_by_rank(nodes: Sequence[int], ranked: dict[int, Rank]) -> list[int]:
    """These nodes by their ranks. Nodes without a rank come last, and equal nodes keep their order."""
    return sorted(nodes, key=lambda node: ranked.get(node, ()), reverse=True)


def provably_complete_replicas(elr: Sequence[int], restarted: Collection[int], ranked: dict[int, Rank]) -> list[int]:
    """The members that kept running, and then those whose logs reach as far as another member's log."""
    reported = [node for node in sort_by_rank(elr, ranked) if node in ranked]
    winners = [node for node in reported if any(ranked[node] >= ranked[other] for other in reported if other != node)]
    return [node for node in elr if node not in restarted] + winners
