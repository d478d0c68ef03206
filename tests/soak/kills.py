"""What the runs with many kills on three nodes share: the kill of one victim, and the command."""

from __future__ import annotations

import argparse
import itertools
import json
import random
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from logeion.testing.inject import inject_actor_fault
from tests.harness.cluster import ASK_S, Cluster
from tests.harness.soak import run_folder

# A victim's share of the kills, its kind of actor, and the starts of the actor's name.
Victim = tuple[int, str, str | tuple[str, ...]]


def kill(cluster: Cluster, victim: Victim, node: int, chance: random.Random) -> bool:
    """Kills one such victim; the kind "node" is the whole node. Returns False if this node runs none."""
    _, kind, prefix = victim
    if kind == "node" and not cluster.healthy():
        return False  # a majority must live on
    found = [actor for actor in cluster.actors(kind, node=node) if actor.name.startswith(prefix)]
    if not found:
        return False
    actor = chance.choice(found)
    if actor.shared:
        return not inject_actor_fault(cluster.folder_of(node), actor.shared, "kill", ASK_S)
    if kind == "node":
        cluster.kill_node(node)
    else:
        cluster.kill(actor)
    return True


def main(run: Callable[..., dict[str, Any]], victims: Mapping[str, Victim], **choices: Sequence[str]) -> None:
    """``run(folder, victims, seed)`` returns the figures, and under "valid" the verdict.

    Each of ``choices`` is a further option of the command, and an argument of ``run``.
    """
    parser = argparse.ArgumentParser(description=sys.modules[run.__module__].__doc__)
    parser.add_argument("--kills", type=int, default=500)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--keep", action="store_true", help="keep the folder of a run without anomalies, too")
    for name, values in choices.items():
        parser.add_argument(f"--{name}", choices=values, default=values[0])
    wanted = parser.parse_args()
    shares = [victim for victim, (share, _, _) in victims.items() for _ in range(share)]
    chosen = list(itertools.islice(itertools.cycle(shares), wanted.kills))
    random.Random(wanted.seed).shuffle(chosen)
    with run_folder(Path(tempfile.mkdtemp(prefix="logeion-soak-")) if wanted.keep else None) as folder:
        result = run(folder, chosen, wanted.seed, **{name: getattr(wanted, name) for name in choices})
        print(json.dumps(result, indent=1))
        if not result["valid"]:
            sys.exit(1)
