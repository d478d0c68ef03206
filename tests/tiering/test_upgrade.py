"""A cluster from before tiered storage gets it after a full stop."""

from __future__ import annotations

import pytest

import logeion
from logeion.cli.kit.common import run_with_cluster_client
from logeion.cli.lifecycle.rolling import _why_unsafe_to_stop
from tests.harness.polling import until
from tests.harness.served import served
from tests.harness.tools import require_commit

pytestmark = [pytest.mark.second_tier, pytest.mark.release]

BEFORE_TIERING = "c6cf3d73"
SETTINGS = ("remote.storage.enable=true", "logeion.remote.copy.max.lag.ms=1", "local.retention.ms=1")


def test_an_old_topic_is_tiered_after_an_upgrade_and_keeps_its_start_when_a_node_loses_its_store(tmp_path):
    require_commit(BEFORE_TIERING)
    (tmp_path / "store").mkdir()
    section = f'[tiering]\nurl = "{(tmp_path / "store").as_uri()}"\n'
    switch = ("topic", "config", "t", *(f"--set={setting}" for setting in SETTINGS))

    def restart(node: int, old: str, new: str) -> None:
        cluster.stop(node)
        cluster.edit(node, old, new)
        cluster.start(node)

    def shows(key: str, value: int) -> None:
        def found() -> list[int | None]:
            return [row.get(key) for row in cluster.json("topic", "describe", "t")["partitions"]]

        until(lambda: found() == [value, value], 60, f"{key} is {value}")

    with served(tmp_path, "ab", commit=BEFORE_TIERING) as cluster:
        with logeion.connect(cluster.bootstrap) as client, client.producer() as producer:
            client.admin.create_topic("t", partitions=2, replication_factor=1)
            for partition in (0, 1):
                producer.send("t", b"old", partition=partition).result(30)
        cluster.stop(2, 1)
        cluster.sources.clear()
        for node in cluster.nodes:
            cluster.edit(node, "[http]", f"{section}[http]")
        cluster.start(1, 2)
        cluster.wait_healthy()
        assert cluster.attempt(*switch).returncode
        cluster.ask("cluster", "features", "--set", "tiering.version=1")
        assert "tiering.store" not in cluster.ask("cluster", "features")
        cluster.ask(*switch)
        shows("local_start", 1)

        restart(2, section, "")
        shows("start", 0)
        assert "node 2 has no store" in cluster.ask("cluster", "health", code=10)
        until(
            lambda: not run_with_cluster_client(cluster.bootstrap, 30, _why_unsafe_to_stop),
            60,
            "a rolling restart may begin",
        )

        off = ("--set=remote.storage.enable=false", "--set=remote.log.delete.on.disable=true")
        cluster.ask("topic", "config", "t", *off, "--yes")
        shows("start", 1)
        cluster.wait_healthy()
        assert not [path for path in (tmp_path / "store").rglob("*") if path.is_file() and path.stat().st_size]
