"""``logeion group``: list, describe, watch, reset and delete consumer groups."""

from __future__ import annotations

import shutil
import time
from typing import TYPE_CHECKING

import click

from logeion.cli.admin.delete_offsets import delete_offsets
from logeion.cli.admin.letters import letters, redrive
from logeion.cli.admin.settings import make_group_config_action, print_settings, settings_options
from logeion.cli.admin.targets import reset_target_options, yes_or_preview_option
from logeion.cli.kit.common import (
    CliError,
    confirm_or_abort,
    connection_options,
    delete_each_and_report,
    output_option,
    print_json,
    print_table,
    print_target_cluster,
    run_with_cluster_client,
    yes_option,
)
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_err, print_out, stdin_is_terminal, stdout_is_terminal
from logeion.cli.kit.units import parse_time_option
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.cli.admin.lag import Row
    from logeion.client.admin.groups import GroupInfo, GroupListing
    from logeion.client.net.cluster import Cluster
    from logeion.client.positions import TopicPartition
    from logeion.progress.verdict import Verdict

WATCH_S = 2.0
# A narrower terminal has no room for member ids. Host and client name the member, too.
WIDE_TERMINAL = 140


@click.group()
def group() -> None:
    """List, describe, watch, reset and delete consumer groups."""


@group.command()
@click.option("--all", "show_all", is_flag=True, help="Also show the idle groups if there are many.")
@output_option
@connection_options
def ls(show_all: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """List the groups.

    A group is idle after seven days without a member or a commit. If over 100 are idle, the table leaves them out.
    JSON always has all groups, and marks the idle ones. STATE is that of the membership. PROGRESS needs the admin HTTP.
    """
    from logeion.cli.admin.group_progress import NodeHistory
    from logeion.cli.admin.judgement import select_fields
    from logeion.client.admin.groups import Groups, omit_idle_if_many
    from logeion.console.labels import format_labels

    async def list_groups(cluster: Cluster) -> list[GroupListing]:
        return await Groups(cluster).groups()

    groups = run_with_cluster_client(bootstrap, timeout_s, list_groups)
    node = NodeHistory(bootstrap, timeout_s) if groups else None
    judged = {name: select_fields(totals) for name, totals in node.fetch_group_totals().items()} if node else {}
    labels = {name: format_labels(fields) for name, fields in judged.items()}
    if node and any(group.kind == "share" for group in groups):
        for name, row in node.fetch_queues().items():
            judged[name] = select_fields(row, "queue")
            labels[name] = format_labels(judged[name], "queue")
    if output == "json":
        print_json(
            [
                {"group": group.group, "kind": group.kind, "state": group.state, "protocol_type": group.protocol_type}
                | ({"idle": True} if group.idle else {})
                | judged.get(group.group, {})
                for group in groups
            ]
        )
        return
    shown = groups if show_all else omit_idle_if_many(groups)
    rows = [(group.group, group.kind, group.state, labels.get(group.group)) for group in shown]
    print_table(["group", "kind", "state", "progress"], rows)
    if left_out := len(groups) - len(shown):
        print_err(f"{format_count(left_out, 'idle group')} are not shown: add --all")


def _group_to_dict(info: GroupInfo, rows: list[Row], verdicts: list[Verdict]) -> dict[str, object]:
    from logeion.cli.admin.judgement import select_fields
    from logeion.progress.verdict import sum_progress

    totals = sum_progress(verdicts)
    return {
        "group": info.group,
        "kind": info.kind,
        "state": info.state,
        "assignor": info.assignor,
        "coordinator": info.coordinator,
        "members": len(info.members),
        "lag": totals.lag,
        **select_fields(totals),
        "partitions": [
            {**row._asdict(), "lag": verdict.lag, **select_fields(verdict), "transaction": verdict.transaction}
            for row, verdict in zip(rows, verdicts, strict=True)
        ],
    }


@group.command()
@click.argument("name")
@output_option
@connection_options
def describe(name: str, output: str, bootstrap: str, timeout_s: float) -> None:
    """Show group NAME: what needs attention, each partition's offset, lag and member, and the last rebalances.

    AGE is that of the oldest unread record. Ages, trends, standstills and rebalances need the admin HTTP.
    """
    import msgspec

    from logeion.cli.admin.group_progress import (
        Attention,
        NodeHistory,
        assess_partition_progress,
        with_failed_partition_rows,
    )
    from logeion.cli.admin.judgement import format_time_left, print_findings, print_judged_table
    from logeion.cli.admin.lag import fetch_group_lag as rows_of
    from logeion.progress.findings import find_group_problems
    from logeion.progress.verdict import sum_progress

    info, rows = run_with_cluster_client(bootstrap, timeout_s, lambda cluster: rows_of(cluster, name))
    node = NodeHistory(bootstrap, timeout_s)
    known = node.fetch_group_progress((name,)).get(name)
    rows = with_failed_partition_rows(rows, known)
    judged = assess_partition_progress(info, rows, known)
    # Without the node, the offsets alone show some problems.
    attention = node.fetch_group_attention(name) or Attention(
        find_group_problems(name, judged.partitions, described=True)
    )
    rebalances = node.fetch_rebalances(name)
    if output == "json":
        more = attention.to_json() | {"rebalances": msgspec.to_builtins(rebalances)}
        print_json(_group_to_dict(info, rows, judged.partitions) | more)
        return
    totals = sum_progress(judged.partitions)
    print_out(
        f"{info.group}: {info.kind}, {info.state}, {format_count(len(info.members), 'member')}"
        + (f", {info.assignor}" if info.assignor else "")
        + f", coordinated by node {info.coordinator}, lag {'unknown' if totals.lag is None else totals.lag}"
        + format_time_left(totals)
    )
    print_findings(*attention)
    columns = ["topic", "partition", "committed", "end", "lag", "member", "host", "client"]
    if any(row.instance for row in rows):
        columns.append("instance")
    if stdout_is_terminal() and shutil.get_terminal_size().columns < WIDE_TERMINAL:
        columns.remove("member")
    lines = [
        ([verdict.lag if column == "lag" else getattr(row, column) for column in columns], verdict)
        for row, verdict in zip(rows, judged.partitions, strict=True)
    ]
    print_judged_table(columns, lines)
    if rebalances:
        print_out("")
        print_out("LATEST REBALANCES")
    for event in rebalances:
        when = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(event.at_ms / 1000))
        print_out(f"{when}  {event.text.partition(' rebalances: ')[2]}")


