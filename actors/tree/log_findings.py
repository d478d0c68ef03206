"""A worker's findings about its logs. The details of the warnings are also those of ``cluster health``."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator
from typing import Any

from logeion.findings.finding import Finding, Subject
from logeion.wording import format_age

from ..group_index.actor import IndexShell
from ..partition.actor import PartitionShell
from ..rules.topic_names import INTERNAL_TOPICS
from ..rules.transactions_topic import LATE_PADDING_MS
from ..runtime.resident import Resident
from ..storage.room import format_cure
from ..storage.shell import LogShell

# The most partitions that a worker names for each kind.
NAMED_MAX = 10


def find_log_problems(residents: Collection[Resident]) -> list[Finding]:
    """The findings of retention, transactions, compaction and group indexes. A log at rest has its last check's."""
    stalls, hanging, backlogs, logs = [], list[Finding](), [], []
    for resident in residents:
        shell = resident.shell
        if resident.ending or not isinstance(shell, LogShell) or not shell.serves or (serving := shell.serving) is None:
            continue
        logs.append(shell)
        topic, upkeep, log = shell.spec.topic, serving.upkeep, serving.log
        # Each replica compacts its own log, so followers count too.
        if text := upkeep.compaction.backlog_warning:
            backlogs.append(_warn("compaction_behind", "topic", topic, f"Compaction of {topic} cannot keep up", text))
        if not isinstance(shell, PartitionShell):
            continue
        if not resident.loop.suspended and not log.is_suspended:
            upkeep.check_retention_stall()
        if upkeep.stall:
            stalls.append(_warn("retention_stalled", "topic", topic, f"Retention of {topic} has stalled", upkeep.stall))
        # During a disk job only plain attributes of the log may be read.
        if not resident.loop.suspended and log.last_stable_offset < log.high_watermark:
            hanging += _find_hanging_transaction(shell, resident.system.config.transactions.max_timeout_ms)
    surveys = (resident.shell.index.survey for resident in residents if isinstance(resident.shell, IndexShell))
    return [
        *_keep_first(stalls, "future timestamps stall the retention of more partitions"),
        *_keep_first(backlogs, "compaction cannot keep up in more replicas"),
        *_find_full_disk_cures(logs),
        *(_warn("idle_groups", "cluster", "", "Too many groups are idle", s.warning) for s in surveys if s.warning),
        *hanging[:NAMED_MAX],
    ]


def _warn(kind: str, subject: Subject, name: str, title: str, detail: str) -> Finding:
    return Finding(kind, "warning", name, title, detail, [], subject)


def _keep_first(findings: list[Finding], others: str) -> list[Finding]:
    if rest := findings[NAMED_MAX:]:
        detail = f"{others}: {len(rest):,}"
        return [*findings[:NAMED_MAX], _warn(rest[0].kind, "cluster", "", others.capitalize(), detail)]
    return findings


def _find_hanging_transaction(shell: PartitionShell, timeout_ms: int) -> Iterator[Finding]:
    if shell.serving and (idle_ms := shell.serving.describe_log().transaction_idle_ms) > timeout_ms + LATE_PADDING_MS:
        topic, place = shell.spec.topic, f"{shell.spec.topic}-{shell.spec.partition}"
        detail = f"It has had no record for {format_age(idle_ms)}, and blocks the read_committed consumers of {place}."
        title, command = f"A transaction hangs in {place}", ["cluster", "health"]
        yield Finding("transaction_hangs", "error", topic, title, detail, command, "topic")


def _find_full_disk_cures(logs: list[LogShell[Any]]) -> list[Finding]:
    """What helps the largest compacted topics on a full disk: a shorter retention or a trim does not."""
    sizes: Counter[str] = Counter()
    cures: dict[str, Finding] = {}
    for shell in logs:
        if not (shell.serving and shell.serving.log.config.compact):
            continue
        if not sizes and not shell.serving.upkeep.room.measure_free_space().is_low_on_space:
            return []
        topic, log = shell.spec.topic, shell.serving.log
        sizes[topic] += log.size
        if log.size and topic not in INTERNAL_TOPICS:
            where = f"the compacted topic {topic} is on the full disk of node {shell.spec.node}"
            cure = f"{where}: {format_cure(log.config)}"
            cures[topic] = _warn("compaction_lacks_room", "topic", topic, f"Topic {topic} is on a full disk", cure)
    return [cures[topic] for topic, _ in sizes.most_common() if topic in cures][:NAMED_MAX]
