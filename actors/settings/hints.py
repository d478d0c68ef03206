"""What errors and warnings say to a user who gives a setting by Kafka's name. Pure."""

from __future__ import annotations

import contextlib
import difflib
import re
from collections.abc import Mapping
from fnmatch import fnmatchcase

from logeion.log.config import TOPIC_CONFIGS

from .kafka_names import KAFKA_SETTINGS, Equivalent, find_equivalent_setting, to_dotted_name

# Kafka's clients have settings that begin so, too.
_ALSO_OF_CLIENTS = (
    "cluster.id",
    "compression.",
    "confluent.",
    "connections.max.idle.",
    "fetch.max.",
    "max.message.bytes",
    "metric.",
    "socket.send.",
    "socket.receive.",
    "ssl.key",
    "ssl.trust",
)
# The clients of a single node do not notice that these are ignored: roles, replication, internal topics and tuning.
_HARMLESS_FOR_ONE_NODE = """
    node.id broker.* reserved.broker.max.id cluster.id process.roles controller.* controlled.shutdown.* zookeeper.*
    inter.broker.* security.inter.broker.protocol sasl.mechanism.*.protocol replica.* *.replication.factor
    auto.leader.rebalance.enable leader.imbalance.* offsets.topic.* transaction.state.log.* share.coordinator.*
    metadata.log.* log.dir log.dirs *.threads* num.replica.fetchers socket.*.buffer.bytes queued.max.requests
    *.purgatory.* metric.reporters confluent.balancer.* confluent.license.* confluent.metrics.* confluent.support.*
    delete.topic.enable=true
"""
_OTHER_UNIT = re.compile(r"\.(d|days?|h|hrs?|hours?|mins?|minutes?|s|secs?|seconds?)$")
_OTHER_SIZE = re.compile(r"\.([kmgt]i?b|[a-z]+bytes|size)$")


def format_advice(row: Equivalent, value: str | None = None, *, to_node: bool = True) -> str:
    """What to write instead. It shows a value only if that differs from the given one, so it shows no password."""
    if not row.ours:
        return row.note
    place = " in `topics.configs`" if row.is_topic_config and to_node else ""
    if row.note and value is not None:
        with contextlib.suppress(ValueError):
            return f"set `{row.ours}={row.convert(value)}`{place}"
    return f"set `{row.ours}`{place}" + (f", {row.note}" if row.note else "")


def node_setting_hint(name: str, value: object) -> str:
    """The end of an error about an unknown name in a node's file or environment. Empty if it is not Kafka's."""
    # TOML reads a dotted name as tables inside tables.
    while isinstance(value, Mapping) and value:
        key, value = next(iter(value.items()))
        name = f"{name}.{key}"
    for known in (to_dotted_name(name), to_dotted_name(name).partition(".")[2]):
        if row := Equivalent(known) if known in TOPIC_CONFIGS else find_equivalent_setting(known):
            return f"; {known} is Kafka's name: {format_advice(row, str(value))}"
    return ""


def topic_setting_hint(name: str, value: str | None = None) -> str:
    """The end of an error about an unknown topic setting.

    The nearest spelling alone would delete records: for log.retention.ms it is local.retention.ms, and for
    log.retention.hours it has another unit.
    """
    if (row := find_equivalent_setting(name)) and not row.is_topic_config:
        return f"; in Kafka it is a setting of brokers: {format_advice(row, value)}"
    if row and row.note:
        return f"; {format_advice(row, value, to_node=False)}"
    # These times are short. As a topic's retention, they would delete its records.
    for word, other in (("check", "log.retention.check.interval.ms"), ("offset", "offsets.retention.minutes")):
        if word in to_dotted_name(name) and "reten" in to_dotted_name(name):
            return f"; the nearest is {other}, a setting of Kafka's brokers: {format_advice(KAFKA_SETTINGS[other])}"
    in_bytes, has_other_size = _OTHER_SIZE.subn(".bytes", to_dotted_name(name))
    in_ms, has_other_unit = _OTHER_UNIT.subn(".ms", in_bytes)
    meant = {key: row.ours for key, row in KAFKA_SETTINGS.items() if row.is_topic_config}
    meant |= {to_dotted_name(key): key for key in TOPIC_CONFIGS}
    close = difflib.get_close_matches(in_ms, [key for key in meant if "local" not in key or "loc" in in_ms], n=1)
    if not close:
        return ""
    if meant[close[0]].endswith(".ms") and (has_other_unit or not in_ms.endswith((".ms", ".msec"))):
        return f"; the nearest setting is {meant[close[0]]}, in milliseconds"
    if meant[close[0]].endswith(".bytes") and has_other_size:
        return f"; the nearest setting is {meant[close[0]]}, in bytes"
    return f"; did you mean {meant[close[0]]}?"


def format_unknown_topic_config(name: str, value: str | None = None) -> str:
    """The whole error, which begins with Kafka's phrase."""
    return f"Unknown topic config name: {repr(name)[1:-1]}{topic_setting_hint(name, value)}"


def dynamic_broker_config_hint(name: str, value: str | None, *, of_node: bool) -> str:
    """What to do about a name that running brokers do not accept. ``of_node``: it is a node's own setting."""
    restart = "in each node's file or LOGEION_… environment, and restart the node"
    if of_node:
        return f"set it {restart}"
    row = Equivalent(name) if name in TOPIC_CONFIGS else find_equivalent_setting(name)
    if row is None:
        return "Logeion has no such setting"
    if not row.is_topic_config:
        return f"{format_advice(row, value)} {restart}" if row.ours else row.note
    if default := TOPIC_CONFIGS[row.ours].broker:
        return format_advice(row._replace(ours=default), value, to_node=False)
    return "set it on each topic"


def ignored_variable_warnings(environment: Mapping[str, str], *, is_alone: bool = False) -> list[str]:
    """A warning that names all variables for Kafka's brokers. If the node ``is_alone``, harmless ones get another."""
    rows = {
        name: row
        for name in sorted(environment)
        if (name.startswith("KAFKA_") or (name.startswith("LOGEION_") and "__" not in name))
        # For a service such as kafka-zookeeper, Kubernetes sets variables itself.
        and not re.search(r"_SERVICE_|(?<!_ADVERTISED)_PORT(_|$)", name)
        and (row := find_equivalent_setting(name))
    }
    if all(to_dotted_name(name).startswith(_ALSO_OF_CLIENTS) for name in rows):
        return []
    harmless = [name for name in rows if is_alone and _is_harmless_for_one_node(name, environment[name])]
    warnings = []
    if each := [f"{name} ({format_advice(rows[name], environment[name])})" for name in rows if name not in harmless]:
        warnings.append(
            f"Kafka's variables have no effect{', so the node may behave unlike Kafka' * is_alone}: {', '.join(each)}. "
            "A setting section.key has the variable LOGEION_SECTION__KEY"
        )
    if harmless:
        warnings.append(f"Kafka's variables have no effect, which is harmless for one node: {', '.join(harmless)}")
    return warnings


def _is_harmless_for_one_node(name: str, value: str) -> bool:
    forms = to_dotted_name(name), f"{to_dotted_name(name)}={value.strip().lower()}"
    return any(fnmatchcase(forms["=" in pattern], pattern) for pattern in _HARMLESS_FOR_ONE_NODE.split())
