"""The patches of ``planted`` that break tiered storage and reads from followers."""

from __future__ import annotations

from typing import Any
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from logeion.actors.gateway.records import follower_reads
from logeion.actors.replica import readers
from logeion.actors.storage.remote_view import RemoteReadError
from logeion.actors.storage.tiers import Tiers
from logeion.actors.tiering import fingerprints, machine
from logeion.actors.tiering.follower import Follower
from logeion.actors.tiering.leader import Leader
from logeion.actors.tiering.role import Role
from logeion.actors.tiering.segments import SegmentReader
from logeion.actors.tiering.time_search import TimeSearch
from logeion.actors.tiering.uploads import Uploader
from logeion.log.log import Log
from logeion.log.transactions.producers import ProducerStates
from logeion.tiering.names import CHUNK, MANIFEST
from logeion.tiering.objects import Ref
from logeion.tiering.remote_log import RemoteLog
from logeion.wire.errors import OffsetOutOfRangeError
from tests.sim.world.bucket import Bucket

# Uploads


def upload_not_read_back(patch: pytest.MonkeyPatch) -> None:
    """An object counts as soon as the store has answered."""

    patch.setattr(Uploader, "_verify_by_reading_back", AsyncMock())


def read_needs_a_claim(patch: pytest.MonkeyPatch) -> None:
    """A leader serves no remote record before it has written the manifest."""
    patch.setattr(Leader, "_set_claim", lambda self, claim: claim.held and setattr(self, "claim", claim))


def later_aborts_unlisted(patch: pytest.MonkeyPatch) -> None:
    """A remote segment lists only the aborts whose markers are in it."""
    patch.setattr(SegmentReader, "find_aborted_transactions", lambda self, known: (self._aborted, {}))


def manifest_written_blindly(patch: pytest.MonkeyPatch) -> None:
    """The manifest is written without a condition."""
    honest = Bucket.put_if

    def put_if(self: Bucket, key: str, data: bytes, version: str | None) -> Any:
        return self.put(key, data) if key.endswith(MANIFEST) else honest(self, key, data, version)

    patch.setattr(Bucket, "put_if", put_if)


def old_leader_claims(patch: pytest.MonkeyPatch) -> None:
    """A claim does not look at the manifest's leader epoch."""
    patch.setattr(machine, "is_fenced", lambda *_: False)


def histories_not_compared(patch: pytest.MonkeyPatch) -> None:
    """A claim compares only the ends of the manifest and the log."""
    patch.setattr(machine, "common_history_end", lambda manifest, local: min(manifest.remote_end_offset, local.end))
    patch.setattr(fingerprints, "_has_batch_with_crc", lambda *_: True)


def sweep_skips_pages(patch: pytest.MonkeyPatch) -> None:
    """The segments inside pages count as unnamed."""
    honest = RemoteLog.spans_contain_stem
    patch.setattr(
        RemoteLog,
        "spans_contain_stem",
        lambda self, spans, stem: honest(self, [replace(span, level=0) for span in spans], stem),
    )


# Replicas


def follower_deletes_unrecorded(patch: pytest.MonkeyPatch) -> None:
    """A follower is permitted whatever its local retention wants."""
    patch.setattr(Tiers, "on_remote_end_announced", lambda *_: None)
    patch.setattr(
        Follower,
        "notify_replica",
        lambda self, manifest, start, _: Role.notify_replica(self, manifest, start, self.local.end),
    )


def local_start_taken_for_log_start(patch: pytest.MonkeyPatch) -> None:
    """A new leader's manifest begins where its disk does."""
    patch.setattr(machine, "new_leader_log_start", lambda manifest, local: local.local_start)


def remote_producers_forgotten(patch: pytest.MonkeyPatch) -> None:
    """A new replica begins at the remote end without the producers' state."""
    honest, empty = Log.clear_and_start_at_remote_end, {"snapshot": ProducerStates().encode_snapshot()}
    patch.setattr(
        Log, "clear_and_start_at_remote_end", lambda self, offset, **state: honest(self, offset, **state | empty)
    )


# Readers


def download_not_checked(patch: pytest.MonkeyPatch) -> None:
    """Of a chunk only the size is compared."""
    honest = Ref.matches_size_and_checksum
    patch.setattr(
        Ref,
        "matches_size_and_checksum",
        lambda self, data: len(data) == self.size if self.name.endswith(CHUNK) else honest(self, data),
    )


def store_failure_is_out_of_range(patch: pytest.MonkeyPatch) -> None:
    """Readers reset their positions while the store fails."""
    patch.setattr(RemoteReadError, "code", OffsetOutOfRangeError.code)


def only_the_disk_is_searched(patch: pytest.MonkeyPatch) -> None:
    """A search by time finds nothing in the store."""
    patch.setattr(TimeSearch, "_record_match", lambda *_: False)


def follower_says_out_of_range(patch: pytest.MonkeyPatch) -> None:
    """A follower refuses an offset as a leader would."""
    patch.setattr(follower_reads, "NotLeaderOrFollowerError", OffsetOutOfRangeError)


def follower_serves_to_its_end(patch: pytest.MonkeyPatch) -> None:
    """A follower serves records that are not committed yet."""
    honest = readers.follower_log_state

    def state_of(log: Log, epoch: int) -> Any:
        segment, position = log.segment_and_position_of(log.end_offset)
        return replace(honest(log, epoch), high_watermark=log.end_offset, segment=segment, position=position)

    patch.setattr(readers, "follower_log_state", state_of)
