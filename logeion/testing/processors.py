"""Deletes the state of the stream processors that a test has run, so that the next test can run them again."""

from __future__ import annotations

import contextlib
from collections.abc import Collection

import msgspec

from logeion.client.admin.groups import Groups
from logeion.wire.errors import KafkaError

from .kafka import Kafka, list_non_internal_topics

CHECKPOINTS = "-checkpoints"


def list_processor_names(kafka: Kafka) -> set[str]:
    """The names that have a topic of checkpoints."""
    return {
        name.removesuffix(CHECKPOINTS)
        for name in kafka._run_with_cluster(list_non_internal_topics)
        if name.endswith(CHECKPOINTS)
    }


def delete_processor_state(kafka: Kafka, name: str, inputs: Collection[str]) -> None:
    """Deletes a processor's own topics and its group, if a checkpoint shows that it has read one of these inputs."""
    from logeion.streams.task.checkpoint import CHECKPOINT_KEY, Checkpoint

    # In a shared cluster, the topic may be another program's, or may have been deleted since it was listed.
    with contextlib.suppress(KafkaError, msgspec.DecodeError):
        stored = {
            read.partition: read.value for read in kafka.records(name + CHECKPOINTS) if read.key == CHECKPOINT_KEY
        }
        found = [msgspec.json.decode(value, type=Checkpoint) for value in stored.values() if value]
        if any(topic in inputs for checkpoint in found for topic in (checkpoint.first_input, *checkpoint.offsets)):
            topics = {f"{name}-{state}-changelog" for checkpoint in found for state in checkpoint.shapes}
            topics |= {f"{name}-repartition" for checkpoint in found if checkpoint.routes}
            kafka.delete_topics([*topics, name + CHECKPOINTS])
            kafka._run_with_cluster(lambda cluster: Groups(cluster).delete_group(name))
