"""CopyRecords on real nodes, and what clients see of a copied topic."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pyarrow
import pytest

import logeion
from logeion.actors.controller.features import UNSAFE_DOWNGRADE, UPGRADE
from logeion.client.admin.copies import supports_record_copy, wait_for_mark_removal, wait_for_mirror_mark
from logeion.client.net.cluster import Cluster
from logeion.log.batches.copies import STEP_BATCHES
from logeion.wire import apis, errors
from logeion.wire.batch import iter_headers
from logeion.wire.copies import ASK, MARK, MIRROR_VERSION, RESTORE
from logeion.wire.markers import build_txn_marker_batch
from logeion.wire.records import Record, build_batch
from tests.harness.broker import Broker, running_broker
from tests.harness.cluster import running_cluster
from tests.harness.command import run_logeion
from tests.harness.copies import copy, marked_topic
from tests.harness.wire_client import ask
from tests.log.test_copies import at, source

pytestmark = pytest.mark.second_tier

FAR = 50_000_000_000


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with running_broker(tmp_path_factory.mktemp("copies")) as running:
        yield running
        running.must_have_no_traceback()


@pytest.fixture
def admin(broker: Broker) -> Iterator[logeion.Admin]:
    with logeion.Admin(bootstrap_servers=broker.bootstrap) as client:
        yield client


def offsets(bootstrap: str, topic: str, *, committed: bool = True) -> list[int]:
    done = run_logeion("consume", topic, "-b", bootstrap, "--format", "%o ", *([] if committed else ["--uncommitted"]))
    assert not done.returncode, done.stderr
    return list(map(int, done.stdout.split()))


def transactional(offset: int, producer: int) -> bytes:
    return source(offset, producer_id=producer, producer_epoch=0, base_sequence=0, transactional=True)


def test_a_deleted_beginning_is_padded_and_trimmed_inside_a_batch(broker: Broker, admin: logeion.Admin) -> None:
    topic_id = marked_topic(admin, "trimmed")
    assert copy(broker.bootstrap, topic_id, 0, pad_to=7).matched
    late = copy(broker.bootstrap, topic_id, 0, trim_to=5)
    assert (late.matched, late.start, late.padded_to, late.end) == (False, 0, 7, 7)
    assert copy(broker.bootstrap, topic_id, 7, source(FAR, FAR + 1), pad_to=FAR + 9).end == FAR + 9
    assert copy(broker.bootstrap, topic_id, ASK).padded_to == FAR
    assert copy(broker.bootstrap, topic_id, FAR + 9, trim_to=FAR + 1).start == FAR + 1
    assert offsets(broker.bootstrap, "trimmed") == [FAR + 1]
    assert copy(broker.bootstrap, "f" * 32, ASK).error_code == errors.UnknownTopicOrPartitionError.code


def test_nothing_is_copied_below_the_feature_level(broker: Broker, admin: logeion.Admin) -> None:
    def finalise(level: int, upgrade: int) -> None:
        update = apis.FeatureUpdate(feature=MIRROR_VERSION, max_version_level=level, upgrade_type=upgrade)
        request = apis.UpdateFeaturesRequest(timeout_ms=60_000, feature_updates=[update])
        assert not ask(broker.bootstrap, 57, 2, request).error_code

    topic_id = marked_topic(admin, "early")
    finalise(0, UNSAFE_DOWNGRADE)
    try:
        refused = copy(broker.bootstrap, topic_id, 0, source(0))
    finally:
        finalise(1, UPGRADE)
    assert refused.error_code == errors.UnsupportedVersionError.code
    assert f"finalise {MIRROR_VERSION}=1" in refused.error_message
    assert copy(broker.bootstrap, topic_id, 0, source(0)).matched


def test_a_request_may_have_many_batches_and_a_large_one(broker: Broker, admin: logeion.Admin) -> None:
    small = range(2, 3 * STEP_BATCHES, 2)
    large = build_batch([Record(0, 1_000, None, bytes(17 << 20))])
    assert copy(broker.bootstrap, marked_topic(admin, "large"), 0, large, *map(source, small)).matched
    assert offsets(broker.bootstrap, "large") == [0, *small]


def test_a_fetch_gets_mere_padding_only_at_the_end_of_the_log(broker: Broker, admin: logeion.Admin) -> None:
    def fetched(offset: int) -> list[tuple[int, int]]:
        wanted = apis.FetchTopic(
            "padded", partitions=[apis.FetchPartition(fetch_offset=offset, partition_max_bytes=70)]
        )
        answer = ask(broker.bootstrap, 1, 12, apis.FetchRequest(topics=[wanted])).responses[0].partitions[0]
        return [(header.base_offset, header.count) for _, header in iter_headers(answer.records)]

    copy(broker.bootstrap, marked_topic(admin, "padded"), 0, source(3), source(FAR), pad_to=2 * FAR)
    assert (fetched(0), fetched(4), fetched(FAR + 1)) == ([(3, 1)], [(FAR, 1)], [(FAR + 1, 0)])
    with logeion.connect(broker.bootstrap) as client:
        assert pyarrow.table(client.scan("padded")).num_rows == 2


def test_a_queue_passes_over_padding(broker: Broker, admin: logeion.Admin) -> None:
    copy(broker.bootstrap, marked_topic(admin, "jobs"), 0, source(3), source(FAR))
    admin.alter_queue("workers", set_values={"share.auto.offset.reset": "earliest"})
    done = []
    with logeion.connect(broker.bootstrap) as client:
        queue = client.queue("jobs", group="workers")

        def work(job: logeion.Job) -> None:
            done.append(job.offset)
            if job.offset == FAR:
                queue.stop()

        queue.run(work)
    assert done == [3, FAR]


def test_a_client_waits_until_the_leaders_know_the_mark(broker: Broker, admin: logeion.Admin) -> None:
    async def check(cluster: Cluster) -> None:
        assert await supports_record_copy(cluster)
        assert await wait_for_mirror_mark(cluster, RESTORE, ["waited"]) == {("waited", 0): 4}
        waiting = asyncio.create_task(wait_for_mark_removal(cluster, RESTORE, ["waited"]))
        assert not (await asyncio.wait([waiting], timeout=0.1))[0]
        await asyncio.to_thread(admin.alter_topic, "waited", unset=[MARK])
        await waiting
        await cluster.close()

    copy(broker.bootstrap, marked_topic(admin, "waited"), 0, source(3))
    with logeion.connect(broker.bootstrap) as client, client.producer() as producer:
        with pytest.raises(errors.LogeionError, match="read-only"):
            producer.send("waited", b"early").result()
        asyncio.run(check(Cluster(broker.bootstrap)))
        assert producer.send("waited", b"late").result().offset == 4


def test_the_next_leader_has_the_copy_and_aborts_what_is_open(tmp_path: Path) -> None:
    batches = [transactional(FAR + producer, producer) for producer in range(3)]
    for producer in (0, 1):
        marker = build_txn_marker_batch(producer, 0, commit=bool(producer), coordinator_epoch=9, timestamp=1_000)
        batches.append(at(FAR + 5 + producer, marker))
    with running_cluster(tmp_path) as cluster, logeion.Admin(bootstrap_servers=cluster.bootstrap) as admin:
        topic_id = marked_topic(admin, "t")
        cluster.wait_healthy()
        first = cluster.partition("t-0")
        assert first is not None and len(first.isr) == 3
        assert copy(cluster.listener(first.leader), topic_id, 0, *batches, source(FAR + 9), trim_to=FAR).matched
        cluster.kill_node(first.leader)
        assert offsets(cluster.bootstrap, "t", committed=False) == [FAR, FAR + 1, FAR + 2, FAR + 9]
        with logeion.Consumer("t", bootstrap_servers=cluster.bootstrap, until="end") as records:
            assert records.poll(60).offset == FAR + 1
            assert list(records.end_offsets().values()) == [FAR + 2]
        admin.alter_topic("t", unset=[MARK])
        assert offsets(cluster.bootstrap, "t") == [FAR + 1, FAR + 9]  # it waits for the abort
        cluster.wait_healthy()
