"""Processors, exports and backups on the copies that a mirror has made."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pyarrow.parquet
import pytest

import logeion
from logeion import Acl, Topic, streams
from logeion.cli.backups import archive
from logeion.testing import broker
from logeion.testing.secured import secured_broker
from tests.harness.in_process import run
from tests.harness.polling import until
from tests.harness.secured import profile
from tests.mirror.harness import await_copy
from tests.streams.programs import Counter
from tests.streams.scene import WAIT_S, Scene
from tests.streams.test_life import command, delete, follow_advice, restore, run_to, save, send_with_gaps

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def target() -> Iterator[str]:
    with broker() as node:
        yield node.bootstrap


@pytest.fixture
def old(kafka_bootstrap: str, logeion_client: logeion.Client, tmp_path: Path) -> Iterator[Scene]:
    with Scene(kafka_bootstrap, logeion_client, tmp_path) as scene:
        yield scene


@pytest.fixture
def new(target: str, old: Scene) -> Iterator[Scene]:
    """The same names and files with the other cluster."""
    with logeion.connect(target) as client, Scene(target, client, old.folder) as scene:
        scene.name = old.name
        yield scene


@pytest.fixture
def counter(old: Scene) -> Counter:
    """It has processed two of three records."""
    counter = old.counter()
    send_with_gaps(old, counter, 2)
    run_to(old, counter.processor, 3)
    old.send(counter.source, "a")
    return counter


def copy(old: Scene, new: Scene) -> None:
    command(new, "mirror", "create", old.name, "--from", old.bootstrap, f"{old.name}-*")
    topics = [topic.name for topic in old.admin.topics() if topic.name.startswith(old.name)]
    await_copy(old.bootstrap, new.bootstrap, topics)


def move(old: Scene, new: Scene) -> None:
    copy(old, new)
    command(new, "mirror", "promote", old.name, "--yes")


def export(scene: Scene, code: int = 0) -> str:
    return command(scene, "export", f"{scene.name}-in", scene.folder / "export", code=code)


def test_a_processor_and_an_export_move_and_come_back_although_no_record_came(
    old: Scene, new: Scene, counter: Counter
) -> None:
    run_to(old, counter.processor, 5)
    assert "3 records" in export(old)
    move(old, new)
    assert new.run(counter.processor).records == 0 and "0 records" in export(new)
    assert "another topic" in export(old, code=1)
    delete(old)
    move(new, old)
    with logeion.connect(old.bootstrap) as client, client.producer() as producer:
        producer.send(counter.source, "", "a")
    assert old.run(counter.processor).records == 1 and "1 record " in export(old)
    assert old.values(counter.sink, 4) == [1, 2, 3, 4]
    assert pyarrow.parquet.read_table(old.folder / "export")["_offset"].to_pylist() == [0, 2, 4, 5]


@pytest.mark.release
def test_a_processor_with_a_repartitioned_input_moves(old: Scene, new: Scene) -> None:
    source, sink = (Topic(f"{old.name}-{name}", key=str, value=int) for name in ("in", "out"))
    old.create(source, sink, partitions=2)
    processor = streams.Processor(old.name)
    totals = processor.table("totals", key=str, value=int)

    @processor.on(processor.repartition(source, by=lambda record: "all"))
    def add(record: streams.Record[str, int], task: streams.Task) -> None:
        totals["all"] = totals.get("all", 0) + 1
        task.send(sink, totals["all"], "all")

    old.send(source, "abcd", 0)
    run_to(old, processor, 4)
    old.send(source, "abcd", 0)
    move(old, new)
    command(new, "group", "reset", new.name, "-t", source.name, "--to-earliest", "--yes")
    follow_advice(new, processor, "would count them twice")
    new.run(processor)
    assert new.values(sink, 8) == list(range(1, 9))


def test_an_export_that_is_ahead_of_a_forced_promotion_is_refused(old: Scene, new: Scene, counter: Counter) -> None:
    copy(old, new)
    command(new, "mirror", "promote", old.name, "--force", "--yes")
    old.send(counter.source, "a")
    export(old)
    assert "has offsets that" in export(new, code=1)


def test_a_processor_goes_on_from_the_back_up_of_a_standby(old: Scene, new: Scene, counter: Counter) -> None:
    copy(old, new)
    until(lambda: new.admin.group_offsets(new.name) == old.admin.group_offsets(old.name), WAIT_S)
    save(new)
    assert "logeion.mirror" not in (new.folder / "saved" / archive.MANIFEST).read_text()
    command(new, "mirror", "delete", new.name, "--yes")
    for interrupted in (False, True):
        delete(new)
        assert "a mirror or restore was filling 4 topics" in restore(
            new, *([] if interrupted else ["--skip", "groups"])
        )
        if interrupted:
            delete(new, counter.processor.checkpoints)
            restore(new, "--skip", "existing")
        assert new.run(counter.processor).records == 1
        assert new.values(counter.sink, 3) == [1, 2, 3]


@pytest.mark.release
def test_programs_name_the_right_that_they_need_to_recognise_a_copy(old: Scene, counter: Counter) -> None:
    export(old)
    with secured_broker() as node, logeion.connect(**node.admin) as client:
        ada, admin = profile(node, node.user("ada")), profile(node, node.admin)
        rights = [("read", "topic"), ("write", "topic"), ("read", "group"), ("write", "transactional_id")]
        client.admin.create_acls([Acl("ada", *right, old.name, prefixed=True) for right in rights])
        run("mirror", "create", "move", "--from", old.bootstrap, f"{old.name}-*", *admin)
        until(lambda: [each.lag for each in client.admin.describe_mirror("move").partitions] == [0] * 4, WAIT_S)
        run("mirror", "promote", "move", "--yes", *admin)
        process = partial(streams.run, counter.processor, until="end", state_dir=old.folder / "a", profile=ada[1])
        exporting = ("export", counter.source.name, old.folder / "export", *ada)
        with pytest.raises(streams.StreamsError, match="grant DescribeConfigs"):
            process()
        assert "DescribeConfigs" in run(*exporting, code=1)
        client.admin.create_acls([Acl("ada", "describe_configs", "topic", counter.source.name)])
        assert process().records == 1 and "0 records" in run(*exporting)
