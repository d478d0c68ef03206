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

from logeion.client.admin.transactions import describe_producers_on_broker
from logeion.client.net.cluster import Cluster
from logeion.wire import mirrors
from logeion.wire.copies import COPIED_PRODUCER
from logeion.wire.errors import LogeionError, PolicyViolationError
from logeion.wire.mirrors import OpenTransaction, PartitionStatus, PromotionReport

from .. import messages as m
from ..gateway.core.requests import Deadline, commit_and_wait_applied
from . import shares, starts
from .ends import Place, fetch_end_offsets, query_leaders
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
        self._service, self._mirror, self._deadline = service, service.get_running_mirror(name), deadline

    async def prepare_promotion(self) -> m.PromotionPrepared:
        """Raises ``PolicyViolationError``, which clients do not retry. The mirror then goes on as before."""
        name = self._mirror.name
        try:
            async with asyncio.timeout(self._deadline.remaining_s):
                return await self._check_fully_copied()
        except _NotReady as error:
            reason = str(error)
        except TimeoutError:
            reason = f"the check took too long; allow more time with --timeout, or if the source is lost, {FORCE}"
        except (LogeionError, OSError) as error:
            reason = f"the check failed: {error}; if the source is lost, {FORCE}"
        if not self._service.is_running(self._mirror):
            raise PolicyViolationError(f"mirror {name} {CHANGED}")
        raise PolicyViolationError(f"mirror {name} is not promoted: {reason}")

    async def _check_fully_copied(self) -> m.PromotionPrepared:
        mirror, cluster = self._mirror, self._service.cluster
        if mirror.stored.state == mirrors.PAUSED:
            raise _NotReady(f"it is paused; resume it, or {FORCE}")
        await mirror.source_client.start()
        await mirror.synchronizer.run_sync_round(groups=False)
        await cluster.confirmation.catch_up_metadata()
        places = [_topic_partition(row) for row in await self._fetch_progress()]
        ends = await self._fetch_all_end_offsets(mirror.source_client, places)
        quiet, patience = Deadline(QUIET_S), Deadline(self._deadline.remaining_s / 2)
        while True:
            await self._check_source_idle(ends)
            behind = _describe_lagging(await self._fetch_progress(), ends)
            if not behind and not quiet.remaining_s:
                break
            if behind and not patience.remaining_s:
                raise _NotReady(f"not all is copied: {_join_truncated(behind)}; try again later, or {FORCE}")
            await asyncio.sleep(AGAIN_S)
        await self._check_no_open_transactions(
            mirror.source_client, ends, "at the source", "let its producer end it, or wait for its timeout"
        )
        await self._check_no_open_transactions(mirror.target, ends, "only in the copy", "--force aborts it")
        await mirror.synchronizer.run_sync_round(final=True)
        problems, notes = (
            list(mirror.synchronizer.problems),
            [*mirror.synchronizer.notes, *shares.unselected_copy_notes(cluster.image, mirror.stored)],
        )
        if problems:
            raise _NotReady(f"{_join_truncated(problems, '; ')}; correct that, or {FORCE}")
        if mirror.synchronizer.reading:
            # A member that has crashed or is static stays in its group for a while. Only a commit shows that it runs.
            before = mirror.synchronizer.reading
            await asyncio.sleep(COMMITS_S)
            if groups := await mirror.synchronizer.find_groups_moved_since(before):
                raise _NotReady(
                    f"groups still commit at the source ({_join_truncated(groups)}); stop their consumers first"
                )
        await self._check_source_idle(ends)
        # That round creates a topic anew if an operator has just deleted it here.
        if await self._fetch_all_end_offsets(mirror.target, places) != ends:
            raise _NotReady("a copy has changed during the check; try again")
        rows = [
            PartitionStatus(topic=topic, partition=number, state=mirrors.PROMOTED, end=end, source_end=end)
            for (topic, number), end in sorted(ends.items())
        ]
        notes += await starts.build_promotion_notes(
            cluster.image, mirror.name, mirror.target, mirror.source_client, rows, self._deadline.remaining_s / 2
        )
        checked = dict(Counter(row.topic for row in rows))
        report = PromotionReport(topics=list(checked), partitions=rows, notes=notes)
        return m.PromotionPrepared(report=report, mirror_id=mirror.stored.mirror_id, checked=checked)

    async def _fetch_progress(self) -> list[PartitionStatus]:
        rows = (await self._service.describe(self._mirror.name)).partitions
        if stops := [row for row in rows if row.state in mirrors.STOPS]:
            raise _NotReady(
                f"the copy of {_format_partitions(map(_topic_partition, stops))} has stopped: {stops[0].error}"
            )
        return rows

    async def _fetch_all_end_offsets(
        self, cluster: Cluster, places: Sequence[Place], *, stable: bool = False
    ) -> dict[Place, int]:
        """The ends of all these partitions. A change of a leader is waited for."""
        ends: dict[Place, int] = {}
        missing, patience = places, Deadline(self._deadline.remaining_s / 3)
        while True:
            ends |= await fetch_end_offsets(cluster, missing, patience.remaining_s, stable=stable)
            if not self._service.is_running(self._mirror):
                raise _NotReady(CHANGED)
            if not (missing := [place for place in missing if place not in ends]):
                return ends
            if not patience.remaining_s:
                side = "this cluster" if cluster is self._mirror.target else "the source"
                cause = cluster.metadata.failed.get(missing[0][0]) or "no leader answers"
                raise _NotReady(
                    f"{side} does not tell the end of {_format_partitions(missing)} ({cause}); try again, or {FORCE}"
                )
            await asyncio.sleep(AGAIN_S)

    async def _check_source_idle(self, ends: dict[Place, int]) -> None:
        now = await self._fetch_all_end_offsets(self._mirror.source_client, list(ends))
        if moved := [place for place in ends if now[place] != ends[place]]:
            raise _NotReady(f"the source still gets records in {_format_partitions(moved)}; stop its producers first")

    async def _check_no_open_transactions(
        self, cluster: Cluster, ends: dict[Place, int], where: str, advice: str
    ) -> None:
        stable = await self._fetch_all_end_offsets(cluster, list(ends), stable=True)
        if held := [
            f"{_format_partition(place)} from offset {stable[place]}" for place in ends if stable[place] < ends[place]
        ]:
            raise _NotReady(f"a transaction is open {where}, in {_join_truncated(held)}; {advice}")


