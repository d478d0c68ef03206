"""What the actors are told while they run: their topic's configuration, and their slice of the metadata log. Pure.

A leader that hears of an ISR must know the ``min.insync.replicas`` by which it was decided: the configuration is told
before the slice. A fresh Node says nothing before it has applied all that its predecessor can have known: the actors it
has adopted may have heard of more.
"""

from __future__ import annotations

from typing import Protocol

from ... import messages as m
from ...metadata.image import Key, MetadataImage, MetadataRecord
from .adoption import ActorTable
from .events import AnyEffect, Tell
from .local import Local, RunningActor
from .slices import Dirty, Peers, make_slice, same
from .throttles import NOBODY, Shares, shares


class UpdatesMachine(Protocol):
    """What this module needs of the node's machine."""

    node: int
    image: MetadataImage
    applied: int
    broker_epoch: int | None
    caught_up: bool
    locals: dict[Key, Local]
    actors: ActorTable

    def right(self, process: RunningActor, local: Local) -> bool:
        """Whether the metadata log wants this actor for the partition."""

    def emit(self, effect: AnyEffect) -> None:
        """Have the shell carry out this effect."""


class Updates:
    """Sends each actor its configuration and its slice, but only when they have changed."""

    def __init__(self, machine: UpdatesMachine) -> None:
        self.machine = machine
        self._dirty = Dirty()
        self._peers = Peers(machine.node)
        # The shares of throttled brokers' rates, the image that they were counted for, and the shares last sent.
        self._shares: Shares = NOBODY
        self._shares_of: tuple[MetadataImage, int] | None = None
        self._shared: Shares = NOBODY

    def note(self, record: MetadataRecord) -> None:
        """This record has been applied."""
        self._dirty.note(record)

    def note_everything(self) -> None:
        """Anything may have changed."""
        self._dirty.everything = True

    def configure(self, local: Local | None) -> None:
        """Send the actor its topic's configuration, if the actor may have an older configuration and is connected."""
        process = self._told(local)
        if local is None or process is None:
            return
        configs = self.machine.image.topic_configs(local.topic)
        if process.configs != configs:
            process.configs = configs
            message = m.Configure(configs=configs)
            self.machine.emit(Tell(actor=process.actor, incarnation=process.incarnation, message=message))

    def slices(self) -> None:
        """Tell the actors what has changed of their partitions, all at once."""
        if self.machine.caught_up and self.machine.broker_epoch is not None:
            among = self._among()
            # One replica more or less, and each of the others has another part of the rate.
            self._dirty.everything = self._dirty.everything or among != self._shared
            self._shared = among
            for key in self._dirty.take(self.machine.locals, self.machine.image):
                local = self.machine.locals.get(key)
                if local is not None:
                    self.slice(local)

    def _among(self) -> Shares:
        """The shares of the throttles, counted once for all slices of one image."""
        image = self.machine.image
        if self._shares_of != (image, image.version):
            self._shares, self._shares_of = shares(image), (image, image.version)
        return self._shares

    def slice(self, local: Local) -> None:
        """Send this partition's actor its slice, if the slice has changed."""
        process, machine = self._told(local), self.machine
        if process is None:
            return
        told = process.slice
        if told is not None and (told.applied, told.broker_epoch) == (machine.applied, machine.broker_epoch):
            return
        newest = self.slice_of(local.key)
        if newest is not None and not same(told, newest):
            process.slice = newest
            self.machine.emit(Tell(actor=process.actor, incarnation=process.incarnation, message=newest))

    def slice_of(self, key: Key) -> m.Slice | None:
        """The present slice of this partition."""
        machine = self.machine
        state = machine.image.partition(*key)
        if state is None or machine.broker_epoch is None:
            return None
        return make_slice(machine.image, self._peers, machine.broker_epoch, machine.applied, state, self._among())

    def _told(self, local: Local | None) -> RunningActor | None:
        """The right actor of this partition, if that actor can get messages now."""
        if not self.machine.caught_up:
            return None
        process = self.machine.actors.all.get(local.actor) if local is not None else None
        if local is None or process is None or not process.connected or process.state == "stopping":
            return None
        return process if self.machine.right(process, local) else None
