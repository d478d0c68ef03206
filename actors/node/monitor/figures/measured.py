"""The metrics of one node for which its processes are asked. A scrape costs up to three messages for each process."""

from __future__ import annotations

import asyncio
import resource
import shutil
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import accumulate

from logeion import host
from logeion.admin_api.view import Metric, Sample
from logeion.console.metrics import (
    format_labels,
    format_partition_labels,
    make_labelled_metric,
    one_label_metric,
    unlabelled_metric,
)
from logeion.console.time_slices import wait_for_time_slice

from .... import messages as m
from ....kinds import KINDS, ActorId, kind_of
from ....runtime.process.usage import process_usage
from ....settings.config import Config
from ....storage.sync_times import BOUNDS_S
from ..events.chronicle import GAPS, Chronicle
from ..service import Monitor
from ..tree.inspector import Inspector
from ..watches.certificate_watch import read_certificate_expiry_times

# The shortest time over which the idle share of a process is taken.
IDLE_S = 0.5
# These kinds of actors have samples from the start. Prometheus sees no increase in a series' first sample.
# A Node does not outlive its own failure, nor that of the Supervisor. The Registry has a series only after a failure.
COUNTED = [name for name in KINDS if name not in ("supervisor", "node", "registry")]
_TRAFFIC = {
    "messagesin": "records_in",
    "bytesin": "bytes_in",
    "bytesout": "bytes_out",
    "totalproducerequests": "produces",
    "failedproducerequests": "failed_produces",
    "totalfetchrequests": "fetches",
    "failedfetchrequests": "failed_fetches",
}


class Totals:
    """Sums by the kind of actor that only grow, of counters that begin again with each start of an actor."""

    def __init__(self) -> None:
        self._last: dict[str, float] = {}
        self._sums: dict[str, float] = defaultdict(float)

    def accumulate_counters(self, counters: Mapping[str, float], *, whole: bool) -> dict[str, float]:
        """Take the counters by actor; returns the sums. Unless they are ``whole``, a missing actor may still run."""
        for actor, value in counters.items():
            last = self._last.get(actor, 0.0)
            self._sums[kind_of(actor)] += value - last if value >= last else value
        self._last = dict(counters) if whole else self._last | dict(counters)
        return dict(self._sums)


