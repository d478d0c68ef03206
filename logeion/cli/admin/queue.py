"""``logeion queue``: set up, list, describe, configure, reset and delete queues, and send their dead letters back."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

import click

from logeion.cli.admin.letters import letters, redrive
from logeion.cli.admin.settings import make_group_config_action, print_settings, settings_options
from logeion.cli.admin.targets import (
    confirm_previewed_change,
    reset_target_options,
    yes_or_preview_option,
)
from logeion.cli.kit.common import (
    CliError,
    confirm_or_abort,
    connection_options,
    delete_each_and_report,
    output_option,
    print_json,
    print_table,
    run_with_admin_client,
    run_with_cluster_client,
    yes_option,
)
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_err, print_out
from logeion.cli.kit.units import parse_time_option
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.admin.admin import Admin, ConfigValue
    from logeion.client.admin.groups import GroupInfo
    from logeion.client.admin.queues import Backlog
    from logeion.client.net.cluster import Cluster
    from logeion.client.positions import TopicPartition

FIGURES = ("lag", "waiting", "locked", "delayed", "dead", "deleted")


@click.group()
def queue() -> None:
    """Show and steer queues (share groups), and send dead letters back."""


def _sum_backlogs(backlogs: Collection[Backlog]) -> dict[str, int | None]:
    """The sum of each figure over the partitions that the queue has begun; None if one of them lacks the figure."""
    columns = {name: [getattr(row, name) for row in backlogs if row.start_offset is not None] for name in FIGURES}
    return {name: sum(column) if column and None not in column else None for name, column in columns.items()}


async def _require_queue(admin: Admin, name: str) -> GroupInfo:
    """The queue. Raises a CliError with the nearest name if it does not exist."""
    from logeion.cli.kit.names import queue_not_found_error
    from logeion.errors import GroupIdNotFoundError

    try:
        return await admin.queue(name)
    except GroupIdNotFoundError:
        raise await queue_not_found_error(admin, name) from None


@queue.command()
@click.argument("name")
@output_option
@connection_options
def setup(name: str, output: str, bootstrap: str, timeout_s: float) -> None:
    """Give queue NAME a dead-letter topic with copies of the jobs, and read_committed.

    On Logeion only the copies need this, and only with ACLs. The queue need not exist yet, and then begins at the
    oldest record. Settings that it has already stay.
    """

    async def set_up_queue(cluster: Cluster) -> list[ConfigValue]:
        from logeion.client.admin.queues import AUTO_OFFSET_RESET
        from logeion.client.queues.setup import QueueSetup

        queue_setup = QueueSetup(cluster, name)
        if await queue_setup.is_new_group():
            await queue_setup.add_missing_settings({AUTO_OFFSET_RESET: "earliest"})
        await queue_setup.apply_safe_defaults()
        return [setting for setting in await queue_setup.fetch_settings() if setting.source == "group"]

    print_settings(run_with_cluster_client(bootstrap, timeout_s, set_up_queue), output)


@queue.command()
@output_option
@connection_options
def ls(output: str, bootstrap: str, timeout_s: float) -> None:
    """List the queues with their workers and unfinished jobs.

    AGE is that of the oldest job that is due. AGE and PROGRESS need the admin HTTP.
    """
    from logeion.cli.admin.group_progress import NodeHistory
    from logeion.cli.admin.judgement import print_judged_table, select_fields

    async def fetch_queue_rows(admin: Admin) -> list[dict[str, object]]:
        from logeion.cli.admin.lag import gather_in_batches
        from logeion.errors import GroupAuthorizationFailedError, GroupIdNotFoundError

        states = {listed.group: listed.state for listed in await admin.queues()}

        async def fetch_queue_row(name: str) -> dict[str, object]:
            try:
                workers, backlog = len((await admin.queue(name)).members), await admin.queue_backlog(name)
            except GroupIdNotFoundError, GroupAuthorizationFailedError:  # just deleted, or only to be listed
                workers, backlog = None, {}
            return {"queue": name, "state": states[name], "workers": workers, **_sum_backlogs(backlog.values())}

        return await gather_in_batches(fetch_queue_row, list(states))

    rows = run_with_admin_client(bootstrap, timeout_s, fetch_queue_rows)
    known = NodeHistory(bootstrap, timeout_s).fetch_queues() if rows else {}
    judged = [(row, known.get(str(row["queue"]), {})) for row in rows]
    if output == "json":
        print_json([row | select_fields(fields, "queue") for row, fields in judged])
    else:
        lines = [(list(row.values()), fields) for row, fields in judged]
        print_judged_table(["queue", "state", "workers", *FIGURES], lines, "queue", "progress")


@queue.command()
@click.argument("name")
@output_option
@connection_options
def describe(name: str, output: str, bootstrap: str, timeout_s: float) -> None:
    """Show queue NAME: what needs attention, its workers, and the unfinished jobs of each partition.

    "dead" counts all jobs that have ever died. A job whose dead letter cannot be written stays in the lag. "deleted"
    counts the jobs that retention or a trim has deleted undone. A count that the broker does not report within a second
    is shown as unknown. Ages, states and findings need the admin HTTP.
    """
    from msgspec.structs import replace

    from logeion.cli.admin.group_progress import NodeHistory, read_reader_attention
    from logeion.cli.admin.judgement import format_time_left, print_findings, print_judged_table, select_fields
    from logeion.findings.finding import build_command_args

    async def fetch_queue_and_backlog(admin: Admin) -> tuple[GroupInfo, dict[TopicPartition, Backlog]]:
        return await _require_queue(admin, name), await admin.queue_backlog(name)

    info, backlog = run_with_admin_client(bootstrap, timeout_s, fetch_queue_and_backlog)
    rows = [
        {**where._asdict(), "start": row.start_offset, **{figure: getattr(row, figure) for figure in FIGURES}}
        for where, row in backlog.items()
    ]
    workers = [{"worker": member.member_id, "client": member.client_id, "host": member.host} for member in info.members]
    if archiving := sum(row.archiving or 0 for row in backlog.values()):
        print_err(
            f"warning: {format_count(archiving, 'dead letter')} not written yet. "
            "If that lasts, the log of the partition's leader says why. "
            "A topic that the queue's settings name must exist, and have errors.deadletterqueue.group.enable=true"
        )
    if deleted := sum(row.deleted or 0 for row in backlog.values()):
        print_err(
            f"warning: retention or a trim has deleted {format_count(deleted, 'unfinished job')}. "
            "Give the topic a retention.ms above the longest wait of a job"
        )
    known = NodeHistory(bootstrap, timeout_s).fetch_queue(name)
    attention = read_reader_attention(known)
    partitions = {(row["name"], row["partition"]): row for row in known.get("rows", ())}
    judged = [(row, partitions.get((row["topic"], row["partition"]), {})) for row in rows]
    if output == "json":
        about = {"queue": name, "state": info.state, "coordinator": info.coordinator}
        totals = {**_sum_backlogs(backlog.values()), **select_fields(known, "queue")}
        rows = [row | select_fields(fields, "queue") for row, fields in judged]
        more = {"workers": workers, "partitions": rows, **attention.to_json()}
        print_json(about | totals | more)
        return
    print_out(
        f"{name}: {info.state}, {format_count(len(workers), 'worker')}, coordinated by node {info.coordinator}"
        + format_time_left(known)
    )
    # The settings say when a failing job is given up, and where it goes.
    settings = build_command_args("queue config", name)
    findings = [replace(row, command=settings) if row.kind == "jobs_fail" else row for row in attention.findings]
    print_findings(findings, attention.muted)
    lines = [(list(row.values()), fields) for row, fields in judged]
    print_judged_table(["topic", "partition", "start", *FIGURES], lines, "queue")
    if workers:
        print_table(["worker", "client", "host"], [list(worker.values()) for worker in workers])


@queue.command()
@click.argument("name")
@settings_options
@output_option
@connection_options
def config(
    name: str, changes: tuple[str, ...], unset: tuple[str, ...], output: str, bootstrap: str, timeout_s: float
) -> None:
    """Show or change the settings of queue NAME. The queue need not exist yet."""
    found = run_with_cluster_client(bootstrap, timeout_s, make_group_config_action("queue", name, changes, unset))
    print_settings([setting for setting in found if not setting.name.startswith(("consumer.", "streams."))], output)


@queue.command()
@click.argument("name")
@reset_target_options
@yes_or_preview_option
@output_option
@connection_options
def reset(
    name: str,
    topics: tuple[str, ...],
    to_earliest: bool,
    to_latest: bool,
    to_offset: int | None,
    to_time: str | None,
    yes: bool,
    output: str,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Move the start of queue NAME: all records from there on become new jobs. The queue must have no workers."""
    if [to_earliest, to_latest, to_offset is not None, to_time is not None].count(True) != 1:
        raise click.UsageError("give exactly one of --to-earliest, --to-latest, --to-offset and --to-time")
    when = None if to_time is None else parse_time_option("--to-time", to_time)

    async def plan_reset(cluster: Cluster) -> dict[TopicPartition, tuple[int | None, int]]:
        from logeion.cli.kit.names import resolve_partitions
        from logeion.client.admin.admin import Admin
        from logeion.client.admin.places import Place, resolve_target_offsets

        admin = Admin(cluster)
        # With topics, a reset may also create the queue.
        exists = not topics or any(listed.group == name for listed in await admin.queues())
        if exists and (workers := (await _require_queue(admin, name)).members):
            raise CliError(
                f"queue {name!r} has {format_count(len(workers), 'worker')}",
                f"stop the workers first; `{format_cli_command('queue describe', name)}` shows them",
            )
        backlog = await admin.queue_backlog(name) if exists else {}
        wanted = await resolve_partitions(cluster, topics) if topics else list(backlog)
        found = await resolve_target_offsets(cluster, wanted, Place(to_earliest, to_offset, when))
        return {
            where: (backlog[where].start_offset if where in backlog else None, placed.offset)
            for where, placed in found.items()
        }

    moves = run_with_cluster_client(bootstrap, timeout_s, plan_reset)
    columns, rows = ("topic", "partition", "start", "new"), [(*where, *move) for where, move in moves.items()]
    if output != "json":
        print_table(columns, rows)
    if not moves:
        print_err(f"queue {name!r} has not read any topic yet; name topics with -t")
    elif yes := confirm_previewed_change(yes, output, "Move the start?", "move the start"):
        offsets = {where: new for where, (_, new) in moves.items()}
        run_with_admin_client(bootstrap, timeout_s, lambda admin: admin.reset_queue(name, offsets))
    if output == "json":
        print_json(
            {
                "queue": name,
                "done": yes and bool(rows),
                "partitions": [dict(zip(columns, row, strict=True)) for row in rows],
            }
        )


@queue.command()
@click.argument("names", metavar="NAME...", nargs=-1, required=True)
@click.option("-t", "--topic", "topics", multiple=True, metavar="TOPIC", help="Only forget the progress in this topic.")
@yes_option
@output_option
@connection_options
def delete(
    names: tuple[str, ...], topics: tuple[str, ...], yes: bool, output: str, bootstrap: str, timeout_s: float
) -> None:
    """Delete queues without workers, and their progress. The topics stay. Asks first on a terminal.

    Start no worker meanwhile. The progress is erased last, so a worker that joins in that moment loses its new progress
    too.
    """
    where = f" in {', '.join(topics)}" if topics else ""
    confirm_or_abort(f"Forget which jobs{where} are finished for {', '.join(names)}?", yes, unattended=True)

    async def delete_queue(cluster: Cluster, name: str) -> None:
        from logeion.client.admin.admin import Admin

        await _require_queue(Admin(cluster), name)
        await Admin(cluster).delete_queue(name, topics=topics or None)

    delete_each_and_report(
        names, delete_queue, output, bootstrap, timeout_s, f"the progress{where} of " if topics else ""
    )


queue.add_command(letters)
queue.add_command(redrive)
