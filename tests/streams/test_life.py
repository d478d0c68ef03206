"""A processor through back-ups, resets of its offsets, and the growth of its inputs."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from logeion import Topic, TopicPartition, streams
from logeion.cli.backups import create
from logeion.client.blocking.background import get_background_loop
from logeion.client.consumer import starts
from logeion.client.consumer.group_offsets import GroupOffsets
from logeion.client.errors import ConnectionLostError
from logeion.streams.cluster import layout, own_offsets
from logeion.streams.cluster.repartitioning import Repartitioning
from tests.harness.in_process import run
from tests.harness.polling import until
from tests.harness.restores import renumber
from tests.streams.programs import Counter
from tests.streams.scene import WAIT_S, Scene

pytestmark = pytest.mark.second_tier


@pytest.fixture(params=["the same offsets", "new offsets"])
def either_way(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "new offsets":
        renumber(monkeypatch)


def command(scene: Scene, *words: Any, code: int = 0) -> str:
    return run(*words, "-b", scene.bootstrap, code=code)


def save(scene: Scene) -> None:
    command(scene, "backup", "create", scene.folder / "saved", f"{scene.name}-*")


def delete(scene: Scene, *topics: str) -> None:
    """These topics, or all."""

    def present() -> set[str]:
        return {topic.name for topic in scene.admin.topics() if topic.name.startswith(topics or scene.name)}

    for topic in present():
        scene.admin.delete_topic(topic)
    until(lambda: not present(), WAIT_S)


def restore(scene: Scene, *more: str, code: int = 0) -> str:
    return command(scene, "backup", "restore", scene.folder / "saved", *more, code=code)


def send_with_gaps(scene: Scene, counter: Counter, count: int) -> None:
    with scene.client.producer(transactional_id=f"{scene.name}-gaps") as producer:
        for _ in range(count):
            with producer.transaction():
                producer.send(counter.source, "", "a")


def run_to(scene: Scene, processor: streams.Processor, offsets: int) -> None:
    """A commit is answered before its markers are written."""
    scene.run(processor)
    until(lambda: sum(scene.admin.group_offsets(scene.name).values()) >= offsets, WAIT_S)


def follow_advice(scene: Scene, processor: streams.Processor, said: str) -> None:
    with pytest.raises(streams.StreamsError, match=said) as raised:
        scene.run(processor)
    command(scene, *raised.value.hint.rpartition("logeion ")[2].split())


def copier(scene: Scene, inputs: str = "a") -> tuple[streams.Processor, list[Topic[str, str]], Topic[str, str]]:
    processor = streams.Processor(scene.name)
    *sources, sink = (Topic(f"{scene.name}-{name}", key=str, value=str) for name in (*inputs, "out"))
    scene.create(*sources, sink)
    for source in sources:
        processor.on(source)(lambda record, task: task.send(sink, record.key))
    return processor, sources, sink


@pytest.mark.sparse("release")
@pytest.mark.parametrize("how", ["whole", "without groups", "interrupted"])
@pytest.mark.usefixtures("either_way")
def test_a_processor_that_worked_during_the_back_up_goes_on_exactly(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, how: str
) -> None:
    counter = scene.counter()
    send_with_gaps(scene, counter, 2)
    run_to(scene, counter.processor, 3)
    earlier = get_background_loop().run_and_wait(create._fetch_group_positions(scene.client.cluster))

    async def positions(cluster: object) -> create.Positions:
        return earlier

    monkeypatch.setattr(create, "_fetch_group_positions", positions)
    send_with_gaps(scene, counter, 2)
    run_to(scene, counter.processor, 7)
    send_with_gaps(scene, counter, 2)
    save(scene)
    delete(scene)
    restore(scene, *(["--skip", "groups"] if how == "without groups" else []))
    if how == "interrupted":  # in the last topic
        delete(scene, counter.processor.checkpoints)
        restore(scene, "--skip", "existing")
    assert scene.run(counter.processor).records == 2
    assert scene.values(counter.sink, 6) == [1, 2, 3, 4, 5, 6]


@pytest.mark.usefixtures("either_way")
def test_a_compacted_changelog_is_restored(scene: Scene) -> None:
    counter, sent = scene.counter(), []
    soon = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"}
    for topic in counter.processor.changelogs:
        scene.admin.create_topic(topic, partitions=1, configs=soon)
    process = scene.start(counter.processor)

    def is_compacted() -> bool:
        sent.append(scene.send(counter.source, "a"))
        scene.read(counter.sink, len(sent))
        return len(scene.read(counter.counts.topic)) < len(sent) - 3

    until(is_compacted, WAIT_S)
    process.stop()
    scene.send(counter.source, "a")
    save(scene)
    delete(scene)
    restore(scene)
    scene.run(counter.processor)
    assert scene.values(counter.sink, len(sent) + 1) == list(range(1, len(sent) + 2))


@pytest.mark.parametrize("works_meanwhile", [False, True])
@pytest.mark.usefixtures("either_way")
def test_a_repartitioned_input_and_a_history_are_restored(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, works_meanwhile: bool
) -> None:
    source, rates, sink = (Topic(f"{scene.name}-{name}", key=str, value=int) for name in ("in", "rates", "out"))
    scene.create(source, rates, sink, partitions=2)
    processor = streams.Processor(scene.name)
    rate, totals = processor.table_of(rates, history=streams.DAY), processor.table("totals", key=str, value=int)

    @processor.on(processor.repartition(source, by=lambda record: "all"))
    def add(record: streams.Record[str, int], task: streams.Task) -> None:
        totals["all"] = totals.get("all", 0) + rate["all"]
        task.send(sink, totals["all"], "all")

    for at_ms, value in ((0, 1), (100, 1000)):
        scene.send(rates, ["all"], value, timestamp_ms=at_ms)
    scene.send(source, "abcd", 0, timestamp_ms=10)
    delete_before = Repartitioning.delete_records_before
    if works_meanwhile:
        monkeypatch.setattr(Repartitioning, "delete_records_before", lambda *_, at_once: asyncio.sleep(0))
    scene.run(processor)
    scene.send(source, "abcd", 0, timestamp_ms=20)
    extend = create._copy_partitions_to_end

    async def extend_late(*arguments: Any) -> None:
        """The processor deletes records of its repartition topic before they are copied."""
        monkeypatch.setattr(create, "_copy_partitions_to_end", extend)
        await asyncio.to_thread(scene.run, processor)
        await extend(*arguments)

    if works_meanwhile:
        monkeypatch.setattr(Repartitioning, "delete_records_before", delete_before)
        monkeypatch.setattr(create, "_copy_partitions_to_end", extend_late)
    save(scene)
    delete(scene)
    restore(scene)
    scene.run(processor)
    assert scene.values(sink, 8) == list(range(1, 9))


@pytest.mark.usefixtures("either_way")
def test_an_input_may_be_restored_alone_but_checkpoints_may_not(scene: Scene) -> None:
    counter = scene.counter()
    send_with_gaps(scene, counter, 2)
    run_to(scene, counter.processor, 3)
    save(scene)
    send_with_gaps(scene, counter, 1)
    run_to(scene, counter.processor, 5)
    delete(scene, counter.source.name)
    restore(scene, counter.source.name)
    scene.send(counter.source, "a")
    scene.run(counter.processor)
    assert scene.values(counter.sink, 4) == [1, 2, 3, 4]
    delete(scene, counter.processor.checkpoints)
    assert "may be newer" in restore(scene, "--skip", "existing", code=1)


@pytest.mark.usefixtures("either_way")
def test_checkpoints_are_not_restored_beside_a_restored_changelog_that_has_grown(scene: Scene) -> None:
    counter = scene.counter()
    scene.send(counter.source, "a")
    run_to(scene, counter.processor, 1)
    scene.send(counter.source, "a")
    save(scene)
    delete(scene)
    restore(scene)
    run_to(scene, counter.processor, 2)
    delete(scene, counter.source.name, counter.processor.checkpoints)
    assert "may be newer" in restore(scene, "--skip", "existing", code=1)


def test_an_offset_is_translated_only_where_that_is_sure() -> None:
    def places(end: int, topic_id: str = "old") -> list[int | None]:
        metadata = own_offsets.format_restore_metadata(5, end, "old", 10, 20)
        return [own_offsets.translate_restored_offset(metadata, topic_id, offset) for offset in (9, 10, 12, 20, 30)]

    assert (places(15), places(9), places(15, "other")) == ([None, 5, 7, 15, 15], [None, 5, None, 9, 9], [None] * 5)


@pytest.mark.usefixtures("either_way")
def test_a_restore_does_not_hide_input_that_was_lost_before(scene: Scene) -> None:
    counter = scene.counter()
    scene.send(counter.source, "a")
    run_to(scene, counter.processor, 1)
    scene.send(counter.source, "aa")
    scene.admin.delete_records(counter.source.name, 0, 2)
    save(scene)
    delete(scene)
    restore(scene)
    follow_advice(scene, counter.processor, "cannot go on")
    assert scene.run(counter.processor).records == 1


def test_a_new_processor_begins_at_its_groups_offsets_and_with_state_refuses_to_go_back(scene: Scene) -> None:
    counter, users = scene.counter(), Topic(f"{scene.name}-users", key=str, value=str)
    scene.create(users)
    counter.processor.table_of(users)
    for topic in (counter.source, users):
        scene.send(topic, "aaa")
        scene.admin.commit_group_offsets(scene.name, {TopicPartition(topic.name, 0): 2})
    follow_advice(scene, counter.processor, "a new table_of needs all records")
    run_to(scene, counter.processor, 6)
    command(scene, "group", "reset", scene.name, "--to-earliest", "--yes")
    follow_advice(scene, counter.processor, "would count them twice")
    scene.send(counter.source, "a")
    scene.run(counter.processor)
    assert scene.values(counter.sink, 2) == [1, 2]


def test_a_processor_without_state_goes_back_once_even_if_the_reset_keeps_the_metadata(scene: Scene) -> None:
    processor, (source,), sink = copier(scene)
    scene.send(source, "abc")
    run_to(scene, processor, 3)
    tp, groups = TopicPartition(source.name, 0), GroupOffsets(scene.client.cluster)
    metadata = get_background_loop().run_and_wait(groups.fetch_offsets_with_metadata(scene.name))[tp].metadata
    get_background_loop().run_and_wait(groups.commit(scene.name, {tp: 1}, {tp: metadata}))
    assert [scene.run(processor).records for _ in range(2)] == [2, 0]
    assert scene.values(sink, 5) == list("abcbc")


def test_a_processor_without_state_follows_inputs_that_grow(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(layout, "WATCH_S", 0.05)
    monkeypatch.setattr(starts, "METADATA_AGE_S", 0.05)
    processor, (first, second), sink = copier(scene, "ab")

    def grow(topic: Topic[str, str], partitions: int, key: str) -> None:
        scene.admin.grow_topic(topic.name, partitions)
        until(lambda: len(scene.admin.topic(topic.name).partitions) == partitions, WAIT_S)
        with scene.client.producer() as producer:
            producer.send(topic, "", key, partition=partitions - 1)

    scene.send(first, "a")
    scene.start(processor, instance_id="kept", until="end").ended.result(WAIT_S)
    grow(first, 2, "trimmed")
    scene.admin.delete_records(first.name, 1, 1)
    with scene.client.producer() as producer:
        producer.send(first, "", "b", partition=1)
    grow(second, 2, "c")
    process = scene.start(processor, instance_id="kept")
    scene.read(sink, 3)
    grow(first, 3, "d")
    scene.shares(3)
    grow(second, 3, "e")
    assert sorted(scene.values(sink, 5)) == list("abcde")
    monkeypatch.setattr(layout, "UNEQUAL_S", 0)
    grow(second, 4, "f")
    with pytest.raises(streams.StreamsError, match="need equal numbers"):
        process.ended.result(WAIT_S)


@pytest.mark.parametrize("call", ["create_topic", "topic_configs"])
def test_a_start_survives_a_broker_that_dies_during_an_admin_call(scene, monkeypatch, call):
    source, processor = Topic(f"{scene.name}-in"), streams.Processor(scene.name)
    scene.admin.create_topic(source.name)
    processor.on(source)(lambda record, task: None)
    failures, real = [ConnectionLostError("the broker closed the connection")], getattr(layout.Admin, call)

    async def unanswered(*given, **named):
        result = await real(*given, **named)
        if failures:
            raise failures.pop()
        return result

    monkeypatch.setattr(layout.Admin, call, unanswered)
    for _ in range(2):
        scene.run(processor)
    assert not failures
