"""The sample of copy receipt 2: a copy whose target is still lenient, and whose second partition has not begun."""

from __future__ import annotations

from pathlib import Path
from unittest import mock

import logeion
from logeion.cli.kit.common import CliError
from logeion.cli.records import copying
from tests.harness import in_process
from tests.released.nodes import Nodes, running_nodes
from tests.released.topics import create_topic

BEGIN = 1_700_000_000_000
COPY = "topic", "copy", "orders", "copied", "--from", f"@{BEGIN + 10}", "--to", f"@{BEGIN + 90}", "--yes"


def send_times(nodes: Nodes, partition: int, *times: int) -> None:
    with logeion.connect(nodes.bootstrap) as client, client.producer(raise_on_failure=True) as producer:
        for time in times:
            producer.send("orders", b"%d" % time, partition=partition, timestamp_ms=BEGIN + time)


def write(folder: Path) -> None:
    with running_nodes(folder) as nodes:
        create_topic(nodes, "orders", partitions=2)
        send_times(nodes, 0, 1, 11, 2, 91)
        send_times(nodes, 1, 3)
        with mock.patch.object(copying, "tighten_settings", side_effect=CliError("interrupted")):
            in_process.run(*COPY, "-c", "max.message.bytes=5000", "-b", nodes.bootstrap, code=1)


def check(folder: Path) -> None:
    with running_nodes(folder) as nodes, logeion.connect(nodes.bootstrap) as client:
        send_times(nodes, 0, 12)
        send_times(nodes, 1, 4, 13, 5)
        client.admin.delete_records("orders", 0, 4)
        assert "continues an earlier copy" in nodes.run(*COPY)
        assert [in_process.values(nodes.bootstrap, "copied", at) for at in (0, 1)] == [[b"11", b"2"], [b"13", b"5"]]
        own = {row.name: row.value for row in client.admin.topic_configs("copied") if row.source == "topic"}
        assert own == {"retention.ms": "-1", "max.message.bytes": "5000"}
