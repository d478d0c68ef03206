"""Ages, counts and lists of nodes, as messages and tables say them. Pure."""

from __future__ import annotations

from collections.abc import Collection


def format_age(ms: float, *, precise: bool = False) -> str:
    """A rounded span of time. ``precise`` adds detail below ten seconds.

    >>> [format_age(ms) for ms in (35, 1200, 119_000, 120_000, 3 * 3_600_000, 1000 * 86_400_000)]
    ['0 s', '1 s', '119 s', '2 min', '3 h', '1,000 days']
    >>> [format_age(ms, precise=True) for ms in (-5, 35, 1200, 40_000)]
    ['0 ms', '35 ms', '1.2 s', '40 s']
    """
    for unit, size in (("days", 86_400_000), ("h", 3_600_000), ("min", 60_000)):
        if ms >= 2 * size:
            return f"{ms / size:,.0f} {unit}"
    if precise and ms < 10_000:
        return f"{max(0, ms):.0f} ms" if ms < 1000 else f"{ms / 1000:.1f} s"
    return f"{ms / 1000:.0f} s"


def pluralize(noun: str, number: int) -> str:
    """The noun as it stands beside this number."""
    return noun if number == 1 else f"{noun}s"


def format_count(number: int, noun: str, *, grouped: bool = False) -> str:
    """The number and its noun. ``grouped`` separates the thousands, which suits text that no script reads.

    >>> format_count(1, "record"), format_count(1200, "record"), format_count(1200, "record", grouped=True)
    ('1 record', '1200 records', '1,200 records')
    """
    return f"{number:{',' * grouped}} {pluralize(noun, number)}"


def format_nodes(nodes: Collection[int], separator: str = ",") -> str:
    """The nodes by their ids. By default the list is written as the options of commands take it.

    >>> format_nodes([1]), format_nodes([1, 2]), format_nodes([1, 2], ", ")
    ('node 1', 'nodes 1,2', 'nodes 1, 2')
    """
    return f"{pluralize('node', len(nodes))} {separator.join(map(str, nodes))}"
