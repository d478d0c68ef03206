"""The part of Node that finds and mends damage, and lends batches to the repairs of other Nodes."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable

from logeion.admin_api.view import Metric
from logeion.console.metrics import unlabelled_metric
from logeion.log.checks.at_rest import LogAtRest
from logeion.log.checks.scrub import read_intact_batches
from logeion.log.checks.survey import Survey
from logeion.log.formats import names
from logeion.wire.errors import KafkaStorageError, StorageError

from ... import messages as m
from ...component import Component, handles
from ...lanes.lane import Lane
from ...metadata.image import Key
from ...runtime.shell import Shell
from ..machine.events import AnyEvent, Mend, Mended
from ..monitor.service import Monitor
from .copies import Copies, Copy
from .mender import ASK_S, Mender
from .scrubber import Scrubber, directory_matches_topic_id

REPAIRS_MAX = 2
# The maximum number of logs checked at a time after failed reads, and the minimum interval for each log.
SUSPECTS_MAX, SUSPECT_AGAIN_S = 4, 5.0


class Repairs(Component):
    """``step`` gives an event to the node's machine."""

    def __init__(self, shell: Shell, monitor: Monitor, step: Callable[[AnyEvent], None]) -> None:
        super().__init__(shell.loop)
        self._step = step
        self.monitor = monitor
        self.copies: Copies = Copies(shell.system, shell.spec.data_dir, monitor.node_state)
        self.scrubber: Scrubber = Scrubber(self.copies, shell.config.scrub, step)
        self._turns = asyncio.Semaphore(REPAIRS_MAX)
        self._suspects: set[Key] = set()
        self._checks: dict[Key, asyncio.Task[bool]] = {}
        self._counts: Counter[str] = monitor.chronicle.counts
        self._fetched = 0
        if shell.config.scrub.interval_ms:
            self.spawn(self.scrubber.run())

    def metrics(self) -> list[Metric]:
        """The figures since this Node has started."""
        counts, damaged = self._counts, sum(bool(local.damage) for local in self.copies.node_state.locals.values())
        restored = counts["replica.restored"] + counts["replica.replaced"]
        return [
            unlabelled_metric("logeion_replicas_damaged", damaged),
            unlabelled_metric("logeion_damage_found_total", counts["replica.damaged"]),
            unlabelled_metric("logeion_replicas_restored_total", restored),
            unlabelled_metric("logeion_repair_bytes_total", self._fetched),
            unlabelled_metric("logeion_scrub_bytes_total", self.copies.bytes),
            unlabelled_metric("logeion_scrub_rounds_total", self.scrubber.rounds),
        ]

    # The logs of this host

    def scrub_now(self, key: Key, offset: int | None) -> None:
        """Scrub the segment of this offset, or the whole log, now."""

        async def scrub_suspect() -> None:
            if await self.scrubber.scrub_log_and_report_damage(key, offset=offset):
                await asyncio.sleep(SUSPECT_AGAIN_S)
            self._suspects.discard(key)

        if key not in self._suspects and len(self._suspects) < SUSPECTS_MAX:
            self._suspects.add(key)
            self.spawn(scrub_suspect())

    def start_repair(self, order: Mend) -> None:
        """Try to mend this log, and tell the machine ``Mended``."""
        self.spawn(self._run_repair(order))

    async def _run_repair(self, order: Mend) -> None:
        local, note = self.copies.node_state.locals[order.key], self.monitor.chronicle.record_replica_event
        if not local.repairs:
            note("error", "damaged", local.directory, f"is damaged: {order.cause}")
        result, fetched = Mended(key=order.key, outcome="stuck"), 0
        async with self._turns:
            if (copy := self.copies.find_local_replica(order.key)) is not None:
                mender = Mender(self.copies, self.monitor.peers, copy)
                result, fetched = await mender.run(order), mender.fetched
        self._fetched += fetched
        if result.outcome == "mended":
            note("info", "restored", local.directory, f"is restored, with {fetched} bytes from other replicas")
        elif result.outcome == "replace":
            note("warning", "replaced", local.directory, "is set aside, and copied anew from its leader")
        elif result.cause and result.cause != local.cause:
            note("error", "unrestored", local.directory, f"cannot be restored yet: {result.cause}")
        self._step(result)

    # For other Nodes

    @handles(m.ReadCopy, m.CheckCopy)
    async def _on_peer_request(self, lane: Lane, request: int, message: m.ReadCopy | m.CheckCopy) -> m.Message:
        copy = self.copies.find_local_replica((message.topic_id, message.partition))
        try:
            if copy is None:
                raise StorageError("this node does not know of such a replica")
            if isinstance(message, m.CheckCopy):
                return m.CopyChecked(sound=await self._poll_scrub_result(copy.key))
            return await self.copies.run_in_thread(_read_batches_for_peer, copy, message)
        except StorageError as error:
            return m.Refused(code=KafkaStorageError.code, reason=str(error))

    async def _poll_scrub_result(self, key: Key) -> bool | None:
        task = self._checks.get(key)
        if task is None:
            task = self._checks[key] = self.spawn(self.scrubber.scrub_log_and_report_damage(key))
            task.add_done_callback(lambda _: self._checks.pop(key))
        await asyncio.wait([task], timeout=ASK_S / 2)
        return task.result() if task.done() else None


def _read_batches_for_peer(copy: Copy, asked: m.ReadCopy) -> m.CopyRead:
    if not directory_matches_topic_id(copy):
        return m.CopyRead()
    survey = Survey(copy.store, copy.config)
    if survey.crashed or names.FAILED in survey.sizes:
        # Otherwise the page cache has all that the journal has.
        survey = LogAtRest(copy.store.directory, copy.store.files).survey_expected_contents(copy.config, searches=False)
    batches = read_intact_batches(survey, asked.offset, asked.end)
    return m.CopyRead(batches=batches, committed=survey.committed, compacted=survey.is_compacted(asked.offset))
