"""Large requests of every API, made from the schemas: one array is long, and the other fields are plausible."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from logeion.wire.apis import Api, Struct
from logeion.wire.plan import Field, wire_fields_for_version

Path = tuple[str, ...]

# The last versions that name topics by name, and that clients send.
VERSIONS = {"Produce": 12, "Fetch": 12, "OffsetCommit": 9, "OffsetFetch": 9, "AddPartitionsToTxn": 3}
PARTITION_FIELDS = {"index", "partition", "partition_index", "partitions", "partition_indexes"}
PLAUSIBLE: dict[str, Any] = {
    **dict.fromkeys(("timeout_ms", "session_timeout_ms", "rebalance_timeout_ms", "transaction_timeout_ms"), 60_000),
    **dict.fromkeys(("acks", "num_partitions", "replication_factor", "mechanism", "min_bytes"), 1),
    **dict.fromkeys(("resource_type", "resource_type_filter", "resource_types", "count"), 2),
    **dict.fromkeys(("resource_pattern_type", "pattern_type_filter", "operation", "permission_type"), 3),
    **dict.fromkeys(("principal", "principal_filter"), "User:u"),
    **dict.fromkeys(("host", "host_filter"), "*"),
    **dict.fromkeys(("salt", "salted_password"), bytes(32)),
    "iterations": 4096,
    "timestamp": -1,
    "partition_max_bytes": 1 << 20,
    "entity_type": "user",
    "include_synonyms": True,
    "allow_auto_topic_creation": False,
}
NAMED_THOUGH_NULLABLE = {"name", "entity_name", "resource_name_filter"}


def version_of(api: Api) -> int:
    return VERSIONS.get(api.name, api.max_version)


def arrays(kind: type[Struct], version: int) -> Iterator[Path]:
    """The path to each array of a message, outer arrays first."""
    for field in wire_fields_for_version(kind, version):
        if field.present and field.array:
            yield (field.name,)
            yield from ((field.name, *rest) for rest in (arrays(field.struct, version) if field.struct else ()))


def filled(api: Api, path: Path, count: int, given: Mapping[str, Any] = {}) -> Struct:
    """A request with ``count`` elements at ``path``. Strings are n0, n1, …; partitions are 0, 1, ….

    ``given`` has values by the field's name, or under "strings" and "numbers". A function gets the element's number.
    """

    def value(field: Field) -> Any:
        if field.name in given:
            return given[field.name]
        plausible = PLAUSIBLE.get(field.name)
        if field.kind == "string" and not isinstance(plausible, str):
            named = field.array or not field.nullable or field.name in NAMED_THOUGH_NULLABLE
            return given.get("strings", "n{}".format) if named else None
        if plausible is None and (field.array or field.name in PARTITION_FIELDS):
            return given.get("numbers", int)
        return plausible

    def structs(kind: type[Struct], path: Path, many: int) -> list[Struct]:
        values = {}
        for field in wire_fields_for_version(kind, version_of(api)):
            if path[:1] == (field.name,) and field.struct:
                values[field.name] = structs(field.struct, path[1:], 1 if path[1:] else count)
            elif path[:1] == (field.name,):
                item = value(field)
                values[field.name] = [*map(item, range(count))] if callable(item) else [item] * count
            elif field.present and (field.name in given or not field.array):
                item = value(field)
                if item is not None or field.nullable:
                    values[field.name] = item
        varying = [(name, value) for name, value in values.items() if callable(value)]
        made = [kind(**values) for _ in range(many)]
        for name, item in varying:
            for number, struct in enumerate(made):
                setattr(struct, name, item(number))
        return made

    return structs(api.request, path, 1)[0]
