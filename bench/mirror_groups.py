"""Mirrors thousands of groups between two nodes, and promotes them with the command's default timeout.

Each group commits once more just before the promotion. The run fails if the first offsets take more than a minute to
follow, if the promotion is refused, or if an offset differs afterwards.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import time

from logeion.client.admin.admin import Admin
from logeion.client.consumer.group_offsets import CommittedOffset, GroupOffsets
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.testing import broker
from logeion.wire.mirrors import MirrorDefinition, Source

TOPIC, FOLLOW_S, WITHIN_S, CLIENTS = "load", 60.0, 240.0, 16
PROMOTE = ("mirror", "promote", "old", "--yes")


async def commit(address: str, wanted: dict[str, dict[TopicPartition, int]], metadata: str) -> None:
    """The partitions are empty, so only the metadata tells two commits apart."""

    async def client(groups: list[str]) -> None:
        cluster = Cluster(address)
        try:
            for group in groups:
                await GroupOffsets(cluster).commit(group, wanted[group], dict.fromkeys(wanted[group], metadata))
        finally:
            await cluster.close()

    await asyncio.gather(*(client(list(wanted)[number::CLIENTS]) for number in range(CLIENTS)))


async def measure(target: Cluster, address: str, new: str, groups: int, partitions: int) -> str | None:
    wanted = {f"group-{number}": {TopicPartition(TOPIC, number % partitions): 0} for number in range(groups)}
    admin = Admin(target)
    await commit(address, wanted, "first")
    began = time.monotonic()
    await admin.create_mirror(MirrorDefinition(name="old", source=Source(address)))
    async with asyncio.timeout(WITHIN_S):
        while len(await admin.groups()) < groups:
            await asyncio.sleep(1)
    followed_s = time.monotonic() - began
    print(f"{groups} groups on {partitions} partitions followed in {followed_s:.1f} s", flush=True)
    await commit(address, wanted, "last")
    began = time.monotonic()
    command = await asyncio.create_subprocess_exec(sys.executable, "-m", "logeion", *PROMOTE, "-b", new)
    if await command.wait():
        return "the promotion is refused"
    print(f"the promotion took {time.monotonic() - began:.1f} s")
    found = await GroupOffsets(target).committed_for_groups(wanted)
    if found != {group: dict.fromkeys(offsets, CommittedOffset(0, "last")) for group, offsets in wanted.items()}:
        return "a group lacks its last commit"
    return f"the groups took more than {FOLLOW_S:.0f} s" if followed_s > FOLLOW_S else None


def main() -> str | None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--groups", type=int, default=4000)
    parser.add_argument("--partitions", type=int, default=500)
    options = parser.parse_args()

    async def run(old: str, new: str) -> str | None:
        target = Cluster(new)
        try:
            return await measure(target, old, new, options.groups, options.partitions)
        finally:
            await target.close()

    with broker() as old, broker() as new:
        old.topic(options.partitions, name=TOPIC)
        return asyncio.run(run(old.bootstrap, new.bootstrap))


if __name__ == "__main__":
    sys.exit(main())
