"""What the writer decides: the records of each change, and its answer. Pure.

The store changes only when these records are read back from the log. The machine never parses a schema. The node that
was asked has parsed and compared it, and ``Basis`` tells against what.
"""

from __future__ import annotations

from typing import Any, NamedTuple, assert_never

import msgspec

from logeion.schemas import versions_to_compare

from . import changes
from .changes import Basis, Change
from .errors import Code, RegistryError
from .records import (
    CONFIG,
    DELETE_SUBJECT,
    ENTRY_SIZE,
    HIGHEST_ID,
    ID_MAX,
    MODE,
    Content,
    Key,
    Record,
    Version,
    canonical_json,
)
from .store import IMPORT, LATEST, LEVEL, POLICY, READWRITE, Store

# The maximum number of ids in an error message.
NAMED_MAX = 10


class Decision(NamedTuple):
    """The records to append as one batch, and the answer once they are committed."""

    records: list[Record]
    result: Any


def decide_change(store: Store, change: Change, size_max: int) -> Decision:
    """Raises ``RegistryError``. ``size_max`` limits the store's memory."""
    if (
        isinstance(change, changes.SetConfig | changes.SetMode)
        and change.subject
        and change.subject not in store.subjects
    ):
        _check_size_limit(store, ENTRY_SIZE, size_max)
    match change:
        case changes.Register():
            return _decide_registration(store, change, size_max)
        case changes.Import():
            return _decide_import(store, change, size_max)
        case changes.DeleteVersion():
            return _decide_delete_version(store, change)
        case changes.DeleteSubject():
            return _decide_delete_subject(store, change)
        case changes.SetConfig():
            _check_writable(store, change.subject)
            fields = {"subject": change.subject, **store.configs.get(change.subject, {}), **change.fields}
            return Decision([Key(CONFIG, change.subject).to_record(fields)], None)
        case changes.DeleteConfig():
            _check_writable(store, change.subject)
            return _decide_delete_setting(
                store, Key(CONFIG, change.subject), store.configs, store.effective_config(change.subject)
            )
        case changes.SetMode():
            return _decide_set_mode(store, change)
        case changes.DeleteMode():
            return _decide_delete_setting(
                store, Key(MODE, change.subject), store.modes, {"mode": store.effective_mode(change.subject)}
            )
        case _:
            assert_never(change)


# Registering


def versions_to_check(store: Store, subject: str) -> list[Version]:
    """The versions with which the subject's next version must be compatible, newest first."""
    return list(versions_to_compare(store.effective_config(subject)[LEVEL], store.list_versions(subject)))[::-1]


def compatibility_check_inputs(store: Store, subject: str, content: Content) -> Basis:
    """Raises ``RegistryError`` if a reference leads to no live version."""
    config = store.effective_config(subject)
    referred = [store.resolve_reference(reference, deleted=False).id for reference in content.references]
    return Basis(
        str(config[LEVEL]), str(config.get(POLICY, "")), [old.id for old in versions_to_check(store, subject)], referred
    )


def inherited_metadata_and_rules(store: Store, subject: str) -> tuple[bytes, bytes]:
    """The metadata and the rules for a next version that brings none: those of the latest version."""
    versions = store.list_versions(subject)
    metadata, rules = versions[-1].content.metadata_and_rules if versions else (b"", b"")
    table = msgspec.json.decode(metadata or b"{}")
    if isinstance(table.get("properties"), dict):
        table["properties"].pop("confluent:version", None)  # the number of that version
    return canonical_json(table), rules


def check_may_register(store: Store, subject: str) -> None:
    """Raises ``RegistryError`` unless the mode lets the registry choose an id."""
    _check_writable(store, subject)
    if store.effective_mode(subject) == IMPORT:
        raise RegistryError(
            Code.NOT_PERMITTED,
            f"Subject {subject} is not in read-write mode, but in IMPORT: give the schema's id, or set READWRITE",
        )


