"""What the ``config`` commands of topics, groups, queues and the cluster share: their options and their output."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable, Sequence
from typing import TYPE_CHECKING, Any

import click

from logeion.cli.kit.common import parse_setting_lists, print_json, print_table, print_target_cluster

if TYPE_CHECKING:
    from logeion.client.admin.admin import ConfigValue
    from logeion.client.net.cluster import Cluster


def settings_options[F: Callable[..., Any]](command: F) -> F:
    """--set and --unset; see ``parse_setting_changes``."""
    command = click.option(
        "--unset", multiple=True, metavar="KEY", help="Reset a setting to its default; may be repeated."
    )(command)
    return click.option(
        "--set",
        "changes",
        multiple=True,
        metavar="KEY=VALUE",
        help="Change a setting; may be repeated. Times and sizes take units, such as 7d or 10GB.",
    )(command)


def parse_setting_changes(changes: Iterable[str], unset: Iterable[str]) -> tuple[dict[str, str], list[str]]:
    """The values to set, and the names to reset. Raises a usage error."""
    wanted, keys = parse_setting_lists(changes, "--set"), ",".join(unset).replace(",", " ").split()
    if wanted or keys:
        print_target_cluster()  # a shorter retention destroys data too
    return wanted, keys


def check_unset_keys(keys: Iterable[str], known: Iterable[ConfigValue], noun: str) -> None:
    """Raises a usage error for a name that is no setting. A broker accepts the reset of any name."""
    if unknown := set(keys) - {setting.name for setting in known}:
        raise click.UsageError(f"--unset {min(unknown)}: a {noun} has no such setting")


def make_group_config_action(
    noun: str, name: str, changes: Iterable[str], unset: Iterable[str]
) -> Callable[[Cluster], Coroutine[Any, Any, list[ConfigValue]]]:
    """The work that changes the settings of a consumer group or a queue, and returns all of them."""
    wanted, keys = parse_setting_changes(changes, unset)

    async def alter_and_fetch_configs(cluster: Cluster) -> list[ConfigValue]:
        from logeion.client.admin.admin import Admin
        from logeion.client.admin.controller import Controller

        admin = Admin(cluster)
        if keys:
            check_unset_keys(keys, await admin.queue_configs(name), noun)
        if not (wanted or keys):
            return await admin.queue_configs(name)
        await admin.alter_queue(name, set_values=wanted, unset=keys)
        return await admin.queue_configs(name, node=Controller(cluster).target_node_id)

    return alter_and_fetch_configs


def print_settings(values: Sequence[ConfigValue], output: str) -> None:
    """Prints each setting with its source."""
    if output == "json":
        print_json([{"name": value.name, "value": value.value, "source": value.source} for value in values])
    else:
        print_table(["name", "value", "source"], [(value.name, value.value, value.source) for value in values])
