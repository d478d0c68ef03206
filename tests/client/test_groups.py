"""The client's calls about groups, with brokers that lack what ours has."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from logeion.client.admin.groups import DESCRIBE_GROUPS, Groups
from logeion.client.consumer.group_offsets import GroupOffsets
from logeion.errors import GroupIdNotFoundError, UnsupportedVersionError
from logeion.wire.apis import DescribeGroupsResponse
from logeion.wire.schema.groups import DescribedGroup


def test_a_group_that_a_broker_without_the_new_protocol_does_not_have_is_not_found(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def ask(self: GroupOffsets, group: str, api: int, request: Any, response: Any) -> Any:
        if api != DESCRIBE_GROUPS:
            raise UnsupportedVersionError("the broker speaks no version of it")
        return DescribeGroupsResponse(groups=[DescribedGroup(group_id=group, group_state="Dead")])

    monkeypatch.setattr(GroupOffsets, "call_coordinator", ask)
    with pytest.raises(GroupIdNotFoundError, match="no group 'nobody'"):
        asyncio.run(Groups(None).group("nobody"))  # type: ignore[arg-type]
