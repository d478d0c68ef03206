"""Kafka's rules for the names of topics, and the default replication factor. Pure."""

from __future__ import annotations

import re

from logeion.wire.errors import InvalidTopicError

# Topics that only the cluster itself creates; a client's request to create one is refused.
INTERNAL_TOPICS = frozenset(("__consumer_offsets", "__transaction_state", "__share_group_state", "__cluster_metadata"))

# The replication factor where none is set and there are enough nodes.
REPLICAS = 3

NAME_MAX = 249
_NAME = re.compile(r"[a-zA-Z0-9._-]+", re.ASCII)


def validate_topic_name(name: str) -> None:
    """Kafka's rule for a topic's name; raises ``InvalidTopicError`` with the rule that is broken."""
    if not name:
        raise InvalidTopicError("Topic name is invalid: it is empty")
    if name in (".", ".."):
        raise InvalidTopicError(f"Topic name is invalid: {name!r} is not allowed")
    if len(name) > NAME_MAX:
        raise InvalidTopicError(
            f"Topic name is invalid: {name[:40]!r}… has {len(name)} characters, {NAME_MAX} are allowed"
        )
    if not _NAME.fullmatch(name):
        raise InvalidTopicError(
            f"Topic name is invalid: {name!r} contains one or more characters other than "
            "ASCII alphanumerics, '.', '_' and '-'"
        )
