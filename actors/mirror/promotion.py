"""What comes before the commit of a promotion (docs/design/mirrors.md#promotion).

The source cannot be fenced. So an orderly promotion watches it for a while, and refuses if it still changes.
A forced one pauses the mirror, and reports what it can learn.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from logeion.client.admin.transactions import producers_at
from logeion.client.net.cluster import Cluster
from logeion.wire import mirrors
from logeion.wire.copies import COPIED_PRODUCER
from logeion.wire.errors import LogeionError, PolicyViolationError
from logeion.wire.mirrors import OpenTransaction, PartitionStatus, PromotionReport

from .. import messages as m
from ..gateway.core.requests import Deadline, ask_applied
from . import shares, starts
from .ends import Place, ask_leaders, ends_of
from .service import Mirrors

log: logging.Logger = logging.getLogger(__name__)

# The source's ends must stand still for this long.
QUIET_S = 2.0
# How long a group with members at the source must not commit. Consumers commit every five seconds by default.
COMMITS_S = 6.0
AGAIN_S = 0.1
# A forced promotion waits this long for the source's first answer.
SOURCE_S = 3.0
NAMED_MAX = 5
FORCE = "use --force to promote it as it is"
CHANGED = "was paused, changed or promoted during the check; see `logeion mirror describe`"


class _NotReady(Exception):
    """Why the mirror cannot be promoted now, and what to do."""


class Orderly:
    """One check that all is copied. It runs on the syncing node, so that no older round overwrites its last one."""

    def __init__(self, service: Mirrors, name: str, deadline: Deadline) -> None:
        self._service, self._mirror, self._deadline = service, service.named(name), deadline

    async def prepare(self) -> m.PromotionPrepared:
        """Raises ``PolicyViolationError``, which clients do not retry. The mirror then goes on as before."""
        name = self._mirror.name
        try:
            async with asyncio.timeout(self._deadline.left):
                return await self._check()
        except _NotReady as error:
            reason = str(error)
        except TimeoutError:
            reason = f"the check took too long; allow more time with --timeout, or if the source is lost, {FORCE}"
        except (LogeionError, OSError) as error:
            reason = f"the check failed: {error}; if the source is lost, {FORCE}"
        if not self._service.runs(self._mirror):
            raise PolicyViolationError(f"mirror {name} {CHANGED}")
        raise PolicyViolationError(f"mirror {name} is not promoted: {reason}")

    async def _check(self) -> m.PromotionPrepared:
        mirror, cluster = self._mirror, self._service.cluster
        if mirror.stored.state == mirrors.PAUSED:
            raise _NotReady(f"it is paused; resume it, or {FORCE}")
        await mirror.source.start()
        await mirror.sync.once(groups=False)
        await cluster.confirmation.catch_up()
        places = [_place(row) for row in await self._progress()]
        ends = await self._ends(mirror.source, places)
        quiet, patience = Deadline(QUIET_S), Deadline(self._deadline.left / 2)
        while True:
            await self._check_still(ends)
            behind = _behind(await self._progress(), ends)
            if not behind and not quiet.left:
                break
            if behind and not patience.left:
                raise _NotReady(f"not all is copied: {_some(behind)}; try again later, or {FORCE}")
            await asyncio.sleep(AGAIN_S)
        await self._check_stable(
            mirror.source, ends, "at the source", "let its producer end it, or wait for its timeout"
        )
        await self._check_stable(mirror.target, ends, "only in the copy", "--force aborts it")
        await mirror.sync.once(final=True)
        problems, notes = (
            list(mirror.sync.problems),
            [*mirror.sync.notes, *shares.left_out(cluster.image, mirror.stored)],
        )
        if problems:
            raise _NotReady(f"{_some(problems, '; ')}; correct that, or {FORCE}")
        if mirror.sync.reading:
            # A member that has crashed or is static stays in its group for a while. Only a commit shows that it runs.
            before = mirror.sync.reading
            await asyncio.sleep(COMMITS_S)
            if groups := await mirror.sync.moved_since(before):
                raise _NotReady(f"groups still commit at the source ({_some(groups)}); stop their consumers first")
        await self._check_still(ends)
        # That round creates a topic anew if an operator has just deleted it here.
        if await self._ends(mirror.target, places) != ends:
            raise _NotReady("a copy has changed during the check; try again")
        rows = [
            PartitionStatus(topic=topic, partition=number, state=mirrors.PROMOTED, end=end, source_end=end)
            for (topic, number), end in sorted(ends.items())
        ]
        notes += await starts.notes(
            cluster.image, mirror.name, mirror.target, mirror.source, rows, self._deadline.left / 2
        )
        checked = dict(Counter(row.topic for row in rows))
        report = PromotionReport(topics=list(checked), partitions=rows, notes=notes)
        return m.PromotionPrepared(report=report, mirror_id=mirror.stored.mirror_id, checked=checked)

    async def _progress(self) -> list[PartitionStatus]:
        rows = (await self._service.describe(self._mirror.name)).partitions
        if stops := [row for row in rows if row.state in mirrors.STOPS]:
            raise _NotReady(f"the copy of {_names(map(_place, stops))} has stopped: {stops[0].error}")
        return rows

    async def _ends(self, cluster: Cluster, places: Sequence[Place], *, stable: bool = False) -> dict[Place, int]:
        """The ends of all these partitions. A change of a leader is waited for."""
        ends: dict[Place, int] = {}
        missing, patience = places, Deadline(self._deadline.left / 3)
        while True:
            ends |= await ends_of(cluster, missing, patience.left, stable=stable)
            if not self._service.runs(self._mirror):
                raise _NotReady(CHANGED)
            if not (missing := [place for place in missing if place not in ends]):
                return ends
            if not patience.left:
                side = "this cluster" if cluster is self._mirror.target else "the source"
                cause = cluster.metadata.failed.get(missing[0][0]) or "no leader answers"
                raise _NotReady(f"{side} does not tell the end of {_names(missing)} ({cause}); try again, or {FORCE}")
            await asyncio.sleep(AGAIN_S)

    async def _check_still(self, ends: dict[Place, int]) -> None:
        now = await self._ends(self._mirror.source, list(ends))
        if moved := [place for place in ends if now[place] != ends[place]]:
            raise _NotReady(f"the source still gets records in {_names(moved)}; stop its producers first")

    async def _check_stable(self, cluster: Cluster, ends: dict[Place, int], where: str, advice: str) -> None:
        stable = await self._ends(cluster, list(ends), stable=True)
        if held := [f"{_name(place)} from offset {stable[place]}" for place in ends if stable[place] < ends[place]]:
            raise _NotReady(f"a transaction is open {where}, in {_some(held)}; {advice}")


def _behind(rows: list[PartitionStatus], ends: dict[Place, int]) -> list[str]:
    """Equal ends are not enough: only a partition that is copying has compared its last batch with the source's."""
    return [
        f"{_name(place)} is at offset {row.end} of {ends[place]}"
        if row.state == mirrors.COPYING
        else f"{_name(place)} is {row.state}" + (f" ({row.error})" if row.error else "")
        for row in rows
        if (place := _place(row)) in ends and (row.state, row.end) != (mirrors.COPYING, ends[place])
    ]


