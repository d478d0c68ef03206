"""The gateways of this host: where they listen, and what they are told of the partitions here. Pure."""

from __future__ import annotations

from typing import Protocol

from ... import messages as m
from ...metadata.image import Key, MetadataImage
from .events import AnyEffect, Bound, Register, ToGateways
from .local import LEADER, Local


class GatewaysMachine(Protocol):
    """What this module needs of the node's machine."""

    image: MetadataImage
    locals: dict[Key, Local]

    def serving(self, local: Local) -> bool:
        """Whether the right actor runs for this partition."""

    def emit(self, effect: AnyEffect) -> None:
        """Have the shell carry out this effect."""


class Gateways:
    """The gateways. ``all`` maps each connected gateway to its addresses."""

    def __init__(self, machine: GatewaysMachine) -> None:
        self.machine = machine
        self.all: dict[str, list[str]] = {}
        # The gateways that were told to end: the host is being stopped.
        self.leaving: set[str] = set()

    def bound(self, event: Bound) -> None:
        """A gateway listens: register again, so that the cluster knows the address."""
        self.all[event.actor] = event.addresses
        self.machine.emit(Register())

    def gone(self, gateway: str) -> None:
        """A gateway's lane has closed."""
        self.all.pop(gateway, None)

    def leaves(self, gateway: str) -> None:
        """A gateway says that it ends, as it was told to."""
        if gateway in self.all:
            self.leaving.add(gateway)

    def greeted(self, gateway: str) -> None:
        """Tell a new gateway which leaders run, and which partitions are offline."""
        self.all.setdefault(gateway, [])
        self.leaving.discard(gateway)
        for local in self.machine.locals.values():
            state = self.machine.image.partition(*local.key)
            if state is None or local.role != LEADER:
                continue
            if not self.serves(local, gateway) and local.offline:
                self.machine.emit(ToGateways(message=local.stopped(state.leader_epoch), actor=gateway))

    def serves(self, local: Local, gateway: str | None = None) -> bool:
        """Tell this gateway, or all gateways, if the partition's leader runs here. Returns whether the leader runs."""
        state = self.machine.image.partition(*local.key)
        if state is None or local.role != LEADER or not self.machine.serving(local):
            return False
        running = m.PartitionRunning(topic_id=local.topic_id, partition=local.partition, epoch=state.leader_epoch)
        self.machine.emit(ToGateways(message=running, actor=gateway))
        return True
