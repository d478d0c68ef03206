"""Which nodes cannot be reached at their cluster ports (docs/internals/replication.md, C11). Pure.

Each failing direction is a key of the resource ``unreachable``. "1>3" says that node 1, the *witness*, cannot connect
to node 3. A release that does not know the resource keeps these records and ignores them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Set

from .image import UNREACHABLE, ConfigChanged, MetadataImage

# A witness, and the node that it cannot connect to.
Link = tuple[int, int]


def failing_links(image: MetadataImage) -> list[Link]:
    """All reports, also those of witnesses that are fenced."""
    return [parse_link(key) for key in image.config_overrides(UNREACHABLE, "")]


def parse_link(key: str) -> Link:
    """The link that this key names."""
    witness, _, node = key.partition(">")
    return int(witness), int(node)


def link_record(link: Link, *, fails: bool) -> ConfigChanged:
    """The record that adds or removes a report."""
    return ConfigChanged(resource=UNREACHABLE, name="", key=f"{link[0]}>{link[1]}", value="true" if fails else None)


def witnesses_by_node(image: MetadataImage, links: Iterable[Link]) -> dict[int, set[int]]:
    """For each node, the running nodes that cannot connect to it."""
    found: dict[int, set[int]] = {}
    for witness, node in links:
        if node in image.brokers and witness in image.brokers and witness not in image.fenced:
            found.setdefault(node, set()).add(witness)
    return found


def confirmed_nodes(image: MetadataImage, witnesses: Mapping[int, Set[int]]) -> list[int]:
    """The nodes that have two witnesses, or one if no third node runs. A single witness may be at fault itself."""
    running = image.brokers.keys() - image.fenced
    return sorted(node for node, failing in witnesses.items() if len(failing) > 1 or running - {node} <= failing)


def unreachable_nodes(image: MetadataImage) -> list[int]:
    """The nodes that lead only where no other replica can."""
    links = failing_links(image)
    return confirmed_nodes(image, witnesses_by_node(image, links)) if links else []
