"""What an actor is started with. Each shell names the class of its spec."""

from __future__ import annotations

import os
from functools import lru_cache
from pathlib import Path

import msgspec
from msgspec.structs import replace

from ..kinds import EACH_NODE, KINDS, ROOT, WHILE_NEEDED
from ..messages import PROTOCOL, Hello, Slice
from .output.log_format import escape_unprintable


@lru_cache(maxsize=8)
def _run_dir(data_dir: str) -> Path:
    return Path(data_dir) / "run"


class ActorSpec(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """What every actor has. An actor that is a process needs no more."""

    actor: str
    kind: str
    node: int
    incarnation: int
    data_dir: str
    config: bytes

    @property
    def run_dir(self) -> Path:
        """Where this host's lane sockets are."""
        return _run_dir(self.data_dir)

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self)

    @staticmethod
    def decode(data: bytes) -> ActorSpec:
        """The spec, of the class that was encoded."""
        return _DECODER.decode(data)

    @property
    def process_socket_name(self) -> str:
        """The name of the lane socket of an actor that is a process. Each node has one Node and one Controller."""
        return self.kind if self.kind in ("node", "controller") else self.actor.replace("/", "-")

    def build_hello(self) -> Hello:
        """How this actor introduces itself, as a part of the present process."""
        return Hello(
            actor=self.actor,
            kind=self.kind,
            node=self.node,
            pid=os.getpid(),
            incarnation=self.incarnation,
            protocol=PROTOCOL,
        )

    @property
    def process_title(self) -> str:
        kind, what = KINDS.get(self.kind), self.kind
        if kind is not None and kind.placement not in (ROOT, EACH_NODE, WHILE_NEEDED):
            what = f"{kind.label} {self.actor.partition('/')[2]}"
        return escape_unprintable(f"logeion[{self.node}] {what}")


class _OfPartition(ActorSpec, frozen=True, kw_only=True):
    topic: str
    topic_id: str
    partition: int
    configs: dict[str, str] = {}

    @property
    def log_directory(self) -> str:
        """Where the partition's log is."""
        return f"{self.data_dir}/{self.topic}-{self.partition}"

    def build_hello(self) -> Hello:
        return replace(super().build_hello(), topic_id=self.topic_id, partition=self.partition)


class _OfEpoch(_OfPartition, frozen=True, kw_only=True):
    # The partition's leader epoch. It is fixed for the actor's life.
    epoch: int

    def build_hello(self) -> Hello:
        return replace(super().build_hello(), epoch=self.epoch)

    @property
    def process_title(self) -> str:
        return f"{super().process_title} epoch {self.epoch}"


class LeaderSpec(_OfEpoch, frozen=True, kw_only=True):
    """A Partition, in the leader epoch that was granted to this start. Newer slices come by Node's lane."""

    slice: Slice
    # Whether the leader comes from another worker. Then it is in use.
    moved: bool = False


class FollowerSpec(_OfPartition, frozen=True, kw_only=True):
    """A Replica, which outlasts leader epochs. Newer slices come by Node's lane."""

    slice: Slice


class CompanionSpec(_OfEpoch, frozen=True, kw_only=True):
    """An actor beside the partition's leader of this epoch."""


class GroupSpec(CompanionSpec, frozen=True, kw_only=True):
    """A companion for one group: its Coordinator, or one of its Queues."""

    group: str


_DECODER: msgspec.msgpack.Decoder[ActorSpec] = msgspec.msgpack.Decoder(
    ActorSpec | LeaderSpec | FollowerSpec | CompanionSpec | GroupSpec
)
