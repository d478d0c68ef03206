"""The calls of KafkaAdminClient for ACLs and SCRAM users, and their arguments."""

from __future__ import annotations

import enum
import secrets
from abc import ABC, abstractmethod
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from logeion.client.admin.access import (
    ALTER_USERS,
    CREATE_ACLS,
    DELETE_ACLS,
    DESCRIBE_ACLS,
    DESCRIBE_USERS,
    SALT_BYTES,
    result_or_raise,
)
from logeion.client.arguments import with_argument_checks
from logeion.client.permissions import name_permission_on_denial
from logeion.wire import acls as words
from logeion.wire import apis, scram
from logeion.wire.errors import for_code

from .errors import IllegalArgumentError, NoError

ResourceType = words.ResourceType
ACLResourcePatternType = words.PatternType
ACLOperation = words.Operation
ACLPermissionType = words.Permission


def _reject_filter_only_values(*given: enum.IntEnum) -> None:
    for word in given:
        if not isinstance(word, enum.IntEnum) or word.name in ("ANY", "MATCH"):
            raise IllegalArgumentError(
                f"an ACL cannot have {word!r}: use a member of the enum other than ANY and MATCH"
            )


@dataclass(unsafe_hash=True)
class ResourcePatternFilter:
    """Selects the resources of ACLs; the name None selects every name."""

    resource_type: ResourceType
    """The kind of resource, such as TOPIC."""
    resource_name: str | None
    """The resource's name, or a prefix."""
    pattern_type: ACLResourcePatternType
    """How the name is compared."""


@dataclass(unsafe_hash=True)
class ResourcePattern(ResourcePatternFilter):
    """The resources that an ACL is about."""

    pattern_type: ACLResourcePatternType = ACLResourcePatternType.LITERAL
    """Whether the name is LITERAL or PREFIXED."""

    def __post_init__(self) -> None:
        _reject_filter_only_values(self.resource_type, self.pattern_type)


@dataclass(unsafe_hash=True)
class ACLFilter:
    """Selects ACLs; None and ANY select every value."""

    principal: str | None
    """The user, such as ``User:alice``."""
    host: str | None
    """The client's IP address, or ``*``."""
    operation: ACLOperation
    """What the user does with the resource."""
    permission_type: ACLPermissionType
    """Whether that is allowed or denied."""
    resource_pattern: ResourcePatternFilter
    """The resources that the rule covers."""


@dataclass(unsafe_hash=True)
class ACL(ACLFilter):
    """One access rule: it allows or denies a principal an operation on a resource."""

    def __post_init__(self) -> None:
        _reject_filter_only_values(self.operation, self.permission_type)


def _acl_wire_fields(acl: ACLFilter) -> tuple[Any, ...]:
    """The fields of a filter or a creation, in the order of the wire."""
    pattern = acl.resource_pattern
    resource = pattern.resource_type, pattern.resource_name, pattern.pattern_type
    return *resource, acl.principal, acl.host, acl.operation, acl.permission_type


def _acl_from_response(resource: Any, entry: Any) -> ACL:
    kind, pattern_type = ResourceType(resource.resource_type), ACLResourcePatternType(resource.pattern_type)
    right = ACLOperation(entry.operation), ACLPermissionType(entry.permission_type)
    return ACL(entry.principal, entry.host, *right, ResourcePattern(kind, resource.resource_name, pattern_type))


class ScramMechanism(enum.IntEnum):
    """The SCRAM mechanisms by their numbers in the protocol."""

    SCRAM_SHA_256 = 1
    SCRAM_SHA_512 = 2


def _parse_scram_mechanism(given: int | str) -> ScramMechanism:
    for mechanism in ScramMechanism:
        if given == mechanism or str(given).upper().replace("-", "_") == mechanism.name:
            return mechanism
    raise IllegalArgumentError(f"{given!r} is neither SCRAM-SHA-256 nor SCRAM-SHA-512")


class UserScramCredentialDeletion:
    """A credential to delete."""

    def __init__(self, user: str, mechanism: int | str) -> None:
        self.user: str = user
        self.mechanism: ScramMechanism = _parse_scram_mechanism(mechanism)


