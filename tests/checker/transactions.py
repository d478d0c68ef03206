"""Anomalies of transactions. They span keys, so each key adds what was read of it, and the verdict comes last.

The other checks find the rest: G1a is a record of an aborted transaction that was read, and lost-write and unseen are
committed records that were not.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from tests.checker.history import COMMITTED, FINALS, History, Op, Value
from tests.checker.tables import Tables
from tests.checker.verdict import Finding


class Transactions:
    """Judges the operations that have a ``transactional_id``."""

    def __init__(self, history: History) -> None:
        self._all = history.transactions
        self._inits = history.inits
        # By operation: the record that was read first (when, key, value), and a record that a final read has missed.
        self._read: dict[int, tuple[float, str, Value]] = {}
        self._missed: dict[int, tuple[str, Value]] = {}
        # By group and key: the last offset that was read back (when, offset).
        self._offsets: dict[tuple[str, str], tuple[float, int]] = {}

    def add(self, tables: Tables, events: tuple[list[Any], ...]) -> None:
        """Notes what was read of one key."""
        final = max((entry[0] for entry in events[FINALS]), default=-1.0)
        for _, _, number, t_ret, _, _, pairs, _, _ in tables.sends:
            for _, value in pairs if number in self._all else ():
                when = tables.seen.get(value)
                if when is None:
                    if t_ret <= final:
                        self._missed[number] = (tables.key, value)
                elif number not in self._read or when < self._read[number][0]:
                    self._read[number] = (when, tables.key, value)
        for t_inv, _, _, _, _, offset, group in events[COMMITTED]:
            self._offsets[group, tables.key] = (t_inv, offset)

    def findings(self) -> Iterator[Finding]:
        """unfinished-read, torn-transaction, zombie-commit and not-exactly-once."""
        counted = {number: op for number, op in self._all.items() if op.type == "ok" or number in self._read}
        yield from self._reads()
        yield from self._zombies(counted)
        yield from self._inputs(counted)

    def _reads(self) -> Iterator[Finding]:
        for number, (when, key, value) in self._read.items():
            asked = self._all[number].t_commit
            if asked is None or when < asked:
                note = "read before its producer had asked for the commit"
                yield Finding("unfinished-read", key, note, (), (value,), (number,))
            if number in self._missed:
                other, missing = self._missed[number]
                note = f"never read, although {value} of the same transaction was read from {key}"
                yield Finding("torn-transaction", other, note, (), (missing,), (number,))

    def _zombies(self, counted: dict[int, Op]) -> Iterator[Finding]:
        fenced_at = {
            old.proc: min((new.t_ret for new in inits if new.t_inv > old.t_ret), default=float("inf"))
            for inits in self._inits.values()
            for old in inits
        }
        for number, op in counted.items():
            if fenced_at.get(op.proc, float("inf")) < (op.t_ret if op.t_commit is None else op.t_commit):
                note = f"process {op.proc} committed after a newer producer of {op.transactional_id} had started"
                yield Finding("zombie-commit", op.transactional_id, note, (), (), (number,))

    def _inputs(self, counted: dict[int, Op]) -> Iterator[Finding]:
        """The inputs of a group's committed transactions follow each other from offset 0, up to the group's offset."""
        spans: dict[tuple[str, str], list[tuple[int, int, int]]] = defaultdict(list)
        ended: dict[tuple[str, str], float] = defaultdict(float)
        for number, op in self._all.items():
            for key, (first, after) in (op.consumed or {}).items():
                ended[op.group, key] = max(ended[op.group, key], op.t_ret)
                if number in counted:
                    spans[op.group, key].append((first, after, number))
        for (group, key), last in ended.items():
            at = 0
            for first, after, number in sorted(spans[group, key]):
                if first != at:
                    note = f"group {group} has {'repeated' if first < at else 'skipped'} the input between the offsets"
                    yield Finding("not-exactly-once", key, note, (at, first), (), (number,))
                at = max(at, after)
            when, offset = self._offsets.get((group, key), (-1.0, at))
            if when >= last and offset != at:
                note = f"group {group} is at {offset}, but its committed transactions have read up to {at}"
                yield Finding("not-exactly-once", key, note, (at, offset))
