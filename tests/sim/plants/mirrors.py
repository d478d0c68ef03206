"""The patches of ``planted`` that break mirrors."""

from __future__ import annotations

from functools import partial
from typing import Any
from unittest import mock

import pytest

from logeion.actors.mirror import copier, promotion
from logeion.actors.mirror.machine import Copy, Fingerprint
from logeion.actors.mirror.sync import Sync
from logeion.actors.partition import copies, leader
from logeion.client.admin import mirror_rules
from logeion.wire.batch import read_header
from logeion.wire.copies import MARK

# The leader


def producer_ids_from_zero(patch: pytest.MonkeyPatch) -> None:
    """This cluster counts its producer ids from 0, as its source does."""
    patch.setattr("logeion.actors.gateway.transactions.producer_ids.first_producer_id", lambda cluster_id: 0)


def source_producer_ids_kept(patch: pytest.MonkeyPatch) -> None:
    """A copied batch keeps its producer id, so a producer from before the upgrade is taken for the source's."""
    producer_ids_from_zero(patch)
    patch.setattr("logeion.log.batches.copies.COPIED_PRODUCER", 0)


def source_leader_epochs_kept(patch: pytest.MonkeyPatch) -> None:
    """Copied batches keep the leader epoch of the source."""
    honest = copies.adapt_copied_batches

    def adopted(records: memoryview, *, epoch: int, **named: Any) -> bytearray:
        return honest(records, epoch=read_header(records).leader_epoch if records else epoch, **named)

    patch.setattr(copies, "adapt_copied_batches", adopted)


def copy_is_writable(patch: pytest.MonkeyPatch) -> None:
    """A marked topic takes the batches of clients."""

    def write(log: Any, writer: Any, topic: str, mail: list[Any], now_ms: int) -> Any:
        if any(isinstance(item.batch, copies.Copy) for item in mail):
            return copies.write_to_mirrored_log(log, writer, topic, mail, now_ms)
        return writer.append_batches(mail, now_ms)

    patch.setattr(leader, "write_to_mirrored_log", write)


def copied_transactions_left_open(patch: pytest.MonkeyPatch) -> None:
    """No leader aborts what a forced promotion has cut off."""
    patch.setattr(leader, "pending_abort_markers", lambda log: [])


# The copier


def source_truncation_unseen(patch: pytest.MonkeyPatch) -> None:
    """The last batch here is not compared with the source's."""
    patch.setattr(Fingerprint, "matches", lambda self, other: True)


def shorter_source_awaited(patch: pytest.MonkeyPatch) -> None:
    """A source that ends before the copy is asked again and again."""
    honest = Copy.on_source_bounds
    patch.setattr(Copy, "on_source_bounds", lambda self, start, end: honest(self, start, max(end, self.position)))


def lagging_source_counts_as_truncated(patch: pytest.MonkeyPatch) -> None:
    """The high watermark in a fetch is believed, also from a new leader."""
    honest = Copy.on_fetch_response

    def fetched(self: Copy, records: memoryview, start: int, end: int, *times: int) -> Any:
        return self.on_source_bounds(start, end) if end < self.position else honest(self, records, start, end, *times)

    patch.setattr(Copy, "on_fetch_response", fetched)


def source_recreation_unseen(patch: pytest.MonkeyPatch) -> None:
    """The id of the source's topic is not checked."""
    patch.setattr(Copy, "check_source_topic_id", lambda self, source_id: None)
    fetch_by_name_believed(patch)


def fetch_by_name_believed(patch: pytest.MonkeyPatch) -> None:
    """The topic's id is checked now and then, but not after each fetch by name."""
    patch.setattr(copier, "_check_topic_ids", mock.AsyncMock())


def unread_records_skipped(patch: pytest.MonkeyPatch) -> None:
    """The copy goes on at the source's new start, as a consumer does that resets its offset."""
    patch.setattr(Copy, "_has_never_had_records", True)
    skip_leaves_a_hole(patch)


def first_copy_stops_at_a_deletion(patch: pytest.MonkeyPatch) -> None:
    """The source's retention stops a copy that has not caught up yet."""
    patch.setattr(Copy, "_may_skip_deleted_records", property(lambda self: self.assigned.follow_start))


