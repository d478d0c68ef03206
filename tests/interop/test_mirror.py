"""MirrorMaker 2 copies a topic from a node of ours into the broker under test, and keeps its settings equal."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.broker import running_broker
from tests.harness.peers import MIRROR_LIBS, java, stop
from tests.harness.tools import require_file
from tests.interop.clients import Record
from tests.interop.clients.confluent import Confluent
from tests.interop.conftest import need_java
from tests.interop.settings import DELETE, SET, TOPIC, Admin, until

pytestmark = [pytest.mark.second_tier, pytest.mark.timeout(400)]

# A JVM looks for its plugins, starts two clusters' workers and joins their groups: most of it is waiting for a CPU.
MIRRORED_S, SYNCED_S = 240, 60
INTERNAL = (
    "checkpoints.topic", "heartbeats.topic", "offset-syncs.topic", "config.storage", "offset.storage", "status.storage",
)  # fmt: skip


@pytest.fixture
def source(tmp_path: Path) -> Iterator[str]:
    with running_broker(tmp_path / "source") as broker:
        yield broker.bootstrap


@pytest.fixture
def mirrored(tmp_path: Path, source: str, bootstrap: str, topic_name: str) -> Iterator[str]:
    """MirrorMaker 2 runs; the name of the copy."""
    need_java()
    require_file(MIRROR_LIBS, "make tools")
    settings = {
        "clusters": "here,there",
        "here.bootstrap.servers": source,
        "there.bootstrap.servers": bootstrap,
        "here->there.enabled": "true",
        "here->there.topics": topic_name,
        "there->here.enabled": "false",
        "there->here.emit.heartbeats.enabled": "false",
        "refresh.topics.interval.seconds": "2",
        "sync.topic.configs.interval.seconds": "2",
        "replication.factor": "1",
        "plugin.discovery": "service_load",
        **{f"{name}.replication.factor": "1" for name in INTERNAL},
    }
    properties = tmp_path / "mirror.properties"
    properties.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    command = java("org.apache.kafka.connect.mirror.MirrorMaker", str(properties), classes=MIRROR_LIBS / "*")
    with (tmp_path / "mirror.log").open("wb") as log:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
    try:
        yield f"here.{topic_name}"
    finally:
        stop(process)


def test_mirrormaker_copies_a_topic_and_keeps_its_settings_equal(
    source: str, bootstrap: str, topic_name: str, mirrored: str
) -> None:
    ours, theirs = Admin(source), Admin(bootstrap)
    assert ours.create(topic_name, {"retention.ms": "77000000", "preallocate": "true", "logeion.flush": "os"}) == 0
    values = [b"%d" % number for number in range(100)]
    Confluent(source).produce(topic_name, 0, [Record(value=value) for value in values])

    def settings() -> dict[str, str]:
        return {row.name: row.value for row in theirs.describe(TOPIC, mirrored).configs if row.config_source == 1}

    until(lambda: settings() == {"retention.ms": "77000000", "preallocate": "true"}, seconds=MIRRORED_S)
    assert ours.alter(TOPIC, topic_name, ("retention.ms", SET, "88000000"), ("preallocate", DELETE, None)) == 0
    until(lambda: settings() == {"retention.ms": "88000000"}, seconds=SYNCED_S)
    copies = Confluent(bootstrap).read(mirrored, 0, "start")
    assert [record.value for record in copies.take(100, SYNCED_S)] == values
    copies.close()
