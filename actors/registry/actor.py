"""Registry: the process that serves the schema registry's REST API on a node that has ``registry.port``."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path

from logeion.wire.errors import InvalidRequestError, LogeionError, RequestTimedOutError

from .. import messages as m
from ..lanes.kept_lane import raise_errors
from ..lanes.lane import Lane, LaneError, socket_path
from ..lanes.stream import Frame
from ..lanes.tls import registry_context
from ..node.http.server import HttpPort
from ..runtime.cluster_view import ClusterView
from ..runtime.rights import EVERYTHING, Rights
from ..runtime.shell import Shell
from . import console, rest
from .checkers import Checkers
from .logins import Logins
from .registry import Registry
from .replica import Replica
from .validation import Validation

log: logging.Logger = logging.getLogger(__name__)


class RegistryShell(Shell):
    """Follows the metadata log as a Gateway does, keeps a copy of the schemas, and answers HTTP and other actors."""

    async def start(self) -> None:
        """Bind the port, and serve once the users, the ACLs and the leader of ``_schemas`` are known."""
        spec, config = self.spec, self.config
        assert config.registry.port is not None
        tls = registry_context(config) if config.registry_cert_file() else None
        self._port = HttpPort(config.registry_bind(), config.registry.port, tls, "registry.port")
        cluster = self._cluster = ClusterView(spec.node, config, Path(spec.data_dir), self.loop, self.system)
        self.checkers: Checkers = Checkers(f"{spec.title} checker")
        self.registry: Registry = Registry(Replica(cluster), self.checkers)
        self._validation = Validation(self.registry.replica, f"{spec.title} record checker")
        self._answers: set[asyncio.Task[None]] = set()
        self._metadata = cluster.follow(spec.run_dir, lambda _: self.registry.replica.follow())
        while not await cluster.confirmation.catch_up():
            log.warning("waiting for the leader of the metadata quorum, which knows the newest users and ACLs")
        self.system.listen(socket_path(spec.run_dir, m.REGISTRY), self._on_lane)
        await self._port.answer(rest.Rest(config, self.registry, Logins(cluster)), rest.RestConnection)
        log.info("listening on %s", ", ".join(self._port.addresses))

    async def stop(self) -> None:
        """Close the port. All that was answered is in the log, and the checkers end with their input."""
        self._port.close()

    # Metadata

    # Other actors

    def _on_lane(self, lane: Lane) -> None:
        lane.on_message = self._on_message

    def _on_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        task = self.loop.create_task(self._reply(lane, request, message, bytes(frame.view)))
        self._answers.add(task)
        task.add_done_callback(self._answers.discard)
        task.add_done_callback(raise_errors)

    async def _reply(self, lane: Lane, request: int, message: m.AnyMessage, payload: bytes) -> None:
        try:
            answer = await self._answer(message, payload)
        except (LaneError, LogeionError) as error:
            answer = m.Refused(code=RequestTimedOutError.code, reason=str(error))
        lane.reply(request, answer)

    def _rights(self, asked: m.ForUser) -> Rights:
        return Rights(self._cluster.access, asked.principal, asked.host) if asked.principal else EVERYTHING

    async def _answer(self, message: m.AnyMessage, payload: bytes) -> m.Message:
        replica = self.registry.replica
        match message:
            case m.ReadSchemas():
                return await replica.writer(message.topic_id, message.epoch).page(message.offset)
            case m.ChangeSchemas():
                return await replica.writer(message.topic_id, message.epoch).ask(message.change)
            case m.JudgeSchemas():
                return await self._validation.judge(message)
            case m.CheckPayloads():
                return await self._validation.check(message, payload)
            case m.ListSubjects() | m.ShowSubject():
                return await console.answer(replica.store, self.checkers, message, self._rights(message))
            case m.EncodePart():
                return await console.encoded(self.registry, message, self._rights(message))
            case m.DecodeParts():
                return await console.decoded(replica.store, self.checkers, message, self._rights(message))
        return m.Refused(code=InvalidRequestError.code, reason=f"a registry does not answer {type(message).__name__}")