def _decide_registration(store: Store, change: changes.Register, size_max: int) -> Decision:
    subject, content = change.subject, change.content
    if (known := store.find_version_by_content(subject, content)) is not None:
        return _registration_decision(known, [])
    check_may_register(store, subject)
    if compatibility_check_inputs(store, subject, content) != change.basis or change.inherited not in (
        None,
        inherited_metadata_and_rules(store, subject),
    ):
        raise RegistryError(Code.OUTDATED, f"subject {subject!r} has changed")
    number = _next_version_number(store, subject)
    if change.version not in (0, number):
        raise RegistryError(
            Code.BAD_SCHEMA, f"the next version of subject {subject!r} is {number}; only the mode IMPORT takes another"
        )
    if same := store.versions_by_identity(content):
        first = min(same, key=lambda version: version.id)
        return _decide_add_version(store, Version(subject, number, first.id, first.guid, content), size_max)
    return _decide_add_version(
        store, Version(subject, number, store.highest_id + 1, _choose_guid(store, content), content), size_max
    )


def _decide_import(store: Store, change: changes.Import, size_max: int) -> Decision:
    subject, content = change.subject, change.content
    if any(reference.version == LATEST for reference in content.references):
        raise RegistryError(Code.BAD_SCHEMA, "each reference of an imported schema needs the number of its version")
    same_id = store.versions_by_identity(change.id)
    if any(other.content != content for other in same_id):
        raise RegistryError(
            Code.NOT_PERMITTED,
            f"Overwrite new schema with id {change.id} is not permitted. The id belongs to another schema",
        )
    for known in same_id:
        if known.subject == subject and change.version in (0, known.number) and not known.deleted:
            return _registration_decision(known, [])
    if store.effective_mode(subject) != IMPORT:
        raise RegistryError(
            Code.NOT_PERMITTED,
            f"Subject {subject} is not in import mode, but in {store.effective_mode(subject)}: only IMPORT takes an id",
        )
    number = change.version or _next_version_number(store, subject)
    before = store.subjects.get(subject, {}).get(number)
    if before is not None and before.id != change.id:
        raise RegistryError(Code.NOT_PERMITTED, f"{before} exists, with the id {before.id}")
    guid = same_id[0].guid if same_id else change.guid or _choose_guid(store, content)
    return _decide_add_version(store, Version(subject, number, change.id, guid, content), size_max)


def _choose_guid(store: Store, content: Content) -> str:
    guid = content.guid()
    return (
        content.legacy_guid() if any(other.content != content for other in store.versions_by_identity(guid)) else guid
    )


def _next_version_number(store: Store, subject: str) -> int:
    return max(store.subjects.get(subject, ()), default=0) + 1


def _decide_add_version(store: Store, version: Version, size_max: int) -> Decision:
    if max(version.id, version.number) > ID_MAX:
        raise RegistryError(Code.NOT_PERMITTED, f"no id and no version may be above {ID_MAX}")
    if any(other.content != version.content for other in store.versions_by_identity(version.guid)):
        raise RegistryError(Code.BAD_SCHEMA, f"another schema has the GUID {version.guid}: change this schema's text")
    _check_size_limit(store, version.memory_bytes, size_max)
    return _registration_decision(version, [version.to_record()])


def _check_size_limit(store: Store, size: int, size_max: int) -> None:
    if store.size + ENTRY_SIZE * (len(store.configs) + len(store.modes)) + size > size_max:
        raise RegistryError(
            Code.TOO_LARGE,
            f"the registry is full at {size_max} bytes: raise registry.max_size, or delete versions permanently",
        )


def _registration_decision(version: Version, records: list[Record]) -> Decision:
    return Decision(records, {"version": version.number, "id": version.id, "guid": version.guid})


# Deleting


def _decide_delete_version(store: Store, change: changes.DeleteVersion) -> Decision:
    subject = change.subject
    _check_writable(store, subject)
    version = store.require_version(subject, change.version, deleted=change.permanent or change.version != LATEST)
    if change.permanent and not version.deleted:
        raise RegistryError(Code.VERSION_NOT_DELETED, f"{version} needs a soft delete before the permanent one")
    if change.permanent:
        return Decision(_permanent_delete_records(store, [version]), version.number)
    if version.deleted:
        raise RegistryError(Code.VERSION_DELETED, f"{version} is soft-deleted; ?permanent=true removes it for good")
    _check_unreferenced(store, [version])
    records = [msgspec.structs.replace(version, deleted=True).to_record()]
    if store.list_versions(subject) == [version]:
        records += _settings_tombstones(store, subject)
    return Decision(records, version.number)