def _describe_lagging(rows: list[PartitionStatus], ends: dict[Place, int]) -> list[str]:
    """Equal ends are not enough: only a partition that is copying has compared its last batch with the source's."""
    return [
        f"{_format_partition(place)} is at offset {row.end} of {ends[place]}"
        if row.state == mirrors.COPYING
        else f"{_format_partition(place)} is {row.state}" + (f" ({row.error})" if row.error else "")
        for row in rows
        if (place := _topic_partition(row)) in ends and (row.state, row.end) != (mirrors.COPYING, ends[place])
    ]


async def prepare_forced_promotion(service: Mirrors, name: str, deadline: Deadline) -> m.PromotionPrepared:
    """Pause the mirror, and find what may be missing. Only the metadata quorum must answer. Raises KafkaError."""
    before = service.get_running_mirror(name).stored
    running = await service.describe(name)
    last = {_topic_partition(row): row for row in running.partitions}
    await commit_and_wait_applied(service.cluster, m.ChangeMirror(change=mirrors.Pause(name)), m.Recorded, deadline)
    mirror, source = service.get_running_mirror(name), None
    # Without a final round, the last one must tell which groups and queues have not followed.
    problems, notes = list(running.problems), running.notes
    try:
        async with asyncio.timeout(deadline.remaining_s / 3):
            async with asyncio.timeout(SOURCE_S):
                await mirror.source_client.start()
            source = mirror.source_client
            # The operator may have paused the mirror to keep the source's later changes out.
            if before.state == mirrors.PAUSED:
                problems.append("topics, settings and offsets of groups have not followed since the pause")
            else:
                await mirror.synchronizer.run_sync_round(final=True)
                problems = list(mirror.synchronizer.problems)
                notes = [*mirror.synchronizer.notes, *shares.unselected_copy_notes(service.cluster.image, before)]
                await service.cluster.confirmation.catch_up_metadata()
    except (LogeionError, OSError) as error:
        cause = str(error) or "no answer came in time"
        problems.append(f"the newest topics, settings and offsets of groups may be missing: {cause}")
    # Each node has ended its copier when it answers.
    paused = await service.describe(name)
    problems += [problem for problem in paused.problems if problem not in problems]
    places = [_topic_partition(row) for row in paused.partitions]
    source_ends = await fetch_end_offsets(source, places, deadline.remaining_s / 3) if source else {}
    ends = await fetch_end_offsets(mirror.target, places, deadline.remaining_s / 3)
    aborted, unasked = await _find_open_transactions(mirror.target, places, deadline.remaining_s / 2)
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
        "records are missing": [
            f"{row.lag} offsets of {_format_partition(_topic_partition(row))}" for row in rows if row.lag
        ],
        "the source did not tell its end, so its newest records may be missing": [
            _format_partition(place) for place in places if place not in source_ends
        ],
        "the copy had stopped, and may differ from the source": [
            f"{_format_partition(_topic_partition(row))} ({row.state})" for row in rows if row.state in mirrors.STOPS
        ],
        "no leader here answered, so transactions may be aborted that are not listed": list(
            map(_format_partition, unasked)
        ),
    }
    problems[:0] = (f"{finding}: {_join_truncated(found)}" for finding, found in findings.items() if found)
    known_rows = [last.get(_topic_partition(row), row) for row in rows]
    found_notes = await starts.build_promotion_notes(
        service.cluster.image, name, mirror.target, source, known_rows, deadline.remaining_s / 2
    )
    notes = list(dict.fromkeys([*notes, *found_notes]))
    # The report is not stored, and the answer with it may be lost.
    for finding in (*problems, *aborted):
        log.warning("forced promotion of mirror %s: %s", name, finding)
    report = PromotionReport(topics=paused.topics, partitions=rows, aborted=aborted, problems=problems, notes=notes)
    return m.PromotionPrepared(report=report, mirror_id=before.mirror_id)


async def _find_open_transactions(
    target: Cluster, places: list[Place], within_s: float
) -> tuple[list[OpenTransaction], list[Place]]:
    """The open transactions of the copy, and the partitions that did not tell theirs."""
    found: list[OpenTransaction] = []
    answered: set[Place] = set()

    async def collect_open_transactions(node: int, led: list[Place]) -> None:
        producers = await describe_producers_on_broker(target, node, led)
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

    await query_leaders(target, places, collect_open_transactions, within_s)
    found.sort(key=lambda transaction: (transaction.producer_id, transaction.topic, transaction.partition))
    return found, [place for place in places if place not in answered]


def _topic_partition(row: PartitionStatus) -> Place:
    return row.topic, row.partition


def _format_partition(place: Place) -> str:
    return f"{place[0]}-{place[1]}"


def _format_partitions(places: Iterable[Place]) -> str:
    return _join_truncated([_format_partition(place) for place in sorted(places)])


def _join_truncated(texts: Sequence[str], between: str = ", ") -> str:
    return between.join(texts[:NAMED_MAX]) + (f" and {len(texts) - NAMED_MAX} more" if len(texts) > NAMED_MAX else "")
