"""A caller may give up while the attempt that it shares with others goes on."""

from __future__ import annotations

import asyncio
import socket

import pytest

from logeion.client.errors import ConnectError
from logeion.client.net.cluster import Cluster


@pytest.mark.parametrize("call", [Cluster.refresh, Cluster.any_connection])
def test_the_later_failure_reaches_the_other_caller_and_is_not_logged(call, caplog):
    async def main(port):
        cluster = Cluster(f"127.0.0.1:{port}", connect_timeout_s=0.3)
        impatient, patient = asyncio.create_task(call(cluster)), asyncio.create_task(call(cluster))
        while not cluster._opening:
            await asyncio.sleep(0)
        impatient.cancel()
        with pytest.raises(ConnectError):
            await patient
        await cluster.close()

    with socket.create_server(("127.0.0.1", 0)) as silent:
        asyncio.run(main(silent.getsockname()[1]))
    assert [record.message for record in caplog.records if record.name == "asyncio"] == []
