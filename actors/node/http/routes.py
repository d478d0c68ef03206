"""The application of a node's admin HTTP. Node imports this module at the first connection."""

from __future__ import annotations

from starlette.applications import Starlette

from logeion.admin_api.access import Guard
from logeion.console import files
from logeion.console.app import create_app
from logeion.console.steering_routes import build_actor_and_fault_routes

from ..monitor.attention_api import AttentionApi
from ..monitor.cluster_api import ClusterApi
from ..monitor.groups_api import GroupsApi
from ..monitor.history_api import HistoryApi
from ..monitor.jobs_api import JobsApi
from ..monitor.measured import Measured
from ..monitor.mirrors_api import MirrorsApi
from ..monitor.producers_api import ProducersApi
from ..monitor.queues_api import QueuesApi
from ..monitor.records_api import RecordsApi
from ..monitor.schemas_api import SchemasApi
from ..monitor.transactions_api import TransactionsApi, hanging_threshold_ms
from ..monitor.user_rights import UserRights
from .admin_routes import AdminApi
from .host_routes import host_routes
from .logins import LoginsApi
from .view import NodeView


def build_application(node: NodeView, guard: Guard) -> Starlette:
    """All routes of this node, behind the guard."""
    monitor, late = node.monitor, hanging_threshold_ms(node.config)
    users = UserRights(node.config, monitor.node_state, monitor.peers.system.loop.time)
    logins = LoginsApi(monitor, users, node.config)
    cluster = ClusterApi(monitor, users)
    schemas = SchemasApi(monitor.peers, node.config)
    routes = [*files.ROUTES, *cluster.routes, *RecordsApi(monitor, schemas, users).routes, *schemas.routes]
    routes += GroupsApi(monitor, cluster.logs, users).routes
    routes += AttentionApi(monitor, users).routes
    routes += QueuesApi(monitor, users).routes
    routes += HistoryApi(monitor, users).routes
    routes += ProducersApi(monitor, users).routes
    routes += JobsApi(monitor, users).routes
    routes += MirrorsApi(monitor, users).routes
    routes += TransactionsApi(monitor, cluster.logs, late, users).routes
    routes += [*logins.routes, *AdminApi(monitor, users, schemas).routes]
    routes += build_actor_and_fault_routes(node.steering)
    routes += host_routes(node.config)
    measured = Measured(monitor, node.steering.inspector, late, node.config)
    return create_app(node, guard, routes, measured.collect_metrics, logins)
