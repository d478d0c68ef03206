"""SCRAM credentials, ACLs and quotas: their records in the metadata log, and their part of the image. Pure.

These records are written only from level 1 of the feature ``security.version`` on.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from .entry import MetadataEntry

Entity = tuple[tuple[str, str | None], ...]
"""What a quota is for: pairs of a type (``client-id``, ``ip``, ``user``) and a name, sorted by type. The name None is
the default of its type."""

Pattern = tuple[int, int, str]
"""The resources that an ACL is about: resource type, pattern type and name."""


class ScramCredential(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """What a server keeps of a password (RFC 5802)."""

    salt: bytes
    iterations: int
    stored_key: bytes
    server_key: bytes

    def __repr__(self) -> str:
        """Without salt and keys, which must never reach a log."""
        return f"ScramCredential(iterations={self.iterations})"


class Acl(msgspec.Struct, frozen=True, order=True, array_like=True, gc=False):
    """One rule; the numbers are those of ``logeion.wire.acls``."""

    resource_type: int
    pattern_type: int
    name: str
    principal: str
    host: str
    operation: int
    permission: int

    @property
    def resource_pattern(self) -> Pattern:
        """The resources that the rule is about."""
        return self.resource_type, self.pattern_type, self.name


class CredentialChanged(MetadataEntry, frozen=True, kw_only=True):
    """A user's credential for one SCRAM mechanism (by name); without a credential, the old one is removed."""

    user: str
    mechanism: str
    credential: ScramCredential | None = None


class AclChanged(MetadataEntry, frozen=True, kw_only=True):
    """An ACL was created or removed."""

    acl: Acl
    removed: bool = False


class QuotaChanged(MetadataEntry, frozen=True, kw_only=True):
    """One quota of an entity; without a value, the quota is removed."""

    entity: Entity
    key: str
    value: float | None = None


SecurityRecord = CredentialChanged | AclChanged | QuotaChanged


class SecurityImage:
    """All credentials, ACLs and quotas. No inner table is ever empty."""

    def __init__(self) -> None:
        # By user, and then by the mechanism's name.
        self.credentials: dict[str, dict[str, ScramCredential]] = {}
        # By pattern, and then by principal.
        self.acls: dict[Pattern, dict[str, set[Acl]]] = {}
        self.acl_count: int = 0
        self.quotas: dict[Entity, dict[str, float]] = {}
        # The bytes of this image in a snapshot.
        self.size: int = 0
        # Grows with each record, so what is derived from this image can be cached by it.
        self.version: int = 0

    def apply(self, record: SecurityRecord) -> None:
        """Apply the next committed record."""
        self.size += self.size_change(record)
        match record:
            case CredentialChanged():
                _set_or_delete_nested(self.credentials, record.user, record.mechanism, record.credential)
            case QuotaChanged():
                _set_or_delete_nested(self.quotas, record.entity, record.key, record.value)
            case AclChanged(acl=acl):
                rules = self.acls.get(acl.resource_pattern, {}).get(acl.principal, set())
                self.acl_count -= len(rules)
                (rules.discard if record.removed else rules.add)(acl)
                self.acl_count += len(rules)
                _set_or_delete_nested(self.acls, acl.resource_pattern, acl.principal, rules or None)
        # Last, so that what a Coordinator's thread derives meanwhile does not pass for the new version.
        self.version += 1

    def credential(self, user: str, mechanism: str) -> ScramCredential | None:
        """The user's credential for ``SCRAM-SHA-256`` or ``SCRAM-SHA-512``."""
        return self.credentials.get(user, {}).get(mechanism)

    def current_record(self, record: SecurityRecord) -> SecurityRecord:
        """The record that states the present value of what ``record`` changes."""
        match record:
            case CredentialChanged():
                return msgspec.structs.replace(record, credential=self.credential(record.user, record.mechanism))
            case QuotaChanged():
                return msgspec.structs.replace(record, value=self.quotas.get(record.entity, {}).get(record.key))
            case AclChanged(acl=acl):
                return AclChanged(
                    acl=acl, removed=acl not in self.acls.get(acl.resource_pattern, {}).get(acl.principal, ())
                )

    def size_change(self, record: SecurityRecord) -> int:
        """By how many bytes the record would change ``size``."""
        return _stored_size(record) - _stored_size(self.current_record(record))

    def all_acls(self) -> Iterator[Acl]:
        """All ACLs; those of one pattern follow each other."""
        for by_principal in self.acls.values():
            for rules in by_principal.values():
                yield from sorted(rules)

    def snapshot_records(self) -> Iterator[SecurityRecord]:
        """This image's part of a snapshot."""
        for user, credentials in self.credentials.items():
            for mechanism, credential in credentials.items():
                yield CredentialChanged(user=user, mechanism=mechanism, credential=credential)
        yield from (AclChanged(acl=acl) for acl in self.all_acls())
        for entity, values in self.quotas.items():
            for key, value in values.items():
                yield QuotaChanged(entity=entity, key=key, value=value)


def acls_missing_message(holder: str) -> str:
    """Why a node without ``acls.enabled`` does not start. ``holder`` has the ACLs."""
    return (
        f"{holder} has ACLs, but acls.enabled is not set, so every client could do everything: start the node with "
        "its configuration file (--config). To ignore the ACLs, set acls.enabled = false"
    )


def encoded_size(value: object) -> int:
    """The bytes of records or ACLs in a message."""
    return len(msgspec.msgpack.encode(value))


def _stored_size(record: SecurityRecord) -> int:
    match record:
        case CredentialChanged(credential=None) | QuotaChanged(value=None) | AclChanged(removed=True):
            return 0
    return encoded_size(record)


def _set_or_delete_nested[K, V](tables: dict[K, dict[str, V]], outer: K, inner: str, value: V | None) -> None:
    table = tables.setdefault(outer, {})
    if value is None:
        table.pop(inner, None)
    else:
        table[inner] = value
    if not table:
        del tables[outer]
