"""``/api/overview``, ``/api/topics``, ``/api/topic`` and ``/api/events``. Rows with a problem come first."""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from logeion.admin_api.access import Need
from logeion.admin_api.view import ClusterRow, PartitionRow
from logeion.console.own_topics import describe_loss
from logeion.console.routes import Call, Route
from logeion.console.time_slices import Recent, map_in_time_slices, wait_for_time_slice

from .... import messages as m
from ....metadata.image import Key, PartitionChanged, Topic
from ....rules.queues_topic import QUEUES_TOPIC
from ....runtime.cluster.permissions import CLUSTER, DESCRIBE, DESCRIBE_CONFIGS, TOPIC, Permissions
from ..figures.cluster_facts import ClusterFacts, ClusterGathering
from ..figures.mirror_figures import count_stopped_partitions
from ..figures.tier_figures import Reports
from ..service import Monitor
from .events_api import get_events
from .queries import Listing, Named, require_topic
from .time_api import resolve_time
from .user_rights import UserRights

PROBLEMS = ("offline", "under_min_isr", "under_replicated", "reassigning")
_RANKS = {problem: rank for rank, problem in enumerate((*PROBLEMS, ""))}
# The partitions with problems that the overview names.
NAMED = 5

SummarizeHealth = Callable[[ClusterFacts, Permissions], dict[str, object]]


