"""``logeion topic producers``: who writes to a topic."""

from __future__ import annotations

import click

from logeion.cli.kit.common import (
    connection_options,
    format_size,
    output_option,
    print_json,
    print_table,
    run_with_cluster_client,
)
from logeion.cli.kit.terminal import escape_to_single_line, print_err, print_out
from logeion.wording import format_age


@click.command()
@click.argument("name")
@output_option
@connection_options
def producers(name: str, output: str, bootstrap: str, timeout_s: float) -> None:
    """List who has written to a topic in the last hour: client id, user, host and rate.

    The rates cover the last 10 to 20 seconds. This command needs the admin HTTP of a Logeion node.
    """
    import msgspec

    from logeion.admin_api.shapes import ProducerList
    from logeion.cli.kit.names import require_topic
    from logeion.cli.kit.steering import AnyNode

    run_with_cluster_client(bootstrap, timeout_s, lambda cluster: require_topic(cluster, name))
    listed = AnyNode(bootstrap, timeout_s).get_json("/api/topic/producers", ProducerList, name=name)
    rows = [
        [
            escape_to_single_line(row.client_id) or None,
            escape_to_single_line(row.user),
            row.host,
            f"{row.records_per_s:.1f}",
            format_size(round(row.bytes_per_s)),
            row.records,
            f"{format_age(row.idle_ms, precise=True)} ago",
        ]
        for row in listed.rows
    ]
    if output == "json":
        print_json(msgspec.to_builtins(listed))
    elif rows:
        print_table(["client id", "user", "host", "records/s", "bytes/s", "records", "last write"], rows)
    else:
        print_out(f"no producer of {name} is known from the last hour")
    if listed.more:
        print_err("there are more producers than the list holds")
    for problem in listed.problems:
        print_err(f"producers may be missing: {problem}")
