"""Stops or restarts one node: through the admin HTTP of any node, or by a command of the user."""

from __future__ import annotations

import asyncio
import contextlib
import re
import sys

import click

from logeion.admin_api.steering import NodeOrder
from logeion.cli.kit.common import NOT_FOUND, TIMEOUT, CliError
from logeion.cli.kit.steering import AnyNode
from logeion.cli.kit.terminal import print_err
from logeion.client.admin.departures import retry_if_broker_leaves
from logeion.client.admin.operations import NodeState, Operations
from logeion.client.net.cluster import Cluster
from logeion.errors import LogeionError


class Switch:
    """``command`` is a line for the shell, with ``{node}`` and ``{host}``. The methods raise CliError."""

    def __init__(self, command: str | None, wait_s: float, *, restart: bool) -> None:
        self._command, self._wait_s, self._restart = command, wait_s, restart

    async def check_by_dry_run(self, cluster: Cluster, node: NodeState) -> None:
        """Finds out early whether the node would take the order."""
        if self._command is None:
            await self._send_stop_request(cluster, node, dry_run=True)

    async def stop_or_restart(self, cluster: Cluster, node: NodeState) -> None:
        """Gives the order. The node may still run afterwards."""
        if self._command is None:
            await self._send_stop_request(cluster, node, dry_run=False)
        else:
            await self._run_shell_command(fill_command_template(self._command, node))

    async def _send_stop_request(self, cluster: Cluster, node: NodeState, *, dry_run: bool) -> None:
        order = NodeOrder(node=node.node, restart=self._restart, dry_run=dry_run)
        context = click.get_current_context()
        await cluster.refresh(())
        brokers = AnyNode(",".join(map(str, cluster.metadata.brokers.values())), cluster.deadline_s)

        def post_stop_request() -> None:
            with context.scope(cleanup=False):
                brokers.post("/api/node", order)

        try:
            await asyncio.to_thread(post_stop_request)
        except CliError as error:
            if not self._restart and await _has_node_stopped(cluster, node.node):
                print_err(f"node {node.node} did not take the command to stop, and is fenced now: {error.message}")
                return
            verb = "restart" if self._restart else "stop"
            own = f"give your own command: --run 'ssh {{host}} sudo systemctl {verb} logeion'"
            hint = f"{error.hint}; or {own}" if error.hint and error.exit_code != NOT_FOUND else own
            raise CliError(f"cannot {verb} node {order.node}: {error.message}", hint, error.exit_code) from error

    async def _run_shell_command(self, line: str) -> None:
        # Standard output is kept for the result, which may be JSON.
        process = await asyncio.create_subprocess_shell(line, stdout=sys.__stderr__)
        try:
            async with asyncio.timeout(self._wait_s):
                code = await process.wait()
        except TimeoutError:
            hint = "the command must end by itself; --wait TIME waits longer"
            raise CliError(f"`{line}` has not ended after {self._wait_s:g} s", hint, TIMEOUT) from None
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()
        if code:
            raise CliError(f"`{line}` ended with exit code {code}", "correct the cause, and check that the node runs")


async def _has_node_stopped(cluster: Cluster, node: int) -> bool:
    """Whether the node is fenced. If it does not answer, waits for that until the cluster's deadline."""

    async def is_fenced() -> bool:
        if node in cluster.metadata.brokers:
            await Operations(cluster, node).describe_features()
        return node not in cluster.metadata.brokers

    try:
        return await retry_if_broker_leaves(cluster, is_fenced)
    except LogeionError:
        return False


def fill_command_template(command: str, node: NodeState) -> str:
    """The command for this node. The host's name comes from the network, so it must mean nothing to a shell."""
    if "{host}" in command and not re.fullmatch(r"[\w:][\w.:%-]*", node.host, re.ASCII):
        raise CliError(f"node {node.node} advertises {node.host!r}, which is no host name", "use {node} in --run")
    return command.replace("{node}", str(node.node)).replace("{host}", node.host)
