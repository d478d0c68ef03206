"""What a user with few rights gets of a node's own findings."""

from unittest import mock

import pytest

from logeion.actors.node.findings import hosts
from logeion.actors.node.findings.cluster_rules import report_full_disk


@pytest.mark.asyncio
@pytest.mark.parametrize("sees_all_topics", [False, True])
async def test_a_full_disk_names_its_largest_topic_only_to_a_viewer_of_all_topics(sees_all_topics):
    finding = report_full_disk(1, "Its largest topic, salaries, takes 90 % of it.")
    source = hosts.HostFindings(mock.Mock())
    source._answers = mock.Mock(get_or_refresh=mock.AsyncMock(return_value={1: mock.Mock(findings=[finding])}))
    viewer = mock.Mock(may_all=lambda *_: sees_all_topics)
    assert (await source.find(viewer)).findings == [finding] * sees_all_topics
