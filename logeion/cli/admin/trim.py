"""``logeion topic trim``: deletes the oldest records of partitions."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import click

from logeion.cli.admin.targets import time_of
from logeion.cli.kit.common import (
    CliError,
    as_cli_error,
    confirm,
    connection_options,
    count,
    output_option,
    print_json,
    print_table,
    run_client,
    yes_option,
)
from logeion.cli.kit.hints import again
from logeion.cli.kit.terminal import say

if TYPE_CHECKING:
    from logeion.client.admin.places import Placed
    from logeion.client.net.cluster import Cluster
    from logeion.client.positions import TopicPartition

COLUMNS = ("topic", "partition", "start", "new_start", "end")


@click.command()
@click.argument("topics", nargs=-1, required=True, metavar="TOPIC[:PARTITION]…")
@click.option("--before-offset", type=click.IntRange(min=0), metavar="N", help="The records below this offset.")
@click.option("--before-time", metavar="TIME", help="Up to the first record from this time on, in ISO form or ms.")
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
    """Delete the oldest records of topics or partitions. Shows the new starts, and asks. A script needs --yes."""
    if [before_offset is not None, before_time is not None, everything].count(True) != 1:
        raise click.UsageError("give exactly one of --before-offset, --before-time and --all")
    now_ms = time.time() * 1000
    when = time_of(before_time, "--before-time", warn_below=now_ms)
    if when is not None and when > now_ms:
        raise click.UsageError(f"--before-time {before_time} is in the future; --all deletes all records")
    plan = run_client(bootstrap, timeout_s, lambda cluster: _plan(cluster, topics, before_offset, when))
    rows = [(*where, *placed) for where, placed in plan.items()]
    cuts = {where: placed.offset for where, placed in plan.items() if placed.offset > placed.start}
    if output != "json":
        print_table([column.replace("_", " ") for column in COLUMNS], rows)
    if cuts and not dry_run:
        offsets = sum(placed.offset - placed.start for placed in plan.values())
        names = ", ".join(dict.fromkeys(where.topic for where in cuts))
        confirm(f"Delete the records at {count(offsets, 'offset')} of {names}?", yes, unattended=False)
        run_client(bootstrap, timeout_s, lambda cluster: _cut(cluster, cuts))
    if output == "json":
        print_json({"done": not dry_run, "partitions": [dict(zip(COLUMNS, row, strict=True)) for row in rows]})
    else:
        say("dry run: nothing was changed" if dry_run else f"trimmed {count(len(cuts), 'partition')}")


async def _plan(
    cluster: Cluster, topics: tuple[str, ...], offset: int | None, time_ms: int | None
) -> dict[TopicPartition, Placed]:
    from logeion.cli.kit.names import named
    from logeion.client.admin.places import Place, find_place

    plan = await find_place(cluster, await named(cluster, topics), Place(offset=offset, time_ms=time_ms))
    for where, placed in plan.items():
        # A digit too many must not empty a partition.
        if offset is not None and offset > placed.end:
            raise CliError(
                f"{where.topic}:{where.partition} ends at offset {placed.end}, before {offset}",
                "name single partitions as TOPIC:PARTITION; --all deletes all records",
            )
    return plan


async def _cut(cluster: Cluster, cuts: dict[TopicPartition, int]) -> None:
    """Cuts at the offsets that were shown, so the records that have come since then stay."""
    from logeion.client.admin.admin import Admin
    from logeion.errors import LogeionError, PolicyViolationError

    for done, (where, offset) in enumerate(cuts.items()):
        try:
            await Admin(cluster).delete_records(where.topic, where.partition, offset)
        except LogeionError as cause:
            error = as_cli_error(cause)
            if isinstance(cause, PolicyViolationError):
                error.hint = f"`{again(f'topic config {where.topic}')}` shows cleanup.policy, which must have delete"
            message = f"{error.message}; trimmed before that: {count(done, 'partition')}"
            raise CliError(message, error.hint, error.exit_code) from cause
