"""The name and the settings of a new topic of dead letters, whether a node or a client creates it. Pure."""

from __future__ import annotations

import re
import zlib
from collections.abc import Mapping, Sequence

# A topic takes a queue's letters only if its name begins so, and if it has this setting (KIP-1191).
DEAD_LETTER_PREFIX, TAKES_LETTERS = "dlq.", "errors.deadletterqueue.group.enable"
# How the names of a letter's headers begin, if a client or a broker has written it.
CLIENT_PREFIX, QUEUE_PREFIX = "logeion.dead-letter.", "__dlq.errors."
# A letter is larger than its job, and is not compressed. A broker writes no letter above this size.
LETTER_BYTES = 16 * 2**20
LETTERS_KEPT_MS = 90 * 24 * 3600 * 1000
OFFSETS_KEPT, POLICY = "offsets.retention.minutes", "log.cleanup.policy"
# The first of these that a broker has is its default retention. Logeion always has the first.
RETENTION_UNITS_MS = {"log.retention.ms": 1, "log.retention.minutes": 60_000, "log.retention.hours": 3_600_000}


def default_dead_letter_topic(group: str) -> str:
    """The default topic for a group's dead letters. Not every name of a group fits into that of a topic."""
    return f"{DEAD_LETTER_PREFIX}{group}" if _to_topic_name(group) == group else topic_with_checksum(group)


def topic_with_checksum(group: str) -> str:
    """A valid name for any group, which no other topic is likely to have."""
    return f"{DEAD_LETTER_PREFIX}{_to_topic_name(group)}-{zlib.crc32(group.encode(errors='surrogatepass')):08x}"


def _to_topic_name(group: str) -> str:
    return re.sub(r"[^A-Za-z0-9._-]", "-", group)[:200]


def choose_letters_retention_ms(brokers: Sequence[Mapping[str, str]]) -> int | None:
    """The ``retention.ms`` of a new topic of dead letters, by the brokers' settings. None: it takes their default.

    A topic's own value overrides the operator's default. So it gets one only if that is known to keep more.
    """
    if any("delete" not in broker.get(POLICY, "delete") for broker in brokers):
        return -1  # by default no record expires here, but a topic of letters must have the policy "delete"
    try:
        defaults_ms = [
            next(int(broker[key]) * unit for key, unit in RETENTION_UNITS_MS.items() if key in broker)
            for broker in brokers
        ]
        # A redrive's position is a group's offset. A letter that outlives it would be sent again.
        kept_ms = min(LETTERS_KEPT_MS, min(int(broker[OFFSETS_KEPT]) for broker in brokers) * 60_000)
    except StopIteration, KeyError, ValueError:  # no broker has answered, or one hides a setting
        return None
    return kept_ms if all(0 <= default_ms < kept_ms for default_ms in defaults_ms) else None


def letters_topic_configs(brokers: Sequence[Mapping[str, str]]) -> dict[str, str]:
    """The settings of a new topic of dead letters, by the brokers' settings. A queue also needs ``TAKES_LETTERS``."""
    configs = {"cleanup.policy": "delete", "max.message.bytes": str(LETTER_BYTES)}
    kept_ms = choose_letters_retention_ms(brokers)
    return configs | {"retention.ms": str(kept_ms)} if kept_ms else configs
