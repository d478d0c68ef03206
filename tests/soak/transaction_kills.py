"""``make transaction-kills``: kills partitions, coordinators and nodes under a transactional load, and judges it.

The next kill comes as soon as a few transactions have committed, or at once; it does not wait for a healthy cluster.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import json
import random
import shutil
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec

import logeion.aio
from logeion.testing.inject import inject_actor_fault
from tests.checker.history import Op
from tests.checker.judge import judge_files
from tests.harness.cluster import ASK_S, Cluster, running_cluster
from tests.harness.loads.transaction_load import COPIERS, OUTPUT, Load

NODES = 3
PROGRESS_S = 90.0
ENVIRONMENT = {
    "LOGEION_NODE__WORKERS": "2",
    "LOGEION_TRANSACTIONS__STATE_PARTITIONS": "2",
    "LOGEION_GROUPS__OFFSETS_PARTITIONS": "2",
}
# The victim -> (its share of the kills, the kind of actor, the starts of the actor's name).
VICTIMS = {
    "partition": (5, "partition", OUTPUT),
    "partition of __transaction_state": (3, "partition", "__transaction_state"),
    "partition of __consumer_offsets": (2, "partition", "__consumer_offsets"),
    "replica": (1, "replica", ""),
    "transaction coordinator": (6, "coordinator", "__transaction_state"),
    "group coordinator": (3, "coordinator", ("writer", COPIERS)),
    "worker": (2, "worker", ""),
    "gateway": (1, "gateway", ""),
    "node": (2, "node", ""),
}


def kill(cluster: Cluster, victim: str, chance: random.Random) -> bool:
    """Kills one such victim. Returns False if the chosen node runs none."""
    _, kind, prefix = VICTIMS[victim]
    if victim == "node" and not cluster.healthy():
        return False  # a majority must live on
    node = chance.choice(cluster.nodes)
    found = [actor for actor in cluster.actors(kind, node=node) if actor.name.startswith(prefix)]
    if not found:
        return False
    actor = chance.choice(found)
    if actor.shared:
        return not inject_actor_fault(cluster.folder_of(node), actor.shared, "kill", ASK_S)
    if victim == "node":
        cluster.kill_node(node)
    else:
        cluster.kill(actor)
    return True


async def wait_for(condition: Callable[[], bool], what: str, every_s: float = 0.02) -> None:
    deadline = time.monotonic() + PROGRESS_S
    while not await asyncio.to_thread(condition):
        assert time.monotonic() < deadline, f"not within {PROGRESS_S:g} s: {what}"
        await asyncio.sleep(every_s)


async def all_commit(load: Load) -> None:
    before = load.commits.copy()
    await wait_for(lambda: all(load.commits[group] > before[group] for group in load.groups), "a commit of each group")


async def inject(cluster: Cluster, load: Load, victim: str, chance: random.Random) -> None:
    await wait_for(lambda: kill(cluster, victim, chance), f"a running {victim}", 0.2)
    load.note(Op("fault", t_inv=time.monotonic(), value=f"kill of a {victim}"))
    wanted = load.commits.total() + chance.choice((0, 4, 8, 12))
    await wait_for(lambda: load.commits.total() >= wanted, f"commits after the kill of a {victim}")


async def under_load(cluster: Cluster, victims: Sequence[str], seed: int, record: Callable[[Op], object]) -> Load:
    chance = random.Random(seed)
    async with logeion.aio.connect(cluster.bootstrap) as client, asyncio.TaskGroup() as tasks:
        load = Load(client, seed, record)
        running = tasks.create_task(load.run(NODES))
        await all_commit(load)
        for victim in victims:
            await inject(cluster, load, victim, chance)
        await wait_for(cluster.healthy, "a healthy cluster", 0.2)
        await all_commit(load)
        load.stopping = True
        await wait_for(running.done, "the end of all transactions, and the final read")
        assert await client.admin.hanging_transactions(older_than_s=0) == []
    return load


def run(folder: Path, victims: Sequence[str], seed: int) -> dict[str, Any]:
    """The figures and the verdict of one run. The folder gets the data, the nodes' log and the history."""
    path, began = folder / "history.jsonl", time.monotonic()
    with running_cluster(folder / "cluster", NODES, environment=ENVIRONMENT) as cluster, path.open("wb") as file:

        def record(op: Op) -> None:
            file.write(msgspec.json.encode(op) + b"\n")

        record(Op("config", value={"transactions": True}))
        load = asyncio.run(under_load(cluster, victims, seed, record))
    judgement = judge_files([path])
    return {
        "valid": judgement.valid,
        "anomalies": dict(judgement.findings.strict),
        "seed": seed,
        "seconds": round(time.monotonic() - began),
        "kills": Counter(victims),
        "transactions": dict(sorted(load.outcomes.items())),
        "commits": load.commits,
        "fatal_errors": dict(sorted(load.fatal.items())),
        "records_read": sum(key["read"] for key in judgement.keys.values()),
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kills", type=int, default=500)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--keep", action="store_true", help="keep the folder of a run without anomalies, too")
    wanted = parser.parse_args()
    shares = [victim for victim, (share, _, _) in VICTIMS.items() for _ in range(share)]
    victims = list(itertools.islice(itertools.cycle(shares), wanted.kills))
    random.Random(wanted.seed).shuffle(victims)
    folder = Path(tempfile.mkdtemp(prefix="logeion-transactions-"))
    print(f"data, log and history, kept after a failure: {folder}", file=sys.stderr)
    result = run(folder, victims, wanted.seed)
    print(json.dumps(result, indent=1))
    if result["valid"] and not wanted.keep:
        shutil.rmtree(folder)
    return 0 if result["valid"] else 1


if __name__ == "__main__":
    sys.exit(main())
