"""The application of a node's admin HTTP. Node imports this module at the first connection."""

from __future__ import annotations

import asyncio
from itertools import chain

from starlette.applications import Starlette

from logeion.admin_api.access import Guard
from logeion.admin_api.view import Metric
from logeion.console import files
from logeion.console.app import create_app
from logeion.console.steering_routes import build_actor_and_fault_routes

from ...rules.transactions_topic import LATE_PADDING_MS
from ..findings.api import FindingsApi
from ..findings.metrics import describe_node_mutes
from ..findings.source import read_mutes
from ..monitor.figures.measured import Measured
from ..monitor.routes.cluster_api import ClusterApi
from ..monitor.routes.groups_api import GroupsApi
from ..monitor.routes.history_api import HistoryApi
from ..monitor.routes.jobs_api import JobsApi
from ..monitor.routes.mirrors_api import MirrorsApi
from ..monitor.routes.producers_api import ProducersApi
from ..monitor.routes.queues_api import QueuesApi
from ..monitor.routes.records_api import RecordsApi
from ..monitor.routes.schemas_api import SchemasApi
from ..monitor.routes.transactions_api import TransactionsApi
from ..monitor.routes.user_rights import UserRights
from .admin_routes import AdminApi
from .host_routes import host_routes
from .logins import LoginsApi
from .view import NodeView


def build_application(node: NodeView, guard: Guard) -> Starlette:
    """All routes of this node, behind the guard."""
    monitor, late = node.monitor, node.config.transactions.max_timeout_ms + LATE_PADDING_MS
    users = UserRights(node.config, monitor.node_state, monitor.peers.system.loop.time)
    logins = LoginsApi(monitor, users, node.config)
    cluster = ClusterApi(monitor, users, node.findings.cluster.gathering, node.findings.cluster.summarize_health)
    findings = FindingsApi(monitor, node.findings, users)
    schemas = SchemasApi(monitor.peers, node.config)
    routes = [*files.ROUTES, *cluster.routes, *RecordsApi(monitor, schemas, users).routes, *schemas.routes]
    routes += GroupsApi(monitor, cluster.logs, users, findings.describe_reader).routes
    routes += findings.routes
    routes += QueuesApi(monitor, users, findings.describe_reader).routes
    routes += HistoryApi(monitor, users).routes
    routes += ProducersApi(monitor, users).routes
    routes += JobsApi(node.findings.programs.reports, users).routes
    routes += MirrorsApi(monitor, users).routes
    routes += TransactionsApi(monitor, cluster.logs, late, users).routes
    routes += [*logins.routes, *AdminApi(monitor, users, schemas).routes]
    routes += build_actor_and_fault_routes(node.steering)
    routes += host_routes(node.config)
    measured = Measured(monitor, node.steering.inspector, late, node.config)

    async def collect_node_metrics() -> list[Metric]:
        muted = describe_node_mutes(read_mutes(monitor), node.node, node.findings)
        return list(chain(*await asyncio.gather(measured.collect_metrics(), muted)))

    return create_app(node, guard, routes, collect_node_metrics, logins)
