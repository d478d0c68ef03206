"""The progress of a queue as a set of finished jobs."""

from unittest.mock import AsyncMock, Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.actors.messages import ARCHIVING
from logeion.actors.mirror import queues
from logeion.actors.mirror.queues import QueuePosition
from logeion.client.positions import TopicPartition
from logeion.wire.apis import ShareProgress, ShareStoredRange

JOBS = TopicPartition("jobs", 0)
finished = st.sets(st.integers(0, 8))


def progress(done, end=None):
    end = max(done, default=-1) + 1 if end is None else end
    return ShareProgress(end, 0, [ShareStoredRange(job, job) for job in range(end) if job not in done])


@given(finished, finished, st.integers(0, 9))
def test_progress_is_compared_and_cut_like_the_set_of_its_finished_jobs(ours, theirs, end):
    cut = {job for job in theirs if job < end}
    assert queues.covers_finished_jobs(progress(ours, 9), queues.clamp_progress(progress(theirs), end)) == (ours >= cut)


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("theirs", "ours", "given_here", "unready"),
    [
        (QueuePosition(ShareProgress(4), lag=6), {0, 1, 2, 3}, None, ""),
        (QueuePosition(ShareProgress(4), lag=2), {0, 1, 2, 3}, None, "would repeat 4 finished jobs of jobs-0"),
        (QueuePosition(ShareProgress(2, 1, [ShareStoredRange(1, 1, ARCHIVING)])), {0}, None, "dead letters"),
        (QueuePosition(progress({0})), {0, 1}, {0}, ""),
        (QueuePosition(progress({0})), {0, 1}, None, "is past jobs of jobs-0"),
        (QueuePosition(progress({0, 2})), {0, 1}, {0}, "is past jobs of jobs-0"),
        (QueuePosition(progress({0, 1})), {0}, {0}, "stop its workers here"),
        (QueuePosition(progress({0})), {0, 1}, {0, 1}, "stop its workers here"),
    ],
)
async def test_a_queue_with_workers_here_is_unready_if_it_would_skip_or_repeat(
    monkeypatch, theirs, ours, given_here, unready
):
    monkeypatch.setattr(queues, "fetch_progress", AsyncMock(return_value={JOBS: QueuePosition(progress(ours))}))
    monkeypatch.setattr(queues, "Admin", lambda _: Mock(queue_configs=AsyncMock(return_value=[])))
    known = {} if given_here is None else {JOBS: progress(given_here)}
    queue = queues.Follower("mail", Mock(), Mock(), Mock(), known, AsyncMock())
    await queue.sync_progress({JOBS: theirs}, {JOBS: 10}, has_workers=True)
    assert unready in queue.unready
    assert bool(queue.unready) == bool(unready)
