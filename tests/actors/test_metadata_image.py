"""The image of the metadata log: what records add up to, and that a snapshot is as good as all of them."""

from __future__ import annotations

import hypothesis.strategies as st
import msgspec
import pytest
from hypothesis import given, settings

from logeion.actors.metadata import image as md
from tests.harness.metadata_records import partition_record

IDS = st.sampled_from(["1" * 32, "2" * 32, "3" * 32])
NAMES = st.sampled_from(["a", "b", "c"])
SMALL = st.integers(0, 3)

RECORDS: st.SearchStrategy[md.MetadataRecord] = st.one_of(
    st.builds(md.ClusterCreated, cluster_id=NAMES),
    st.builds(
        md.BrokerRegistered,
        node=SMALL,
        incarnation=NAMES,
        directory_id=NAMES,
        host=NAMES,
        port=SMALL,
        broker_epoch=SMALL,
    ),
    st.builds(md.BrokerChanged, node=SMALL, broker_epoch=SMALL, fenced=st.booleans(), shutting_down=st.booleans()),
    st.builds(md.FeatureLevelSet, name=st.sampled_from(["metadata.version", "other"]), level=st.integers(0, 2)),
    st.builds(md.TopicDeleted, topic_id=IDS),
    st.builds(
        md.PartitionChanged,
        topic_id=IDS,
        partition=SMALL,
        replicas=st.lists(SMALL, unique=True, min_size=1, max_size=3),
        isr=st.just([1]),
        leader=SMALL,
        leader_epoch=SMALL,
        partition_epoch=SMALL,
    ),
    st.builds(md.ConfigChanged, resource=st.just("topic"), name=NAMES, key=NAMES, value=st.one_of(st.none(), NAMES)),
    st.builds(md.ProducerIdsReserved, next_id=st.integers(1, 9)),
)


@st.composite
def histories(draw: st.DrawFn) -> list[md.MetadataRecord]:
    """Records as a controller could have made them: names and ids are not taken twice, only topics have configs."""
    records: list[md.MetadataRecord] = []
    image = md.MetadataImage()
    fresh = 0
    for _ in range(draw(st.integers(0, 30))):
        record = draw(st.one_of(RECORDS, NAMES))
        if isinstance(record, str):
            if image.topic(record) is not None:
                continue
            fresh += 1
            record = md.TopicCreated(topic_id=f"{fresh:032x}" if fresh > 3 else str(fresh) * 32, name=record)
        elif isinstance(record, md.ConfigChanged) and image.topic(record.name) is None:
            continue
        image.apply(record)
        records.append(record)
    return records


def key(state: md.PartitionChanged) -> tuple[str, int]:
    return state.topic_id, state.partition


@pytest.mark.second_tier
@given(histories())
@settings(max_examples=200, deadline=None)
def test_a_snapshot_and_the_records_after_it_are_as_good_as_all_records(history: list[md.MetadataRecord]) -> None:
    whole = md.MetadataImage()
    whole.apply_all(history)
    half = len(history) // 2
    first = md.MetadataImage()
    first.apply_all(history[:half])
    travelled = msgspec.msgpack.decode(msgspec.msgpack.encode(first.snapshot_records()), type=list[md.MetadataRecord])
    second = md.MetadataImage().build_from_snapshot(travelled)
    second.apply_all(history[half:])

    def shown(image: md.MetadataImage) -> object:
        topics = {
            topic.topic_id: (topic.name, topic.internal, topic.partitions, image.effective_topic_configs(topic.name))
            for topic in image.topics.values()
        }
        placed = {node: sorted(key(state) for state in image.partitions_on_node(node)) for node in range(4)}
        assert placed == {
            node: sorted(key(state) for state in image.partitions() if node in state.replicas) for node in range(4)
        }
        brokers = image.brokers, image.fenced, image.shutting_down
        return topics, brokers, image.features, image.metadata_version, image.cluster_id, image.next_producer_id

    assert shown(second) == shown(whole)
    for topic in whole.topics.values():
        assert whole.topic(topic.name) is topic


def test_a_deleted_topic_s_name_is_free_and_its_configs_are_gone() -> None:
    image = md.MetadataImage()
    image.apply(md.TopicCreated(topic_id="1" * 32, name="a"))
    image.apply(md.ConfigChanged(resource="topic", name="a", key="retention.ms", value="1"))
    image.apply(md.TopicDeleted(topic_id="1" * 32))
    assert image.topic("a") is None and image.topic_by_id("1" * 32) is None
    image.apply(md.TopicCreated(topic_id="2" * 32, name="a"))
    assert image.effective_topic_configs("a") == {}


