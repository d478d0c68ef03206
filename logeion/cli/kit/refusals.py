"""The permission that a command needs, if its first look-up is refused already."""

from __future__ import annotations

import click

from logeion.client.permissions import Operation, add_missing_permission, required_permission_of
from logeion.errors import KafkaError

# By command and type of resource. Each of these operations includes DESCRIBE.
_NEEDS: dict[str, dict[str, Operation]] = {
    "produce": {"topic": "WRITE", "group": "READ"},
    "consume": {"topic": "READ", "group": "READ"},
    "export": {"topic": "READ"},
    "topic delete": {"topic": "DELETE"},
    "topic trim": {"topic": "DELETE"},
    "topic grow": {"topic": "ALTER"},
    "group delete": {"group": "DELETE"},
    "group delete-offsets": {"topic": "READ", "group": "DELETE"},
    "group reset": {"topic": "READ", "group": "READ"},
    "queue delete": {"group": "DELETE"},
    "queue reset": {"topic": "READ", "group": "READ"},
    "transaction abort": {"transactional id": "WRITE"},
}


def add_command_permission(error: KafkaError) -> KafkaError:
    """The error with the running command's operation in the place of DESCRIBE."""
    context, permission = click.get_current_context(silent=True), required_permission_of(error)
    if context is None or permission is None:
        return error
    command = context.command_path.removeprefix(context.find_root().command_path).strip()
    operation = _NEEDS.get(command, {}).get(permission.resource)
    return add_missing_permission(error, operation) if operation else error
