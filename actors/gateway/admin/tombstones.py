"""The warning that compaction keeps tombstones for a missing replica. Pure."""

from __future__ import annotations

from ...metadata.image import MetadataImage
from ...storage.tier_report import format_first_names


def tombstone_warnings(image: MetadataImage, node: int) -> list[str]:
    """A sentence for each node that is out of sync in compacted partitions which ``node`` leads.

    A replica that a reassignment adds is missing only if its node is fenced.
    """
    missed: dict[int, list[str]] = {}
    for state in image.partitions():
        if state.leader != node or len(state.isr) == len(state.replicas):
            continue
        topic = image.topics[state.topic_id].name
        if "compact" in image.topic_config_value(topic, "cleanup.policy"):
            for replica in state.replicas:
                if replica not in state.isr and (replica not in state.adding or replica in image.fenced):
                    missed.setdefault(replica, []).append(f"{topic}-{state.partition}")
    return [
        f"tombstones in {format_first_names(names)} are kept beyond delete.retention.ms "
        f"until node {replica} is in sync or replaced"
        for replica, names in sorted(missed.items())
    ]
