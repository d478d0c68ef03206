"""The positions that open transactions have written to one offsets partition. Pure.

Of two committed records with one key, the later *record* counts, whichever marker came last. Compaction keeps the same
one, so a compacted log gives the same positions.
"""

from __future__ import annotations

import msgspec

from ..coordinator.stored import Stored


class _Write(msgspec.Struct, gc=False):
    record: Stored
    overtaken: bool = False


class Pending:
    """Takes the records and markers in the order of the log."""

    def __init__(self) -> None:
        # By group, key and producer id. The writes of one key are in the order of the log.
        self._writes: dict[str, dict[bytes, dict[int, _Write]]] = {}
        # By producer id: the keys that its open transaction wrote, each with its group.
        self._keys: dict[int, dict[bytes, str]] = {}

    def __bool__(self) -> bool:
        return bool(self._keys)

    def __contains__(self, group: str) -> bool:
        return group in self._writes

    def has_open_transaction(self, producer_id: int) -> bool:
        """Whether this producer has written a record since its last marker."""
        return producer_id in self._keys

    def add_transactional_write(self, producer_id: int, group: str, record: Stored) -> None:
        """Take a record of this producer's open transaction."""
        writes = self._writes.setdefault(group, {}).setdefault(record.key, {})
        writes.pop(producer_id, None)
        writes[producer_id] = _Write(record)
        self._keys.setdefault(producer_id, {})[record.key] = group

    def supersede_writes(self, group: str, record: Stored) -> None:
        """Take a record outside of any transaction. The earlier writes of its key can no longer count."""
        for producer_id, write in list(self._writes.get(group, {}).get(record.key, {}).items()):
            write.overtaken = True
            if record.value is None:
                del self._keys[producer_id][record.key]
                self._remove_write(producer_id, group, record.key)

    def end_transaction(self, producer_id: int, commit: bool) -> list[tuple[str, Stored | None]]:
        """Take a marker. Returns the group of each write, with the record if the record counts from now on."""
        ended = []
        for key, group in self._keys.pop(producer_id, {}).items():
            for other, earlier in self._writes[group][key].items():
                if other == producer_id or not commit:
                    break
                earlier.overtaken = True
            write = self._remove_write(producer_id, group, key)
            ended.append((group, write.record if commit and not write.overtaken else None))
        return ended

    def _remove_write(self, producer_id: int, group: str, key: bytes) -> _Write:
        keys = self._writes[group]
        write = keys[key].pop(producer_id)
        if not keys[key]:
            del keys[key]
        if not keys:
            del self._writes[group]
        return write

    def records_of_group(self, group: str) -> dict[bytes, Stored]:
        """The newest pending record of each of the group's keys."""
        return {key: next(reversed(writes.values())).record for key, writes in self._writes.get(group, {}).items()}
