"""The specs of a leader and of a follower."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import asdict

from logeion.actors.messages import Slice
from logeion.actors.runtime.specs import FollowerSpec, LeaderSpec
from logeion.actors.settings.config import Config


def leader_spec(
    folder: Path, name: str = "orders-0", partition: int = 0, *, topic_id: str = "ab" * 16, epoch: int = 1
) -> LeaderSpec:
    """The only replica of a partition of ``orders``."""
    slice = Slice(
        topic_id=topic_id,
        partition=partition,
        leader=1,
        leader_epoch=epoch,
        partition_epoch=1,
        replicas=[1],
        isr=[1],
        broker_epoch=1,
    )
    return LeaderSpec(
        actor=f"partition/{name}",
        kind="partition",
        node=1,
        incarnation=1,
        data_dir=str(folder),
        config=Config().encode(),
        topic="orders",
        topic_id=topic_id,
        partition=partition,
        epoch=epoch,
        slice=slice,
    )


def follower_spec(folder: Path, partition: int = 0) -> FollowerSpec:
    fields = asdict(leader_spec(folder, partition=partition))
    del fields["epoch"], fields["moved"]
    return FollowerSpec(**fields | {"actor": f"replica/orders-{partition}", "kind": "replica"})
