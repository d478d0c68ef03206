"""Fills the history of the console's charts. Each node asks the whole cluster, so each console has all of it."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from logeion.console.time_slices import map_in_time_slices
from logeion.wire.mirrors import MirrorDescription

from .... import messages as m
from ....metadata.image import Key, MetadataImage, Topic
from ..history import History, Reading, Subject, pause_after
from ..lag.offsets import LOGS_S
from ..lag.verdicts import Offsets, assess_group_progress
from ..service import Monitor
from .mirror_figures import describe_all_mirrors, lag_if_reliable

Logs = Mapping[Key, m.LogEnds]


async def keep_history(monitor: Monitor) -> None:
    """Take samples until the node stops."""
    items = 0
    while True:
        await asyncio.sleep(pause_after(items))
        items = await take_sample(monitor)


async def take_sample(monitor: Monitor) -> int:
    """Returns the number of partitions that the sample has looked at, once for their topic and once for each reader."""
    at_ms, gathering, history = monitor.peers.system.now_ms(), monitor.offsets, monitor.history
    offsets, backlogs, nodes, mirrors = await asyncio.gather(
        gathering.gather_quietly(),
        gathering.gather_share_group_backlogs(members=False),
        gathering.query_nodes(m.DescribeLogs(clients=True), LOGS_S),
        describe_all_mirrors(monitor),
    )
    image, logs, queues = monitor.node_state.image, offsets.logs, backlogs.offsets.entries
    history.begin_sample(at_ms)
    history.add(("cluster", ""), read_traffic(nodes))
    for mirror in mirrors:
        _add(history, ("mirror", mirror.definition.name), read_mirror(mirror))
    groups = [group for group in offsets.groups if not group.share]
    await map_in_time_slices(
        lambda group: _add(history, ("group", group.group), read_group(group, image, offsets)), groups
    )
    await map_in_time_slices(lambda name: _add(history, ("queue", name), read_queue(queues[name], image)), queues)
    await map_in_time_slices(
        lambda topic: _add(history, ("topic", topic.name), read_topic(topic, logs)), image.topics.values()
    )
    await map_in_time_slices(history.age, history.series)
    positions = sum(max(1, len(group.histories), *map(len, group.topics.values())) for group in groups)
    return len(logs) + positions + len(backlogs.entries) + sum(1 + len(mirror.partitions) for mirror in mirrors)


def _add(history: History, subject: Subject, reading: Reading | None) -> None:
    if reading is not None:
        history.add(subject, reading)


def read_traffic(nodes: Mapping[int, m.LogsDescribed | None]) -> Reading:
    """The clients' traffic at the nodes that have answered."""
    known = {node: answer.traffic[""] for node, answer in nodes.items() if answer and "" in answer.traffic}
    counts = [(traffic.records_in, traffic.bytes_in, traffic.bytes_out) for traffic in known.values()]
    return Reading(counters=[sum(column) for column in zip(*counts, strict=True)] or [-1] * 3, parts=frozenset(known))


def read_topic(topic: Topic, logs: Logs) -> Reading | None:
    """A log that is not open takes no records, so it is left out. A silent leader's log may, and is left out too."""
    known = [log for number in topic.partitions if (log := logs.get((topic.topic_id, number)))]
    parts = hash((topic.topic_id, *(log.partition for log in known)))
    return Reading(counters=[sum(log.end for log in known)], parts=parts, topics=[topic.name]) if known else None


def read_group(group: m.GroupPositions, image: MetadataImage, offsets: Offsets) -> Reading | None:
    """None unless the logs of all its partitions are known."""
    rows = assess_group_progress(image, offsets, group)
    if not rows or any(row.lag is None for row in rows):
        return None
    counters = [sum(row.end or 0 for row in rows), sum(row.committed or 0 for row in rows)]
    parts = hash(tuple((row.topic, row.partition, row.committed is None) for row in rows))
    return Reading([sum(row.lag or 0 for row in rows)], counters, parts, list({row.topic for row in rows}))


def read_queue(entries: Sequence[m.QueueEntry], image: MetadataImage) -> Reading | None:
    """None unless all its partitions are counted. Dead jobs are among the finished ones."""
    rows = [entry for entry in entries if entry.topic_id in image.topics]
    if not rows or any(row.waiting < 0 or row.end < 0 for row in rows):
        return None
    counts = [(row.waiting, row.locked, row.delayed, row.end, row.end - row.lag, row.dead) for row in rows]
    sums = [sum(column) for column in zip(*counts, strict=True)]
    parts = hash(frozenset((row.topic_id, row.partition) for row in rows))
    return Reading(sums[:3], sums[3:], parts, list({image.topics[row.topic_id].name for row in rows}))


def read_mirror(mirror: MirrorDescription) -> Reading | None:
    """The sum of the known lags."""
    lags = [lag for lag in map(lag_if_reliable, mirror.partitions) if lag is not None]
    return Reading([sum(lags)]) if lags else None
