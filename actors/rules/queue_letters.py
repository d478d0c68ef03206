"""Where the dead letters of a queue go if it has not said so, and whether they copy their records. Pure."""

from __future__ import annotations

from logeion.log.config import BROKER_NAMES, LogConfig
from logeion.wire.letter_topics import (
    DEAD_LETTER_PREFIX,
    OFFSETS_KEPT,
    POLICY,
    TAKES_LETTERS,
    default_dead_letter_topic,
    letters_topic_configs,
    topic_with_checksum,
)

from ..metadata.features import DEAD_LETTERS, SHARE_VERSION
from ..metadata.image import MetadataImage
from .queue_settings import KEYS

TOPIC_KEY, COPY_KEY = KEYS["dead_letter_topic"], KEYS["copies_records"]


def letter_defaults(image: MetadataImage, group: str, *, has_acls: bool) -> dict[str, str]:
    """The defaults of both settings. With ACLs, the readers of the letters need not be readers of the jobs."""
    return {TOPIC_KEY: _choose_default_topic(image, group), COPY_KEY: "false" if has_acls else "true"}


def _choose_default_topic(image: MetadataImage, group: str) -> str:
    """``dlq.<group>``, unless that name is taken by a topic that cannot keep letters. The second name then stays."""
    if image.features.get(SHARE_VERSION, 0) < DEAD_LETTERS:
        return ""
    usual, second = default_dead_letter_topic(group), topic_with_checksum(group)
    if _can_keep_letters(image, second):
        return second
    return usual if image.colliding_topic_name(usual) is None or _can_keep_letters(image, usual) else second


def _can_keep_letters(image: MetadataImage, name: str) -> bool:
    if image.topic(name) is None or image.topic_config_value(name, TAKES_LETTERS).strip().lower() != "true":
        return False
    config = LogConfig.from_topic(image.effective_topic_configs(name))
    return not config.compact and not config.subject_strategies


def topic_to_read_letters(image: MetadataImage, group: str) -> str:
    """Where the letters of a queue or a consumer group are; empty if the queue keeps none."""
    if (own := image.config_overrides("group", group).get(TOPIC_KEY)) is not None:
        return own.strip()
    chosen = _choose_default_topic(image, group)
    return default_dead_letter_topic(group) if chosen and image.topic(chosen) is None else chosen


def auto_creation_configs(image: MetadataImage, topic: str) -> dict[str, str | None]:
    """A reader that comes before a queue's first letter must not create a topic that would refuse the letter."""
    takes_letters = topic.startswith(DEAD_LETTER_PREFIX) and image.features.get(SHARE_VERSION, 0) >= DEAD_LETTERS
    return {TAKES_LETTERS: "true"} if takes_letters else {}


def topic_to_create(image: MetadataImage, group: str, offsets_kept_ms: int) -> tuple[str, dict[str, str]] | None:
    """The name and the settings of the queue's default topic, if the queue needs that and it is missing."""
    name = _choose_default_topic(image, group)
    if not name or image.topic(name) is not None or TOPIC_KEY in image.config_overrides("group", group):
        return None
    broker = {key: image.topic_config_value(name, BROKER_NAMES[key]) for key in (POLICY, "log.retention.ms")}
    broker[OFFSETS_KEPT] = str(offsets_kept_ms // 60_000)
    return name, letters_topic_configs([broker]) | {TAKES_LETTERS: "true"}
