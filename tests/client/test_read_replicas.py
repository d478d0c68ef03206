"""A consumer with a rack reads where the leader sends it, and believes only the leader's errors."""

from __future__ import annotations

from typing import Any

import pytest

from logeion.client.consumer.read_replicas import LEASE_S, ReadReplicas
from logeion.client.positions import Position
from logeion.errors import RequestTimedOutError
from tests.client.fakes import FETCH, OUT_OF_RANGE, FakeCluster
from tests.client.test_reading import A0, reader, run
from tests.client.test_resets import take


class FailingFollower(FakeCluster):
    """The first fetch is sent to node 2, which refuses it as Kafka's followers do, or is ``silent``."""

    silent = False

    async def call(self, api_key: int, body: Any, **options: Any) -> Any:
        answer: Any = await super().call(api_key, body, **options)
        if api_key == FETCH:
            result = answer.responses[0].partitions[0]
            if options["node"] == 2:
                if self.silent:
                    raise RequestTimedOutError("no answer")
                result.records, result.error_code = None, OUT_OF_RANGE
            elif self.count(FETCH) == 1 and body.rack_id == "b":
                result.records, result.preferred_read_replica = None, 2
        return answer


@pytest.mark.parametrize("silent", [False, True])
def test_after_a_followers_failure_the_leader_is_asked_without_a_reset(silent: bool) -> None:
    async def work() -> None:
        cluster = FailingFollower(a=1)
        cluster.silent = silent
        cluster.write("a", 0, [b"0", b"1"])
        async with reader(cluster, client_rack="b") as records:
            assert await take(records, 2) == [b"0", b"1"]
        assert cluster.asked[cluster.asked.index((FETCH, 1)) :][:3] == [(FETCH, 1), (FETCH, 2), (FETCH, 1)]

    run(work())


def test_a_choice_ends_with_its_lease_and_with_its_leader_epoch() -> None:
    replicas, position = ReadReplicas(), Position(A0, 0, None)
    replicas.set_preferred_replica(position, 2, 0.0)
    assert [replicas.choose_fetch_node(position, 1, now) for now in (LEASE_S - 1, LEASE_S)] == [2, 1]
    replicas.set_preferred_replica(position, 2, 0.0)
    position.update_leader_epoch("id", 7)
    assert replicas.choose_fetch_node(position, 1, 0.0) == 1
