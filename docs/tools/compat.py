"""The page of ``logeion.compat.kafka``. kafka-python has its own manual, so this page has only the differences."""

from __future__ import annotations

import importlib
from collections.abc import Iterable, Iterator
from textwrap import fill

from .markup import code, inline, table
from .python_api import doc, is_internal, methods_of, offered
from .source import fields

MODULE = "logeion.compat.kafka"
# For each class, the members whose docstrings say what a user of kafka-python would not expect.
DIFFERENT = {
    "KafkaConsumer": ("bootstrap_connected", "close", "commit", "commit_async", "group_metadata", "metrics"),
    "KafkaProducer": ("bootstrap_connected", "commit_transaction", "metrics"),
    "KafkaAdminClient": ("alter_group_offsets",),
    "ConsumerRebalanceListener": (),
    "ConsumerRecord": ("leader_epoch", "timestamp_type", "checksum"),
    "ConsumerGroupMetadata": ("state",),
}


def listed(title: str, names: Iterable[str]) -> str:
    found = ", ".join(map(code, names))
    return fill(f"{title}: {found}.", 120) if found else ""


def of_class(name: str, kind: type) -> Iterator[str]:
    methods = {n: method for n, method in sorted(methods_of(kind).items()) if n[0] != "_" and not is_internal(method)}
    texts = {n: inline(field.doc) for n, field in fields(kind).items()} | {n: doc(m) for n, m in methods.items()}
    yield from (f"## class `{name}`", doc(kind), listed("Methods", methods))
    yield table(("member", "here"), ((code(member), texts[member]) for member in DIFFERENT[name]))


def page() -> Iterator[str]:
    names = offered(MODULE)
    yield f"# Differences from kafka-python: `{MODULE}`"
    yield doc(importlib.import_module(MODULE))
    yield "This page lists the names and methods that exist. kafka-python's manual describes them."
    yield listed("Names", names)
    for name in DIFFERENT:
        yield from of_class(name, names[name])
    yield from (f"## `{MODULE}.admin`", doc(importlib.import_module(f"{MODULE}.admin")))
    yield listed("Names", offered(f"{MODULE}.admin"))
    errors = offered(f"{MODULE}.errors")
    aliases = {name: kind.__name__ for name, kind in errors.items() if name != kind.__name__}
    yield from (f"## `{MODULE}.errors`", doc(importlib.import_module(f"{MODULE}.errors")))
    yield listed("Names", (name for name in errors if name not in aliases))
    yield "These names stand for [Logeion's classes](errors.md), so a traceback shows the other name:"
    yield table(("kafka-python", "Logeion"), ((code(name), code(ours)) for name, ours in aliases.items()))
