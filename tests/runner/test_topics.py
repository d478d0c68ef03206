"""The topics of a program on a hosted Kafka."""

from __future__ import annotations

import contextlib
from typing import Any

import pytest

from logeion.client.admin.admin import Admin
from logeion.client.net.cluster import Cluster
from logeion.console import jobs
from logeion.console.job_topics import JobTopics
from logeion.errors import PolicyViolationError
from tests.harness.broker import Broker

pytestmark = pytest.mark.second_tier


@pytest.mark.asyncio
async def test_orders_have_a_compacted_topic_where_the_age_of_segments_is_refused(
    broker: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    unchecked = Admin.create_topic

    async def create_topic(self: Admin, name: str, **options: Any) -> Any:
        if "segment.ms" in options["configs"]:
            raise PolicyViolationError("segment.ms cannot be set")
        return await unchecked(self, name, **options)

    monkeypatch.setattr(Admin, "create_topic", create_topic)
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback((cluster := Cluster(broker.bootstrap)).close)
        stack.push_async_callback((topics := JobTopics(cluster, "hosted")).aclose)
        assert await topics.fetch_latest_orders("here") == []
        rows = await Admin(cluster).topic_configs(jobs.ORDERS_PREFIX + "hosted")
    assert {row.name: row.value for row in rows if row.source == "topic"} == {"cleanup.policy": "compact"}
