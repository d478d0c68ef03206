"""The permissions of clients: the authorizer's decisions, cached, and Kafka's errors for a missing one."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from logeion.wire import errors
from logeion.wire.acls import CLUSTER_NAME, Operation, ResourceType
from logeion.wire.errors import KafkaError

from ...rules.authorizer import Authorizer
from ..output.log_limit import LogLimit

if TYPE_CHECKING:
    from ...metadata.security import SecurityImage
    from ...settings.sections import AclsSection

# JSON log lines show this name, and users filter by it.
log: logging.Logger = logging.getLogger("logeion.actors.runtime.rights")

TOPIC, GROUP, CLUSTER = ResourceType.TOPIC, ResourceType.GROUP, ResourceType.CLUSTER
TRANSACTIONAL_ID = ResourceType.TRANSACTIONAL_ID
READ, WRITE, CREATE, DELETE = Operation.READ, Operation.WRITE, Operation.CREATE, Operation.DELETE
ALTER, DESCRIBE, CLUSTER_ACTION = Operation.ALTER, Operation.DESCRIBE, Operation.CLUSTER_ACTION
DESCRIBE_CONFIGS, ALTER_CONFIGS = Operation.DESCRIBE_CONFIGS, Operation.ALTER_CONFIGS
IDEMPOTENT_WRITE = Operation.IDEMPOTENT_WRITE

# Authorized operations (KIP-430) are bit fields. These operations exist for each type of resource.
NOT_ASKED = -(2**31)
_OPERATIONS = {
    TOPIC: (READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, DESCRIBE_CONFIGS, ALTER_CONFIGS),
    GROUP: (READ, DELETE, DESCRIBE, DESCRIBE_CONFIGS, ALTER_CONFIGS),
    CLUSTER: (CREATE, ALTER, DESCRIBE, CLUSTER_ACTION, DESCRIBE_CONFIGS, ALTER_CONFIGS, IDEMPOTENT_WRITE),
}

_ERRORS: dict[ResourceType, type[KafkaError]] = {
    TOPIC: errors.TopicAuthorizationFailedError,
    GROUP: errors.GroupAuthorizationFailedError,
    CLUSTER: errors.ClusterAuthorizationFailedError,
    TRANSACTIONAL_ID: errors.TransactionalIdAuthorizationFailedError,
}

# The most decisions in the cache, and the longest name that is cached or logged.
DECISIONS_MAX = 50_000
NAME_MAX = 255


class Access:
    """The authorizer of one actor. An actor without ``acls.enabled`` has none."""

    def __init__(self, settings: AclsSection, image: SecurityImage, clock: Callable[[], float]) -> None:
        self._settings = settings
        self._log_limit = LogLimit(clock)
        self.denials: int = 0
        self._rebuild_authorizer(image)

    def _rebuild_authorizer(self, image: SecurityImage) -> None:
        self._authorizer = Authorizer(image, self._settings.super_users, self._settings.allow_if_no_acl)
        self._decisions: dict[tuple[str, str, int, int, str | None], bool] = {}

    def update_acls(self, image: SecurityImage) -> None:
        """Decide by this image from now on, also for connections that are open."""
        if not self._authorizer.is_current_for(image):
            self._rebuild_authorizer(image)

    def allows(self, principal: str, host: str, operation: int, kind: int, name: str | None) -> bool:
        """Whether the client has this permission; without a name, whether it has it for any resource of the type."""
        key = (principal, host, operation, kind, name)
        allowed = self._decisions.get(key)
        if allowed is None:
            if name is None:
                allowed = self._authorizer.allows_any_resource(principal, host, operation, kind)
            else:
                allowed = self._authorizer.allows(principal, host, operation, kind, name)
            if len(self._decisions) >= DECISIONS_MAX:
                self._decisions.clear()
            if len(name or "") <= NAME_MAX:
                self._decisions[key] = allowed
        return allowed

    def authorization_error(
        self, permissions: Permissions, operation: Operation, kind: ResourceType, name: str
    ) -> KafkaError | None:
        """``Permissions.authorization_error`` for Produce and Fetch: a cached permission costs one look-up."""
        if self._decisions.get((permissions.principal, permissions.host, operation, kind, name)):
            return None
        return permissions.authorization_error(operation, kind, name)

    def record_denial(
        self, principal: str, host: str, operation: Operation, kind: ResourceType, name: str
    ) -> KafkaError:
        """Log a denial, and return its error. The error has no name: a client may know only the id of a topic."""
        self.denials += 1
        permission, what = operation.name, kind.name.lower().replace("_", " ")
        if self._log_limit.should_log(f"{principal} {host}", f"{permission} {what}"):
            log.warning(
                "denied: %r at %s lacks the %s permission on %s %r", principal, host, permission, what, name[:NAME_MAX]
            )
        return _ERRORS[kind](f"{principal[:NAME_MAX]} lacks the {permission} permission on this {what}")


class Permissions(NamedTuple):
    """What one client may do. Without ``access`` the client may do everything. ``on_denied`` learns of each denial."""

    access: Access | None = None
    principal: str = ""
    host: str = ""
    on_denied: Callable[[Operation, ResourceType, str], None] | None = None

    def allows(self, operation: Operation, kind: ResourceType, name: str | None = CLUSTER_NAME) -> bool:
        """Whether the client has this permission. Nothing is logged, so lists are filtered with this method."""
        return self.access is None or self.access.allows(self.principal, self.host, operation, kind, name)

    def authorization_error(
        self, operation: Operation, kind: ResourceType, name: str = CLUSTER_NAME
    ) -> KafkaError | None:
        """The error to answer if the client lacks this permission; the denial is logged."""
        if self.access is None or self.allows(operation, kind, name):
            return None
        if self.on_denied is not None:
            self.on_denied(operation, kind, name)
        return self.access.record_denial(self.principal, self.host, operation, kind, name)

    def create_authorization_error(self, topic: str) -> KafkaError | None:
        """The error if the client may not create this topic. The permission on the cluster counts for all topics."""
        return None if self.allows(CREATE, CLUSTER) else self.authorization_error(CREATE, TOPIC, topic)

    def authorized_operations(self, kind: ResourceType, name: str = CLUSTER_NAME) -> int:
        """The client's authorized operations on a resource; none if the client may not describe the resource."""
        if not self.allows(DESCRIBE, kind, name):
            return 0
        return sum(1 << operation for operation in _OPERATIONS[kind] if self.allows(operation, kind, name))


EVERYTHING: Permissions = Permissions()
