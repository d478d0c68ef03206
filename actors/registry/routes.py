"""The routes of Confluent's REST API, each with the right that it needs. All raise ``RegistryError``."""

from __future__ import annotations

import uuid
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple
from urllib.parse import unquote

from logeion.builds import kept
from logeion.schemas import FORMATS, LEVELS
from logeion.schemas.errors import shorten_text
from logeion.wire.acls import Operation

from ..runtime.cluster.permissions import ALTER_CONFIGS, DELETE, DESCRIBE, WRITE
from . import changes, machine
from .calls import DEFAULT_CONTEXT, Call, validate_subject_name
from .errors import Code, RegistryError
from .records import ID_MAX, Content, SchemaFields, Version
from .registry import Asked, Registry
from .store import LATEST, LEVEL, MODES, NORMALIZE, POLICY, VALIDATE, Store

# The most schemas in one answer.
SCHEMAS_MAX = 1_000
# The fields of a config, with their values.
CHOICES: dict[str, tuple[object, ...]] = {
    "compatibility": LEVELS,
    POLICY: ("STRICT", "LENIENT"),
    NORMALIZE: (True, False),
    VALIDATE: (True, False),
}

Handler = Callable[[Registry, Call], Awaitable[Any]]
LookUp = Callable[[Registry, Call, Store], Awaitable[Any]]


class Bare(NamedTuple):
    """An answer that is this text, and not a JSON string of it."""

    text: str


class Route(NamedTuple):
    """``need`` is the right on the subject in the path, or on the cluster for a path without a subject."""

    method: str
    path: str
    handler: Handler
    need: Operation | None = None

    def authorize(self, call: Call) -> None:
        """Check the client's right, before the request's body is read."""
        if self.need is not None:
            call.require_permission(self.need, call.optional_subject)


def make_read_handler(look_up: LookUp) -> Handler:
    """The handler that answers from the newest store."""
    return lambda registry, call: registry.replica.query_latest_store(partial(look_up, registry, call))


def make_id_lookup_handler(look_up: LookUp) -> Handler:
    """``make_read_handler`` for an id or a GUID. Schemas never change, so a copy with it need not ask the writer."""

    def handler(registry: Registry, call: Call) -> Awaitable[Any]:
        store = registry.replica.store
        known = any(call.may_read_subject(version.subject) for version in store.versions_by_identity(call.id_or_guid))
        return (
            look_up(registry, call, store)
            if known and not call.query_flag("fetchMaxId")
            else make_read_handler(look_up)(registry, call)
        )

    return handler


async def _format_schema(registry: Registry, call: Call, store: Store, version: Version) -> str:
    serialized = call.query.get("format", "").lower() == "serialized"
    return await registry.serialize_schema(store, version) if serialized else version.content.text


async def _version_response(registry: Registry, call: Call, store: Store, version: Version) -> dict[str, Any]:
    return {**version.json_fields(), "schema": await _format_schema(registry, call, store, version)}


def _constant_handler(answer: object) -> Handler:
    async def handler(registry: Registry, call: Call) -> object:
        return answer

    return handler


async def _get_server_version(registry: Registry, call: Call) -> object:
    return {"version": kept.version(), "commitId": "logeion"}


async def _get_cluster_ids(registry: Registry, call: Call) -> object:
    clusters = {"kafka-cluster": registry.replica.cluster_id, "schema-registry-cluster": "schema-registry"}
    return {"id": "", "scope": {"path": [], "clusters": clusters}}


# Schemas


def _visible_versions_by_id(call: Call, store: Store) -> list[Version]:
    """The versions with the path's id or GUID that the client may read."""
    if not (versions := store.versions_by_identity(call.id_or_guid)):
        raise RegistryError(Code.NO_SCHEMA, f"there is no schema {shorten_text(str(call.id_or_guid))}")
    if not (seen := [version for version in versions if call.may_read_subject(version.subject)]):
        message = f"{call.rights.principal} lacks the DESCRIBE permission on the topics of this schema's subjects"
        raise RegistryError(Code.NO_RIGHT, message)
    return seen


async def _get_schema(registry: Registry, call: Call, store: Store) -> dict[str, Any]:
    version = _visible_versions_by_id(call, store)[-1]
    text = await _format_schema(registry, call, store, version)
    return {"id": version.id, "guid": version.guid, **version.content.json_fields(), "schema": text}


