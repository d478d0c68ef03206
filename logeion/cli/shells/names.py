"""What a shell knows of the live cluster: its brokers, and names for completion. Other threads call these methods."""

from __future__ import annotations

import contextlib
import time

import click

from logeion.admin_api.steering import Tree
from logeion.cli.kit import profiles
from logeion.cli.kit.common import CliError, run_with_cluster_client
from logeion.cli.kit.registry import run_with_registry
from logeion.cli.kit.steering import AnyNode
from logeion.client.admin.admin import Admin
from logeion.client.admin.groups import Groups
from logeion.client.net.cluster import Cluster
from logeion.wording import format_count

from .session import Session

ASK_S = 3.0
# For how long names are used again.
FRESH_S = 2.0


class LiveNames:
    """``status`` says in a few words how the cluster was at the last ``refresh_brokers``."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._given = session.bootstrap.split(",")
        self._brokers: dict[int, str] = {}
        self._names: dict[str, tuple[float, list[str]]] = {}
        self.status: str = "connecting"
        self.well: bool = True

    def refresh_brokers(self) -> None:
        """See which brokers are there. The session's next commands ask those first."""
        try:
            found = run_with_cluster_client(self._session.bootstrap, ASK_S, lambda cluster: Admin(cluster).cluster())
        except CliError as error:
            self.status, self.well = f"no answer: {error.message}", False
            return
        there = {node: str(address) for node, address in sorted(found.brokers.items())}
        self._brokers |= there
        self._session.bootstrap = ",".join(dict.fromkeys([*there.values(), *self._given, *self._brokers.values()]))
        away = [f"node {node} is away" for node in self._brokers if node not in there]
        self.status, self.well = ", ".join([format_count(len(there), "node"), *away]), not away

    def names_of_kind(self, kind: str) -> list[str]:
        """The names of one kind, such as topic, subject or target. A silent cluster leaves the last names in use."""
        if kind == "node":
            return [str(node) for node in sorted(self._brokers)]
        if kind == "target":
            return [*self.names_of_kind("node"), *self.names_of_kind("actor")]
        at, names = self._names.get(kind, (-FRESH_S, []))
        if time.monotonic() >= at + FRESH_S:
            with contextlib.suppress(click.ClickException):
                names = sorted(self._fetch_names(kind))
            self._names[kind] = time.monotonic(), names
        return names

    def invalidate_cache(self) -> None:
        """Ask for all names again: a command may have changed them."""
        self._names = {kind: (-FRESH_S, names) for kind, (_, names) in list(self._names.items())}

    def _fetch_names(self, kind: str) -> set[str]:
        if kind == "profile":
            return set(profiles.list_profile_names())
        if kind == "subject":
            return run_with_registry(
                self._session.bootstrap,
                ASK_S,
                lambda registry: registry.request_with_retries("GET", "/subjects", set[str]),
            )
        if kind != "actor":
            return run_with_cluster_client(
                self._session.bootstrap,
                ASK_S,
                {"topic": _fetch_topic_names, "group": _fetch_group_names, "queue": _fetch_queue_names}[kind],
            )
        tree = AnyNode(self._session.bootstrap, ASK_S).get_json("/api/tree", Tree)
        actors = (actor for node in tree.nodes for actor in node.actors)
        return {f"{actor.id}@{actor.node}" if actor.kind == "replica" else actor.id for actor in actors}


async def _fetch_topic_names(cluster: Cluster) -> set[str]:
    await cluster.refresh(None)
    return set(cluster.metadata.topics)


async def _fetch_group_names(cluster: Cluster) -> set[str]:
    return {group.group for group in await Groups(cluster).groups()}


async def _fetch_queue_names(cluster: Cluster) -> set[str]:
    return {queue.group for queue in await Admin(cluster).queues()}
