"""The lenient settings under which a restore or a copy fills a new topic."""

from __future__ import annotations

from collections.abc import Mapping

from logeion.log.config import VALIDATION_CONFIGS

# The records may be older than the rules that their topic has today.
FILLING = {
    "cleanup.policy": "delete",
    "retention.ms": "-1",
    "retention.bytes": "-1",
    "compression.type": "producer",
    "max.message.bytes": str(2**30),
    "message.timestamp.type": "CreateTime",
    "message.timestamp.before.max.ms": str(2**63 - 1),
    "message.timestamp.after.max.ms": str(2**63 - 1),
    **{name: "false" for name in VALIDATION_CONFIGS if name.endswith(".validation")},
}


def is_being_filled(settings: Mapping[str, str | None]) -> bool:
    """Whether a topic with these settings still has the lenient ones, as far as its cluster knows them."""
    return bool(settings) and all(FILLING.get(key, value) == value for key, value in settings.items())