async def _get_schema_by_id(registry: Registry, call: Call, store: Store) -> object:
    """With one version that has the schema: if possible one of ``?subject``, and a live one."""
    subject = call.query.get("subject", "").removeprefix(DEFAULT_CONTEXT)
    version = min(
        _visible_versions_by_id(call, store),
        key=lambda each: (each.subject != subject, each.deleted, each.subject, -each.number),
    )
    highest = {"maxId": store.highest_id} if call.query_flag("fetchMaxId") else {}
    return {
        "subject": version.subject,
        "version": version.number,
        **await _get_schema(registry, call, store),
        **highest,
    }


async def _get_schema_text(registry: Registry, call: Call, store: Store) -> Bare:
    return Bare(await _format_schema(registry, call, store, _visible_versions_by_id(call, store)[-1]))


def _subject_version_pairs(call: Call, store: Store) -> list[tuple[str, int]]:
    versions = _visible_versions_by_id(call, store)
    return sorted(
        (version.subject, version.number) for version in versions if call.query_flag("deleted") or not version.deleted
    )


async def _list_schema_subjects(registry: Registry, call: Call, store: Store) -> object:
    return call.paginate(list(dict.fromkeys(subject for subject, _ in _subject_version_pairs(call, store))))


async def _list_schema_versions(registry: Registry, call: Call, store: Store) -> object:
    return [
        {"subject": subject, "version": number}
        for subject, number in call.paginate(_subject_version_pairs(call, store))
    ]


def _subject_names(call: Call, store: Store) -> list[str]:
    # ":*:" stands for all contexts.
    prefix = call.query.get("subjectPrefix", "").removeprefix(":*:").removeprefix(DEFAULT_CONTEXT)
    deleted, only_deleted = call.query_flag("deleted"), call.query_flag("deletedOnly")
    found = []
    for subject, versions in store.subjects.items():
        if subject.startswith(prefix) and call.may_read_subject(subject):
            lives = not all(version.deleted for version in versions.values())
            if not lives if only_deleted else lives or deleted:
                found.append(subject)
    return sorted(found)


async def _list_schemas(registry: Registry, call: Call, store: Store) -> object:
    deleted, first = call.query_flag("deleted"), -1 if call.query_flag("latestOnly") else 0
    every = [
        version
        for subject in _subject_names(call, store)
        for version in store.list_versions(subject, deleted=deleted)[first:]
    ]
    return [await _version_response(registry, call, store, version) for version in call.paginate(every, SCHEMAS_MAX)]


# Subjects


async def _list_subjects(registry: Registry, call: Call, store: Store) -> object:
    return call.paginate(_subject_names(call, store))


async def _list_versions(registry: Registry, call: Call, store: Store) -> object:
    only_deleted = call.query_flag("deletedOnly")
    versions = store.require_versions(call.subject, deleted=only_deleted or call.query_flag("deleted"))
    return call.paginate([version.number for version in versions if version.deleted or not only_deleted])


def _requested_version(call: Call, store: Store) -> Version:
    return store.require_version(call.subject, call.version, deleted=call.query_flag("deleted"))


async def _get_version(registry: Registry, call: Call, store: Store) -> object:
    return await _version_response(registry, call, store, _requested_version(call, store))


async def _get_version_text(registry: Registry, call: Call, store: Store) -> Bare:
    return Bare(await _format_schema(registry, call, store, _requested_version(call, store)))


async def _list_referencing_ids(registry: Registry, call: Call, store: Store) -> object:
    referrers = store.referencing_versions(
        store.require_version(call.subject, call.version, deleted=call.version != LATEST)
    )
    shown = [version for version in referrers if call.query_flag("deleted") or not version.deleted]
    return call.paginate(sorted({version.id for version in shown if call.may_read_subject(version.subject)}))


def _requested_schema(call: Call, fields: SchemaFields, content: Content) -> Asked:
    return Asked(content, call.query_flag(NORMALIZE), fields.metadata is not None, fields.rule_set is not None)


async def _look_up_schema(registry: Registry, call: Call, store: Store) -> object:
    version = await registry.find_version(
        store, call.subject, _requested_schema(call, *call.parse_schema()), deleted=call.query_flag("deleted")
    )
    return await _version_response(registry, call, store, version)