class ClusterApi:
    """The routes. ``at_ms`` in an answer is when its figures were gathered, so that a client can compute rates."""

    def __init__(
        self, monitor: Monitor, users: UserRights, gathering: ClusterGathering, summarize_health: SummarizeHealth
    ) -> None:
        self._users = users
        self._monitor = monitor
        self._now_ms = monitor.peers.system.now_ms
        self.logs: Recent[tuple[dict[Key, m.LogEnds], int]] = Recent(self._fetch_log_ends)
        self._gathering, self._summarize_health = gathering, summarize_health
        self.routes: list[Route] = [
            Route("/api/overview", Need.READ, self._get_overview, for_users=True),
            Route("/api/topics", Need.READ, self._list_topics, for_users=True),
            Route("/api/topic", Need.READ, self._get_topic, for_users=True),
            Route("/api/events", Need.READ, partial(get_events, monitor, users), for_users=True),
            Route("/api/time", Need.READ, partial(resolve_time, monitor), for_users=True),
        ]

    async def _fetch_log_ends(self) -> tuple[dict[Key, m.LogEnds], int]:
        at_ms = self._now_ms()
        return await self._monitor.offsets.gather_log_ends(), at_ms

    async def _get_overview(self, call: Call) -> object:
        facts, node_state = await self._gathering.gather_facts(), self._monitor.node_state
        rights, whole, answers = self._users.permissions_for(call), facts.summary, facts.answers
        stalled = [place for place in facts.list_stalled_partitions() if rights.allows(DESCRIBE, TOPIC, place[0])]
        cluster = msgspec.structs.asdict(
            whole if rights.access is None else await self._restrict_to_visible(whole, rights)
        )
        figures = rights.allows(DESCRIBE, CLUSTER)
        nodes = [_with_client_stats(msgspec.structs.asdict(row), answers, figures) for row in cluster["nodes"]]
        cluster["hidden"] = cluster["topics"] < whole.topics
        if cluster["hidden"]:
            nodes = [node | {"leads": None, "replicas": None} for node in nodes]
        problems = {
            name: {"total": len(cluster[name]), "rows": _first_few_partitions(cluster[name])} for name in PROBLEMS
        }
        first = heapq.nsmallest(NAMED, stalled, key=lambda place: (place[0].startswith("__"), place))
        problems["stalled"] = {"total": len(stalled), "rows": [{"topic": name, "partition": at} for name, at in first]}
        unreachable = [text for report in filter(None, answers.values()) for text in report.unreachable]
        cluster["unreachable"] = unreachable[:NAMED] if figures else []
        cluster["has_queues"] = node_state.image.topic(QUEUES_TOPIC) is not None
        cluster["has_mirrors"] = figures and bool(node_state.image.mirrors)
        cluster["mirror_stops"] = count_stopped_partitions(node_state.image) if figures else 0
        cluster["mirror_problems"] = [each.problem for each in facts.mirrors if each.problem][:NAMED] if figures else []
        overview = {**cluster, **_list_tiering_problems(facts.tiers if figures else {}), **problems, "nodes": nodes}
        return {**overview, **self._summarize_health(facts, rights), "node": node_state.node, "at_ms": facts.at_ms}

    async def _visible_topics(self, rights: Permissions) -> list[Topic]:
        """The topics that these rights show."""
        topics = self._monitor.node_state.image.topics.values()
        if rights.access is None:
            return list(topics)
        found = await map_in_time_slices(
            lambda topic: topic if rights.allows(DESCRIBE, TOPIC, topic.name) else None, topics
        )
        return list(filter(None, found))

    async def _restrict_to_visible(self, cluster: ClusterRow, rights: Permissions) -> ClusterRow:
        """The cluster as if it had only the topics that these rights show."""
        topics = await self._visible_topics(rights)
        names = {topic.name for topic in topics}
        rows = {name: [row for row in getattr(cluster, name) if row.topic in names] for name in PROBLEMS}
        rows["under_min_isr"] = [
            row for row in rows["under_min_isr"] if rights.allows(DESCRIBE_CONFIGS, TOPIC, row.topic)
        ]
        rows["reassigning"] = rows["reassigning"] if rights.allows(DESCRIBE, CLUSTER) else []
        losses = cluster.losses if rights.allows(DESCRIBE_CONFIGS, CLUSTER) else []
        return replace(
            cluster,
            topics=len(topics),
            partitions=sum(len(topic.partitions) for topic in topics),
            losses=losses,
            **rows,
        )

    async def _list_topics(self, call: Call) -> object:
        query = call.parse_query(Listing)
        logs, at_ms = await self.logs.get_or_refresh()
        rights = self._users.permissions_for(call)

        def topic_sort_key(topic: Topic) -> tuple[int, bool, str, str, Topic]:
            problems = (self._partition_problem(topic, state, rights) for state in topic.partitions.values())
            worst = min(problems, key=_RANKS.__getitem__, default="")
            return _RANKS[worst], topic.internal, topic.name, worst, topic

        await wait_for_time_slice()
        ranks = sorted(await map_in_time_slices(topic_sort_key, await self._visible_topics(rights)))
        if query.match:
            ranks = [rank for rank in ranks if query.matches(rank[2], rank[3] or "in sync")]
        sizes, history = rights.allows(DESCRIBE, CLUSTER), self._monitor.history

        def list_row(rank: tuple[int, bool, str, str, Topic]) -> dict[str, object]:
            rate = history.latest(("topic", rank[2]), "written")
            return {**_topic_row(rank[4], rank[3], logs, sizes), "written_per_s": rate}

        if query.sort:
            rows = query.page_of(query.sort_rows(await map_in_time_slices(list_row, ranks)))
        else:
            rows = await map_in_time_slices(list_row, query.page_of(ranks))
        return {"total": len(ranks), "rows": rows, "at_ms": at_ms}

    def _partition_problem(self, topic: Topic, state: PartitionChanged, rights: Permissions) -> str:
        if state.leader < 0:
            return "offline"
        if len(state.isr) < len(state.replicas) - len(state.adding):
            least = self._monitor.node_state.image.min_isr(topic.name)
            too_few = state.is_under_min_isr(least) and rights.allows(DESCRIBE_CONFIGS, TOPIC, topic.name)
            return "under_min_isr" if too_few else "under_replicated"
        return "reassigning" if (state.adding or state.removing) and rights.allows(DESCRIBE, CLUSTER) else ""

    async def _get_topic(self, call: Call) -> object:
        query = call.parse_query(Named)
        rights = self._users.require_permission(call, DESCRIBE, TOPIC, query.name)
        sizes = rights.allows(DESCRIBE, CLUSTER)
        (logs, at_ms), reports = await asyncio.gather(self.logs.get_or_refresh(), self._gathering.gather_tier_reports())
        image = self._monitor.node_state.image
        topic = require_topic(image, query.name)
        tiers = [row for found in reports.values() for row in found.partitions if sizes and row.topic == topic.name]
        remote = {row.partition: row.remote_bytes for row in tiers if row.remote_bytes >= 0}
        lags = {row.partition: row.lag_bytes for row in tiers if row.lag_bytes >= 0}

        def partition_row(state: PartitionChanged) -> dict[str, Any]:
            log = logs.get((topic.topic_id, state.partition))
            return {
                "partition": state.partition,
                "problem": self._partition_problem(topic, state, rights),
                "leader": state.leader if state.leader >= 0 else None,
                "epoch": state.leader_epoch,
                "replicas": state.replicas,
                "in_sync": state.isr,
                "start": log and log.start,
                "end": log and log.end,
                "size": log.size if log and sizes else None,
                "remote_size": remote.get(state.partition),
                "upload_lag": lags.get(state.partition),
            }

        rows = await map_in_time_slices(partition_row, topic.partitions.values())
        rows.sort(key=lambda row: (_RANKS[row["problem"]], row["partition"]))
        summary = _topic_row(topic, rows[0]["problem"] if rows else "", logs, sizes)
        summary["tiered"] = sizes and topic.topic_id in image.tiers
        summary["remote_size"] = sum(remote.values()) if len(remote) == len(rows) else None
        summary["deletion_warning"] = describe_loss(topic.name)
        may = self._users.allowed_topic_actions(call, topic.name)
        configs = image.effective_topic_configs(topic.name) if "see_settings" in may else None
        return {**summary, **query.paginate(rows), "configs": configs, "may": may, "at_ms": at_ms}