@group.command()
@click.argument("names", metavar="[NAME]...", nargs=-1)
@click.option("-w", "--watch", is_flag=True, help="Show the lag again every two seconds, until Ctrl-C.")
@output_option
@connection_options
def lag(names: tuple[str, ...], watch: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """Show how far the groups are behind. The default is all groups.

    The lag counts offsets: also those that compaction has removed, and markers and aborted records unless they are at
    the end of a partition. AGE is that of the oldest unread record, and STATE that of the worst partition. Ages, trends
    and standstills need the admin HTTP. While a partition does not answer, the lag in its topic is unknown.
    """
    from logeion.cli.admin.group_progress import NodeHistory, assess_partition_progress, with_failed_partition_rows
    from logeion.cli.admin.judgement import print_judged_table, select_fields
    from logeion.cli.admin.lag import fetch_all_groups_lag, omit_deleted_topics
    from logeion.cli.admin.lag import fetch_group_lag as rows_of
    from logeion.progress.verdict import sum_progress

    async def fetch_lag(cluster: Cluster) -> list[tuple[GroupInfo, list[Row]]]:
        groups = [await rows_of(cluster, name) for name in names] or await fetch_all_groups_lag(cluster)
        return [(info, omit_deleted_topics(rows, cluster)) for info, rows in groups]

    node = None
    while True:
        began = time.monotonic()
        groups = run_with_cluster_client(bootstrap, timeout_s, fetch_lag)
        if node is None or node.has_failed:
            node = NodeHistory(bootstrap, timeout_s)
        known = node.fetch_group_progress(names)
        lines = []
        for info, rows in groups:
            topics: dict[str, list[Verdict]] = {}
            history = known.get(info.group)
            for verdict in assess_partition_progress(
                info, with_failed_partition_rows(rows, history), history
            ).partitions:
                topics.setdefault(verdict.topic, []).append(verdict)
            for topic, some in topics.items():
                totals, committed = sum_progress(some), sum(row.committed or 0 for row in some)
                lines.append(((info.group, topic, len(some), committed, totals.lag), totals))
        if watch and stdout_is_terminal():
            click.clear()
        if output == "json":
            keys = ("group", "topic", "partitions", "committed", "lag")
            print_json([dict(zip(keys, cells, strict=True)) | select_fields(totals) for cells, totals in lines])
        else:
            shown = [((*cells[:3], totals.lag), totals) for cells, totals in lines]
            print_judged_table(["group", "topic", "partitions", "lag"], shown)
        if not watch:
            return
        time.sleep(max(0.0, began + WATCH_S - time.monotonic()))


@group.command()
@click.argument("name")
@output_option
@connection_options
def members(name: str, output: str, bootstrap: str, timeout_s: float) -> None:
    """Show the members of group NAME and the partitions of each."""

    async def fetch_group(cluster: Cluster) -> GroupInfo:
        from logeion.cli.admin.lag import describe_group

        return await describe_group(cluster, name)

    info = run_with_cluster_client(bootstrap, timeout_s, fetch_group)
    if output == "json":
        print_json(
            [
                {
                    "member": member.member_id,
                    "instance": member.instance_id,
                    "client": member.client_id,
                    "host": member.host,
                    "partitions": [list(where) for where in member.partitions],
                }
                for member in info.members
            ]
        )
        return
    in_order = sorted(info.members, key=lambda member: (not member.partitions, member.partitions))
    print_table(
        ["member", "instance", "client", "host", "partitions"],
        [(m.member_id, m.instance_id, m.client_id, m.host, _format_partitions(m.partitions)) for m in in_order],
    )


def _format_partitions(partitions: list[TopicPartition]) -> str:
    topics: dict[str, list[str]] = {}
    for where in partitions:
        topics.setdefault(where.topic, []).append(str(where.partition))
    return " ".join(f"{topic}[{','.join(numbers)}]" for topic, numbers in topics.items()) or "-"


@group.command()
@click.argument("name")
@reset_target_options
@click.option("--shift-by", type=int, metavar="N", help="Forward by N records, or back if N is negative.")
@click.option(
    "--committed", "read_committed", is_flag=True,
    help="For a read_committed group: count no aborted records, and stop before open transactions.",
)  # fmt: skip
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
    shift_by: int | None,
    read_committed: bool,
    yes: bool,
    output: str,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Move the committed positions of group NAME. The group must have no members.

    A consumer that assigns its own partitions must be stopped too. After its last commit, the reset waits up to seven
    seconds to be sure of that. --shift-by reads the records that it counts.
    """
    if [to_earliest, to_latest, to_offset is not None, to_time is not None, shift_by is not None].count(True) != 1:
        raise click.UsageError("give exactly one of --to-earliest, --to-latest, --to-offset, --to-time and --shift-by")
    when = None if to_time is None else parse_time_option("--to-time", to_time)
    print_target_cluster()

    async def plan_or_reset_offsets(cluster: Cluster, do_it: bool) -> list[tuple[str, int, int | None, int]]:
        from logeion.cli.admin.lag import describe_group
        from logeion.client.admin.groups import Groups
        from logeion.client.admin.places import Place, resolve_target_offsets
        from logeion.client.admin.resets import reset_offsets
        from logeion.errors import NonEmptyGroupError

        groups = Groups(cluster)
        committed = await groups.group_offsets(name)
        wanted = await _partitions_to_reset(cluster, committed, topics)
        if not committed and not topics:
            await describe_group(cluster, name)
        place = Place(to_earliest, to_offset, when, shift_by)
        found = await resolve_target_offsets(cluster, wanted, place, committed, committed=read_committed)
        moved = [(where, committed.get(where), placed.offset) for where, placed in found.items()]
        if do_it:
            info = await _find_group(groups, name)
            if info is not None and info.members:
                raise CliError(
                    f"group {name!r} has {len(info.members)} members, whose commits would overwrite the new positions",
                    f"stop the group's consumers first; `{format_cli_command('group members', name)}` shows them",
                )
            waiting = f"group {name!r} has just committed; waiting a few seconds to see whether that goes on"
            try:
                await reset_offsets(cluster, name, {where: new for where, _, new in moved}, lambda: print_err(waiting))
            except NonEmptyGroupError as error:
                raise CliError(str(error)) from None
        return [(where.topic, where.partition, before, new) for where, before, new in moved]

    moved = run_with_cluster_client(bootstrap, timeout_s, lambda cluster: plan_or_reset_offsets(cluster, yes))
    if output == "json":
        keys = ("topic", "partition", "committed", "new")
        print_json({"group": name, "done": yes, "partitions": [dict(zip(keys, row, strict=True)) for row in moved]})
        return
    print_table(["topic", "partition", "committed", "new"], moved)
    if not moved:
        print_err(f"group {name!r} has no committed positions; name topics with -t")
    elif not yes:
        if stdin_is_terminal() and stdout_is_terminal() and click.confirm("Move these positions?"):
            run_with_cluster_client(bootstrap, timeout_s, lambda cluster: plan_or_reset_offsets(cluster, True))
            return
        print_err("nothing was changed; add --yes to move the positions")


async def _find_group(groups: object, name: str) -> GroupInfo | None:
    """The group, or None if it does not exist: a reset may also create a group."""
    from logeion.client.admin.groups import Groups
    from logeion.errors import KafkaError

    assert isinstance(groups, Groups)
    try:
        return await groups.group(name)
    except KafkaError as error:
        if error.name == "GROUP_ID_NOT_FOUND":
            return None
        raise


async def _partitions_to_reset(
    cluster: Cluster, committed: dict[TopicPartition, int], topics: tuple[str, ...]
) -> set[TopicPartition]:
    """The partitions that ``topics`` names, or without any all in which the group has a position."""
    from logeion.cli.kit.names import resolve_partitions

    return set(await resolve_partitions(cluster, topics)) if topics else set(committed)


@group.command()
@click.argument("name")
@settings_options
@output_option
@connection_options
def config(
    name: str, changes: tuple[str, ...], unset: tuple[str, ...], output: str, bootstrap: str, timeout_s: float
) -> None:
    """Show or change the settings of group NAME. They count for members with group.protocol=consumer."""
    found = run_with_cluster_client(bootstrap, timeout_s, make_group_config_action("group", name, changes, unset))
    print_settings([setting for setting in found if setting.name.startswith("consumer.")], output)


@group.command()
@click.argument("names", metavar="[NAME]...", nargs=-1)
@click.option("--idle", is_flag=True, help="Delete all idle groups, but no receipts of files and no redrives.")
@yes_option
@output_option
@connection_options
def delete(names: tuple[str, ...], idle: bool, yes: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """Delete groups without members and their positions. Asks first on a terminal.

    A group is idle after seven days without a member or a commit, so a monthly job's group may be idle too.
    `logeion group ls -o json` marks the idle groups. In a script, --idle needs --yes.
    """
    if bool(names) == idle:
        raise click.UsageError("give either the names of groups or --idle")
    if idle:
        from logeion.cli.admin.idle_groups import delete_idle_groups

        delete_idle_groups(yes, output, bootstrap, timeout_s)
        return
    confirm_or_abort(f"Delete {', '.join(names)} and all committed positions?", yes, unattended=True)

    async def delete_group(cluster: Cluster, name: str) -> None:
        from logeion.cli.kit.names import group_not_found_error
        from logeion.client.admin.groups import Groups
        from logeion.errors import GroupIdNotFoundError

        try:
            await Groups(cluster).delete_group(name)
        except GroupIdNotFoundError:
            raise await group_not_found_error(cluster, name) from None

    delete_each_and_report(names, delete_group, output, bootstrap, timeout_s)


group.add_command(delete_offsets)
group.add_command(letters)
group.add_command(redrive)
