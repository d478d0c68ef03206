"""Changes of mirrors, and the rule for the setting that marks their topics. Pure.

Each function looks at the image and returns records, or raises the ``KafkaError`` to answer with.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import assert_never

from msgspec.structs import replace

from logeion.wire import errors
from logeion.wire.copies import MARK, RESTORE
from logeion.wire.mirrors import (
    COMPACTED,
    PAUSED,
    PROMOTED,
    RUNNING,
    TRUNCATED,
    Alter,
    Create,
    Delete,
    Pause,
    Resume,
    Secrets,
)

from ..messages import ChangeMirror, CommitPromotion, StopCopies
from ..metadata.image import ConfigChanged, MetadataImage, MetadataRecord
from ..metadata.mirrors import MirrorChanged, MirrorDeleted, MirrorStop
from ..metadata.security import encoded_size
from ..rules.mirrors import check_feature_level, mirrored_topics, require_mirror
from ..rules.topic_names import NAME_MAX, validate_topic_name

# The limits of all mirrors together. A snapshot must fit into one message of 16 MiB.
MIRRORS_MAX, BYTES_MAX = 100, 2 * 1024 * 1024
# Each topic of the source is compared with each of a mirror's patterns.
PATTERNS_MAX = 1_000
# The maximum number of stopped partitions that keep their reason, and its maximum length in characters.
# Further partitions keep only their state.
REASONS_MAX, REASON_MAX = 2_000, 500


def alter_mirror(image: MetadataImage, request: ChangeMirror) -> list[MetadataRecord]:
    """The records of this change; none if the mirror is like that already."""
    check_feature_level(image)
    change = request.change
    lifted: list[MetadataRecord] = []
    match change:
        case Create():
            after = _new_mirror_record(image, change, request.now_ms)
        case Alter():
            after = _altered_mirror_record(_require_unpromoted_mirror(image, change.name), change)
        case Pause():
            after = replace(_require_unpromoted_mirror(image, change.name), state=PAUSED)
        case Resume():
            after = replace(_require_unpromoted_mirror(image, change.name), state=RUNNING)
            # The copier finds each other cause again, but new records or a longer delete.retention.ms hide these.
            lifted = _clear_partition_stops(image, change.name, keep=(TRUNCATED, COMPACTED))
        case Delete():
            require_mirror(image, change.name)
            return [MirrorDeleted(name=change.name)]
        case _:
            assert_never(change)
    if isinstance(change, Create | Alter):
        _validate_mirror(image, after)
    return lifted if after == image.mirrors.get(after.definition.name) else [after, *lifted]


def _new_mirror_record(image: MetadataImage, change: Create, now_ms: int) -> MirrorChanged:
    name = change.definition.name
    try:
        validate_topic_name(name)
    except errors.InvalidTopicError as error:
        raise errors.InvalidRequestError(f"a mirror is named like a topic: {error}") from None
    if name.startswith("."):
        raise errors.InvalidRequestError(f"the mirror's name {name!r} must not begin with a dot")
    known = image.mirrors.get(name)
    if known is not None and known.mirror_id != change.mirror_id:
        raise errors.DuplicateResourceError(f"mirror {name!r} already exists: delete it, or choose another name")
    created_ms = 0 if mirrored_topics(image, name) else now_ms
    return known or MirrorChanged(
        mirror_id=change.mirror_id, definition=change.definition, created_ms=created_ms, secrets=change.secrets
    )


def _altered_mirror_record(mirror: MirrorChanged, change: Alter) -> MirrorChanged:
    before = mirror.definition
    source, secrets = change.access or (before.source, mirror.secrets)
    rate = before.bytes_per_second if change.bytes_per_second is None else change.bytes_per_second
    follow_start = before.follow_start if change.follow_start is None else change.follow_start
    after = replace(before, source=source, bytes_per_second=rate, follow_start=follow_start)
    return replace(mirror, definition=after, secrets=secrets)


def _require_unpromoted_mirror(image: MetadataImage, name: str) -> MirrorChanged:
    mirror = require_mirror(image, name)
    if mirror.state == PROMOTED:
        raise errors.InvalidRequestError(f"mirror {name!r} is promoted, which is final: it can only be deleted")
    return mirror


def _validate_mirror(image: MetadataImage, mirror: MirrorChanged) -> None:
    definition = mirror.definition
    if not definition.source.bootstrap_servers:
        raise errors.InvalidRequestError("a mirror needs the address of its source")
    if definition.source.security_protocol.startswith("SASL") and not mirror.secrets.texts.get("sasl_plain_password"):
        raise errors.InvalidRequestError("a source with SASL needs its password, also when only its address changes")
    if definition.source_cluster_id == image.cluster_id:
        raise errors.InvalidRequestError("the source is this cluster itself: give the address of another one")
    if definition.bytes_per_second < 0:
        raise errors.InvalidRequestError("the limit of bytes a second must not be negative; 0 means no limit")
    patterns = (*definition.topics, *definition.exclude)
    if len(patterns) > PATTERNS_MAX or not all(0 < len(pattern) <= NAME_MAX for pattern in patterns):
        raise errors.InvalidRequestError(
            f"a mirror takes up to {PATTERNS_MAX} names or patterns of topics, each of 1 to {NAME_MAX} characters"
        )
    after = image.mirrors | {definition.name: mirror}
    if len(after) > MIRRORS_MAX or encoded_size(after) > BYTES_MAX:
        raise errors.PolicyViolationError(
            f"a cluster may have {MIRRORS_MAX} mirrors, of {BYTES_MAX} bytes in all with their TLS files: delete one"
        )


def record_partition_stops(image: MetadataImage, request: StopCopies) -> list[MetadataRecord]:
    """The records of new stops and of progress. A partition that is no longer the mirror's is left out."""
    copies = {topic.topic_id for topic in mirrored_topics(image, request.name)}
    records: list[MetadataRecord] = []
    for asked in request.stops:
        if asked.topic_id in copies and (asked.topic_id, asked.partition) not in image.mirror_stops:
            has_room = len(image.mirror_stops) + len(records) < REASONS_MAX
            records.append(replace(asked, reason=asked.reason[:REASON_MAX] if has_room else asked.state))
    return records


