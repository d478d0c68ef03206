"""``logeion group delete-offsets``: makes a group forget a topic that it no longer reads."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from logeion.cli.kit.common import (
    NOT_FOUND,
    CliError,
    confirm_or_abort,
    connection_options,
    output_option,
    print_json,
    print_table,
    run_with_cluster_client,
    yes_option,
)
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_out
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.net.cluster import Cluster
    from logeion.client.positions import TopicPartition

COLUMNS = ("topic", "partition", "committed")


@click.command("delete-offsets")
@click.argument("name")
@click.option("-t", "--topic", "topics", multiple=True, required=True, metavar="TOPIC[:PARTITION]", help="Repeatable.")
@yes_option
@output_option
@connection_options
def delete_offsets(
    name: str, topics: tuple[str, ...], yes: bool, output: str, bootstrap: str, timeout_s: float
) -> None:
    """Delete the committed offsets of group NAME in some topics. Shows them, and asks. A script needs --yes.

    The group may have members, but none that subscribes to these topics.
    """
    offsets = run_with_cluster_client(
        bootstrap, timeout_s, lambda cluster: _fetch_committed_offsets(cluster, name, topics)
    )
    rows = [(*where, offset) for where, offset in offsets.items()]
    if output != "json":
        print_table(COLUMNS, rows)
    what = f"{format_count(len(rows), 'committed offset')} of group {name!r}"
    confirm_or_abort(f"Delete {what}?", yes, unattended=False)
    run_with_cluster_client(bootstrap, timeout_s, lambda cluster: _delete_offsets(cluster, name, list(offsets)))
    if output == "json":
        print_json({"group": name, "partitions": [dict(zip(COLUMNS, row, strict=True)) for row in rows]})
    else:
        print_out(f"deleted {what}")


async def _fetch_committed_offsets(cluster: Cluster, name: str, topics: tuple[str, ...]) -> dict[TopicPartition, int]:
    from logeion.cli.admin.lag import describe_group
    from logeion.cli.kit.names import resolve_partitions
    from logeion.client.admin.groups import Groups

    committed = await Groups(cluster).group_offsets(name)
    if found := {where: committed[where] for where in await resolve_partitions(cluster, topics) if where in committed}:
        return found
    await describe_group(cluster, name)  # the group itself may be missing
    hint = f"`{format_cli_command('group describe', name)}` shows its topics"
    raise CliError(f"group {name!r} has no committed offset in {', '.join(topics)}", hint, NOT_FOUND)


async def _delete_offsets(cluster: Cluster, name: str, partitions: list[TopicPartition]) -> None:
    from logeion.client.admin.groups import Groups
    from logeion.errors import GroupSubscribedToTopicError

    try:
        await Groups(cluster).delete_group_offsets(name, partitions)
    except GroupSubscribedToTopicError as error:
        hint = f"stop the consumers of that topic first; `{format_cli_command('group members', name)}` shows them"
        raise CliError(str(error), hint) from error