async def _register_schema(registry: Registry, call: Call) -> object:
    validate_subject_name(call.subject)
    fields, content = call.parse_schema()
    # Clients send 0 or -1 for an id or a version that they leave to the registry.
    schema_id, number = max(fields.id or 0, 0), max(fields.version or 0, 0)
    if max(schema_id, number) > ID_MAX:
        raise RegistryError(Code.BAD_VERSION, f"no id and no version may be above {ID_MAX}")
    if schema_id:
        # Ids are shared by all subjects.
        call.require_permission(ALTER_CONFIGS, None)
        version = await registry.write_version(
            changes.Import(call.subject, content, schema_id, number, _parse_guid(fields))
        )
    else:
        version = await registry.register_schema(call.subject, _requested_schema(call, fields, content), number)
    return await _version_response(registry, call, registry.replica.store, version)


def _parse_guid(fields: SchemaFields) -> str:
    try:
        return str(uuid.UUID(fields.guid)) if fields.guid else ""
    except ValueError:
        raise RegistryError(Code.BAD_SCHEMA, "the guid is no UUID") from None


async def _check_compatibility(registry: Registry, call: Call) -> object:
    _, content = call.parse_schema()
    # A verdict must not come from an old copy.
    await registry.replica.catch_up_with_writer()
    store = registry.replica.store
    if "version" not in call.names:
        versions = machine.versions_to_check(store, call.subject)
    else:
        versions = (
            store.list_versions(call.subject)[-1:] if call.version == LATEST else [_requested_version(call, store)]
        )
    reasons = await registry.check_compatibility(store, call.subject, content, versions)
    return {"is_compatible": not reasons, **({"messages": reasons} if call.query_flag("verbose") else {})}


async def _delete_subject(registry: Registry, call: Call) -> object:
    return await registry.replica.submit_change(changes.DeleteSubject(call.subject, call.query_flag("permanent")))


async def _delete_version(registry: Registry, call: Call) -> object:
    return await registry.replica.submit_change(
        changes.DeleteVersion(call.subject, call.version, call.query_flag("permanent"))
    )


# Configs and modes


def _require_subject_setting(call: Call, own: dict[str | None, Any], code: Code, what: str) -> None:
    if (
        call.optional_subject is not None
        and call.optional_subject not in own
        and not call.query_flag("defaultToGlobal")
    ):
        raise RegistryError(code, f"subject '{shorten_text(call.subject)}' has no {what} of its own")


async def _get_config(registry: Registry, call: Call, store: Store) -> object:
    _require_subject_setting(call, store.configs, Code.NO_CONFIG, "config")
    return store.effective_config(call.optional_subject)


async def _get_mode(registry: Registry, call: Call, store: Store) -> object:
    _require_subject_setting(call, store.modes, Code.NO_MODE, "mode")
    return {"mode": store.effective_mode(call.optional_subject)}


def _validate_choice(name: str, value: object, choices: tuple[object, ...], code: Code) -> object:
    chosen = value.upper() if isinstance(value, str) else value
    if chosen not in choices or type(chosen) is not type(choices[0]):
        if name == "compatibility":
            levels = "none, backward, forward, full, backward_transitive, forward_transitive, and full_transitive"
            raise RegistryError(code, f"Invalid compatibility level. Valid values are {levels}", verbatim=True)
        raise RegistryError(code, f"{name} must be one of {', '.join(map(str, choices))}")
    return chosen


def _validate_optional_subject(call: Call) -> str | None:
    if call.optional_subject is not None:
        validate_subject_name(call.optional_subject)
    return call.optional_subject


async def _set_config(registry: Registry, call: Call) -> object:
    given = {
        name: value for name, value in call.parse_json(dict[str, Any], Code.BAD_LEVEL).items() if value is not None
    }
    # A client may send back what it has read, where the level has its other name.
    if LEVEL in given:
        given = {"compatibility": given.pop(LEVEL), **given}
    if unknown := [name for name, value in given.items() if name not in CHOICES and value]:
        message = f"a config has the fields {', '.join(CHOICES)}, but not '{shorten_text(unknown[0])}'"
        raise RegistryError(Code.BAD_LEVEL, message)
    chosen = {
        name: _validate_choice(name, given[name], CHOICES[name], Code.BAD_LEVEL) for name in CHOICES if name in given
    }
    fields = {LEVEL if name == "compatibility" else name: value for name, value in chosen.items()}
    await registry.replica.submit_change(changes.SetConfig(_validate_optional_subject(call), fields))
    return chosen


async def _set_mode(registry: Registry, call: Call) -> object:
    mode = str(
        _validate_choice("mode", call.parse_json(dict[str, Any], Code.BAD_MODE).get("mode"), MODES, Code.BAD_MODE)
    )
    await registry.replica.submit_change(
        changes.SetMode(_validate_optional_subject(call), mode, call.query_flag("force"))
    )
    return {"mode": mode}


