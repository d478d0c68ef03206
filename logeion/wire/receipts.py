"""The groups by which ``logeion produce --transaction`` remembers its files. They have an offset, but read nothing."""

from __future__ import annotations

import hashlib
import re

# The group of a redrive remembers the dead letters that were sent back.
REDRIVE_PREFIX = "logeion-redrive-"
_PREFIX = "logeion-produce-"
_NAME = re.compile(_PREFIX + r"(?:.+\.)?[0-9a-f]{32}")
# A longer name of a topic is cut, so that the name of its receipt has less than 255 characters.
_TOPIC_MAX = 200


def receipt_group_name(digest: bytes, topic: str, topic_id: str) -> str:
    """The group for the input with this SHA-256. A topic that was deleted and created again gets other names."""
    return _PREFIX + hashlib.sha256(digest + f"{topic} {topic_id}".encode()).hexdigest()[:32]


def receipt_name_with_topic(name: str, topic: str) -> str:
    """The receipt's other name. The topic comes first, so that an ACL can give a team only its own receipts."""
    return f"{_PREFIX}{topic[:_TOPIC_MAX]}.{name.removeprefix(_PREFIX)}"


def is_receipt_group(group: str) -> bool:
    """Whether the group has such a name."""
    return _NAME.fullmatch(group) is not None
