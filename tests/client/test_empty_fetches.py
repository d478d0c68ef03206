"""What a processor's reader makes of a fetch without records."""

from __future__ import annotations

from typing import Any

from logeion.streams.cluster.reader import Reader
from tests.client.fakes import FETCH, FakeCluster
from tests.client.test_reading import A0, run


class Downloading(FakeCluster):
    """A leader that waits for a remote chunk, and cannot confirm its high watermark."""

    async def call(self, api_key: int, body: Any, **options: Any) -> Any:
        answer: Any = await super().call(api_key, body, **options)
        if api_key == FETCH:
            result = answer.responses[0].partitions[0]
            result.records, result.high_watermark = None, -1
        return answer


def test_an_unknown_high_watermark_is_not_the_end_of_an_input() -> None:
    async def work() -> None:
        cluster = Downloading(a=1)
        cluster.write("a", 0, [b"0", b"1"])
        reader = Reader(cluster)
        try:
            reader.assign_at_offset(A0, 0, (await reader.fetch_offset_ranges([A0]))[A0])
            while cluster.count(FETCH) < 3:
                assert (await reader.poll([[A0]], 0))[A0].lag == 2
        finally:
            await reader.close()

    run(work())
