"""Keeps a restore from writing faster than the cluster uploads."""

from __future__ import annotations

import asyncio
from collections import deque

from logeion.cli.backups.source import END, SourceCluster
from logeion.cli.kit.common import TIMEOUT, CliError
from logeion.cli.kit.hints import format_cli_command
from logeion.client.positions import TopicPartition

# While a tiered topic is filled, each full segment leaves the disk at once.
UPLOADING = {
    "local.retention.bytes": "1",
    "local.retention.ms": "-1",
    "remote.log.copy.disable": "false",
    "file.delete.delay.ms": "0",
}
LOCAL_START = -4
# How many bytes may wait for their upload, besides two segments.
SLACK_BYTES = 64 << 20
POLL_S, STALLED_S = 0.2, 900.0


class Backlog:
    """The writes to one partition that are still on its leader's disk."""

    def __init__(self, target: SourceCluster, tp: TopicPartition, segment_bytes: int) -> None:
        self._target, self._tp = target, tp
        self._limit = 2 * segment_bytes + SLACK_BYTES
        self._writes: deque[tuple[int, int]] = deque()

    async def record_write_and_wait(self, end: int, size: int) -> None:
        """Notes a write up to this offset, and returns when there is room for the next one."""
        tp, writes, clock = self._tp, self._writes, asyncio.get_running_loop().time
        writes.append((end, size))
        deadline = clock() + STALLED_S
        while self._exceeds_local_bytes_limit(end):
            local_start = (await self._target.fetch_offsets([tp], LOCAL_START))[tp]
            while writes and writes[0][0] <= local_start:
                writes.popleft()
            # The upload of an open transaction waits for its marker, which a later write brings.
            if not self._exceeds_local_bytes_limit((await self._target.fetch_offsets([tp], END, committed=True))[tp]):
                return
            if clock() > deadline:
                raise CliError(
                    f"the uploads of {tp.topic}-{tp.partition} have not made room within {STALLED_S:.0f} s",
                    f"`{format_cli_command('cluster health')}` names the store's last error",
                    TIMEOUT,
                )
            await asyncio.sleep(POLL_S)

    def _exceeds_local_bytes_limit(self, below: int) -> bool:
        # The first write may be gone in part, and a large last one may fill the active segment alone.
        return sum([size for end, size in self._writes if end <= below][1:-1]) > self._limit
