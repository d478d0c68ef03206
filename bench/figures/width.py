"""The table of `bench.width`."""

from __future__ import annotations

from statistics import median

import msgspec

from bench.figures.text import Results, caption, median_and_range, number, table

OURS = "Logeion"
# The CPU seconds of each round, by side.
Sides = dict[str, list[float]]


class Use(msgspec.Struct):
    """One row of a result. ``size`` is the large one; a use that is done only once has no small one."""

    title: str
    size: int
    with_servers: bool
    rounds: dict[str, Sides]


def cheapest_peer(sides: Sides) -> str:
    return min((side for side in sides if side != OURS), key=lambda side: median(sides[side]))


def ratios(sides: Sides | None) -> list[float]:
    """A ratio is taken within a round, because the machine's speed drifts between them."""
    return [ours / peer for ours, peer in zip(sides[OURS], sides[cheapest_peer(sides)], strict=True)] if sides else []


def cells(use: Use) -> list[object]:
    small, large = use.rounds.get("small"), use.rounds.get("large")
    sides, count = (large, use.size) if large else (use.rounds["small"], use.size // 10)
    peer = cheapest_peer(sides)
    costs = [number(1e6 * median(sides[side]) / count) for side in (OURS, peer)]
    title = use.title + " †" * use.with_servers
    return [title, peer, count, *costs, median_and_range(ratios(large)), median_and_range(ratios(small))]


def width(found: Results) -> list[str]:
    if (result := found.get("width")) is None:
        return []
    uses = msgspec.convert(result.figures, dict[str, Use])
    head = ["use", "peer", "size", "Logeion, CPU µs each", "peer, CPU µs each", "ratio", "ratio at a tenth of the size"]
    method = f"Medians and ranges of {result.parameters['rounds']} rounds."
    peers = ", ".join(f"{name} {version}" for name, version in result.parameters["versions"].items())
    return [
        table(head, map(cells, uses.values())),
        caption([result], method, "† includes the servers' CPU time.", f"The peers use {peers}."),
    ]


TABLES = {"width": width}
