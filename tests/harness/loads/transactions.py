"""The transactional load (``transaction_load.py``) as a process beside the other loads. Any line of input stops it."""

from __future__ import annotations

import asyncio
import json
import sys
from pathlib import Path
from typing import Any, BinaryIO

import msgspec

import logeion.aio
from tests.checker.history import Op
from tests.harness.loads.common import say
from tests.harness.loads.transaction_load import Load
from tests.soak.transaction_kills import all_commit


async def work(options: dict[str, Any], history: BinaryIO) -> None:
    def record(op: Op) -> None:
        history.write(msgspec.json.encode(op) + b"\n")

    record(Op("config", value={"transactions": True}))
    orders = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
    async with logeion.aio.connect(options["bootstrap"], **options["client"]) as client, asyncio.TaskGroup() as tasks:
        load = Load(client, options["seed"], record, options["prefix"], options["pause_s"])
        running = tasks.create_task(load.run(3, options["topic"]))
        await all_commit(load)
        say("running")
        await orders.readline()
        await all_commit(load)
        load.stopping = True
        await running
        assert await client.admin.hanging_transactions(older_than_s=0) == []
    say("ended", **load.outcomes)


if __name__ == "__main__":
    wanted = json.loads(sys.argv[1])
    with Path(wanted["history"]).open("wb", buffering=0) as file:
        asyncio.run(work(wanted, file))
