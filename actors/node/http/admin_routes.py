"""The routes that send Kafka's requests in the caller's name. Their code, and the client, load at the first call."""

from __future__ import annotations

import asyncio
import importlib
from functools import partial
from types import ModuleType
from typing import TYPE_CHECKING

from logeion.admin_api.access import Need
from logeion.console.routes import BODY_MAX, Call, Route

from ..monitor.routes.schemas_api import SchemasApi
from ..monitor.routes.user_rights import UserRights
from ..monitor.service import Monitor

if TYPE_CHECKING:
    from ..admin.kafka import Kafka

# Each path, what a caller without a login needs for it, and its function in the folder ``admin``.
_ROUTES = (
    ("/api/topic/settings", Need.READ, "settings.get_topic_settings"),
    ("/api/node/settings", Need.RECORDS, "settings.get_node_settings"),
    ("/api/disks", Need.READ, "disks.disks"),
    ("/api/reassignments", Need.READ, "disks.list_reassignments"),
    ("/api/users", Need.RECORDS, "access.list_users"),
    ("/api/acls", Need.RECORDS, "access.list_acls"),
    ("/api/quotas", Need.RECORDS, "access.list_quotas"),
    ("/api/queue/letters", Need.RECORDS, "letters.list_dead_letters"),
    ("/api/download", Need.RECORDS, "download.download_records"),
    ("/api/topic/create", Need.WRITE, "topics.create"),
    ("/api/topic/configure", Need.WRITE, "settings.alter_topic_settings"),
    ("/api/topic/grow", Need.WRITE, "topics.add_partitions"),
    ("/api/topic/trim", Need.WRITE, "offsets.trim_topic"),
    ("/api/topic/delete", Need.WRITE, "topics.delete_topic"),
    ("/api/record/publish", Need.WRITE, "records.publish"),
    ("/api/record/resend", Need.WRITE, "records.resend_record"),
    ("/api/queue/redrive", Need.WRITE, "letters.redrive_dead_letters"),
    ("/api/group/reset", Need.WRITE, "offsets.reset_group_offsets"),
    ("/api/user/set", Need.WRITE, "access.set_user_password"),
    ("/api/user/delete", Need.WRITE, "access.delete_user"),
    ("/api/acl/create", Need.WRITE, "access.create_acls"),
    ("/api/acl/delete", Need.WRITE, "access.delete_acls"),
    ("/api/quota/set", Need.WRITE, "access.set_quota"),
    ("/api/job/restart", Need.WRITE, "programs.restart_program_on_host"),
    ("/api/job/pause", Need.WRITE, "programs.pause_program"),
    ("/api/job/resume", Need.WRITE, "programs.resume_program"),
    ("/api/job/scale", Need.WRITE, "programs.scale_program"),
)
_BODIES_MAX = {"/api/record/publish": 2 * 2**20}
_FOLDER = f"{__name__.rsplit('.', 2)[0]}.admin"


def import_route_module(name: str) -> ModuleType:
    """A module of the folder ``admin``. Several threads may call this at once."""
    return importlib.import_module(f"{_FOLDER}.{name}")


class AdminApi:
    """The routes."""

    def __init__(self, monitor: Monitor, users: UserRights, schemas: SchemasApi) -> None:
        self._parts = (monitor, users, schemas)
        self._kafka: Kafka | None = None
        self.routes: list[Route] = [
            Route(
                path,
                need,
                partial(self._dispatch_route, name),
                for_users=True,
                body_max=_BODIES_MAX.get(path, BODY_MAX),
            )
            for path, need, name in _ROUTES
        ]

    async def _dispatch_route(self, name: str, call: Call) -> object:
        module, _, function = name.partition(".")
        # A thread does the imports, so that Node's heartbeats go on.
        answer = getattr(await asyncio.to_thread(import_route_module, module), function)
        if self._kafka is None:
            from ..admin import kafka

            self._kafka = kafka.Kafka(*self._parts)
        return await answer(self._kafka, call)