def _decide_delete_subject(store: Store, change: changes.DeleteSubject) -> Decision:
    subject, key = change.subject, Key(DELETE_SUBJECT, change.subject)
    _check_writable(store, subject)
    every, live = store.require_versions(subject, deleted=True), store.list_versions(subject)
    if change.permanent and live:
        raise RegistryError(
            Code.SUBJECT_NOT_DELETED, f"subject {subject!r} needs a soft delete before the permanent one"
        )
    if change.permanent:
        return Decision(
            _permanent_delete_records(store, every) + store.tombstones_for_key(key),
            [version.number for version in every],
        )
    if not live:
        raise RegistryError(
            Code.SUBJECT_DELETED, f"subject {subject!r} is soft-deleted; ?permanent=true removes it for good"
        )
    _check_unreferenced(store, live)
    # Compaction keeps only the last record with this key. So that record must also cover the earlier deletes.
    records = [key.to_record({"subject": subject, "version": every[-1].number}), *_settings_tombstones(store, subject)]
    return Decision(records, [version.number for version in live])


def _permanent_delete_records(store: Store, versions: list[Version]) -> list[Record]:
    _check_unreferenced(store, versions)
    return highest_id_records(store) + [
        record for version in versions for record in store.tombstones_for_key(version.key)
    ]


def highest_id_records(store: Store) -> list[Record]:
    """The record that keeps all ids so far from being given again, if the log lacks that record."""
    return [HIGHEST_ID.to_record({"id": store.highest_id})] if store.highest_id > store.noted_id else []


def _check_unreferenced(store: Store, versions: list[Version]) -> None:
    """A soft-deleted schema is still read by its id. So only such a schema's permanent delete frees its references."""
    leaving = set(versions)
    for version in versions:
        others = [other for other in store.referencing_versions(version) if other not in leaving]
        if ids := sorted({other.id for other in others if version.deleted or not other.deleted}):
            how = "permanently " if version.deleted else ""
            raise RegistryError(
                Code.REFERENCED,
                f"the schemas with the ids {ids[:NAMED_MAX]} refer to {version}: {how}delete them first",
            )


def _settings_tombstones(store: Store, subject: str) -> list[Record]:
    """A subject's config and mode end with its last live version."""
    keys = [Key(keytype, subject) for keytype, own in ((CONFIG, store.configs), (MODE, store.modes)) if subject in own]
    return [record for key in keys for record in store.tombstones_for_key(key)]


# Configs and modes


def _check_writable(store: Store, subject: str | None) -> None:
    if (mode := store.effective_mode(subject)) not in (READWRITE, IMPORT):
        what = "The registry" if subject is None else f"Subject {subject}"
        raise RegistryError(Code.NOT_PERMITTED, f"{what} is in read-only mode ({mode}): set the mode READWRITE first")


def _decide_set_mode(store: Store, change: changes.SetMode) -> Decision:
    subject = change.subject
    enters_import = change.mode == IMPORT and store.effective_mode(subject) != IMPORT
    if enters_import and not change.force and any(map(store.list_versions, [subject] if subject else store.subjects)):
        raise RegistryError(
            Code.NOT_PERMITTED,
            "Cannot import since found existing subjects: with live versions, the mode IMPORT needs ?force=true",
        )
    return Decision([Key(MODE, subject).to_record({"subject": subject, "mode": change.mode})], None)


def _decide_delete_setting(store: Store, key: Key, own: dict[str | None, Any], before: object) -> Decision:
    if key.subject is not None and key.subject not in own:
        raise RegistryError(Code.NO_SUBJECT, f"subject {key.subject!r} has no {key.keytype.lower()} of its own")
    return Decision(store.tombstones_for_key(key), before)
