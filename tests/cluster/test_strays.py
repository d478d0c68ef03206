"""A node removes records only if the metadata proves their deletion. ``doctor`` names the others."""

import shutil

import pytest

import logeion
from logeion import testing
from logeion.log.disk.files import Files
from logeion.log.disk.store import Store
from logeion.log.formats.checkpoints import encode_topic_id
from tests.steering.conftest import Commands, eventually

pytestmark = pytest.mark.second_tier

SEGMENT = f"{0:020d}.log"


@pytest.mark.release
def test_a_node_that_missed_a_deletion_removes_that_topic_and_keeps_unknown_partitions():
    with testing.cluster(3, {"storage.metadata_snapshot_bytes": "4096"}) as cluster:
        run, data = Commands(cluster.address(1)), cluster._data_directory(3)
        gone, stays = cluster.topic(), cluster.topic()
        with logeion.connect(cluster.bootstrap) as client, client.producer() as producer:
            for topic in (gone, stays):
                producer.send(topic, b"personal").result(30)
        cluster.wait_healthy()
        cluster.kill(3)
        for topic in (gone, stays):
            Store(Files(), str(data / f"{topic}-0")).hard_link_into([SEGMENT], str(data / f"{topic}-0.cut"))
        # Metadata that was rolled back lacks a topic, and an added partition.
        for name in ("newer-0", f"{stays}-1"):
            shutil.copytree(data / f"{stays}-0", data / name)
        (data / "newer-0/partition.metadata").write_bytes(encode_topic_id("7" * 32))
        eventually(lambda: 3 not in cluster.isr(gone), "the fencing of node 3")
        with logeion.connect(cluster.address(1)) as client:
            client.admin.delete_topic(gone)
            # A snapshot takes the place of the deletion's record.
            for number in range(200):
                client.admin.alter_topic(stays, set_values={"retention.ms": str(10**9 + number)})
        cluster.restart(3)

        def holders():
            return sorted(
                (entry.name.partition(".")[0], entry.suffix)
                for entry in data.iterdir()
                if (entry / SEGMENT).exists() and "__" not in entry.name
            )

        kept = [("newer", ".stray"), (stays, ".stray"), (f"{stays}-0", ""), (f"{stays}-0", ".cut")]
        eventually(lambda: holders() == sorted(kept), holders)
        run(f"topic delete {stays} --yes")
        eventually(lambda: holders() == kept[:1], holders)
        told = run.attempt("doctor")[1]
        assert f"newer.{'7' * 32}-0.stray holds " in told
        assert "nothing to finalise" in told, told
