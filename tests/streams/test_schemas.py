"""Processors on topics whose schemas are in a registry."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

import logeion
from logeion import Topic, streams
from logeion.testing import Registry
from tests.streams.scene import Scene

pytestmark = pytest.mark.second_tier


class User(msgspec.Struct, frozen=True):
    name: str


def test_inputs_look_ups_and_outputs_may_be_avro(logeion_registry: Registry, tmp_path: Path) -> None:
    bootstrap = logeion_registry.bootstrap
    with logeion.connect(bootstrap) as client, Scene(bootstrap, client, tmp_path) as scene:
        topics = [Topic(f"{scene.name}-{name}", key=User, value=User, codec="avro") for name in "abcd"]
        visits, friends, foes, met = topics
        scene.create(*topics)
        processor = streams.Processor(scene.name)
        friend, foe = processor.table_of(friends), processor.table_of(foes, everywhere=True)
        processor.on(visits)(lambda visit, task: task.send(met, friend[visit.key], foe[visit.key]))
        for topic, name in ((friends, "bob"), (foes, "eve"), (visits, "")):
            scene.send(topic, [User("ada")], User(name))
        scene.run(processor)
        with client.consume(met, auto_offset_reset="earliest", isolation_level="read_committed") as consumer:
            record = consumer.poll(60)
        assert (record.key, record.value) == (User("eve"), User("bob"))