def _first_few_partitions(rows: list[PartitionRow]) -> list[PartitionRow]:
    """The first few partitions, with those of internal topics last."""
    return heapq.nsmallest(NAMED, rows, key=lambda row: row.topic.startswith("__"))


def _list_tiering_problems(tiers: Reports) -> dict[str, list[str]]:
    return {
        "tiering": [text for found in tiers.values() for text in found.problems][:NAMED],
        "set_aside": [text for found in tiers.values() for text in found.set_aside],
    }


def _with_client_stats(
    node: dict[str, Any], answers: dict[int, m.LogsDescribed | None], figures: bool
) -> dict[str, Any]:
    answer = answers.get(node["node"])
    if answer is None and node["node"] in answers and node["state"] == "running":
        node["state"] = "unreachable"
    node["disk_full"] = answer.disk_full if answer and figures else None
    traffic = answer.traffic.get("") if answer and figures else None
    node["connections"] = sum(answer.connections.values()) if answer and traffic else None
    return node | {name: traffic and getattr(traffic, name) for name in ("records_in", "bytes_in", "bytes_out")}


def _topic_row(topic: Topic, problem: str, logs: dict[Key, m.LogEnds], sizes: bool) -> dict[str, object]:
    """The sums are null unless every leader has answered."""
    states = topic.partitions.values()
    known = [log for number in topic.partitions if (log := logs.get((topic.topic_id, number)))]
    whole = len(known) == len(states)
    return {
        "name": topic.name,
        "internal": topic.internal,
        "problem": problem,
        "partitions": len(states),
        "replicas": max((len(state.replicas) for state in states), default=0),
        "leaders": sorted({state.leader for state in states} - {-1}),
        "written": sum(log.end for log in known) if whole else None,
        "records": sum(log.end - log.start for log in known) if whole else None,
        "size": sum(log.size for log in known) if whole and sizes else None,
    }