def test_whatever_changes_a_topic_changes_its_version() -> None:
    image = md.MetadataImage()
    image.apply(md.TopicCreated(topic_id="1" * 32, name="a"))
    seen = [image.topics["1" * 32].changed]
    image.apply(md.ConfigChanged(resource="topic", name="a", key="retention.ms", value="1"))
    seen.append(image.topics["1" * 32].changed)
    image.apply(partition_record("1" * 32, 0, [1]))
    seen.append(image.topics["1" * 32].changed)
    assert seen == sorted(set(seen))
    again = image.build_from_snapshot(image.snapshot_records())
    assert again.topics["1" * 32].changed > seen[-1], "nothing cached from before a snapshot may be used after it"


def test_what_is_wrong_with_partitions_is_found() -> None:
    image = md.MetadataImage({"min.insync.replicas": "2"})
    image.apply(md.TopicCreated(topic_id="1" * 32, name="a"))

    def put(number: int, isr: list[int], leader: int, elr: tuple[int, ...] = (), adding: tuple[int, ...] = ()) -> None:
        image.apply(
            partition_record("1" * 32, number, [1, 2, 3], isr=isr, leader=leader, elr=list(elr), adding=list(adding))
        )

    put(0, [1, 2, 3], 1)
    put(1, [1, 2], 1)
    put(2, [1], 1)
    put(3, [], -1, elr=(1,))
    put(4, [1, 2], 1, adding=(3,))

    def numbers(states: list[md.PartitionChanged]) -> list[int]:
        return [state.partition for state in states]

    assert numbers(image.under_replicated_partitions()) == [1, 2, 3]
    assert numbers(image.under_min_isr_partitions()) == [2, 3]
    assert numbers(image.offline_partitions()) == [3]
    assert numbers(image.reassigning_partitions()) == [4]
    image.apply(md.ConfigChanged(resource="topic", name="a", key="min.insync.replicas", value="1"))
    assert numbers(image.under_min_isr_partitions()) == [3]
    assert image.min_isr("a") == 1 and not image.allows_unclean_election("a")
    assert image.topic_config_value("a", "retention.ms") == "604800000"


def test_a_snapshot_leads_back_if_it_is_older_or_of_another_cluster() -> None:
    image = md.MetadataImage()
    assert not image.is_stale_snapshot(0, 0, [])
    image.apply_all(first := [md.ClusterCreated(cluster_id="ours"), md.ProducerIdsReserved(next_id=3)])
    assert not image.is_stale_snapshot(2, 2, first) and not image.is_stale_snapshot(2, 9, first)
    assert image.is_stale_snapshot(2, 1, first) and image.is_stale_snapshot(2, 0, [])
    assert image.is_stale_snapshot(2, 9, [md.ClusterCreated(cluster_id="theirs")]) and image.is_stale_snapshot(2, 9, [])


@pytest.mark.second_tier
@given(histories())
@settings(deadline=None)
def test_what_is_counted_is_what_is_there(history: list[md.MetadataRecord]) -> None:
    image = md.MetadataImage()
    image.apply_all(history)
    assert image.partition_count == len(list(image.partitions()))


def test_a_name_is_found_by_what_metrics_make_of_it() -> None:
    image = md.MetadataImage()
    image.apply(md.TopicCreated(topic_id="1" * 32, name="a.b_c"))
    assert image.colliding_topic_name("a_b.c") == "a.b_c" and image.colliding_topic_name("a-b.c") is None
    image.apply(md.TopicDeleted(topic_id="1" * 32))
    assert image.colliding_topic_name("a_b.c") is None


def test_partitions_on_the_same_nodes_share_their_lists() -> None:
    image = md.MetadataImage({"min.insync.replicas": "2"})
    topics: list[md.MetadataRecord] = [
        md.TopicCreated(topic_id=str(number) * 32, name=f"t{number}") for number in (1, 2)
    ]
    states = [partition_record(str(number) * 32, 0, [1, 2], isr=[2, 1][number - 2 :]) for number in (1, 2)]
    image.apply_all([*topics, *msgspec.msgpack.decode(msgspec.msgpack.encode(states), type=list[md.MetadataRecord])])
    first, second = image.partitions()
    assert [first, second] == states
    assert first.replicas is second.replicas and first.elr is second.removing
    assert first.isr == [1] and second.isr == [2, 1]
    assert image.effective_topic_configs("t1") is image.effective_topic_configs("t2")
