"""When a group has had members, as its own record keeps it. A new index tells a service from a job by that. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from logeion.progress.facts import COMMAND_CLIENT, Past

from .records import ClassicValue, ConsumerValue, GroupRecord, OffsetValue, ShareValue, Tenure

# A join and a leave each raise the generation or epoch, and kafka-python joins twice. Two runs reach at least 4.
EPOCH_AFTER_ONE_RUN = 3


def update_tenure(tenure: Tenure | None, client_ids: Iterable[str], now_ms: int) -> Tenure | None:
    """The tenure of a group whose members now have these client ids."""
    clients = set(client_ids)
    if not clients:
        return replace(tenure, left_ms=now_ms) if tenure and not tenure.left_ms else tenure
    if tenure is None or tenure.left_ms:
        tenure = Tenure(now_ms, pause_ms=-1 if tenure is None else max(0, now_ms - tenure.left_ms))
    return replace(tenure, by_command=clients == {COMMAND_CLIENT})


def describe_past(records: Iterable[GroupRecord], now_ms: int) -> Past:
    """What a group's records tell of its runs."""
    head, committed_ms = None, 0
    for record in records:
        if isinstance(record.value, OffsetValue):
            committed_ms = max(committed_ms, record.value.commit_time_ms)
        elif isinstance(record.value, (ClassicValue, ConsumerValue)):
            head = record.value
        elif isinstance(record.value, ShareValue):
            tenure = record.value.tenure
            return replace(_describe_tenure(tenure, 0, now_ms) if tenure else Past(), is_regular=True, silent_s=0.0)
    if head is None or head.tenure is None:
        epoch = 0 if head is None else head.generation if isinstance(head, ClassicValue) else head.group_epoch
        used_ms = max(committed_ms, head.time_ms if head else 0)
        return Past(is_regular=head is None or epoch > EPOCH_AFTER_ONE_RUN, absent_s=max(0, now_ms - used_ms) / 1000)
    return _describe_tenure(head.tenure, committed_ms, now_ms)


def _describe_tenure(tenure: Tenure, committed_ms: int, now_ms: int) -> Past:
    end_ms = tenure.left_ms or now_ms
    if committed_ms > end_ms and tenure.left_ms:
        # It has committed without members since, or an operator has reset it.
        return Past(is_regular=not tenure.by_command, absent_s=max(0, now_ms - committed_ms) / 1000)
    return Past(
        is_regular=tenure.pause_ms >= 0,
        by_command=tenure.by_command,
        run_s=max(0, end_ms - tenure.joined_ms) / 1000,
        pause_s=tenure.pause_ms / 1000 if tenure.pause_ms >= 0 else None,
        absent_s=max(0, now_ms - end_ms) / 1000,
        silent_s=max(0, tenure.left_ms - max(committed_ms, tenure.joined_ms)) / 1000,
    )
