"""The coordinators of transactions and of queues keep running while their logs lack in-sync replicas."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from logeion.actors import messages as m
from logeion.actors.rules.queues_topic import QUEUES_TOPIC
from logeion.actors.rules.transactions_topic import TRANSACTIONS_TOPIC
from logeion.wire.errors import CoordinatorNotAvailableError
from tests.sim.test_scenarios_queues import QueueStage
from tests.sim.test_scenarios_transactions import Client


class StrictStage(QueueStage):
    """The state logs need all three replicas."""

    def _create(self, topic: m.TopicToCreate, *, internal: bool = False) -> None:
        if topic.name in (QUEUES_TOPIC, TRANSACTIONS_TOPIC):
            topic = replace(topic, configs={**topic.configs, "min.insync.replicas": "3"})
        super()._create(topic, internal=internal)


@contextmanager
def without_a_follower(stage: QueueStage, topic: str) -> Iterator[None]:
    """The topic's leader is on node 3. Node 1 stays up, because it is the only voter."""
    stage.pause(0.5)
    truth = stage.partitions(topic)[0]
    host = stage.down(2)
    stage.wait(lambda: 2 not in truth.newest.isr)
    stage.pause(0.5)
    yield
    host.start()
    stage.wait(lambda: 2 in truth.newest.isr)


def is_unavailable(reply: object) -> bool:
    return isinstance(reply, m.Refused) and reply.code == CoordinatorNotAvailableError.code


def test_the_transaction_coordinator_shows_a_refused_change_only_once_it_is_written() -> None:
    stage = StrictStage(jobs=0, nodes=3, isolation_level="read_committed")
    client, coordinator = Client(stage), stage.coordinator()
    with without_a_follower(stage, TRANSACTIONS_TOPIC):
        client.begin(client._initialise())
        stage.pause(3.0)
        assert not client.done and coordinator.alive
        assert is_unavailable(stage.ask(coordinator, m.ListTransactions()))
    stage.wait(lambda: client.done)
    client.open()
    client.end(commit=True)
    assert coordinator.alive
    stage.finish()


@pytest.mark.second_tier
def test_the_queue_store_refuses_requests_and_then_goes_on() -> None:
    stage = StrictStage(jobs=3, nodes=3)
    worker = stage.worker()
    stage.end(worker, stage.take(worker))
    store = stage.actor("queuestore")
    with without_a_follower(stage, QUEUES_TOPIC):
        worker.begin(worker.work(0.0))
        stage.pause(3.0)
        assert is_unavailable(stage.ask(store, m.DescribeQueues(group="a")))
    stage.wait(lambda: isinstance(stage.ask(store, m.DescribeQueues(group="a")), m.QueuesDescribed))
    assert store.alive
    stage.finish()
