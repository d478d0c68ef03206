"""Registry: the process that serves the schema registry's REST API on a node that has ``registry.port``."""

from __future__ import annotations

import logging
from pathlib import Path
from typing import get_args

from logeion.wire.errors import LogeionError, RequestTimedOutError

from .. import messages as m
from ..component import handles
from ..lanes.lane import Lane, LaneError
from ..lanes.stream import Frame
from ..lanes.tls import registry_ssl_context
from ..node.http.server import HttpPort
from ..runtime.cluster.cluster_view import ClusterView
from ..runtime.cluster.permissions import EVERYTHING, Permissions
from ..runtime.shell import Shell
from . import console, rest
from .checkers import Checkers
from .logins import Logins
from .registry import Registry
from .replica import Replica
from .validation import Validation

log: logging.Logger = logging.getLogger(__name__)

Question = (
    m.ReadSchemas
    | m.ChangeSchemas
    | m.JudgeSchemas
    | m.CheckPayloads
    | m.ListSubjects
    | m.ShowSubject
    | m.EncodePart
    | m.DecodeParts
)


class RegistryShell(Shell):
    """Follows the metadata log as a Gateway does, keeps a copy of the schemas, and answers HTTP and other actors."""

    async def start(self) -> None:
        """Bind the port, and serve once the users, the ACLs and the leader of ``_schemas`` are known."""
        spec, config = self.spec, self.config
        assert config.registry.port is not None
        tls = registry_ssl_context(config) if config.registry_cert_file() else None
        self._port = HttpPort(config.registry_bind_addresses(), config.registry.port, tls, "registry.port")
        cluster = self._cluster = ClusterView(spec.node, config, Path(spec.data_dir), self.loop, self.system)
        self.checkers: Checkers = Checkers(self.loop, f"{spec.process_title} checker")
        self.registry: Registry = Registry(Replica(cluster), self.checkers)
        self._validation = Validation(self.registry.replica, f"{spec.process_title} record checker")
        self._metadata = cluster.follow_metadata(spec.run_dir, lambda _: self.registry.replica.on_metadata_changed())
        while not await cluster.confirmation.catch_up_metadata():
            log.warning("waiting for the leader of the metadata quorum, which knows the newest users and ACLs")
        self.listen(m.REGISTRY)
        await self._port.start_serving(rest.Rest(config, self.registry, Logins(cluster)), rest.RestConnection)
        log.info("listening on %s", ", ".join(self._port.addresses))

    async def stop(self) -> None:
        """Close the port. All that was answered is in the log, and the checkers end with their input."""
        self._port.close()

    def on_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        if isinstance(message, m.CheckPayloads):
            self.spawn(self.on_request(lane, request, message, bytes(frame.view)))
        else:
            super().on_message(lane, request, message, frame)

    @handles(*get_args(Question))
    async def on_request(self, lane: Lane, request: int, message: Question, payload: bytes = b"") -> None:
        try:
            answer = await self._handle_request(message, payload)
        except (LaneError, LogeionError) as error:
            answer = m.Refused(code=RequestTimedOutError.code, reason=str(error))
        lane.reply(request, answer)

    def _permissions_for(self, asked: m.ForUser) -> Permissions:
        return Permissions(self._cluster.access, asked.principal, asked.host) if asked.principal else EVERYTHING

    async def _handle_request(self, message: Question, payload: bytes) -> m.Message:
        replica = self.registry.replica
        match message:
            case m.ReadSchemas():
                return await replica.require_writer(message.topic_id, message.epoch).read_page(message.offset)
            case m.ChangeSchemas():
                return await replica.require_writer(message.topic_id, message.epoch).submit_change(message.change)
            case m.JudgeSchemas():
                return await self._validation.validate_schema_ids(message)
            case m.CheckPayloads():
                return await self._validation.check_payloads(message, payload)
            case m.ListSubjects() | m.ShowSubject():
                return await console.handle_page_request(
                    replica.store, self.checkers, message, self._permissions_for(message)
                )
            case m.EncodePart():
                return await console.encode_key_or_value(self.registry, message, self._permissions_for(message))
            case m.DecodeParts():
                return await console.decode_keys_and_values(
                    replica.store, self.checkers, message, self._permissions_for(message)
                )