async def forced(service: Mirrors, name: str, deadline: Deadline) -> m.PromotionPrepared:
    """Pause the mirror, and find what may be missing. Only the metadata quorum must answer. Raises KafkaError."""
    before = service.named(name).stored
    running = await service.describe(name)
    last = {_place(row): row for row in running.partitions}
    await ask_applied(service.cluster, m.ChangeMirror(change=mirrors.Pause(name)), m.Recorded, deadline)
    mirror, source = service.named(name), None
    # Without a final round, the last one must tell which groups and queues have not followed.
    problems, notes = list(running.problems), running.notes
    try:
        async with asyncio.timeout(deadline.left / 3):
            async with asyncio.timeout(SOURCE_S):
                await mirror.source.start()
            source = mirror.source
            # The operator may have paused the mirror to keep the source's later changes out.
            if before.state == mirrors.PAUSED:
                problems.append("topics, settings and offsets of groups have not followed since the pause")
            else:
                await mirror.sync.once(final=True)
                problems = list(mirror.sync.problems)
                notes = [*mirror.sync.notes, *shares.left_out(service.cluster.image, before)]
                await service.cluster.confirmation.catch_up()
    except (LogeionError, OSError) as error:
        cause = str(error) or "no answer came in time"
        problems.append(f"the newest topics, settings and offsets of groups may be missing: {cause}")
    # Each node has ended its copier when it answers.
    paused = await service.describe(name)
    problems += [problem for problem in paused.problems if problem not in problems]
    places = [_place(row) for row in paused.partitions]
    source_ends = await ends_of(source, places, deadline.left / 3) if source else {}
    ends = await ends_of(mirror.target, places, deadline.left / 3)
    aborted, unasked = await _open_transactions(mirror.target, places, deadline.left / 2)
    rows = []
    for place, row in zip(places, paused.partitions, strict=True):
        known = last.get(place, row)
        # The pause may have come before a stop was stored.
        final = next(
            (each for each in (row, known) if each.state in mirrors.STOPS), replace(row, state=mirrors.PROMOTED)
        )
        end, source_end = ends.get(place, known.end), source_ends.get(place, known.source_end)
        rows.append(replace(final, end=end, source_end=source_end))
    findings = {
        "records are missing": [f"{row.lag} offsets of {_name(_place(row))}" for row in rows if row.lag],
        "the source did not tell its end, so its newest records may be missing": [
            _name(place) for place in places if place not in source_ends
        ],
        "the copy had stopped, and may differ from the source": [
            f"{_name(_place(row))} ({row.state})" for row in rows if row.state in mirrors.STOPS
        ],
        "no leader here answered, so transactions may be aborted that are not listed": list(map(_name, unasked)),
    }
    problems[:0] = (f"{finding}: {_some(found)}" for finding, found in findings.items() if found)
    known_rows = [last.get(_place(row), row) for row in rows]
    found_notes = await starts.notes(service.cluster.image, name, mirror.target, source, known_rows, deadline.left / 2)
    notes = list(dict.fromkeys([*notes, *found_notes]))
    # The report is not stored, and the answer with it may be lost.
    for finding in (*problems, *aborted):
        log.warning("forced promotion of mirror %s: %s", name, finding)
    report = PromotionReport(topics=paused.topics, partitions=rows, aborted=aborted, problems=problems, notes=notes)
    return m.PromotionPrepared(report=report, mirror_id=before.mirror_id)


