"""The rights of the console's callers. A user's rights are decided by the Gateway's code, from Node's own image."""

from __future__ import annotations

from collections.abc import Callable

from logeion.admin_api.access import Caller, Need
from logeion.admin_api.shapes import Event
from logeion.console.jobs import ORDERS_PREFIX
from logeion.console.routes import Call, HttpError
from logeion.wire.acls import CLUSTER_NAME, Operation, ResourceType

from ....runtime.cluster.permissions import (
    ALTER,
    ALTER_CONFIGS,
    CLUSTER,
    CREATE,
    DELETE,
    DESCRIBE,
    DESCRIBE_CONFIGS,
    EVERYTHING,
    GROUP,
    READ,
    TOPIC,
    WRITE,
    Access,
    Permissions,
)
from ....settings import resources
from ....settings.config import Config
from ...machine.state import NodeState
from ..events.chronicle import ACTS
from ..events.rebalances import ANY_TOPIC, REBALANCE, without_client_reason

# The words by which a page learns what to offer: what a token needs for each, and what a user needs.
_ON_CLUSTER = {
    "see_disks": (Need.READ, DESCRIBE),
    "see_reassignments": (Need.READ, DESCRIBE),
    "see_node_settings": (Need.RECORDS, DESCRIBE_CONFIGS),
    "see_users": (Need.RECORDS, DESCRIBE),
    "see_acls": (Need.RECORDS, DESCRIBE),
    "see_quotas": (Need.RECORDS, DESCRIBE_CONFIGS),
    "change_users": (Need.WRITE, ALTER),
    "change_acls": (Need.WRITE, ALTER),
    "change_quotas": (Need.WRITE, ALTER_CONFIGS),
}
_ON_TOPIC = {
    "read": (Need.RECORDS, READ),
    "write": (Need.WRITE, WRITE),
    "see_settings": (Need.READ, DESCRIBE_CONFIGS),
    "configure": (Need.WRITE, ALTER_CONFIGS),
    "grow": (Need.WRITE, ALTER),
    "trim": (Need.WRITE, DELETE),
}


class UserRights:
    """The rights of this node's callers."""

    def __init__(self, config: Config, state: NodeState, clock: Callable[[], float]) -> None:
        self._state = state
        self._access = Access(config.acls, state.image.security, clock) if config.acls.enabled else None

    def permissions_for(self, call: Call) -> Permissions:
        """The caller's rights. No ACL limits a caller who is no user: the route's ``Need`` does."""
        return self._caller_permissions(call.caller)

    def _caller_permissions(self, caller: Caller) -> Permissions:
        if not caller.user:
            return EVERYTHING
        if self._access is not None:
            self._access.update_acls(self._state.image.security)
        return Permissions(self._access, f"User:{caller.user}", caller.host)

    def require_permission(
        self, call: Call, operation: Operation, kind: ResourceType, name: str = CLUSTER_NAME
    ) -> Permissions:
        """The caller's rights, which must include this one. Raises ``HttpError``."""
        rights = self.permissions_for(call)
        if denial := rights.authorization_error(operation, kind, name):
            raise HttpError(403, str(denial))
        return rights

    def require_named_permission(self, call: Call, operation: Operation, kind: ResourceType, name: str) -> None:
        """Like ``require_permission``, for a request on several resources: the error says which one is denied."""
        if denial := self.permissions_for(call).authorization_error(operation, kind, name):
            raise HttpError(403, f"{denial}: {name}")

    def allowed_cluster_actions(self, caller: Caller) -> list[str]:
        """What the caller may do with the cluster."""
        rights, changes = self._caller_permissions(caller), Need.WRITE in caller.needs
        others = {
            "create_topic": changes and (rights.allows(CREATE, CLUSTER) or rights.allows(CREATE, TOPIC, None)),
            "see_actors": Need.READ in caller.needs and not caller.user,
            "steer": changes and not caller.user,
            "send_password": not caller.exposure,
        }
        return self._allowed_actions(caller, _ON_CLUSTER, CLUSTER, CLUSTER_NAME) + [
            word for word in others if others[word]
        ]

    def allowed_topic_actions(self, call: Call, name: str) -> list[str]:
        """What the caller may do with this topic."""
        words = self._allowed_actions(call.caller, _ON_TOPIC, TOPIC, name)
        deletes = "trim" in words or (
            Need.WRITE in call.caller.needs and self.permissions_for(call).allows(DELETE, CLUSTER)
        )
        return words + ["delete"] * deletes

    def allowed_program_actions(self, call: Call, name: str) -> list[str]:
        """What a caller who sees this program may do with it."""
        return self._allowed_actions(call.caller, {"control": (Need.WRITE, WRITE)}, TOPIC, ORDERS_PREFIX + name)

    def allowed_group_actions(self, call: Call, name: str) -> list[str]:
        """What the caller may do with this group."""
        actions = {"reset": (Need.WRITE, READ), "see_letters": (Need.RECORDS, DESCRIBE)}
        return self._allowed_actions(call.caller, actions, GROUP, name)

    def _allowed_actions(
        self, caller: Caller, table: dict[str, tuple[Need, Operation]], kind: ResourceType, name: str
    ) -> list[str]:
        allows = self._caller_permissions(caller).allows
        return [word for word, (need, right) in table.items() if need in caller.needs and allows(right, kind, name)]


def redact_event_for_user(rights: Permissions, event: Event) -> Event | None:
    """The part of the event that a user may see."""
    if not may_see_event(rights, event):
        return None
    if event.kind != REBALANCE:
        return event
    is_admin, topics = rights.allows(ALTER, CLUSTER), str(event.fields["topics"])
    if topics == ANY_TOPIC:
        return event if is_admin else None
    if not all(rights.allows(DESCRIBE, TOPIC, name) for name in topics.split(",") if name):
        return None
    # The reasons of Java's client name topics, also those of other members.
    return event if is_admin else without_client_reason(event)


def may_see_event(rights: Permissions, event: Event) -> bool:
    """Whether a user could learn this at the Kafka port. An unknown kind of event is for no user.

    An act is shown to its own user, and to the users who may give themselves every right.
    """
    subject, fields, allows = event.kind.partition(".")[0], event.fields, rights.allows
    if subject == "config":
        kind = {resources.TOPIC: TOPIC, resources.GROUP: GROUP}.get(str(fields["resource"]))
        return allows(DESCRIBE_CONFIGS, kind, str(fields["name"])) if kind else allows(DESCRIBE_CONFIGS, CLUSTER)
    named = (("topic", TOPIC), ("source", TOPIC), ("group", GROUP))
    if not all(allows(DESCRIBE, kind, str(fields[key])) for key, kind in named if key in fields):
        return False
    if event.kind.startswith(ACTS):
        return f"User:{fields['user']}" == rights.principal or allows(ALTER, CLUSTER)
    if subject in ("security", "mirror", "loss"):
        return allows(DESCRIBE_CONFIGS if subject == "loss" else DESCRIBE, CLUSTER)
    return subject in ("node", "quorum", "feature", "topic", "partition", "group")
