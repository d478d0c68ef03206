"""Workers of our client while answers are lost and leaders move."""

from __future__ import annotations

import pytest

import logeion
from logeion.testing import Broker, Cluster
from logeion.testing.faults import Faults
from tests.client.queues import PATIENCE_S, jobs, lags, next_job
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier


def test_a_lost_acknowledgement_is_reported_and_the_job_comes_again(logeion_broker: Broker, faults: Faults) -> None:
    with logeion.connect(logeion_broker.bootstrap) as client:
        name = jobs(client, [b"job"])
        queue = client.queue(name, group=name)
        job = next_job(queue)
        faults.disconnect("ShareAcknowledge").once()
        with pytest.raises(logeion.LockLostError, match="connection"):
            job.accept().result(PATIENCE_S)
        job = next_job(queue)
        assert job.delivery_count == 2
        job.accept().result(PATIENCE_S)


def test_a_worker_follows_the_leaders_when_a_node_dies(logeion_cluster: Cluster) -> None:
    with logeion.connect(logeion_cluster.bootstrap) as client:
        name = jobs(client, [b"%d" % number for number in range(60)], partitions=3, replication_factor=3)
        queue, confirmed = client.queue(name, group=name), set()

        def work(job: logeion.Job[bytes, bytes]) -> None:
            assert job.value not in confirmed
            job.accept().result(PATIENCE_S)
            confirmed.add(job.value)

        for _ in range(20):
            work(next_job(queue))
        orphan = next_job(queue)
        logeion_cluster.kill(logeion_cluster.leader(name, orphan.partition))
        with pytest.raises(logeion.LockLostError):
            work(orphan)
        ran = set(confirmed)
        while len(ran) < 60:
            with next_job(queue) as job:
                assert job.value not in confirmed
                ran.add(job.value)

        def finished() -> bool:
            if (job := queue.poll(0.1)) is not None:  # its acknowledgement has met the failover
                job.accept()
            return lags(client, name) == {0}

        until(finished, PATIENCE_S)


def test_a_postponed_job_keeps_its_delay_and_its_attempt_when_its_leader_dies(logeion_cluster: Cluster) -> None:
    with logeion.connect(logeion_cluster.bootstrap) as client:
        name = jobs(client, [b"in an hour", b"soon"], replication_factor=3)
        queue = client.queue(name, group=name)
        for after in (3600, 2):
            next_job(queue).release(logeion.RetryLaterError(after=after)).result(PATIENCE_S)
        logeion_cluster.kill(logeion_cluster.leader(name, 0))
        job = next_job(queue)
        assert (job.value, job.delivery_count) == (b"soon", 1)
        job.accept().result(PATIENCE_S)
        until(lambda: [row.delayed for row in client.admin.queue_backlog(name).values()] == [1], PATIENCE_S)
