"""The progress of mirrors as the console, ``top`` and Prometheus get it. This node's mirror process gathers it."""

from __future__ import annotations

import asyncio
from collections import Counter

from logeion.admin_api.view import Metric
from logeion.console.metrics import make_labelled_metric, one_label_metric
from logeion.wire import mirrors
from logeion.wire.copies import MARK
from logeion.wire.mirrors import MirrorDescription, PartitionStatus

from .... import messages as m
from ....metadata.image import MetadataImage
from ....metadata.mirrors import MirrorChanged
from ..service import Monitor

# Longer than the process waits for the other nodes.
DESCRIBE_S = 3.0
# All causes of a stop count as one state. The state that needs an operator most comes first.
STOPPED = "stopped"
STATES = (STOPPED, mirrors.RETRYING, mirrors.UNKNOWN, mirrors.STARTING, mirrors.PAUSED, mirrors.COPYING)


async def describe_all_mirrors(monitor: Monitor) -> list[MirrorDescription]:
    """All mirrors, by name."""
    peers, state = monitor.peers, monitor.node_state

    async def describe_mirror(name: str, mirror: MirrorChanged) -> MirrorDescription:
        problems = []
        if mirror.state != mirrors.PROMOTED:
            question = m.DescribeMirror(name=name, applied=state.applied)
            if answer := await peers.try_request(peers.node, m.MIRROR, question, m.MirrorDescribed, DESCRIBE_S):
                return answer.description
            problems.append(f"mirror/{peers.node} does not answer: see `logeion actors`")
        return MirrorDescription(definition=mirror.definition, state=mirror.state, problems=problems)

    return await asyncio.gather(*(describe_mirror(*named) for named in sorted(state.image.mirrors.items())))


def count_stopped_partitions(image: MetadataImage) -> int:
    """The number of stopped partitions. A stored stop outlives its mirror, and then does not count."""
    topics = filter(None, (image.topic_by_id(topic_id) for topic_id, _ in image.mirror_stops))
    owners = (
        (topic.name, image.mirrors.get(image.config_overrides("topic", topic.name).get(MARK, ""))) for topic in topics
    )
    return sum(mirror is not None and mirror.definition.selects(name) for name, mirror in owners)


def partition_display_state(row: PartitionStatus) -> str:
    """One of ``STATES``."""
    return STOPPED if row.state in mirrors.STOPS else row.state if row.state in STATES else mirrors.UNKNOWN


def lag_if_reliable(row: PartitionStatus) -> int | None:
    """None where the source's end is old, or is that of another log: a lag of 0 would then mislead."""
    return None if row.state in (mirrors.RETRYING, mirrors.TRUNCATED, mirrors.RECREATED) else row.lag


def count_partitions_by_state(mirror: MirrorDescription) -> dict[str, int]:
    """The number of partitions in each of ``STATES``."""
    return dict.fromkeys(STATES, 0) | Counter(map(partition_display_state, mirror.partitions))


def mirror_metrics(described: list[MirrorDescription]) -> list[Metric]:
    """A promoted mirror has no samples."""
    active = {mirror.definition.name: mirror for mirror in described if mirror.state != mirrors.PROMOTED}
    rows = [(name, row) for name, mirror in active.items() for row in mirror.partitions]

    def partition_labels(name: str, row: PartitionStatus) -> dict[str, str]:
        return {"mirror": name, "topic": row.topic, "partition": str(row.partition)}

    lags = ((partition_labels(name, row), lag) for name, row in rows if (lag := lag_if_reliable(row)) is not None)
    states = (
        ({"mirror": name, "state": state}, count)
        for name, mirror in active.items()
        for state, count in count_partitions_by_state(mirror).items()
    )
    return [
        make_labelled_metric("logeion_mirror_lag", lags),
        make_labelled_metric(
            "logeion_mirror_end_offset", ((partition_labels(name, row), row.end) for name, row in rows if row.end >= 0)
        ),
        make_labelled_metric("logeion_mirror_partitions", states),
        one_label_metric("logeion_mirror_problems", {name: len(mirror.problems) for name, mirror in active.items()}),
    ]