class Measured:
    """``late_ms``: an open transaction counts as hanging after this long without a batch."""

    def __init__(self, monitor: Monitor, inspector: Inspector, late_ms: int, config: Config) -> None:
        self._config = config
        self._monitor, self._inspector, self._late_ms = monitor, inspector, late_ms
        self._loop = monitor.peers.system.loop
        self._totals: dict[str, Totals] = defaultdict(Totals)
        # By pid: a time, the CPU seconds until then, and the idle share before.
        self._idle: dict[int, tuple[float, float, float | None]] = {}
        # The answers of two scrapes must not overtake each other: a lower counter means a restart.
        self._scraping = asyncio.Lock()

    async def collect_metrics(self) -> list[Metric]:
        """All these metrics. The figures of a process that does not answer in time are left out."""
        question, offsets = m.DescribeLogs(own=True), self._monitor.offsets
        async with self._scraping:
            processes = self._inspector.reachable_processes()
            inspected = await self._inspector.query_all_processes(m.Inspect())
            stalled, certificates, syncs, workers, gateways, of_host = await asyncio.gather(
                offsets.stalled.get_or_refresh(),
                asyncio.to_thread(_certificate_expiry_metric, self._config),
                offsets.gather_sync_times(),
                offsets.query_processes("worker", question),
                offsets.query_processes("gateway", question),
                asyncio.to_thread(self._host_metrics, [self._inspector.pid(process) for process in processes]),
            )
            await wait_for_time_slice()
            names = {topic_id: topic.name for topic_id, topic in self._monitor.node_state.image.topics.items()}
            logs = [log for answer in workers.values() for log in answer.logs if log.topic_id in names]
            used = {actor: report.usage for actor, report in (workers | gateways).items() if report.usage} | {
                "node": process_usage()
            }
            return [
                *_client_metrics(names, gateways),
                *_refusal_metrics(gateways),
                certificates,
                unlabelled_metric("logeion_partitions_stalled", len(stalled)),
                *partition_log_metrics(names, logs, self._late_ms),
                *self._process_metrics(used),
                *of_host,
                _sync_time_metric(syncs),
                *self._actor_metrics(
                    [report for report in inspected if isinstance(report, m.Inspected)], len(processes)
                ),
                *event_metrics(self._monitor.chronicle),
            ]

    def _host_metrics(self, pids: list[int]) -> list[Metric]:
        """Blocking."""
        memory = unlabelled_metric("logeion_memory_bytes", host.memory_used_bytes([pid for pid in pids if pid]))
        try:
            disk = shutil.disk_usage(self._monitor.data_dir)
        except OSError:
            return [memory]
        return [
            memory,
            unlabelled_metric("logeion_disk_free_bytes", disk.free),
            unlabelled_metric("logeion_disk_size_bytes", disk.total),
        ]

    def _process_metrics(self, used: dict[str, m.Usage]) -> Iterator[Metric]:
        for name, field in (
            ("process_cpu_seconds_total", "cpu_s"),
            ("kafka_server_kafkaserver_linux_disk_read_bytes", "read"),
            ("kafka_server_kafkaserver_linux_disk_write_bytes", "written"),
        ):
            sums = self._totals[name].accumulate_counters(
                {actor: getattr(report, field) for actor, report in used.items()}, whole=False
            )
            yield unlabelled_metric(name, sum(sums.values()))
        yield unlabelled_metric("process_open_fds", max(u.files for u in used.values()))
        yield unlabelled_metric("process_max_fds", resource.getrlimit(resource.RLIMIT_NOFILE)[0])
        self._idle = {report.pid: self._sample_idle_ratio(report) for report in used.values()}
        for name, kind in (
            ("kafka_network_socketserver_networkprocessoravgidle_percent", "gateway"),
            ("kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent", "worker"),
        ):
            known = [self._idle[report.pid][2] for actor, report in used.items() if actor.startswith(kind)]
            if shares := [share for share in known if share is not None]:
                yield unlabelled_metric(name, sum(shares) / len(shares))

    def _sample_idle_ratio(self, used: m.Usage) -> tuple[float, float, float | None]:
        now = self._loop.time()
        at, cpu_s, _ = last = self._idle.get(used.pid, (now, used.cpu_s, None))
        return last if now - at < IDLE_S else (now, used.cpu_s, max(0.0, 1 - (used.cpu_s - cpu_s) / (now - at)))

    def _actor_metrics(self, answers: list[m.Inspected], asked: int) -> Iterator[Metric]:
        work = {actor: actor_work for answer in answers for actor, actor_work in answer.work.items()}
        owed = sum((Counter(answer.owed) for answer in answers), Counter[str]())
        waiting = Counter(dict.fromkeys(COUNTED, 0))
        for actor, count in (
            owed | Counter({actor: actor_work.waiting for actor, actor_work in work.items() if actor_work.waiting})
        ).items():
            waiting[kind_of(actor)] += count
        seconds = {actor: actor_work.handler_s for actor, actor_work in work.items()}
        handlers = self._totals["handlers"].accumulate_counters(seconds, whole=len(answers) == asked)
        restarts = self._inspector.restart_counts()
        yield one_label_metric("logeion_actor_waiting_messages", waiting)
        yield one_label_metric("logeion_actor_handler_seconds_total", handlers)
        yield one_label_metric("logeion_actor_restarts_total", restarts)