def first_copy_forgotten(patch: pytest.MonkeyPatch) -> None:
    """A copier that starts again takes each copy for a finished one."""
    honest = Copy.__init__

    def begin(self: Copy, *arguments: Any) -> None:
        honest(self, *arguments)
        self._first = False

    patch.setattr(Copy, "__init__", begin)


def skip_leaves_a_hole(patch: pytest.MonkeyPatch) -> None:
    """A copy that begins again keeps its older records."""
    patch.setattr(Copy, "_skip_to_source_start", lambda self, start: None)


def skipped_markers_not_replaced(patch: pytest.MonkeyPatch) -> None:
    """A transaction whose marker is skipped stays open."""
    patch.setattr(copies, "_build_final_abort_markers", lambda *_: b"")


def finished_copy_skips(patch: pytest.MonkeyPatch) -> None:
    """A copy that had caught up deletes its records too, once the source's start has passed it."""
    patch.setattr(Copy, "_may_skip_deleted_records", True)


def source_deletions_followed(patch: pytest.MonkeyPatch) -> None:
    """What the source deletes is deleted here too."""
    patch.setattr(Copy, "_desired_log_start", lambda self, source_start: source_start)


def deleted_beginning_kept(patch: pytest.MonkeyPatch) -> None:
    """The padding before the source's start is never trimmed."""
    patch.setattr(Copy, "_desired_log_start", lambda self, source_start: 0)


def expired_tombstones_unseen(patch: pytest.MonkeyPatch) -> None:
    """Each gap counts as harmless, however long the copy was behind."""
    patch.setattr(Copy, "_may_have_missed_tombstones", lambda *_: False)


# Groups and settings


def committed_epochs_kept(patch: pytest.MonkeyPatch) -> None:
    """A group's offsets are committed with the source's leader epochs."""
    honest = Sync._commit_group_offsets

    async def commit(self: Sync, group: str, theirs: Any, *arguments: Any) -> None:
        epochs = {where: committed.leader_epoch for where, committed in theirs.items()}
        with mock.patch.object(self._groups, "commit", partial(self._groups.commit, epochs=epochs)):
            await honest(self, group, theirs, *arguments)

    patch.setattr(Sync, "_commit_group_offsets", commit)


def offsets_beyond_the_copy(patch: pytest.MonkeyPatch) -> None:
    """A group's offset follows before its records."""
    honest = mirror_rules.group_offsets_to_mirror

    def followed(source: Any, here: Any, ends: Any, **named: Any) -> Any:
        return honest(source, here, dict.fromkeys(ends, 2**62), **named)

    patch.setattr(mirror_rules, "group_offsets_to_mirror", followed)


def source_safety_followed(patch: pytest.MonkeyPatch) -> None:
    """The source's settings for safety replace ours."""
    patch.setattr(mirror_rules, "OURS", (MARK,))


# The promotion


def promoted_while_behind(patch: pytest.MonkeyPatch) -> None:
    """The promotion takes the copy's ends for those of the source."""
    honest = promotion.Orderly._fetch_all_end_offsets

    async def ends(self: promotion.Orderly, cluster: Any, places: Any, **named: Any) -> Any:
        return await honest(self, self._mirror.target, places, **named)

    patch.setattr(promotion.Orderly, "_fetch_all_end_offsets", ends)


def promoted_while_ends_move(patch: pytest.MonkeyPatch) -> None:
    """The promotion waits only for the ends that the source had at first."""
    honest, read, first = promotion._describe_lagging, promotion.Orderly._fetch_all_end_offsets, {}

    async def first_ends(self: promotion.Orderly, cluster: Any, places: Any, *, stable: bool = False) -> Any:
        ends = await read(self, cluster, places, stable=stable)
        return ends if stable else first.setdefault(self, ends)

    def behind(rows: Any, ends: Any) -> list[str]:
        return honest([row for row in rows if row.end < ends.get((row.topic, row.partition), 0)], ends)

    patch.setattr(promotion, "_describe_lagging", behind)
    patch.setattr(promotion.Orderly, "_fetch_all_end_offsets", first_ends)


def promoted_within_a_transaction(patch: pytest.MonkeyPatch) -> None:
    """The promotion does not compare last stable offsets with the source's ends."""
    patch.setattr(promotion.Orderly, "_check_no_open_transactions", mock.AsyncMock())