def _clear_partition_stops(image: MetadataImage, name: str, keep: tuple[str, ...] = ()) -> list[MetadataRecord]:
    copies = {topic.topic_id for topic in mirrored_topics(image, name)}
    return [
        MirrorStop(topic_id=topic_id, partition=partition)
        for (topic_id, partition), stopped in image.mirror_stops.items()
        if topic_id in copies and stopped.state not in keep
    ]


def promote_mirror(image: MetadataImage, request: CommitPromotion) -> list[MetadataRecord]:
    """The records that end the mirror, drop its secrets, and make its topics writable."""
    mirror, copies = require_mirror(image, request.name), mirrored_topics(image, request.name)
    if mirror.mirror_id != request.mirror_id:
        raise errors.PolicyViolationError(f"mirror {request.name!r} was replaced during the check: promote it again")
    if mirror.state == PROMOTED:
        return []
    stopped = {topic_id for topic_id, _ in image.mirror_stops}
    for topic in copies:
        if request.checked is not None and topic.topic_id in stopped:
            raise errors.PolicyViolationError(
                f"a partition of {topic.name!r} has stopped: `logeion mirror describe {request.name}` says why"
            )
        if request.checked is not None and request.checked.get(topic.name) != len(topic.partitions):
            raise errors.PolicyViolationError(f"topic {topic.name!r} appeared or grew during the check: promote again")
    unmarked = [ConfigChanged(resource="topic", name=topic.name, key=MARK) for topic in copies]
    return [replace(mirror, state=PROMOTED, secrets=Secrets()), *unmarked, *_clear_partition_stops(image, request.name)]


def check_mirror_topic_configs(image: MetadataImage, changes: Sequence[MetadataRecord]) -> None:
    """Raises ``InvalidConfigError`` if a topic would become the copy of a mirror that has ended, or of a second one.

    A mirror's process may act on old metadata. So only the Controller can keep it from marking after a promotion.
    """
    for change in changes:
        if not isinstance(change, ConfigChanged) or change.key != MARK or not change.value:
            continue
        if owner := image.config_overrides("topic", change.name).get(MARK):
            raise errors.InvalidConfigError(f"topic {change.name!r} already has {MARK}={owner}")
        mirror = image.mirrors.get(change.value)
        if change.value != RESTORE and (mirror is None or mirror.state == PROMOTED):
            raise errors.InvalidConfigError(f"{MARK}={change.value}: there is no such mirror, or it is promoted")
