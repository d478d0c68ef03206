"""The pages of the server's settings and of the client's options."""

from __future__ import annotations

import inspect
import json
import re
from collections.abc import Iterator, Mapping

import msgspec.inspect as types

from logeion.actors.settings import hints, resources
from logeion.actors.settings.config import Config
from logeion.actors.settings.group_settings import group_setting_ranges
from logeion.actors.settings.kafka_names import ABSENT, KAFKA_SETTINGS
from logeion.cli.node.serve import DEFAULTS
from logeion.client import settings as client
from logeion.log.config import BOOLEAN, BROKER_NAMES, LIST, LONG_MAX, TOPIC_CONFIGS, TopicConfig

from .markup import code, inline, prose, span, table
from .source import fields

HEAD = ("setting", "default", "description")
AT_RUN_TIME = {
    resources.TOPIC: (
        "Topic settings",
        "Set them with `logeion topic config NAME --set KEY=VALUE`. Three\n"
        "[safety settings](shared-settings.md#safety-settings) take their defaults from the whole cluster.",
    ),
    resources.BROKER: ("Cluster settings", "Set them with `logeion cluster config`; for one broker, add `--node`."),
    resources.GROUP: (
        "Group and queue settings",
        "Set them with `logeion group config` or `logeion queue config`. The section\n"
        "[`[groups]`](#groups) of the nodes can change some defaults and ranges.",
    ),
    resources.LOGGER: (
        "Log levels",
        "Set them with `logeion cluster config --node N --loggers`. The default follows `log.level`.",
    ),
    resources.CLIENT_METRICS: ("Client metrics settings", "Kafka's admin clients can store them. They have no effect."),
}
# The tables have Kafka's defaults. A node puts these in their place.
OWN_DEFAULTS = {
    "errors.deadletterqueue.topic.name": "`dlq.<group>`",
    "errors.deadletterqueue.copy.record.enable": "`true`; `false` with ACLs",
    "logeion.flush": "[`storage.flush`](#storage)",
    "max.connections": "[`limits.connections`](#limits)",
    "max.connections.per.ip": "[`limits.connections_per_address`](#limits)",
    "min.insync.replicas": "`1`; [`2` in a new cluster](shared-settings.md#safety-settings) of 3 or more voters",
}
OF_CLIENTS = {
    client.ClientSettings: ("Connection", "For `connect`, and for a `Producer`, `Consumer` or `Admin` made directly."),
    client.SecuritySettings: ("TLS and SASL", "They belong to the connection."),
    client.RegistrySettings: ("Schema registry", "They belong to the connection."),
    client.ProducerSettings: ("Producer", "For `Client.producer` and `Producer`."),
    client.ConsumerSettings: ("Consumer", "For `Client.consume` and `Consumer`."),
    client.FetchSettings: ("Fetching", "For every consumer."),
    client.QueueSettings: ("Queue", "For `Client.queue`."),
}


def allowed(kind: types.Type) -> str:
    match kind:
        case types.IntType():
            return span(kind.ge, kind.le)
        case types.LiteralType():
            return ", ".join(map(code, sorted(kind.values)))
        case types.ListType():
            return allowed(kind.item_type)
        case types.UnionType():
            return allowed(kind.types[0])
    return ""


def described(text: str, values: str) -> str:
    return inline(text) + (f" Values: {values}." if values else "")


def node_rows(name: str, section: object) -> Iterator[tuple[str, str, str]]:
    kinds = {field.name: field.type for field in types.type_info(type(section)).fields}
    for key, field in fields(type(section)).items():
        setting, value = f"{name}.{key}", getattr(section, key)
        default = "unset" if value is None else code(json.dumps(value))
        if setting in DEFAULTS:
            default += f"; `{DEFAULTS[setting]}` with `serve`"
        yield code(setting), default, described(field.doc, allowed(kinds[key]))


def run_time_rows(configs: Mapping[str, TopicConfig]) -> Iterator[tuple[str, str, str]]:
    ranges = group_setting_ranges(Config().groups)
    for name, config in sorted(configs.items()):
        # A check says what it allows when it refuses a value.
        refusal = "" if config.type == BOOLEAN else config.check(["?"] if config.type == LIST else "?")
        values = inline(re.sub(r"^must be (one of )?", "", refusal)) if refusal.startswith("must be") else ""
        if ends := re.match(r"between (\S+) and (\d+)", values):
            values = span(*ranges.get(name, map(int, ends.groups()))) + values[ends.end() :]
        text = re.sub(r"^[a-z]+\b", lambda word: word[0].capitalize(), config.doc) + "."
        if configs is resources.BROKER_CONFIGS and BROKER_NAMES.get(name) in TOPIC_CONFIGS:
            text += f" It is the default of a topic's `{BROKER_NAMES[name]}`."
        default = "unset" if config.default == str(LONG_MAX) else code(config.default) or "empty"
        yield code(name), OWN_DEFAULTS.get(name, default), described(text, values)


def server_page() -> Iterator[str]:
    yield "# Server settings"
    yield (
        "A node reads the [node settings](#node-settings) when it starts. Those of [topics](#topic-settings), the\n"
        "[cluster](#cluster-settings) and [groups](#group-and-queue-settings) change while nodes run.\n"
        "[Settings](../operate/settings.md) explains the file, the environment and the flags."
    )
    yield "## Node settings"
    for name in Config.__struct_fields__:
        section = getattr(Config(), name)
        yield from (f"### `[{name}]`", prose(inspect.getdoc(section)), table(HEAD, node_rows(name, section)))
    for resource, (title, text) in AT_RUN_TIME.items():
        yield from (f"## {title}", text, table(HEAD, run_time_rows(resources.TABLES[resource])))
    yield "## Kafka's broker settings"
    yield (
        "The [fixtures](../recipes/replace-kafka.md) accept Kafka's names. A node's file and environment need\n"
        "Logeion's. `*` stands for the names that have no row of their own."
    )
    rows = sorted(KAFKA_SETTINGS.items(), key=lambda item: (item[1] is ABSENT, item[0]))
    yield table(("in Kafka", "in Logeion"), ((code(name), hints.format_advice(row)) for name, row in rows))


def client_page() -> Iterator[str]:
    yield "# Client options"
    yield (
        "The options are keyword arguments with kafka-python's names. Sizes are in bytes. `config` takes the same\n"
        'options by Kafka\'s dotted names: `config={"linger.ms": "5"}`.'
    )
    for kind, (title, text) in OF_CLIENTS.items():
        rows = []
        for name, field in fields(kind).items():
            description, _, default = " ".join(inline(field.doc).split()).partition(" Default: ")
            rows.append((code(name), default.removesuffix("."), f"{description} Type: `{field.type}`."))
        yield from (
            f"## {title}",
            f"{text} Signatures call them `{kind.__name__}`.",
            table(("option", *HEAD[1:]), rows),
        )
    yield "## Refused options"
    yield table(("option of other clients", "what to do"), ((code(n), inline(why)) for n, why in client.ABSENT.items()))
