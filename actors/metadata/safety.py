"""The safety settings: the defaults of topics on which leaders, followers and the Controller must agree. Pure.

The metadata log has what each node's file says of them, as the resource ``safety`` with the node's id. An empty value
means that the file has none. The name "" has the cluster's defaults, which it got when it was created. From
``safety.version`` 1 on, all nodes use the safest value that any node has (docs/internals/replication.md, C9).

The files' retention and cleanup policy are there too. They need no level, because older releases ignore these keys.
For a retention, the name "" has what removed nodes have left behind.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from typing import NamedTuple

from logeion.log.config import TOPIC_CONFIGS
from logeion.wording import format_nodes

SAFETY, SAFETY_VERSION = "safety", "safety.version"
MIN_ISR, UNCLEAN, FLUSH = "min.insync.replicas", "unclean.leader.election.enable", "logeion.flush"

# For each safety setting, the rank of a value: the higher, the safer.
RANKS: dict[str, Callable[[str], int]] = {
    MIN_ISR: int,
    UNCLEAN: ("true", "false").index,
    FLUSH: ("os", "interval", "ack").index,
}

RETENTIONS, POLICY = ("retention.ms", "retention.bytes"), "cleanup.policy"
REPORTED = (*RANKS, *RETENTIONS, POLICY)
# Set under the name "" while a file's retention may shorten that of a node whose file has none. An upgraded cluster
# gets it only once that shortens nothing: in older releases, each node has obeyed its own file.
SHARED = "retention.shared"

# The keys that are set, by the kind and the name of their resource.
Configs = Mapping[tuple[str, str], Mapping[str, str]]


class Adopted(NamedTuple):
    """The cluster's value of a setting, the nodes that have this value, and those that have a less safe one."""

    value: str
    nodes: list[int]
    overruled: list[int]

    def __str__(self) -> str:
        if not self.overruled:
            return self.value
        source = format_nodes(self.nodes, ", ") if self.nodes else "a removed node"
        return f"{self.value} (from {source}; less safe on {format_nodes(self.overruled, ', ')})"


def defaults_for_cluster_size(nodes: int) -> dict[str, str]:
    """The defaults of a cluster that begins with this number of nodes, where they are safer than Kafka's."""
    return {MIN_ISR: "2"} if nodes >= 3 else {}


def settings_to_report(defaults: Mapping[str, str]) -> dict[str, str]:
    """What a node with these defaults of topics reports."""
    return {key: TOPIC_CONFIGS[key].format_value(defaults[key]) if key in defaults else "" for key in REPORTED}


def files_by_node(configs: Configs) -> dict[int, Mapping[str, str]]:
    """What the nodes have reported. An older Controller that unregisters a node removes only the keys of ``RANKS``."""
    files = {int(name): file for (kind, name), file in configs.items() if kind == SAFETY and name and MIN_ISR in file}
    return dict(sorted(files.items()))


def cleanup_policy(file: Mapping[str, str]) -> str:
    """The policy of a reported file, in one spelling."""
    return ",".join(sorted((file[POLICY] or TOPIC_CONFIGS[POLICY].default).split(",")))


def cleanup_policies(files: Mapping[int, Mapping[str, str]]) -> dict[int, str]:
    """The policy of each node that has reported one."""
    return {node: cleanup_policy(file) for node, file in files.items() if POLICY in file}


def retention_rank(key: str, value: str) -> float:
    """The longer, the higher. No value counts as Kafka's default."""
    amount = int(value or TOPIC_CONFIGS[key].default)
    return math.inf if amount < 0 else amount


def longest_retentions(configs: Configs, node: int | None, own: Mapping[str, str]) -> dict[str, Adopted]:
    """The retentions that this node takes from the nodes' files. A key that no file has chosen is absent.

    ``own`` is the node's file. It replaces the node's report, which comes only after the start.
    """
    files, cluster = files_by_node(configs), configs.get((SAFETY, ""), {})
    mine = settings_to_report(own)
    if node is not None:
        files[node] = mine
    found = {}
    for key in RETENTIONS:
        chosen = {other: file[key] for other, file in files.items() if file.get(key)}
        values = filter(None, (*chosen.values(), mine[key], cluster.get(key)))
        longest = max(values, key=lambda value: retention_rank(key, value), default="")
        if longest and (SHARED in cluster or retention_rank(key, longest) >= retention_rank(key, mine[key])):
            nodes = [other for other, value in chosen.items() if value == longest]
            found[key] = Adopted(longest, nodes, [other for other in files if other not in nodes])
    return found


def values_by_node(configs: Configs, key: str, default: str = "") -> dict[int, str]:
    """Each node's own value: set at run time, or in its file, or ``default``, or Kafka's default."""
    row, found = TOPIC_CONFIGS[key], {}
    for (resource, name), file in configs.items():
        if resource == SAFETY and name and key in file:
            run_time = {**configs.get(("broker", ""), {}), **configs.get(("broker", name), {})}
            found[int(name)] = row.format_value(run_time.get(row.broker) or file[key] or default or row.default)
    return dict(sorted(found.items()))


def safest_settings(configs: Configs) -> dict[str, Adopted]:
    """The safest value of each setting. There is none before the first node has reported its file."""
    found = {}
    for key, rank in RANKS.items():
        if values := values_by_node(configs, key, configs.get((SAFETY, ""), {}).get(key, "")):
            safest = max(values.values(), key=rank)
            nodes = [node for node, value in values.items() if value == safest]
            found[key] = Adopted(safest, nodes, [node for node in values if node not in nodes])
    return found


def format_settings(settings: Mapping[str, Adopted]) -> str:
    """One line for operators."""
    return ", ".join(f"{key}={setting}" for key, setting in settings.items())