async def _open_transactions(
    target: Cluster, places: list[Place], within_s: float
) -> tuple[list[OpenTransaction], list[Place]]:
    """The open transactions of the copy, and the partitions that did not tell theirs."""
    found: list[OpenTransaction] = []
    answered: set[Place] = set()

    async def ask(node: int, led: list[Place]) -> None:
        producers = await producers_at(target, node, led)
        answered.update(led)
        found.extend(
            OpenTransaction(
                topic=producer.topic,
                partition=producer.partition,
                producer_id=producer.producer_id & ~COPIED_PRODUCER,
                first_offset=producer.open_from,
            )
            for producer in producers
            if producer.open_from is not None
        )

    await ask_leaders(target, places, ask, within_s)
    found.sort(key=lambda transaction: (transaction.producer_id, transaction.topic, transaction.partition))
    return found, [place for place in places if place not in answered]


def _place(row: PartitionStatus) -> Place:
    return row.topic, row.partition


def _name(place: Place) -> str:
    return f"{place[0]}-{place[1]}"


def _names(places: Iterable[Place]) -> str:
    return _some([_name(place) for place in sorted(places)])


def _some(texts: Sequence[str], between: str = ", ") -> str:
    return between.join(texts[:NAMED_MAX]) + (f" and {len(texts) - NAMED_MAX} more" if len(texts) > NAMED_MAX else "")