def _client_metrics(names: dict[str, str], gateways: dict[str, m.LogsDescribed]) -> Iterator[Metric]:
    """Each Gateway has its own series, because its counters begin again when it restarts."""
    rows = [
        (f'{{topic="{names[topic_id]}",gateway="{ActorId.parse(actor).number}"}}', traffic)
        for actor, answer in gateways.items()
        for topic_id, traffic in answer.traffic.items()
        if topic_id in names
    ]

    def traffic_samples(field: str) -> Iterator[Sample]:
        return ((labels, getattr(traffic, field)) for labels, traffic in rows)

    for name, field in _TRAFFIC.items():
        yield make_labelled_metric(f"kafka_server_brokertopicmetrics_{name}_total", traffic_samples(field))
    connections = Counter[str]()
    for answer in gateways.values():
        connections.update(answer.connections)
    yield one_label_metric("kafka_server_socket_server_metrics_connection_count", connections)


def _refusal_metrics(gateways: dict[str, m.LogsDescribed]) -> Iterator[Metric]:
    answers = {ActorId.parse(actor).number: answer for actor, answer in gateways.items()}
    logins = [
        ({"listener": listener, "gateway": gateway}, count)
        for gateway, answer in answers.items()
        for listener, count in answer.failed_logins.items()
    ]
    name = "kafka_server_socket_server_metrics_failed_authentication_total"
    yield make_labelled_metric(name, logins)
    denials = {gateway: answer.denials for gateway, answer in answers.items()}
    yield one_label_metric("logeion_acl_denials_total", denials)
    pauses = {gateway: answer.throttled for gateway, answer in answers.items()}
    yield one_label_metric("logeion_quota_pauses_total", pauses)


def _sync_time_metric(workers: dict[str, m.SyncsDescribed]) -> Metric:
    """Each worker has its own series, because its counters begin again when it restarts."""
    samples: list[Sample] = []
    for actor, times in workers.items():
        samples += _histogram_samples(
            {"worker": str(ActorId.parse(actor).number)}, BOUNDS_S, times.counts, times.total_s
        )
    return make_labelled_metric("logeion_disk_sync_seconds", samples)


def _histogram_samples(
    labels: dict[str, str], bounds: Iterable[float], counts: Sequence[int], total: float
) -> Iterator[Sample]:
    for bound, count in zip((*map(str, bounds), "+Inf"), accumulate(counts), strict=True):
        yield "_bucket" + format_labels(labels | {"le": bound}), count
    yield "_sum" + format_labels(labels), total
    yield "_count" + format_labels(labels), sum(counts)


def _certificate_expiry_metric(config: Config) -> Metric:
    """Blocking."""
    ends = read_certificate_expiry_times(config)
    name = "logeion_certificate_expiry_timestamp_seconds"
    return one_label_metric(name, {file: end or 0 for file, end in ends.items()})


def partition_log_metrics(names: dict[str, str], logs: list[m.LogEnds], late_ms: int) -> list[Metric]:
    """The sizes and open transactions of these logs; ``names`` are those of the topics, by id."""

    def partition_labels(log: m.LogEnds) -> str:
        return format_partition_labels(names[log.topic_id], log.partition)

    held = [log for log in logs if log.held_back]
    return [
        make_labelled_metric("kafka_log_log_size", ((partition_labels(log), log.size) for log in logs)),
        make_labelled_metric(
            "kafka_cluster_partition_laststableoffsetlag", ((partition_labels(log), log.held_back) for log in held)
        ),
        make_labelled_metric(
            "logeion_transaction_idle_seconds",
            ((partition_labels(log), log.transaction_idle_ms / 1000) for log in held),
        ),
        unlabelled_metric(
            "kafka_server_replicamanager_partitionswithlatetransactionscount",
            sum(log.transaction_idle_ms > late_ms for log in held),
        ),
    ]


def event_metrics(chronicle: Chronicle) -> list[Metric]:
    """Failures, gaps and events since Node's start."""
    gaps: list[Sample] = []
    failures = dict.fromkeys(COUNTED, 0) | dict(chronicle.failures)
    for kind in failures:
        gaps += _histogram_samples({"kind": kind}, GAPS, chronicle.gaps[kind], chronicle.gaps_s[kind])
    return [
        one_label_metric("logeion_actor_failures_total", failures),
        make_labelled_metric("logeion_actor_gap_seconds", gaps),
        one_label_metric("logeion_events_total", chronicle.counts),
    ]
