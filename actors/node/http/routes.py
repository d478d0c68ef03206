"""The application of a node's admin HTTP. Node imports this module at the first connection."""

from __future__ import annotations

from starlette.applications import Starlette

from logeion.console import files
from logeion.console.access import Guard
from logeion.console.app import console
from logeion.console.steering_routes import steering_routes

from ..monitor.cluster_api import ClusterApi
from ..monitor.groups_api import GroupsApi
from ..monitor.jobs_api import JobsApi
from ..monitor.measured import Measured
from ..monitor.queues_api import QueuesApi
from ..monitor.records_api import RecordsApi
from ..monitor.schemas_api import SchemasApi
from ..monitor.transactions_api import TransactionsApi, late_ms
from .host_routes import host_routes
from .view import NodeView


def application(node: NodeView, guard: Guard) -> Starlette:
    """All routes of this node, behind the guard."""
    monitor, late = node.monitor, late_ms(node.config)
    cluster = ClusterApi(monitor)
    schemas = SchemasApi(monitor.peers, node.config)
    routes = [*files.ROUTES, *cluster.routes, *RecordsApi(monitor, schemas).routes, *schemas.routes]
    routes += GroupsApi(monitor, cluster.logs).routes
    routes += QueuesApi(monitor).routes
    routes += JobsApi(monitor).routes
    routes += TransactionsApi(monitor, cluster.logs, late).routes
    routes += steering_routes(node.steering)
    routes += host_routes(node.config)
    return console(node, guard, routes, Measured(monitor, node.steering.inspector, late, node.config).metrics)
