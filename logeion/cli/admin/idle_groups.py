"""``logeion group delete --idle``. The group's coordinator checks that it is still idle when it deletes the group."""

from __future__ import annotations

import zlib
from typing import cast

from logeion.cli.kit.common import (
    CliError,
    as_cli_error,
    confirm_or_abort,
    print_json,
    run_with_cluster_client,
    show_errors_raise_last,
)
from logeion.cli.kit.progress import ProgressBar
from logeion.cli.kit.terminal import print_err, print_out
from logeion.client.admin.groups import DELETE_GROUPS, list_groups
from logeion.client.consumer.group_offsets import GroupOffsets
from logeion.client.consumer.scan import for_each_concurrently
from logeion.client.net.cluster import Cluster
from logeion.client.permissions import add_missing_permission
from logeion.wire import apis, errors
from logeion.wire.receipts import REDRIVE_PREFIX, is_receipt_group
from logeion.wording import format_count

# A node handles a connection's requests one by one, and a deletion waits for a Coordinator's start and for the disk.
CONNECTIONS = 16
NAMES_SHOWN = ERRORS_SHOWN = 5


class _ManyConnections(GroupOffsets):
    def _connection_purpose(self, group: str) -> str:
        return f"groups {zlib.crc32(group.encode()) % CONNECTIONS}"


def delete_idle_groups(yes: bool, output: str, bootstrap: str, timeout_s: float) -> None:
    """Asks, deletes and reports. Raises CliError if the deletion of a group has failed."""
    names = run_with_cluster_client(bootstrap, timeout_s, _list_deletable_groups)
    results: dict[str, CliError | None] = {}
    if names:
        some = ", ".join(map(repr, names[:NAMES_SHOWN])) + ", …" * (len(names) > NAMES_SHOWN)
        question = (
            "A group is idle after seven days without a member or a commit, so that of a monthly job may be idle too. "
            f"Delete {format_count(len(names), 'idle group')} ({some}) and all committed positions?"
        )
        confirm_or_abort(question, yes, unattended=False)
        results = run_with_cluster_client(bootstrap, timeout_s, lambda cluster: delete_if_idle(cluster, names))
    failed = [error for error in results.values() if error is not None]
    if output == "json":
        print_json([{"name": name, "error": error and error.message} for name, error in sorted(results.items())])
    else:
        print_out(f"deleted {format_count(len(results) - len(failed), 'idle group')}")
    if kept := len(names) - len(results):
        print_err(f"kept {format_count(kept, 'group')} that came into use meanwhile")
    if len(failed) > ERRORS_SHOWN:
        print_err(f"{format_count(len(failed), 'group')} could not be deleted; the first errors follow")
    show_errors_raise_last(failed[:ERRORS_SHOWN])


async def _list_deletable_groups(cluster: Cluster) -> list[str]:
    groups, probe = await list_groups(cluster), apis.DeleteGroupsRequest(only_idle=True)
    for node in list(cluster.metadata.brokers):
        if not cast(apis.DeleteGroupsResponse, await cluster.call(DELETE_GROUPS, probe, node=node)).only_idle:
            raise CliError(
                f"broker {node} cannot check that a group is idle when it deletes the group",
                "--idle needs nodes of Logeion; delete the groups by name",
            )
    idle = [listed.group for listed in groups if listed.idle]
    return [name for name in idle if not is_receipt_group(name) and not name.startswith(REDRIVE_PREFIX)]


async def delete_if_idle(cluster: Cluster, names: list[str]) -> dict[str, CliError | None]:
    """Each group's error, or None if the group is gone. A group that is in use stays, and has no entry."""
    calls, results = _ManyConnections(cluster), dict[str, CliError | None]()

    async def delete_group(name: str) -> None:
        request = apis.DeleteGroupsRequest(groups_names=[name], only_idle=True)
        try:
            answer = await calls.call_coordinator(name, DELETE_GROUPS, request, apis.DeleteGroupsResponse)
            if code := answer.results[0].error_code:
                raise add_missing_permission(errors.for_code(code)(f"group {name!r}"), "DELETE", group=name)
            results[name] = None
        except errors.GroupIdNotFoundError:
            results[name] = None
        except errors.NonEmptyGroupError:
            pass
        except errors.KafkaError as error:
            if error.retriable:
                raise  # each further group would wait for the timeout too
            results[name] = as_cli_error(error)
        progress.advance(1, "idle groups")

    with ProgressBar(len(names)) as progress:
        await for_each_concurrently(names, delete_group, at_once=CONNECTIONS)
    return results
