"""A rolling upgrade begins at the previous release. Older nodes are refused, and a full stop takes their data along."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

import logeion
from tests.harness.served import Served, served
from tests.harness.too_old import check_command_refuses, check_new_node_ends, check_old_node_is_kept_out
from tests.harness.tools import require_commit

pytestmark = pytest.mark.second_tier

# Release 0.5.0, which differs least from the previous one.
TOO_OLD = "bfd45211"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Served]:
    """Three voters and one node without a vote."""
    require_commit(TOO_OLD)
    with served(tmp_path, "abcd", voters=3, commit=TOO_OLD) as started:
        yield started


def test_old_and_new_nodes_refuse_to_mix_and_a_full_stop_keeps_the_records(cluster: Served) -> None:
    old, sent = cluster.sources[1], []

    def write_and_read() -> None:
        with logeion.connect(cluster.bootstrap) as client, client.producer() as producer:
            sent.append(b"%d" % len(sent))
            producer.send("t", sent[-1]).result(60)
            with client.consume("t", auto_offset_reset="earliest", until="end") as records:
                assert [record.value for record in records] == sent

    cluster.ask("topic", "create", "t", "--partitions", "1", "--replication-factor", "4")
    write_and_read()
    check_command_refuses(cluster)

    cluster.stop(3, 4)
    for node in (3, 4):
        del cluster.sources[node]
        check_new_node_ends(cluster, node)
        cluster.sources[node] = old
    cluster.start(3, 4)
    cluster.wait_healthy(60)
    write_and_read()

    cluster.stop(4, 3, 2, 1)
    del cluster.sources[1], cluster.sources[2]
    cluster.start(1, 2)
    check_old_node_is_kept_out(cluster, 3, 4)
    cluster.sources.clear()
    cluster.start(3, 4)
    cluster.wait_healthy(60)
    write_and_read()
