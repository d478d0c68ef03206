"""The alerts about groups and queues. Nodes make the judgement, so a rule adds only thresholds and durations."""

from __future__ import annotations

_G, _Q = "logeion_consumergroup", "logeion_queue"
_GROUP, _QUEUE = "Group {{ $labels.consumergroup }}", "Queue {{ $labels.group }}"
_TOPIC, _PARTITION = "{{ $labels.topic }}", "{{ $labels.topic }}-{{ $labels.partition }}"
# A group's name may have any character, and people paste the command into a shell.
_QUOTED = r"""'{{ $labels.%s | reReplaceAll "'" "'\\''" }}'"""
_SEE_GROUP = f"Run: logeion group describe {_QUOTED % 'consumergroup'}"
_SEE_QUEUE = f"Run: logeion queue describe {_QUOTED % 'group'}"


def _for_each_topic(condition: str) -> str:
    return f"max without (partition) ({condition})"


def _is_stuck(metric: str, seconds: int) -> str:
    """Some programs commit the offset of their last record, and so always have a lag of 1."""
    return f"({metric}_overdue_seconds > {seconds} or {metric}_standstill_attempts >= 3) and {metric}_lag_records > 1"


def _is_absent(metric: str) -> str:
    return _for_each_topic(f"{metric}_absent_seconds > 240 and {metric}_present_seconds > 300")


def _falls_behind(metric: str) -> str:
    return _for_each_topic(f"{metric}_falling_behind_seconds > 60 and {metric}_lag_seconds > 900")


# The alert, its condition, how long the condition must hold, and what a person is told.
READER_ALERTS: list[tuple[str, str, str, str]] = [
    ("GroupStuck", _is_stuck(_G, 90), "8m", f"{_GROUP} commits nothing in {_PARTITION}. {_SEE_GROUP}"),
    (
        "GroupAbsent",
        _is_absent(_G),
        "1m",
        f"{_GROUP} usually has a consumer of {_TOPIC}, but has none, and records wait. {_SEE_GROUP}",
    ),
    (
        "GroupBlocked",
        f"{_G}_blocked_seconds > 90",
        "5m",
        f"{_GROUP} waits for an open transaction in {_PARTITION}. {_SEE_GROUP}",
    ),
    ("GroupFallingBehind", _falls_behind(_G), "30m", f"{_GROUP} does not catch up in {_TOPIC}. {_SEE_GROUP}"),
    (
        "GroupAtRisk",
        _for_each_topic(f"{_G}_at_risk > 0"),
        "1m",
        f"{_GROUP} will soon lose unread records of {_TOPIC} to retention. {_SEE_GROUP}",
    ),
    (
        "GroupMissedRecords",
        f"sum without (partition) ({_G}_missed_offsets) > 0",
        "0m",
        f"{_GROUP} has lost unread records of {_TOPIC} to retention or a trim. {_SEE_GROUP}",
    ),
    (
        "GroupSkippedRecords",
        f"sum without (partition) ({_G}_skipped_records) > 0",
        "0m",
        f"{_GROUP} has skipped waiting records of {_TOPIC} by its auto.offset.reset. {_SEE_GROUP}",
    ),
    (
        "GroupBeyondEnd",
        _for_each_topic(f"{_G}_beyond_end_offsets > 0"),
        "5m",
        f"{_GROUP} has committed an offset beyond the end of {_TOPIC}. {_SEE_GROUP}",
    ),
    (
        "QueueNoWorker",
        _is_absent(_Q),
        "1m",
        f"{_QUEUE} usually has workers, but has none, and jobs of {_TOPIC} wait. {_SEE_QUEUE}",
    ),
    (
        "QueueNoProgress",
        _for_each_topic(_is_stuck(_Q, 90)),
        "10m",
        f"{_QUEUE} finishes no jobs of {_TOPIC}. {_SEE_QUEUE}",
    ),
    ("QueueFallingBehind", _falls_behind(_Q), "30m", f"{_QUEUE} does not catch up in {_TOPIC}. {_SEE_QUEUE}"),
    (
        "QueueAtRisk",
        _for_each_topic(f"{_Q}_at_risk > 0"),
        "1m",
        f"{_QUEUE} will soon lose undone jobs of {_TOPIC} to retention. {_SEE_QUEUE}",
    ),
    (
        "QueueJobsDie",
        f"max without (topic, partition) ({_Q}_dead_ratio) >= 0.25",
        "5m",
        f"{_QUEUE} gives up at least a quarter of its jobs. {_SEE_QUEUE}",
    ),
    (
        "QueueMissedJobs",
        f"sum without (partition) (increase({_Q}_deleted_records_total[1h]) unless {_Q}_retired) > 0",
        "0m",
        f"{_QUEUE} has lost undone jobs to retention or a trim. {_SEE_QUEUE}",
    ),
]