async def _delete_config(registry: Registry, call: Call) -> object:
    return await registry.replica.submit_change(changes.DeleteConfig(call.optional_subject))


async def _delete_mode(registry: Registry, call: Call) -> object:
    return await registry.replica.submit_change(changes.DeleteMode(call.optional_subject))


ROUTES = (
    Route("GET", "", _constant_handler({})),
    Route("GET", "v1/metadata/id", _get_cluster_ids),
    Route("GET", "v1/metadata/version", _get_server_version),
    Route("GET", "contexts", _constant_handler(["."])),
    Route("GET", "schemas", make_read_handler(_list_schemas)),
    Route("GET", "schemas/types", _constant_handler(list(FORMATS))),
    Route("GET", "schemas/guids/{guid}", make_id_lookup_handler(_get_schema)),
    Route("GET", "schemas/ids/{id}", make_id_lookup_handler(_get_schema_by_id)),
    Route("GET", "schemas/ids/{id}/schema", make_id_lookup_handler(_get_schema_text)),
    Route("GET", "schemas/ids/{id}/subjects", make_read_handler(_list_schema_subjects)),
    Route("GET", "schemas/ids/{id}/versions", make_read_handler(_list_schema_versions)),
    Route("GET", "subjects", make_read_handler(_list_subjects)),
    Route("POST", "subjects/{subject}", make_read_handler(_look_up_schema), DESCRIBE),
    Route("DELETE", "subjects/{subject}", _delete_subject, DELETE),
    Route("GET", "subjects/{subject}/versions", make_read_handler(_list_versions), DESCRIBE),
    Route("POST", "subjects/{subject}/versions", _register_schema, WRITE),
    Route("GET", "subjects/{subject}/versions/{version}", make_read_handler(_get_version), DESCRIBE),
    Route("DELETE", "subjects/{subject}/versions/{version}", _delete_version, DELETE),
    Route("GET", "subjects/{subject}/versions/{version}/schema", make_read_handler(_get_version_text), DESCRIBE),
    Route(
        "GET", "subjects/{subject}/versions/{version}/referencedby", make_read_handler(_list_referencing_ids), DESCRIBE
    ),
    Route("POST", "compatibility/subjects/{subject}/versions", _check_compatibility, DESCRIBE),
    Route("POST", "compatibility/subjects/{subject}/versions/{version}", _check_compatibility, DESCRIBE),
    Route("GET", "config", make_read_handler(_get_config)),
    Route("PUT", "config", _set_config, ALTER_CONFIGS),
    Route("DELETE", "config", _delete_config, ALTER_CONFIGS),
    Route("GET", "config/{subject}", make_read_handler(_get_config), DESCRIBE),
    Route("PUT", "config/{subject}", _set_config, ALTER_CONFIGS),
    Route("DELETE", "config/{subject}", _delete_config, ALTER_CONFIGS),
    Route("GET", "mode", make_read_handler(_get_mode)),
    Route("PUT", "mode", _set_mode, ALTER_CONFIGS),
    Route("DELETE", "mode", _delete_mode, ALTER_CONFIGS),
    Route("GET", "mode/{subject}", make_read_handler(_get_mode), DESCRIBE),
    Route("PUT", "mode/{subject}", _set_mode, ALTER_CONFIGS),
    Route("DELETE", "mode/{subject}", _delete_mode, ALTER_CONFIGS),
)
_PATTERNS = [(route, route.path.split("/")) for route in ROUTES]


def find_route(method: str, raw_path: str, call: Call) -> Route:
    """The route, and its variable segments in ``call.names``. A subject may hold a slash as %2F."""
    segments, others = raw_path.removeprefix("/").removesuffix("/").split("/"), []
    for route, pattern in _PATTERNS:
        if len(pattern) != len(segments):
            continue
        pairs = list(zip(pattern, segments, strict=True))
        if any(part != given and part[:1] != "{" for part, given in pairs):
            continue
        if route.method == method:
            call.names = {part[1:-1]: unquote(given) for part, given in pairs if part[:1] == "{"}
            return route
        others.append(route.method)
    if others:
        raise RegistryError(Code.NO_METHOD, f"this path takes only {' and '.join(others)}")
    # Confluent's serializers ask for routes that only its newer servers have, and go on after this very error.
    raise RegistryError(Code.NO_ROUTE, "HTTP 404 Not Found")
