"""What a node remembers of readers when their coordinator moves, and the new watch begins without a past. Pure."""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from logeion.progress.habits import SHOWN_S
from logeion.progress.states import STUCK
from logeion.progress.verdict import STUCK_MS, History

from ....messages import GroupPositions
from ....metadata.image import PartitionChanged

LOSSES_MAX = 10_000
# A new watch needs this time to find standstills and trends again. Those seen within ``TROUBLE_MS`` may still last.
SETTLING_MS, TROUBLE_MS = 60_000, 120_000


class _Loss(NamedTuple):
    """``epoch`` is that of the offsets partition whose watch has told of it. ``committed`` is from the last look."""

    offsets: int
    skipped_from: int
    epoch: int
    until_ms: int
    committed: int

    def is_read_again(self, committed: int, rewound: int) -> bool:
        """Whether the group has gone back to the skipped records since the last look. It may have read on since."""
        # A client that has jumped still commits what it had fetched before.
        is_on_its_way = 0 <= self.committed < committed < self.skipped_from
        is_before = committed != self.committed and 0 <= committed <= self.skipped_from and not is_on_its_way
        return is_before or (rewound > 0 and self.committed - rewound < self.skipped_from + self.offsets)


class ReaderMemory:
    """Each answer of a group index goes through ``restore_losses``."""

    def __init__(self) -> None:
        # By group, topic id, partition, and the field of the history. The oldest comes first.
        self._losses: dict[tuple[str, str, int, str], _Loss] = {}
        # By offsets partition: its leader epoch, and when a reader last stood still or fell behind.
        self._troubles: dict[int, tuple[int, int]] = {}
        self._settled_ms = 0

    def is_settling(self, now_ms: int) -> bool:
        """Whether findings from before a move may not have been found again yet."""
        return now_ms < self._settled_ms

    def list_groups(self, now_ms: int) -> list[str]:
        """The groups with losses. A new watch may see no reason to list them. Old losses are forgotten here."""
        self._losses = {key: loss for key, loss in self._losses.items() if now_ms < loss.until_ms}
        return sorted({key[0] for key in self._losses})

    def restore_losses(self, group: GroupPositions, index: PartitionChanged, now_ms: int) -> GroupPositions:
        """The group with the skipped and missed offsets that only an earlier watch has seen."""
        self._record_move(index, now_ms)
        if not group.histories:
            return group
        if any(_is_in_trouble(row[2]) for row in group.histories):
            self._troubles[index.partition] = index.leader_epoch, now_ms
        if group.share or not any(self._losses or row[2].skipped or row[2].missed for row in group.histories):
            return group
        committed = {(topic_id, n): offset for topic_id, found in group.topics.items() for n, offset in found}
        histories = []
        for topic_id, number, history in group.histories:
            place, epoch = (group.group, topic_id, number), index.leader_epoch
            offset = committed.get((topic_id, number), -1)
            if loss := self._recall((*place, "missed"), history, offset, epoch, now_ms):
                history = replace(history, missed=loss.offsets)
            if loss := self._recall((*place, "skipped"), history, offset, epoch, now_ms):
                if loss.is_read_again(offset, history.rewound):
                    del self._losses[*place, "skipped"]
                else:
                    self._losses[*place, "skipped"] = loss._replace(committed=offset)
                    history = replace(history, skipped=loss.offsets, skipped_from=loss.skipped_from)
            histories.append((topic_id, number, history))
        return replace(group, histories=histories)

    def _recall(
        self, key: tuple[str, str, int, str], history: History, committed: int, epoch: int, now_ms: int
    ) -> _Loss | None:
        """Notes the history's own loss. If it has none, returns that of an earlier watch."""
        known = self._losses.get(key)
        if offsets := getattr(history, key[3]):
            until_ms = known.until_ms if known and known.offsets == offsets else now_ms + round(SHOWN_S * 1000)
            self._losses[key] = _Loss(offsets, history.skipped_from, epoch, until_ms, committed)
            if len(self._losses) > LOSSES_MAX:
                del self._losses[next(iter(self._losses))]
            return None
        if known and (known.epoch == epoch or now_ms >= known.until_ms):
            del self._losses[key]
            return None
        return known

    def _record_move(self, index: PartitionChanged, now_ms: int) -> None:
        if (known := self._troubles.get(index.partition)) and known[0] != index.leader_epoch:
            self._troubles[index.partition] = index.leader_epoch, known[1]
            if now_ms - known[1] < TROUBLE_MS:
                self._settled_ms = now_ms + SETTLING_MS


def _is_in_trouble(history: History) -> bool:
    return history.activity in STUCK or history.activity == "behind_transaction" or history.falling_ms >= STUCK_MS
