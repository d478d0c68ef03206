"""No handler does work that grows with its request in one turn of the loop. The clock counts lines of code."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from logeion.actors import messages as m
from logeion.actors.gateway.core import pace, requests
from logeion.actors.gateway.state import GatewayState
from logeion.actors.lanes.lane import RefusedError
from logeion.actors.runtime.cluster.permissions import Permissions
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import AclsSection
from logeion.wire.apis import APIS, Api, FetchPartition, FetchRequest, FetchTopic
from logeion.wire.codec import RequestHeader
from logeion.wire.errors import FetchSessionIdNotFoundError, NotCoordinatorError
from tests.actors.gateway.gateway_world import RECORDS, Client, World
from tests.harness.large_messages import arrays, filled, version_of

ELEMENTS, STEP_LINES = 800, 200
DIRECT = ("Produce", "Fetch", "ShareFetch", "ShareAcknowledge")


async def longest_turn(work: Awaitable[Any]) -> int:
    """The most lines of the gateway that run in one turn."""
    lines = longest = 0

    def count(frame: Any, event: str, argument: Any) -> Any:
        nonlocal lines
        lines += event == "line"
        return count

    def choose(frame: Any, event: str, argument: Any) -> Any:
        name = frame.f_code.co_filename
        return count if ("/actors/gateway/" in name or "/wire/quick" in name) and "/tests/" not in name else None

    asyncio.get_running_loop().time = lambda: lines * pace.STEP_S / STEP_LINES
    task, tracer = asyncio.ensure_future(work), sys.gettrace()
    sys.settrace(choose)
    try:
        while not task.done():
            before = lines
            await asyncio.sleep(0)
            longest = max(longest, lines - before)
    finally:
        sys.settrace(tracer)
    task.result()
    return longest


@pytest.mark.second_tier
@pytest.mark.parametrize("allowed", [True, False])
@pytest.mark.parametrize("api", [api for api in APIS.values() if api.name not in DIRECT], ids=lambda api: api.name)
def test_no_turn_has_a_line_for_each_element(
    api: Api, allowed: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(requests, "TOGETHER", 4)

    async def run(path: tuple[str, ...]) -> int:
        config = Config(acls=AclsSection(enabled=True, allow_if_no_acl=allowed))
        gateway = GatewayState(node=1, config=config, data_dir=tmp_path, loop=asyncio.get_running_loop())
        gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
        gateway.cluster.call_controller = AsyncMock(side_effect=RefusedError(42, "no"))

        async def elsewhere(*arguments: object) -> None:
            raise NotCoordinatorError

        gateway.groups.local_partition_for = gateway.groups.list_local_groups = elsewhere
        client, header = Client(gateway.cluster), RequestHeader(api.key, version_of(api), 1, "c", 0)
        client.rights = Permissions(gateway.cluster.access, "User:u", client.peer[0])
        exchange = SimpleNamespace(connection=client, header=header)
        return await longest_turn(gateway.clients.handlers[api.key](exchange, filled(api, path, ELEMENTS)))

    for path in arrays(api.request, version_of(api)):
        assert asyncio.run(run(path)) < ELEMENTS, path


@pytest.mark.asyncio
@pytest.mark.plain_build
async def test_a_large_fetch_is_read_in_steps(tmp_path: Path) -> None:
    gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=asyncio.get_running_loop())
    topic, answers = FetchTopic(partitions=[FetchPartition()] * ELEMENTS), []
    request = FetchRequest(session_id=5, session_epoch=1, topics=[topic])
    exchange = SimpleNamespace(header=RequestHeader(1, 12, 1, "c", 0), send_response=answers.append)
    assert await longest_turn(gateway.clients.handlers[1].in_steps(exchange, request)) < ELEMENTS
    assert [answer.error_code for answer in answers] == [FetchSessionIdNotFoundError.code]
    gateway.close()


@pytest.mark.asyncio
async def test_the_controller_gets_many_topics_in_pieces_and_the_results_keep_their_order() -> None:
    world, sizes = World(), []

    def decide(asked: m.DeleteTopics) -> m.TopicsChanged:
        sizes.append(len(asked.names + asked.topic_ids))
        return m.TopicsChanged(
            results=[m.TopicResult(name=topic) for topic in asked.names + asked.topic_ids], committed=1
        )

    world.controller, names = decide, [*map(str, range(1_000))]
    message = m.DeleteTopics(names=names[:600], topic_ids=names[600:])
    deadline = requests.Deadline(5)
    reply, _ = await requests.commit_in_chunks(world, message, ["names", "topic_ids"], m.TopicsChanged, deadline)
    assert [result.name for result in reply.results] == names and max(sizes) == requests.PIECE


@pytest.mark.asyncio
async def test_what_a_request_names_many_times_is_read_once() -> None:
    read = AsyncMock(side_effect=str.upper)
    assert await requests.map_deduplicated("abab", read) == [*"ABAB"] and read.call_count == 2
