"""The findings that only this host knows: of its certificates, limits, CPU, disk and logs."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter

from msgspec.structs import replace

from logeion.findings.finding import Finding, Level
from logeion.findings.kinds import DISK_FREE_SHARE, SLOW_SYNC_MS
from logeion.wording import format_age

from ... import messages as m
from ...runtime.files.reserve import headroom_bytes
from ...settings.config import Config
from ...settings.container import list_security_warnings
from ..disk.room_maker import RoomMaker
from ..monitor.service import Monitor
from ..monitor.watches.blocking_limits import BlockingLimits
from ..monitor.watches.certificate_watch import CertificateWatch
from ..monitor.watches.cpu_watch import CpuWatch
from .cluster_rules import report_full_disk
from .disk_trend import SAMPLE_S, DeletionForecast, DiskSample, DiskTrend

# A disk that is full sooner needs a person now.
URGENT_S = 4 * 3_600


class LocalFindings:
    """Only the disk is sampled while nobody looks."""

    def __init__(
        self, monitor: Monitor, config: Config, certificates: CertificateWatch, limits: BlockingLimits, cpu: CpuWatch
    ) -> None:
        self._monitor, self._config, self._node = monitor, config, monitor.peers.node
        self._certificates, self._limits, self._cpu = certificates, limits, cpu
        self.disk: DiskTrend = DiskTrend()
        self._forecast = DeletionForecast(self.disk)

    async def watch_disk(self, room_maker: RoomMaker) -> None:
        """Take samples until the node stops."""
        system, directory = self._monitor.peers.system, str(self._monitor.data_dir)
        while True:
            with contextlib.suppress(OSError):
                free, size = await asyncio.to_thread(system.files.free_and_total_bytes, directory)
                freed = room_maker.freed_bytes
                withheld = await asyncio.to_thread(system.files.withheld_bytes, directory)
                room = free - headroom_bytes(self._config.storage.reserve_bytes, size)
                self.disk.add(DiskSample(system.loop.time(), free, room, size, withheld, freed))
                if wanted := self._forecast.update():
                    segments, is_complete = await room_maker.preview(wanted)
                    self._forecast.on_segments_listed(segments, wanted, is_complete=is_complete)
            await asyncio.sleep(SAMPLE_S)

    def add_schedule(self, log: m.LogEnds) -> m.LogEnds:
        """A log's figures with the forecast, if its records stay only while this disk has room."""
        topic = None if log.schedule is None else self._monitor.node_state.image.topic_by_id(log.topic_id)
        if topic is None or not (schedule := self._forecast.schedule_of(f"{topic.name}-{log.partition}")):
            return log
        return replace(log, schedule=schedule)

    async def gather_warnings(self) -> m.LogsDescribed:
        """The findings whose details are the warnings of ``cluster health``, and whether the disk is full."""
        certificates, workers = await asyncio.gather(
            self._certificates.find_expiring(),
            self._monitor.offsets.query_processes("worker", m.DescribeLogs(warnings=True)),
        )
        of_node = {
            ("open_to_all", "admits everybody"): list_security_warnings(self._config),
            ("limit_blocks", "blocks clients at a limit"): self._limits.warnings(self._monitor.loop.time()),
            ("cpu_short", "is short of CPU"): self._cpu.warnings,
        }
        findings = [
            self._report(kind, "warning", f"Node {self._node} {title}", text, [])
            for (kind, title), texts in of_node.items()
            for text in texts
        ]
        findings += (*certificates, *(finding for answer in workers.values() for finding in answer.findings))
        return m.LogsDescribed(logs=[], findings=findings, disk_full=any(each.disk_full for each in workers.values()))

    async def gather_findings(self) -> list[Finding]:
        """All findings of this host."""
        warned, syncs = await asyncio.gather(self.gather_warnings(), self._monitor.offsets.gather_sync_times())
        findings = list(warned.findings)
        if warned.disk_full:
            findings.append(report_full_disk(self._node, await self._name_largest_topic()))
        else:
            findings += await self._find_lack_of_space()
        if (sync_ms := 1000 * max((worker.usual_s for worker in syncs.values()), default=0.0)) > SLOW_SYNC_MS:
            detail = f"An fsync takes {sync_ms:,.0f} ms, and producers wait for it. Give the disk more IOPS."
            findings.append(
                self._report("slow_disk", "warning", f"Node {self._node} has a slow disk", detail, ["doctor"])
            )
        return findings

    async def _find_lack_of_space(self) -> list[Finding]:
        if not self.disk.samples:
            return []
        last, left_s = self.disk.samples[-1], self.disk.estimate_seconds_left()
        is_low = last.free < DISK_FREE_SHARE * last.size
        if not is_low and left_s is None:
            return []
        title = f"The disk of node {self._node} is {100 - 100 * last.free // last.size} % used"
        left_ms = None if left_s is None else int(left_s * 1000)
        title += "" if left_ms is None else f", and will be full in {format_age(left_ms)}"
        detail = f"{await self._name_largest_topic()} Enlarge the disk, or shorten a retention.".lstrip()
        level: Level = "error" if is_low or (left_s or 0) < URGENT_S else "warning"
        kind, command = "disk_almost_full" if is_low else "disk_filling", ["topic", "ls"]
        return [Finding(kind, level, str(self._node), title, detail, command, "node", time_left_ms=left_ms)]

    async def _name_largest_topic(self) -> str:
        for topic, size in (await self._measure_topics()).most_common(1):
            if self.disk.samples and (disk_size := self.disk.samples[-1].size):
                return f"Its largest topic, {topic}, takes {100 * size // disk_size} % of it."
        return ""

    async def _measure_topics(self) -> Counter[str]:
        workers = await self._monitor.offsets.query_processes("worker", m.DescribeLogs(own=True, background=True))
        sizes, topics = Counter[str](), self._monitor.node_state.image.topics
        for log in (log for answer in workers.values() for log in answer.logs if log.topic_id in topics):
            sizes[topics[log.topic_id].name] += log.size
        return sizes

    def _report(self, kind: str, level: Level, title: str, detail: str, command: list[str]) -> Finding:
        return Finding(kind, level, str(self._node), title, detail, command, "node")
