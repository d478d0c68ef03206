"""Keeps ``topic copy`` from bringing schema ids to a cluster where they would mean something else."""

from __future__ import annotations

from collections.abc import Sequence

from logeion.cli.kit.common import CliError, as_cli_error
from logeion.cli.kit.registry import make_registry_client
from logeion.client.codecs import SchemaDefinition, parse_registry_schema
from logeion.client.errors import RegistryError
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.client.registry.access import NoRegistryError
from logeion.client.registry.api import NO_SCHEMA, Registry
from logeion.client.registry.errands import put_with_eviction
from logeion.schemas import PayloadError, SchemaError
from logeion.schemas.framing import KEY_HEADER, VALUE_HEADER, parse_wire_format
from logeion.wire.records import Record

_UNCHECKED = "--no-schema-check copies the bytes if they are no ids, or if readers use the source's registry"
_OTHER_IDS = "a mirror copies schemas with their ids"


class SchemaCheck:
    """Compares what each id or GUID means in the registries of two clusters."""

    def __init__(self, source: Cluster, target: Cluster) -> None:
        self._registries = {
            "source": make_registry_client(source),
            "target": Registry(target, target.deadline_s, patient=False),
        }
        self._passed: dict[int | str, bool] = {}

    async def check_records(self, tp: TopicPartition, records: Sequence[Record]) -> None:
        """Raises CliError for the first id that is not known to mean the same in both clusters."""
        for record in records:
            named = dict(record.headers)
            for part, data, header in ("key", record.key, KEY_HEADER), ("value", record.value, VALUE_HEADER):
                if data is None or not (data[:1] == b"\0" or header in named):
                    continue
                try:
                    schema_id = parse_wire_format(data[:17], named.get(header)).schema_id
                except PayloadError:
                    continue
                # No registry gives out an id below 1.
                if schema_id not in self._passed and (isinstance(schema_id, str) or schema_id > 0):
                    what = f"the {part} of {tp.topic}[{tp.partition}] at offset {record.offset}"
                    await self._compare_schemas(schema_id, f"{what} seems to name schema {schema_id}")
                    put_with_eviction(self._passed, schema_id, True)

    async def _compare_schemas(self, schema_id: int | str, what: str) -> None:
        ours = await self._fetch_schema("source", schema_id, what)
        # Bytes that name no schema of the source need no registry in the target.
        theirs = await self._fetch_schema("target", schema_id, what, needs_registry=ours is not None)
        if ours is not None and theirs is None:
            raise CliError(f"{what}, which the target's registry lacks", f"{_OTHER_IDS}; {_UNCHECKED}")
        if theirs is not None and (ours is None or not _is_same_schema(ours, theirs)):
            raise CliError(f"{what}, which is another schema in the target's registry", f"{_OTHER_IDS}; {_UNCHECKED}")

    async def _fetch_schema(
        self, side: str, schema_id: int | str, what: str, *, needs_registry: bool = True
    ) -> SchemaDefinition | None:
        registry = self._registries[side]
        try:
            return await registry.resolve_references(await registry.fetch_schema(schema_id))
        except NoRegistryError:
            if not needs_registry:
                return None
            option = "--registry URL" if side == "source" else "schema.registry.url in --target-profile"
            raise CliError(
                f"{what}, but no registry of the {side} is known", f"name it by {option}; {_UNCHECKED}"
            ) from None
        except RegistryError as error:
            if error.code == NO_SCHEMA:
                return None
            shown = as_cli_error(error)
            hint = "; ".join(filter(None, [shown.hint, _UNCHECKED]))
            raise CliError(
                f"{what}, but the {side}'s registry does not tell: {shown.message}", hint, shown.exit_code
            ) from error


def _is_same_schema(ours: SchemaDefinition, theirs: SchemaDefinition) -> bool:
    """Two registries may spell one schema differently."""
    if ours == theirs:
        return True
    imports, others = dict(ours.imports), dict(theirs.imports)
    if ours.format != theirs.format or imports.keys() != others.keys():
        return False
    try:
        if parse_registry_schema(ours).normalized_text() != parse_registry_schema(theirs).normalized_text():
            return False
    except SchemaError:
        return False
    return all(_is_same_schema(imports[name], others[name]) for name in imports)
