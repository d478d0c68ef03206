"""Adds the missing permission to an authorization error. Pure.

Most responses have only an error code. But the client knows what it has asked for, also of Apache Kafka.
"""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterator
from typing import Literal, NamedTuple

from logeion.wire import errors
from logeion.wire.errors import KafkaError

Operation = Literal["READ", "WRITE", "CREATE", "DELETE", "ALTER", "DESCRIBE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS"]
_RESOURCES = {
    errors.TopicAuthorizationFailedError.code: "topic",
    errors.GroupAuthorizationFailedError.code: "group",
    errors.ClusterAuthorizationFailedError.code: "cluster",
    errors.TransactionalIdAuthorizationFailedError.code: "transactional id",
}
# The attribute of an error that holds its permission and its first message.
_NOTE = "_permission"


class Permission(NamedTuple):
    """An operation on resources of one type. Without ``names``, it is the cluster, or the error's message names it."""

    operation: Operation
    resource: str
    names: tuple[str, ...] = ()

    def __str__(self) -> str:
        where = f"{self.resource} {', '.join(map(repr, self.names))}" if self.names else f"the {self.resource}"
        return f"the {self.operation} permission on {where}"

    def format_grant_command(self) -> str:
        """The command that grants it."""
        flag = "--" + self.resource.replace(" ", "-")
        named = " ".join(f"{flag} {shlex.quote(name)}" for name in self.names or ["NAME"])
        operation = self.operation.lower().replace("_", "-")
        return f"logeion acl allow USER {operation} {flag if self.resource == 'cluster' else named}"


def required_permission_of(error: BaseException | None) -> Permission | None:
    """The permission that was added to this error."""
    permission: Permission | None = getattr(error, _NOTE, (None,))[0]
    return permission


def error_with_required_permission(error: KafkaError, permission: Permission) -> KafkaError:
    """A copy of the error that names this permission, and no earlier one."""
    first = getattr(error, _NOTE, (None, str(error)))[1]
    text = first.removesuffix(str(type(error)())).rstrip(":. ")
    if text == str(permission).partition(" on ")[2]:  # only the resource
        text = ""
    if text.endswith(f"the {permission.operation} permission on this {permission.resource}"):  # as Logeion says it
        text += "".join(f", {name!r}" for name in permission.names if repr(name) not in text)
    else:
        text = f"{text}{': ' if text else ''}this user needs {permission}"
    named = type(error)(text)
    setattr(named, _NOTE, (permission, first))
    return named


def add_missing_permission(
    error: KafkaError,
    operation: Operation,
    *,
    topic: str | tuple[str, ...] = (),
    group: str = "",
    transactional_id: str = "",
) -> KafkaError:
    """An authorization error with this operation, on the resource of the error's type. Any other error unchanged.

    Only DESCRIBE is replaced later. A look-up is refused first, but the user needs the permission for the whole task.
    """
    resource, earlier = _RESOURCES.get(error.code), required_permission_of(error)
    if resource is None or (earlier and earlier.operation != "DESCRIBE"):
        return error
    if earlier:
        return error_with_required_permission(error, earlier._replace(operation=operation))
    given = {"topic": topic, "group": group, "transactional id": transactional_id}.get(resource) or ()
    return error_with_required_permission(
        error, Permission(operation, resource, (given,) if isinstance(given, str) else given)
    )


@contextlib.contextmanager
def name_permission_on_denial(operation: Operation, *, topic: str = "", group: str = "") -> Iterator[None]:
    """Applies ``add_missing_permission`` to an error of the block."""
    try:
        yield
    except KafkaError as error:
        if (named := add_missing_permission(error, operation, topic=topic, group=group)) is error:
            raise
        raise named from None
