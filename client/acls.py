"""ACLs as programs write them, and their form in the protocol."""

from __future__ import annotations

import ipaddress
import re
from enum import IntEnum
from typing import Any, Literal, TypedDict, cast, get_type_hints

import msgspec

from logeion.spelling import check_typed_name
from logeion.wire import apis
from logeion.wire.acls import CLUSTER_NAME, WILDCARD, Operation, PatternType, Permission, ResourceType
from logeion.wire.errors import ConfigError

from .arguments import coerce_argument, coerce_fields
from .topics import topic_name_of


class Acl(msgspec.Struct, frozen=True, order=True):
    """One access rule: ``Acl("alice", "read", "topic", "orders")``. Raises ConfigError."""

    principal: str
    """Whom the rule is about. A name without a type is a user: ``alice`` becomes ``User:alice``. A name with a
    colon needs its ``User:``."""
    operation: str
    """Kafka's name of the operation, in any case, such as "read"."""
    resource: str
    """Kafka's name of the resource type, in any case, such as "topic"."""
    name: str = ""
    """The resource's name. ``*`` is every resource of the type, and the cluster needs no name."""
    prefixed: bool = False
    """Whether the rule covers all names that begin with ``name``."""
    deny: bool = False
    """Whether the rule denies the operation. A denial wins over any permission."""
    host: str = WILDCARD
    """The client's IP address; ``*`` is any."""

    def __post_init__(self) -> None:
        put = msgspec.structs.force_setattr
        put(self, "name", topic_name_of(self.name))
        for field, value in coerce_fields("an Acl", self).items():
            put(self, field, value)
        resource = _parse_enum(ResourceType, self.resource)
        if not self.name and resource != ResourceType.CLUSTER:
            raise ConfigError(f"an ACL about a {self.resource} needs a name; * stands for all names")
        put(self, "principal", _to_principal(self.principal))
        put(self, "operation", _parse_enum(Operation, self.operation).name.lower())
        put(self, "resource", resource.name.lower())
        put(self, "name", self.name or CLUSTER_NAME)


class AclFilter(TypedDict, total=False):
    """Selects ACLs; a field that is left out or None selects every value."""

    principal: str | None
    """The user that the ACLs are about."""
    operation: str | None
    """Kafka's name of the operation, such as "read"."""
    resource: str | None
    """Kafka's name of the resource type, such as "topic"."""
    name: str | None
    """The resource's name."""
    pattern: Literal["literal", "prefixed", "match"] | None
    """How ``name`` is compared. "match" selects all ACLs that apply to it: also those of its prefixes, and of ``*``."""
    deny: bool | None
    """True selects the ACLs that deny, False those that allow."""
    host: str | None
    """The client's IP address in the ACLs."""


def _parse_enum(kind: type[IntEnum], text: str) -> IntEnum:
    """The word for ``describe_configs``, ``describe-configs`` or ``DescribeConfigs``."""
    words = [word for word in kind if word.name != "ANY"]
    for word in words:
        if word.name.replace("_", "") == text.upper().replace("_", "").replace("-", ""):
            return word
    raise ConfigError(f"{text!r} is none of {', '.join(word.name.lower() for word in words)}")


def _to_principal(text: str) -> str:
    return text if ":" in text else f"User:{text}"


def guess_principal(name: str) -> str:
    """The principal for a name that a person has typed. ``system:serviceaccount:a:b`` is a user, ``Group:a`` is not.

    ``Acl`` does not guess, because a stored ACL must be deleted, mirrored and restored exactly as it is.
    """
    return name if re.match(r"([A-Z][A-Za-z]*|user|group):", name) else f"User:{name}"


def check_typed_acl(acl: Acl) -> None:
    """Raises ValueError for an ACL that a person has typed, and that would not apply to what they mean."""
    kind, _, user = acl.principal.partition(":")
    noun = acl.resource.replace("_", " ")
    for what, name in (("principal", kind), (kind.lower(), user), (noun, acl.name), ("host", acl.host)):
        check_typed_name(what, name)
    if user != WILDCARD and user.endswith(WILDCARD):
        raise ValueError(f"no {kind.lower()} matches {user!r}: write a whole name, or * alone")
    if WILDCARD in (acl.name[0], acl.name[-1]) and (acl.name != WILDCARD or acl.prefixed):
        raise ValueError(f"no {noun} matches {acl.name!r}: write * alone, or a prefix without * and --prefixed")
    if acl.resource == "topic" and not re.fullmatch(r"[A-Za-z0-9._-]+|\*", acl.name):
        raise ValueError(f"no topic matches {acl.name!r}: a topic's name has only letters, digits, '.', '_' and '-'")
    if acl.host != WILDCARD:
        try:
            ipaddress.ip_network(acl.host, strict=False)
        except ValueError:
            raise ValueError(f"no client has the host {acl.host!r}: write an IP address or a network") from None


def to_wire_fields(acl: Acl) -> tuple[int, str, int, str, str, int, int]:
    """The fields of an ``AclCreation``, and of the ``DeleteAclsFilter`` that selects only this ACL."""
    pattern_type = PatternType.PREFIXED if acl.prefixed else PatternType.LITERAL
    permission = Permission.DENY if acl.deny else Permission.ALLOW
    resource, operation = ResourceType[acl.resource.upper()], Operation[acl.operation.upper()]
    return resource, acl.name, pattern_type, acl.principal, acl.host, operation, permission


def build_describe_request(selection: AclFilter) -> apis.DescribeAclsRequest:
    """The request for the selected ACLs. Raises ConfigError."""
    if unknown := selection.keys() - AclFilter.__optional_keys__:
        raise ConfigError(f"ACLs have no {min(unknown)}; select by {', '.join(AclFilter.__annotations__)}")
    hints = get_type_hints(AclFilter)
    given: dict[str, Any] = dict(selection)
    if "name" in given:
        given["name"] = topic_name_of(given["name"])
    selection = cast(AclFilter, {field: coerce_argument(field, given[field], hints[field]) for field in given})

    def enum_code_or_any(kind: type[IntEnum], text: str | None) -> int:
        return kind["ANY"] if text is None else _parse_enum(kind, text)

    principal, deny = selection.get("principal"), selection.get("deny")
    return apis.DescribeAclsRequest(
        resource_type_filter=enum_code_or_any(ResourceType, selection.get("resource")),
        resource_name_filter=selection.get("name"),
        pattern_type_filter=enum_code_or_any(PatternType, selection.get("pattern")),
        principal_filter=principal and _to_principal(principal),
        host_filter=selection.get("host"),
        operation=enum_code_or_any(Operation, selection.get("operation")),
        permission_type=Permission.ANY if deny is None else Permission.DENY if deny else Permission.ALLOW,
    )


def acl_from_response(resource: apis.DescribeAclsResource, entry: apis.AclDescription) -> Acl:
    """One ACL of a response."""
    return Acl(
        entry.principal,
        Operation(entry.operation).name,
        ResourceType(resource.resource_type).name,
        resource.resource_name,
        prefixed=resource.pattern_type == PatternType.PREFIXED,
        deny=entry.permission_type == Permission.DENY,
        host=entry.host,
    )
