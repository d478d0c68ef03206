"""The names in a partition's directory: Kafka's where Kafka has one."""

from __future__ import annotations

import re
from typing import NamedTuple

LOG = ".log"
INDEX = ".index"
TIME_INDEX = ".timeindex"
TXN_INDEX = ".txnindex"
SNAPSHOT = ".snapshot"
DELETED = ".deleted"
CLEANED = ".cleaned"
SWAP = ".swap"
# The suffix of a directory beside the log, with segments from which committed records were removed.
CUT = ".cut"
# The suffixes of logs that a node has set aside: of a partition that the metadata does not know, and after a failure.
STRAY, FAILED_LOG = ".stray", ".failed"
SET_ASIDE = (CUT, STRAY, FAILED_LOG)
SEGMENT_FILES = (LOG, INDEX, TIME_INDEX)
# Only some segments have the last of these.
ALL_SEGMENT_FILES = (*SEGMENT_FILES, TXN_INDEX)

EPOCHS = "leader-epoch-checkpoint"
METADATA = "partition.metadata"
RECOVERY_POINT = "recovery-point-checkpoint"
# An empty file: the log has rolled while its recovery point was 0, and perhaps not on the device.
ROLLED = "rolled"
CLEAN_SHUTDOWN = ".kafka_cleanshutdown"
LOG_START = "log-start-offset-checkpoint"
# Exists while a reset lowers the log start. It has the new start, in the format of ``synced-end``.
# It is empty while only the high watermark falls.
LOWER_START = "lower-log-start"
CLEANER = "cleaner-offset-checkpoint"
STATE = "partition-state"
SYNCED_END = "synced-end"
LEADER_STATE = "leader-state"
FAILED = "storage-failed"
DAMAGED = "damaged"
GAPS_END = "gaps-end"
FIRST_COPY = "first-copy"
# The name resembles a segment's. So a release without tiered storage refuses the log, instead of moving its start.
TIER = "remote.log.state"
LOCK = ".lock"
QUORUM_STATE = "quorum-state"
# ``logeion recover rejoin --discard`` marks each log until it is opened: it may have records that the cluster lacks.
UNCOMPARED = "uncompared"
TEMPORARY = ".tmp"

SINGLE = frozenset(
    (
        EPOCHS,
        METADATA,
        RECOVERY_POINT,
        ROLLED,
        CLEAN_SHUTDOWN,
        LOG_START,
        LOWER_START,
        CLEANER,
        STATE,
        SYNCED_END,
        LEADER_STATE,
        FAILED,
        DAMAGED,
        GAPS_END,
        FIRST_COPY,
        TIER,
        LOCK,
        QUORUM_STATE,
    )
)

_SEGMENT = re.compile(
    r"(\d{20})(\.log|\.index|\.timeindex|\.txnindex|\.snapshot)(\.deleted|\.cleaned|\.swap|\.tmp|\.swap\.tmp)?",
    re.ASCII,
)

# Snapshots of the metadata log (KIP-630) lie beside its segments; the Controller reads and writes them.
_METADATA_SNAPSHOT = re.compile(r"\d{20}-\d{10}\.checkpoint", re.ASCII)

# The name resembles a segment's. So a release that does not know it refuses the log, instead of missing its records.
_LINK = re.compile(r"(\d{20})\.log\.([0-9a-f]{16})-(\d{1,9})\.journal", re.ASCII)


class Link(NamedTuple):
    """A log's hard link to a journal: the segment that its entries are for, the journal's mark, and its own number."""

    segment: int
    mark: bytes
    number: int

    @property
    def file_name(self) -> str:
        return f"{segment_stem(self.segment)}{LOG}.{self.mark.hex()}-{self.number}.journal"


class SegmentName(NamedTuple):
    """A segment file's name: base offset, kind (``.log``, ``.index`` …) and state (``.deleted`` …, "" for none)."""

    base: int
    kind: str
    state: str


def segment_stem(base: int) -> str:
    """A segment's name without suffix."""
    return f"{base:020d}"


def parse_segment_name(name: str) -> SegmentName | None:
    """The parts of a segment file's name; None for any other name, or if the offset is out of range."""
    match = _SEGMENT.fullmatch(name)
    if match is None or int(match[1]) > 2**63 - 1:
        return None
    return SegmentName(int(match[1]), match[2], match[3] or "")


def parse_journal_link_name(name: str) -> Link | None:
    """The link to a journal that has this name; None for any other name."""
    match = _LINK.fullmatch(name)
    return None if match is None else Link(int(match[1]), bytes.fromhex(match[2]), int(match[3]))


def is_known_file(name: str) -> bool:
    """Whether a file that belongs to no segment is one that Logeion or Kafka writes."""
    return name in SINGLE or _METADATA_SNAPSHOT.fullmatch(name) is not None or parse_journal_link_name(name) is not None


def looks_like_segment(name: str) -> bool:
    """Whether an unknown name resembles a segment file. Such a file may be part of the log: the log is not opened."""
    return any(suffix in name for suffix in (LOG, INDEX, TIME_INDEX, SNAPSHOT))
