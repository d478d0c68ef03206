"""Mirrors thousands of groups between two nodes, and promotes them with the default timeout.

It fails if their offsets take more than a minute to follow, or if the promotion is refused.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import time

from logeion.client.admin.admin import Admin
from logeion.client.consumer.group_offsets import GroupOffsets
from logeion.client.consumer.scan import for_each
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.testing import broker
from logeion.wire.mirrors import MirrorDefinition, Source

TOPIC, FOLLOW_S, WITHIN_S = "load", 60.0, 240.0


async def measure(source: Cluster, target: Cluster, address: str, groups: int, partitions: int) -> str | None:
    wanted = {f"group-{number}": {TopicPartition(TOPIC, number % partitions): 0} for number in range(groups)}
    calls, admin = GroupOffsets(source), Admin(target)
    await for_each(wanted, lambda group: calls.commit(group, wanted[group]), at_once=32)
    began = time.monotonic()
    await admin.create_mirror(MirrorDefinition(name="old", source=Source(address)))
    async with asyncio.timeout(WITHIN_S):
        while len(await admin.groups()) < groups:
            await asyncio.sleep(1)
    followed_s, began = time.monotonic() - began, time.monotonic()
    print(f"{groups} groups on {partitions} partitions followed in {followed_s:.1f} s", flush=True)
    await admin.promote_mirror("old")
    print(f"the promotion took {time.monotonic() - began:.1f} s")
    found = await GroupOffsets(target).committed_of(wanted)
    if any(not isinstance(offsets, dict) or offsets.keys() != wanted[group].keys() for group, offsets in found.items()):
        return "a group lacks its offset"
    return f"the groups took more than {FOLLOW_S:.0f} s" if followed_s > FOLLOW_S else None


def main() -> str | None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--groups", type=int, default=4000)
    parser.add_argument("--partitions", type=int, default=500)
    options = parser.parse_args()

    async def run(old: str, new: str) -> str | None:
        source, target = Cluster(old), Cluster(new)
        try:
            return await measure(source, target, old, options.groups, options.partitions)
        finally:
            await source.close()
            await target.close()

    with broker() as old, broker() as new:
        old.topic(options.partitions, name=TOPIC)
        return asyncio.run(run(old.bootstrap, new.bootstrap))


if __name__ == "__main__":
    sys.exit(main())
