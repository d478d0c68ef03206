"""The state of a gateway, put together from its parts. A handler gets only the parts that it needs (``dispatch``)."""

from __future__ import annotations

import asyncio
from pathlib import Path

from ..metadata.image import MetadataRecord
from ..runtime.cluster.cluster_view import ClusterView
from ..runtime.system import System
from ..settings.config import Config
from .dispatch import build_api_table, handlers_by_api_key
from .groups.routing import Groups
from .port.connection import Clients
from .queues.routing import Queues
from .records.partitions import Partitions
from .transactions.routing import Transactions


class GatewayState:
    """One gateway's state; it is used only in the gateway's asyncio loop."""

    def __init__(
        self,
        *,
        node: int,
        config: Config,
        data_dir: Path,
        loop: asyncio.AbstractEventLoop,
        system: System | None = None,
    ) -> None:
        self.cluster: ClusterView = ClusterView(node, config, data_dir, loop, system or System(loop, config))
        self.clients: Clients = Clients(self.cluster)
        self.groups: Groups = Groups(self.cluster, data_dir / "run")
        self.transactions: Transactions = Transactions(self.cluster, data_dir / "run")
        self.partitions: Partitions = Partitions(self.cluster, self.transactions, self.clients.turn_end)
        self.queues: Queues = Queues(self.cluster, self.clients.limits)
        self.clients.on_lost = self.queues.on_connection_lost
        rows = build_api_table(self.cluster, self.clients, self.partitions, self.groups, self.transactions, self.queues)
        self.clients.handlers = handlers_by_api_key(self.cluster, rows)

    def apply_metadata(self, offset: int, next_offset: int, records: list[MetadataRecord], snapshot: bool) -> None:
        """Apply committed metadata to the image, let the parts follow it, and wake the tasks that wait for it."""
        touched, deleted = self.cluster.apply_metadata_records(offset, next_offset, records, snapshot)
        self.clients.librdkafka.on_metadata_applied(records)
        self.partitions.on_metadata_changed(touched, deleted)
        self.transactions.lanes.on_metadata_changed(self.cluster.image)
        if self.queues.has_state_topic:
            self.queues.stores.on_metadata_changed(self.cluster.image)
        self.partitions.notify_changed(touched)

    def close(self) -> None:
        """End timers and threads, and close all files and lanes."""
        self.clients.close()
        self.cluster.close()
        self.partitions.close()
        self.groups.close()
        self.queues.close()
        self.transactions.lanes.close()
