"""The rules of ``logeion doctor`` for settings in which the nodes' files differ. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping

from logeion.actors.metadata.safety import FLUSH, MIN_ISR, RANKS, RETENTIONS, SAFETY_VERSION
from logeion.actors.settings.as_typed import normalize_value
from logeion.cli.node.diagnosis import Finding
from logeion.log.config import TOPIC_CONFIGS
from logeion.wording import format_nodes

# Besides the defaults of topics: the settings that decide how many copies data has, how long it stays, and who gets it.
COMPARED = (
    "topics.replication_factor",
    "groups.offsets_replication_factor",
    "groups.offsets_retention_ms",
    "groups.idle_max",
    "transactions.state_replication_factor",
    "transactions.state_min_isr",
    "tiering.url",
    "acls.enabled",
    "acls.allow_if_no_acl",
)
TOPIC_DEFAULTS, ADOPTED = "logeion.topics.configs", "logeion.safety"


def find_setting_differences(described: Mapping[int, Mapping[str, str]]) -> Iterator[Finding]:
    """``described`` has each node's answer to DescribeConfigs. Brokers other than Logeion's are left out."""
    files = {node: _startup_settings(rows) for node, rows in sorted(described.items()) if TOPIC_DEFAULTS in rows}
    adopted = next((rows[ADOPTED] for rows in described.values() if rows.get(ADOPTED)), "")
    if adopted:
        yield Finding("cluster", "safety", "ok", f"all nodes use {adopted}")
    for key in (*TOPIC_CONFIGS, *COMPARED):
        if key in RETENTIONS and len({described[node].get(f"log.{key}") for node in files}) < 2:
            continue  # the nodes share one value, which those of an upgraded cluster may not do yet
        nodes: dict[str, list[int]] = defaultdict(list)
        for node, file in files.items():
            if key in file:
                nodes[file[key]].append(node)
        if len(nodes) < 2:
            continue
        values = "; ".join(f"{value or 'empty'} on {format_nodes(some, ', ')}" for value, some in nodes.items())
        found = f"the files differ in {key}: {values}"
        advice = "give all nodes the same value, and restart those that you change"
        # A value that was set at run time may hide the difference.
        if key in RANKS and not adopted and len({described[node].get(key, files[node][key]) for node in files}) > 1:
            advice += f"; or adopt the safest value: `logeion cluster features --set {SAFETY_VERSION}=1`"
            yield Finding("cluster", "settings", "problem", f"{found}. Acknowledged records can be lost", advice)
        else:
            yield Finding("cluster", "settings", "warning", found, advice)


def _startup_settings(rows: Mapping[str, str]) -> dict[str, str]:
    """What a node was started with. The default of ``min.insync.replicas`` depends on the cluster."""
    given = {MIN_ISR: "not set", FLUSH: rows["logeion.storage.flush"]}
    given |= normalize_value("configs", dict[str, str], rows[TOPIC_DEFAULTS])
    of_topics = {key: row.format_value(given.get(key, row.default)) for key, row in TOPIC_CONFIGS.items()}
    others = {key: rows[f"logeion.{key}"] for key in COMPARED if f"logeion.{key}" in rows}
    return of_topics | others | {"acls.enabled": others.get("acls.enabled") or "false"}
