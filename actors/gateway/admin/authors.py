"""Tells Node which client has created a topic or changed a setting. The metadata log does not know that."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import islice

from ... import messages as m
from ...settings.resources import format_setting_change
from ..port.connection import Connection

# The most events of one request, and the most characters of a name or a value in them.
CHANGES_MAX, NAME_MAX = 100, 255


def report_created_topics(connection: Connection, names: Iterable[str], *, automatic: bool = False) -> None:
    """``automatic``: the client has only asked for their metadata."""
    how = " by asking for it (topics.auto_create)" if automatic else ""
    _report_changes(connection, "topic_created", ((f"created topic {name}{how}", {"topic": name}) for name in names))


def report_changed_settings(
    connection: Connection, resource: str, name: str, before: Mapping[str, str], after: Mapping[str, str]
) -> None:
    """``before`` and ``after`` have the set values of the request's keys."""
    changes = []
    for key in sorted({*before, *after}):
        if before.get(key) != after.get(key):
            values = {word: side[key][:NAME_MAX] for word, side in (("from", before), ("to", after)) if key in side}
            change = format_setting_change(values.get("from"), values.get("to"))
            text = f"changed {key} of {resource} {repr(name[:NAME_MAX]) if name else '(default)'} {change}"
            changes.append((text, {"resource": resource, "name": name[:NAME_MAX], "key": key, **values}))
    _report_changes(connection, "config_changed", changes)


def _report_changes(connection: Connection, kind: str, changes: Iterable[tuple[str, dict[str, str]]]) -> None:
    (host, port), user = connection.peer, connection.principal.removeprefix("User:")
    # A console's connection has no port, and Node has its own event for it.
    if port and (first := list(islice(changes, CHANGES_MAX))):
        client_id = (connection.client_id or "")[:NAME_MAX]
        connection.cluster.tell_node(m.ClientActed(kind=kind, user=user, host=host, client_id=client_id, changes=first))
