"""What the metadata keeps of queues and topics that have gone."""

from __future__ import annotations

from logeion.actors.controller.entries import pack_records, pack_snapshot, read_records, unpack_records
from logeion.actors.controller.member import snapshot_threshold_bytes
from logeion.actors.metadata.deleted import DELETED_MAX
from logeion.actors.metadata.image import ConfigChanged, MetadataImage, TopicCreated, TopicDeleted
from tests.harness.kept_bytes import kept_bytes

RESET, MANY = "share.auto.offset.reset", 2_000


def topic_id(number: int) -> str:
    return f"{number:032x}"


def setting(group: str, value: str | None, key: str = RESET) -> ConfigChanged:
    return ConfigChanged(resource="group", name=group, key=key, value=value)


def bytes_for_each(records) -> float:
    image, data = MetadataImage(), pack_records(records, 0)
    return kept_bytes(lambda: image.apply_all(unpack_records(data))) / len(records)


def test_a_deleted_topic_takes_little_more_than_its_id() -> None:
    assert bytes_for_each([TopicDeleted(topic_id=topic_id(number)) for number in range(MANY)]) < 45


def test_the_usual_setting_of_a_queue_takes_little_more_than_its_name() -> None:
    assert bytes_for_each([setting(f"queue-{number}", "earliest") for number in range(MANY)]) < 120


def test_the_last_deletions_are_remembered_also_through_a_snapshot() -> None:
    image = MetadataImage()
    image.apply_all(TopicDeleted(topic_id=topic_id(number)) for number in range(DELETED_MAX + 2))
    image.apply(TopicCreated(topic_id=topic_id(5), name="back"))
    for each in (image, image.build_from_snapshot(image.snapshot_records())):
        assert [*each.deleted] == [topic_id(number) for number in range(2, DELETED_MAX + 2) if number != 5]
        assert [number for number in range(7) if topic_id(number) in each.deleted] == [2, 3, 4, 6]
        assert topic_id(2)[1:] not in each.deleted and each.topic("back")


def test_queues_with_equal_settings_change_them_separately() -> None:
    image = MetadataImage()
    image.apply_all(setting(group, "earliest") for group in "abcd")
    image.apply_all([setting("a", "latest"), setting("b", None), setting("c", "5", "share.retry.delay.ms")])
    for each in (image, image.build_from_snapshot(read_records(pack_snapshot(image.snapshot_records(), 0)))):
        assert each.configured_resource_names("group") == ["a", "c", "d"]
        assert [each.config_overrides("group", group) for group in "abcd"] == [
            {RESET: "latest"},
            {},
            {RESET: "earliest", "share.retry.delay.ms": "5"},
            {RESET: "earliest"},
        ]


def test_only_partitions_let_the_log_in_memory_outgrow_the_snapshot() -> None:
    assert snapshot_threshold_bytes(400_000, partitions=100, most=2**22) == 400_000
    assert snapshot_threshold_bytes(400_000, partitions=3_000, most=2**22) == 3_200_000
