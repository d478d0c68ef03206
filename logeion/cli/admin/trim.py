"""``logeion topic trim``: deletes the oldest records of partitions."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import click

from logeion.cli.kit.common import (
    CliError,
    as_cli_error,
    confirm_or_abort,
    connection_options,
    format_size,
    output_option,
    print_json,
    print_table,
    run_with_cluster_client,
    yes_option,
)
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_err, print_out
from logeion.cli.kit.units import TIME_HELP, parse_time_option
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.admin.places import Placed
    from logeion.client.admin.trims import TrimEffects
    from logeion.client.net.cluster import Cluster
    from logeion.client.positions import TopicPartition

COLUMNS = ("topic", "partition", "start", "new_start", "end")
# The most groups that get a warning each.
NAMED_MAX = 20


@click.command()
@click.argument("topics", nargs=-1, required=True, metavar="TOPIC[:PARTITION]…")
@click.option("--before-offset", type=click.IntRange(min=0), metavar="N", help="The records below this offset.")
@click.option("--before-time", metavar="TIME", help=f"Up to the first record from this time on, {TIME_HELP}.")
@click.option("--all", "everything", is_flag=True, help="All records. The topic and its offsets stay.")
@click.option("--dry-run", is_flag=True, help="Only show where each partition would start.")
@yes_option
@output_option
@connection_options
def trim(
    topics: tuple[str, ...],
    before_offset: int | None,
    before_time: str | None,
    everything: bool,
    dry_run: bool,
    yes: bool,
    output: str,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Delete the oldest records of topics or partitions. Shows the new starts, and asks. A script needs --yes.

    It also shows the disk space that comes back, and the groups and queues that have not read the records.
    """
    from logeion.client.admin.trims import PREDICT_S, predict_trim_effects

    if [before_offset is not None, before_time is not None, everything].count(True) != 1:
        raise click.UsageError("give exactly one of --before-offset, --before-time and --all")
    now_ms = time.time_ns() // 1_000_000
    when = None if before_time is None else parse_time_option("--before-time", before_time, now_ms, warn_below=now_ms)
    if when is not None and when > now_ms:
        raise click.UsageError(f"--before-time {before_time} is in the future; --all deletes all records")
    plan = run_with_cluster_client(
        bootstrap, timeout_s, lambda cluster: _plan_trim(cluster, topics, before_offset, when)
    )
    rows = [(*where, *placed) for where, placed in plan.items()]
    cuts = {where: placed.offset for where, placed in plan.items() if placed.offset > placed.start}
    within_s = min(timeout_s / 2, PREDICT_S) if yes and not dry_run else timeout_s / 2
    effects = run_with_cluster_client(
        bootstrap, timeout_s, lambda cluster: predict_trim_effects(cluster, plan, within_s)
    )
    if output != "json":
        print_table([column.replace("_", " ") for column in COLUMNS], rows)
    if cuts:
        _print_trim_effects(effects)
    if cuts and not dry_run:
        offsets = sum(placed.offset - placed.start for placed in plan.values())
        names = ", ".join(dict.fromkeys(where.topic for where in cuts))
        confirm_or_abort(f"Delete the records at {format_count(offsets, 'offset')} of {names}?", yes, unattended=False)
        run_with_cluster_client(bootstrap, timeout_s, lambda cluster: _delete_records(cluster, cuts))
    if output == "json":
        partitions = [dict(zip(COLUMNS, row, strict=True)) for row in rows]
        print_json({"done": not dry_run, "partitions": partitions, **effects.to_json_fields()})
    else:
        print_out("dry run: nothing was changed" if dry_run else f"trimmed {format_count(len(cuts), 'partition')}")


def _print_trim_effects(effects: TrimEffects) -> None:
    if effects.freed_bytes is None:
        print_err("the brokers do not tell how much disk space this frees")
    else:
        print_err(f"this frees {format_size(effects.freed_bytes)} for each replica; only whole segments leave the disk")
    for group, unread in list(effects.unread.items())[:NAMED_MAX]:
        print_err(f"warning: group {group!r} loses {format_count(unread, 'unread offset')}")
    if len(effects.unread) > NAMED_MAX:
        print_err(
            f"warning: -o json lists {format_count(len(effects.unread) - NAMED_MAX, 'more group')} with unread offsets"
        )
    if not effects.all_groups:
        print_err("warning: some groups could not be checked, and may lose unread records")


async def _plan_trim(
    cluster: Cluster, topics: tuple[str, ...], offset: int | None, time_ms: int | None
) -> dict[TopicPartition, Placed]:
    from logeion.cli.kit.names import resolve_partitions
    from logeion.client.admin.places import Place, resolve_target_offsets
    from logeion.client.admin.trims import check_trimmable
    from logeion.errors import InvalidTopicError, PolicyViolationError

    partitions = await resolve_partitions(cluster, topics)
    for topic in dict.fromkeys(where.topic for where in partitions):
        try:
            await check_trimmable(cluster, topic)
        except (InvalidTopicError, PolicyViolationError) as cause:
            raise _explain_refusal(cause, topic) from cause
    plan = await resolve_target_offsets(cluster, partitions, Place(offset=offset, time_ms=time_ms))
    for where, placed in plan.items():
        # A digit too many must not empty a partition.
        if offset is not None and offset > placed.end:
            raise CliError(
                f"{where.topic}:{where.partition} ends at offset {placed.end}, before {offset}",
                "name single partitions as TOPIC:PARTITION; --all deletes all records",
            )
    return plan


async def _delete_records(cluster: Cluster, cuts: dict[TopicPartition, int]) -> None:
    """Cuts at the offsets that were shown, so the records that have come since then stay."""
    from logeion.client.admin.trims import delete_oldest_records
    from logeion.errors import LogeionError

    for done, (where, offset) in enumerate(cuts.items()):
        try:
            await delete_oldest_records(cluster, where, offset)
        except LogeionError as cause:
            error = _explain_refusal(cause, where.topic)
            message = f"{error.message}; trimmed before that: {format_count(done, 'partition')}"
            raise CliError(message, error.hint, error.exit_code) from cause


def _explain_refusal(cause: Exception, topic: str) -> CliError:
    from logeion.errors import InvalidTopicError, PolicyViolationError

    error = as_cli_error(cause)
    if isinstance(cause, PolicyViolationError):
        error.hint = f"`{format_cli_command('topic config', topic)}` shows cleanup.policy, which must have delete"
    elif isinstance(cause, InvalidTopicError):
        error.hint = ""
    return error
