"""The gateways of this host: where they listen, and what they are told of the partitions here. Pure."""

from __future__ import annotations

from ... import messages as m
from .events import Register, ToGateways
from .local import LEADER, Local
from .outbox import Outbox
from .state import NodeState


class Gateways:
    """The gateways. ``all`` maps each connected gateway to its addresses."""

    def __init__(self, state: NodeState, outbox: Outbox) -> None:
        self._state, self._outbox = state, outbox
        self.all: dict[str, list[str]] = {}
        # The gateways that were told to end. Then the host is being stopped, and nothing is started any more.
        self.leaving: set[str] = set()

    @property
    def addresses(self) -> list[str]:
        """Where the gateways listen, as ``host:port``."""
        return list(dict.fromkeys(address for bound in self.all.values() for address in bound))

    def on_listening(self, gateway: str, addresses: list[str]) -> None:
        """A gateway listens at these ``host:port``: register again, so that the cluster knows the address."""
        self.all[gateway] = addresses
        self._outbox.emit(Register())

    def on_disconnected(self, gateway: str) -> None:
        """A gateway's lane has closed."""
        self.all.pop(gateway, None)

    def on_stopping(self, gateway: str) -> None:
        """A gateway says that it ends, as it was told to."""
        if gateway in self.all:
            self.leaving.add(gateway)

    def on_connected(self, gateway: str) -> None:
        """Tell a new gateway which leaders run, and which partitions are offline."""
        self.all.setdefault(gateway, [])
        self.leaving.discard(gateway)
        for local in self._state.locals.values():
            partition = self._state.image.partition(*local.key)
            if partition is None or local.role != LEADER:
                continue
            if not self.announce_leader_if_running(local, gateway) and local.offline:
                self._outbox.emit(ToGateways(message=local.stopped_message(partition.leader_epoch), actor=gateway))

    def announce_leader_if_running(self, local: Local, gateway: str | None = None) -> bool:
        """Tell this gateway, or all gateways, if the partition's leader runs here. Returns whether the leader runs."""
        partition = self._state.image.partition(*local.key)
        if partition is None or local.role != LEADER or not self._state.is_serving(local):
            return False
        running = m.PartitionRunning(topic_id=local.topic_id, partition=local.partition, epoch=partition.leader_epoch)
        self._outbox.emit(ToGateways(message=running, actor=gateway))
        return True
