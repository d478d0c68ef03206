"""The metadata of a processor's group offsets, which tells its own commits from a reset. Pure.

logeion.streams [OFFSET]                                  a commit
logeion.streams OFFSET END OLD_TOPIC_ID OLD_OFFSET OLD_END  the same commit after a restore
"""

from __future__ import annotations

import re

from logeion.client.consumer.group_offsets import CommittedOffset

_METADATA = re.compile(r"logeion\.streams(?: (\d{1,19})(?: (\d{1,19}) (\S+) (\d{1,19}) (\d{1,19}))?)?")


def tag_as_own_commit(offset: int) -> CommittedOffset:
    """What a processor commits. The metadata repeats the offset, because a tool may keep it in a reset."""
    return CommittedOffset(offset, f"logeion.streams {offset}")


def is_own_commit(offset: int, metadata: str | None) -> bool:
    """Whether a processor has committed this offset, and nobody has moved it."""
    found = _METADATA.fullmatch(metadata or "")
    return found is not None and found[1] in (None, str(offset))


def format_restore_metadata(offset: int, end: int, old_topic_id: str, old_offset: int, old_end: int) -> str:
    """The metadata by which a processor finds its place in an input that was restored without its checkpoints."""
    return f"{tag_as_own_commit(offset).metadata} {end} {old_topic_id} {old_offset} {old_end}"


def translate_restored_offset(metadata: str | None, topic_id: str, offset: int) -> int | None:
    """Where an offset of the saved topic is in the restored one. None if the metadata does not tell."""
    found = _METADATA.fullmatch(metadata or "")
    if found is None or found[3] != topic_id:
        return None
    new, end, old, old_end = map(int, found.group(1, 2, 4, 5))
    if offset >= old_end:
        return end
    has_gaps = old_end - old != end - new
    return None if offset < old or (offset > old and has_gaps) else new + offset - old
