"""``logeion cluster config``: the settings of all nodes or of one, and a node's log levels."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from logeion.cli.admin.settings import check_unset_keys, parse_setting_changes, print_settings, settings_options
from logeion.cli.kit.common import (
    NOT_FOUND,
    CliError,
    as_cli_error,
    connection_options,
    output_option,
    run_with_cluster_client,
    yes_option,
)
from logeion.cli.kit.deletions import confirm_deletions
from logeion.cli.kit.hints import format_cli_command

if TYPE_CHECKING:
    from logeion.client.admin.admin import ConfigValue
    from logeion.client.net.cluster import Cluster


@click.command()
@click.option("--node", type=click.IntRange(min=0), metavar="NODE", help="Only this node.  [default: all nodes]")
@click.option("--loggers", is_flag=True, help="The log levels of --node, in place of its settings.")
@settings_options
@yes_option
@output_option
@connection_options
def config(
    node: int | None,
    loggers: bool,
    changes: tuple[str, ...],
    unset: tuple[str, ...],
    yes: bool,
    output: str,
    bootstrap: str,
    timeout_s: float,
) -> None:
    """Show or change the settings that nodes take while they run.

    A node's own value counts before that of all nodes. With --node, the list also has the settings from its start.
    Asks if the change deletes records of topics now; a script then needs --yes.
    """
    if loggers and node is None:
        raise click.UsageError("--loggers needs --node: each node has its own log levels")
    wanted, keys = parse_setting_changes(changes, unset)
    listing = format_cli_command("cluster config" + f" --node {node}" * (node is not None) + " --loggers" * loggers)

    async def alter_and_fetch_configs(cluster: Cluster) -> list[ConfigValue]:
        from logeion.client.admin.admin import BROKER_RESOURCE, DELETE, LOGGER_RESOURCE, SET, Admin, describe_configs
        from logeion.client.admin.throttling import Change, alter_configs_via_broker
        from logeion.errors import InvalidConfigError, InvalidRequestError

        running = (await Admin(cluster).cluster()).brokers
        # The node that takes the change is also asked for the result, because the others hear of it later.
        asked = min(running, default=-1) if node is None else node
        if asked not in running:
            missing = "no node runs" if node is None else f"node {node} does not run"
            raise CliError(missing, f"`{format_cli_command('cluster nodes')}` lists the nodes", NOT_FOUND)
        kind = LOGGER_RESOURCE if loggers else BROKER_RESOURCE
        if keys:
            check_unset_keys(keys, await describe_configs(cluster, kind, str(asked), None, asked), "node")
        if wanted or keys:
            steps: list[Change] = [(key, SET, value) for key, value in wanted.items()]
            steps += [(key, DELETE, None) for key in keys]
            try:
                await alter_configs_via_broker(cluster, asked, kind, "" if node is None else str(node), steps)
            except (InvalidConfigError, InvalidRequestError) as error:
                raise CliError(as_cli_error(error).message, f"`{listing}` shows the settings") from error
        own = await describe_configs(cluster, kind, str(asked), None, asked)
        return (
            own
            if node is not None
            else _cluster_wide_settings(own, await describe_configs(cluster, kind, "", None, asked), asked)
        )

    async def run_on_live_node(cluster: Cluster) -> list[ConfigValue]:
        from logeion.client.admin.departures import retry_if_broker_leaves

        return await retry_if_broker_leaves(cluster, lambda: alter_and_fetch_configs(cluster))

    async def predict_deletions(cluster: Cluster) -> list[str]:
        from logeion.client.admin.deletions import predict_cluster_deletions

        return await predict_cluster_deletions(cluster, node, wanted, keys)

    if (wanted or keys) and not (yes or loggers):
        losses = run_with_cluster_client(bootstrap, timeout_s, predict_deletions)
        confirm_deletions(losses, "Change the settings, and delete these records?", yes)
    print_settings(run_with_cluster_client(bootstrap, timeout_s, run_on_live_node), output)


def _cluster_wide_settings(own: list[ConfigValue], shared: list[ConfigValue], node: int) -> list[ConfigValue]:
    """The settings that can change, without the values that were set for ``node`` alone."""
    from logeion.client.admin.admin import SOURCES, ConfigValue

    found = {
        setting.name: ConfigValue(setting.name, None, f"see --node {node}") if setting.source == SOURCES[2] else setting
        for setting in own
        if not setting.read_only
    }
    return list((found | {setting.name: setting for setting in shared}).values())
