"""What the nodes of a simulated cluster are configured with."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

import msgspec

from logeion.actors.settings import config, sections
from logeion.actors.settings.tiering import TieringSection

if TYPE_CHECKING:
    from tests.sim.world.hosts import Host


class Pace(msgspec.Struct, frozen=True):
    """How often a member says something, and how long it waits."""

    beat_s: float = 0.5
    session_ms: int = 6_000
    rebalance_ms: int = 5_000
    answer_s: float = 4.0
    joined_s: float = 8.0


DATA = "/data"
PACE = Pace(beat_s=0.25, session_ms=1_500, rebalance_ms=1_200, answer_s=1.2, joined_s=3.0)
GROUPS = sections.GroupsSection(
    min_session_timeout_ms=100,
    consumer_session_timeout_ms=PACE.session_ms,
    consumer_heartbeat_interval_ms=int(PACE.beat_s * 1000),
    share_session_timeout_ms=PACE.session_ms,
    share_heartbeat_interval_ms=int(PACE.beat_s * 1000),
    # The time without members after which the actor exits. The next request starts it again.
    idle_exit_ms=800,
    share_min_record_lock_duration_ms=100,
    share_min_partition_max_record_locks=2,
)


def differing_files(chance: random.Random, nodes: int) -> dict[int, dict[str, str | None]]:
    """Some nodes, but not all, get a less safe file."""
    lines = (
        ("min.insync.replicas", None),
        ("min.insync.replicas", "1"),
        ("logeion.flush", "os"),
        ("unclean.leader.election.enable", "true"),
    )
    some = chance.sample(range(1, nodes + 1), chance.randint(1, nodes - 1))
    return {node: dict(chance.sample(lines, chance.randint(1, 2))) for node in some}


def config_of(on: Host) -> config.Config:
    """Of this host's node."""
    world = on.world
    settings = world.settings
    defaults = {**settings.topic_defaults, **settings.files.get(on.number, {})}
    return config.Config(
        node=sections.NodeSection(
            id=on.number,
            data_dir=DATA,
            rack=f"rack-{on.number}" if settings.tiering else None,
            starts=4,
            workers=settings.workers,
            gateways=settings.gateways or 1,
            disk_hung_ms=settings.disk_hung_ms,
        ),
        groups=GROUPS,
        cluster=sections.ClusterSection(
            id="cluster",
            voters=[f"{number}@host-{number}:9093" for number in world.configured[on.number]],
            advertise=f"host-{on.number}:9093",
        ),
        controller=sections.ControllerSection(
            heartbeat_ms=int(settings.heartbeat_s * 1000),
            session_ms=int(settings.session_s * 1000),
            election_ms=int(settings.election_s * 1000),
            rebalance_ms=int(settings.rebalance_s * 1000),
            dns_cache_ms=int(settings.rebalance_s * 1000),
        ),
        replica=sections.ReplicaSection(
            lag_time_max_ms=int(settings.lag_time_max_s * 1000),
            fetch_wait_ms=settings.wait_ms,
            fetch_max_bytes=settings.fetch_bytes,
            selector="rack" if settings.tiering else "leader",
        ),
        tiering=TieringSection(url="s3://simulated" if settings.tiering else ""),
        scrub=sections.ScrubSection(interval_ms=settings.scrub_ms, bytes_per_s=1 << 28),
        storage=sections.StorageSection(metadata_snapshot_bytes=settings.snapshot_bytes),
        topics=sections.TopicsSection(configs={key: value for key, value in defaults.items() if value is not None}),
        gateway=sections.GatewaySection(failover_wait_ms=settings.failover_wait_ms),
    )
