"""What the ACLs allow, decided as by Kafka's StandardAuthorizer, and which ACLs a filter selects. Pure."""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Iterable, Iterator
from functools import lru_cache

import msgspec

from logeion.wire.acls import EVERY_USER, WILDCARD, Operation, PatternType, Permission, ResourceType

from ..metadata.security import Acl, SecurityImage

LITERAL, PREFIXED = PatternType.LITERAL, PatternType.PREFIXED

# An ACL that allows one of the listed operations also allows the key. An ACL that denies one does not deny the key.
_IMPLIED_BY: dict[int, tuple[int, ...]] = {
    Operation.DESCRIBE: (Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER),
    Operation.DESCRIBE_CONFIGS: (Operation.ALTER_CONFIGS,),
}


class Authorizer:
    """The decisions for one version of the ACLs. A decision's cost does not grow with the number of ACLs."""

    def __init__(self, image: SecurityImage, super_users: Collection[str], allow_if_no_acl: bool) -> None:
        self._image = image
        self._version = image.version
        self._super_users = frozenset(super_users)
        self._allow_if_no_acl = allow_if_no_acl
        # A copy, because a Coordinator may ask from a thread while the ACLs change.
        self._prefix_lengths = {len(name) for _, pattern_type, name in list(image.acls) if pattern_type == PREFIXED}

    def is_current_for(self, image: SecurityImage) -> bool:
        """Whether this authorizer was made for the image as it is now."""
        return image is self._image and image.version == self._version

    def allows(self, principal: str, host: str, operation: int, kind: int, name: str) -> bool:
        """Whether the client may do this with the resource. A denial wins over every ACL that allows."""
        if principal in self._super_users:
            return True
        patterns = [(kind, LITERAL, name), (kind, LITERAL, WILDCARD)]
        patterns += ((kind, PREFIXED, name[:length]) for length in self._prefix_lengths if length <= len(name))
        tables = [table for pattern in patterns if (table := self._image.acls.get(pattern))]
        if not tables:
            return self._allow_if_no_acl
        allowed = False
        for acl in _acls_for_client(tables, principal, host):
            named = acl.operation in (operation, Operation.ALL)
            if acl.permission == Permission.ALLOW:
                allowed |= named or acl.operation in _IMPLIED_BY.get(operation, ())
            elif named:
                return False
        return allowed

    def allows_any_resource(self, principal: str, host: str, operation: int, kind: int) -> bool:
        """Whether the client may do this with at least one resource of the type (KIP-679). Reads all ACLs."""
        # Only wildcards apply to the empty name, so the empty name stands for the resources without ACLs of their own.
        if self.allows(principal, host, operation, kind, ""):
            return True
        tables = (table for pattern, table in self._image.acls.items() if pattern[0] == kind)
        acls = [acl for acl in _acls_for_client(tables, principal, host) if acl.operation in (operation, Operation.ALL)]
        denied = {(acl.pattern_type, acl.name) for acl in acls if acl.permission == Permission.DENY}
        prefixes = tuple(name for pattern_type, name in denied if pattern_type == PREFIXED)
        return (LITERAL, WILDCARD) not in denied and any(
            (acl.pattern_type, acl.name) not in denied and not acl.name.startswith(prefixes) for acl in acls
        )


def _acls_for_client(tables: Iterable[dict[str, set[Acl]]], principal: str, host: str) -> Iterator[Acl]:
    for table in tables:
        for acl in (*table.get(principal, ()), *table.get(EVERY_USER, ())):
            if acl.host in (WILDCARD, host) or _is_in_network(host, acl.host):
                yield acl


@lru_cache(maxsize=4096)
def _is_in_network(host: str, network: str) -> bool:
    """Whether the address is in the network, or is the same address. Java writes ::1 as 0:0:0:0:0:0:0:1."""
    try:
        return ipaddress.ip_address(host.removeprefix("::ffff:")) in ipaddress.ip_network(network, strict=False)
    except ValueError:
        return False


class AclFilter(msgspec.Struct, frozen=True, gc=False):
    """Selects ACLs: a field that is None or ANY selects every value."""

    resource_type: int
    pattern_type: int
    name: str | None
    principal: str | None
    host: str | None
    operation: int
    permission: int

    @property
    def is_exact_pattern(self) -> bool:
        """Whether the filter selects ACLs of one pattern only, which are found without a scan."""
        exact = self.pattern_type in (LITERAL, PREFIXED)
        return exact and self.name is not None and self.resource_type != ResourceType.ANY

    def matching_acls(self, image: SecurityImage) -> list[Acl]:
        """The selected ACLs, sorted."""
        return sorted(acl for some in self.scan_matching_acls(image) for acl in some)

    def scan_matching_acls(self, image: SecurityImage) -> Iterator[list[Acl]]:
        """The selected ACLs in small groups, some of them empty. The image may change between two groups."""
        named = (self.resource_type, self.pattern_type, self.name or "")
        for pattern in [named] if self.is_exact_pattern else list(image.acls):
            if not self._matches_resource(*pattern):
                yield []
                continue
            table = image.acls.get(pattern, {})
            for principal in list(table) if self.principal is None else (self.principal,):
                yield [
                    acl
                    for acl in table.get(principal, ())
                    if self.host in (None, acl.host)
                    and self.operation in (Operation.ANY, acl.operation)
                    and self.permission in (Permission.ANY, acl.permission)
                ]

    def _matches_resource(self, kind: int, pattern_type: int, name: str) -> bool:
        if self.resource_type not in (ResourceType.ANY, kind):
            return False
        if self.pattern_type != PatternType.MATCH:
            return self.pattern_type in (PatternType.ANY, pattern_type) and self.name in (None, name)
        if self.name is None:
            return True
        return self.name.startswith(name) if pattern_type == PREFIXED else name in (self.name, WILDCARD)
