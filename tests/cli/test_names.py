"""The look-up of a topic that a command names, in a cluster whose brokers answer slowly."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

import pytest

from logeion.cli.kit.common import CliError
from logeion.cli.kit.names import NEW_TOPIC_S, require_topic
from logeion.client.errors import DeadlineError
from logeion.client.net.cluster import Cluster
from logeion.errors import UnknownTopicOrPartitionError
from logeion.wire import apis
from tests.harness import waiting_clock

BROKERS = [apis.MetadataResponseBroker(node_id=node, host="127.0.0.1", port=node) for node in (1, 2)]


async def look_up(unknown_answers: int, answer_s: float, timeout_s: float = 20.0) -> str:
    cluster, codes = Cluster("127.0.0.1:1", deadline_s=timeout_s), [UnknownTopicOrPartitionError.code] * unknown_answers

    async def refresh(topics: Iterable[str] | None = None) -> None:
        await asyncio.sleep(answer_s)  # nothing may happen
        rows = [apis.MetadataResponseTopic(name=name, error_code=codes.pop() if codes else 0) for name in topics or ()]
        cluster.metadata.apply_response(apis.MetadataResponse(brokers=BROKERS, topics=rows), everything=False)

    cluster.metadata.apply_response(apis.MetadataResponse(brokers=BROKERS), everything=False)
    cluster.refresh = refresh
    return (await require_topic(cluster, "orders")).name


@pytest.mark.second_tier
@pytest.mark.parametrize("unknown_answers", [0, 1])
def test_a_slow_answer_is_awaited_and_a_new_topic_is_asked_for_again(unknown_answers: int) -> None:
    assert waiting_clock.run(look_up(unknown_answers, 1.2 * NEW_TOPIC_S)) == "orders"


def test_a_missing_topic_does_not_wait_for_the_timeout() -> None:
    with pytest.raises(CliError, match="there is no topic"):
        waiting_clock.run(look_up(10, 0.0, timeout_s=3_600.0))


def test_the_timeout_ends_the_wait_for_an_answer() -> None:
    with pytest.raises(DeadlineError, match=r"within 0\.01 s"):
        waiting_clock.run(look_up(0, 3_600.0, timeout_s=0.01))
