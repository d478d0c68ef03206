"""How the nodes' reports make the description of a mirror."""

import pytest

from logeion.actors.metadata.image import ConfigChanged, MetadataImage, PartitionChanged, TopicCreated
from logeion.actors.metadata.mirrors import MirrorChanged, MirrorStop
from logeion.actors.mirror import shares
from logeion.client.admin.mirror_rules import longer_retention_settings
from logeion.wire.copies import MARK, SOURCE_ID
from logeion.wire.mirrors import COPYING, MirrorDefinition, MirrorDescription, PartitionStatus, Source

MIRROR = MirrorChanged(mirror_id="1", definition=MirrorDefinition(name="old", source=Source("kafka:9092")))


def setting(key, value):
    return ConfigChanged(resource="topic", name="t", key=key, value=value)


def led_by(*leaders):
    image = MetadataImage()
    image.apply_all([MIRROR, TopicCreated(topic_id="id", name="t"), setting(MARK, "old")])
    same = {"topic_id": "id", "replicas": [1, 2, 3], "isr": [1, 2, 3], "leader_epoch": 0, "partition_epoch": 0}
    image.apply_all(PartitionChanged(partition=number, leader=node, **same) for number, node in enumerate(leaders))
    return image


def copying(partitions):
    rows = [PartitionStatus(topic="t", partition=number, state=COPYING) for number in range(partitions)]
    return MirrorDescription(definition=MIRROR.definition, state=MIRROR.state, partitions=rows, problems=["shared"])


def test_only_its_leader_speaks_for_a_partition_and_a_stored_stop_overrules_it():
    image = led_by(1, 2, 3, -1, 1)
    image.apply(MirrorStop(topic_id="id", partition=4, state="truncated", reason="why"))
    mirror = shares.merge_reports(image, MIRROR, {1: copying(5), 2: copying(0), 3: None})
    assert [row.state for row in mirror.partitions] == ["copying", "starting", "unknown", "unknown", "truncated"]
    assert "no leader" in mirror.partitions[3].error
    assert mirror.problems == ["mirror/3 does not answer: see `logeion actors`", "shared"]


def test_a_topic_is_copied_only_with_its_sources_id_and_has_a_tombstone_limit_only_if_compacted():
    image, seen = led_by(1), []
    for key, value in (("delete.retention.ms", "5"), (SOURCE_ID, "theirs"), ("cleanup.policy", "compact,delete")):
        image.apply(setting(key, value))
        seen.append([assigned.delete_retention_ms for _, assigned in shares.mirrored_partitions(image, "old")])
    assert seen == [[], [None], [5]]


@pytest.mark.parametrize(("policy", "is_known"), [("compact", True), ("compact,delete", False)])
def test_a_copy_that_keeps_all_records_of_a_compacted_source_has_the_tombstone_limit_too(policy, is_known):
    kept = longer_retention_settings({"cleanup.policy": policy}, {"cleanup.policy": "delete"})
    image = led_by(1)
    image.apply_all(setting(*each) for each in (("delete.retention.ms", "5"), (SOURCE_ID, "theirs"), *kept.items()))
    [(_, assigned)] = shares.mirrored_partitions(image, "old")
    assert (assigned.delete_retention_ms, assigned.compacted) == (5, is_known)