class UserScramCredentialUpsertion:
    """A credential to create or replace. Only the salted password is kept."""

    def __init__(
        self,
        user: str,
        mechanism: int | str,
        password: bytes | str,
        iterations: int | None = None,
        salt: bytes | None = None,
    ) -> None:
        self.user: str = user
        self.mechanism: ScramMechanism = _parse_scram_mechanism(mechanism)
        self.iterations: int = iterations or scram.ITERATIONS_MIN
        self.salt: bytes = salt or secrets.token_bytes(SALT_BYTES)
        text = password if isinstance(password, str) else password.decode()
        self.salted_password: bytes = scram.salted_password(
            scram.MECHANISMS[self.mechanism], text, self.salt, self.iterations
        )


class AccessCalls(ABC):
    """A base class of KafkaAdminClient."""

    @abstractmethod
    def _send_request(self, api_key: int, request: apis.Struct) -> Any:
        """The response to this request."""

    def describe_acls(self, acl_filter: ACLFilter) -> tuple[list[ACL], type[Exception]]:
        """The selected ACLs, and ``NoError``. An error is raised."""
        with name_permission_on_denial("DESCRIBE"):
            answer = result_or_raise(
                self._send_request(DESCRIBE_ACLS, apis.DescribeAclsRequest(*_acl_wire_fields(acl_filter)))
            )
        return [
            _acl_from_response(resource, entry) for resource in answer.resources for entry in resource.acls
        ], NoError

    def create_acls(self, acls: Iterable[ACL]) -> dict[str, list[Any]]:
        """Creates ACLs. Returns the created ACLs as "succeeded", and the error classes of the others as "failed"."""
        wanted = list(acls)
        answer = self._send_request(
            CREATE_ACLS, apis.CreateAclsRequest([apis.AclCreation(*_acl_wire_fields(acl)) for acl in wanted])
        )
        codes = [result.error_code for result in answer.results]
        created = [acl for acl, code in zip(wanted, codes, strict=True) if not code]
        return {"succeeded": created, "failed": [for_code(code) for code in codes if code]}

    def delete_acls(self, acl_filters: Iterable[ACLFilter]) -> list[tuple[ACLFilter, list[ACL], type[Exception]]]:
        """Deletes the selected ACLs. Returns each filter with its ACLs and its error class."""
        filters = list(acl_filters)
        request = apis.DeleteAclsRequest(
            [apis.DeleteAclsFilter(*_acl_wire_fields(acl_filter)) for acl_filter in filters]
        )
        return [
            (
                acl_filter,
                [_acl_from_response(acl, acl) for acl in row.matching_acls],
                for_code(row.error_code) if row.error_code else NoError,
            )
            for acl_filter, row in zip(filters, self._send_request(DELETE_ACLS, request).filter_results, strict=True)
        ]

    def alter_user_scram_credentials(
        self, alterations: Iterable[UserScramCredentialDeletion | UserScramCredentialUpsertion]
    ) -> dict[str, str | None]:
        """Changes credentials. Returns the text of each user's error, or None."""
        request = apis.AlterUserScramCredentialsRequest()
        for alteration in alterations:
            if isinstance(alteration, UserScramCredentialDeletion):
                request.deletions.append(apis.ScramCredentialDeletion(alteration.user, alteration.mechanism))
            else:
                secret = alteration.iterations, alteration.salt, alteration.salted_password
                request.upsertions.append(apis.ScramCredentialUpsertion(alteration.user, alteration.mechanism, *secret))
        return {row.user: _error_text(row) for row in self._send_request(ALTER_USERS, request).results}

    @with_argument_checks
    def describe_user_scram_credentials(self, users: Iterable[str] | None = None) -> dict[str, dict[str, Any]]:
        """The "error" and the "credential_infos" of these users, or of all users."""
        request = apis.DescribeUserScramCredentialsRequest([*map(apis.UserName, users or ())])
        found = {}
        with name_permission_on_denial("DESCRIBE"):
            answer = result_or_raise(self._send_request(DESCRIBE_USERS, request))
        for row in answer.results:
            infos = [
                {"mechanism": _parse_scram_mechanism(info.mechanism), "iterations": info.iterations}
                for info in row.credential_infos
            ]
            found[row.user] = {"error": _error_text(row), "credential_infos": infos}
        return found


def _error_text(row: Any) -> str | None:
    return row.error_message or for_code(row.error_code).name if row.error_code else None
